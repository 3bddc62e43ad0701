//! The leader's lease on MySQL and MariaDB.

use super::failures::read_error;
use super::pool::Failure;
use super::rows::Cells;
use super::statement;
use super::store::MysqlStore;
use crate::store::error::{StoreError, mysql_is_duplicate_key};
use crate::store::lease::{self, write_member};
use crate::store::{Lease, LeaseStore};
use async_trait::async_trait;

#[async_trait]
impl LeaseStore for MysqlStore {
    async fn lease(&self) -> Result<Option<Lease>, StoreError> {
        let row = self.pool.query(lease::SELECT.as_bytes()).await.map_err(read_error)?.pop();
        row.map(Cells::new).map(lease::read).transpose()
    }

    async fn swap_lease(&self, expected: Option<&Lease>, next: &Lease) -> Result<bool, StoreError> {
        let swap = statement::swap_lease(expected, next, &write_member(&next.member)?);
        match self.pool.query(swap.as_bytes()).await {
            Ok(_) => {}
            Err(Failure::Sent(error)) if mysql_is_duplicate_key(&error) => return Ok(false),
            Err(failure) => return Err(read_error(failure)),
        }
        // Only this process writes itself as holder, so the row as it is now shows whether the swap
        // happened.
        Ok(self.lease().await?.as_ref() == Some(next))
    }
}
