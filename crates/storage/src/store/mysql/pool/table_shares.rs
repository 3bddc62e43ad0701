//! Limits the connections that the statements on one table of events hold, reads and appends
//! together. While another client has locked that table, the rest of the pool serves the others.

use super::writes::writes_max;
use super::{Failure, NotConnected, Pool};
use parking_lot::Mutex;
use quokka_core::EntityType;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

#[derive(Default)]
pub(super) struct TableShares(Mutex<HashMap<EntityType, Arc<Semaphore>>>);

impl Pool {
    /// Waits until one more statement may use this table. The holder must not ask again.
    pub(in crate::store::mysql) async fn share_of(
        &self,
        table: &EntityType,
    ) -> Result<OwnedSemaphorePermit, Failure> {
        let new = || Arc::new(Semaphore::new(writes_max(self.0.size)));
        let share = self.0.table_shares.0.lock().entry(table.clone()).or_insert_with(new).clone();
        let permit = timeout(self.0.statement_timeout, share.acquire_owned()).await;
        permit.ok().and_then(Result::ok).ok_or_else(|| {
            Failure::NotSent(NotConnected::Other("all connections for the table are busy".into()))
        })
    }
}
