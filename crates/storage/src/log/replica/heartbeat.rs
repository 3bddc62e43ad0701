//! How far a replica is behind, without a clock of the database or a privilege of replication.
//!
//! All nodes raise one count on the primary, and each notes when it did. A replica that shows such a
//! count has all that was committed before that moment.

use crate::store::{Sql, SqlStore, StoreError};
use std::collections::VecDeque;
use tokio::time::Instant;

/// The slot is above those that barriers draw.
const RAISE: &str = "INSERT INTO quokka_barrier (slot, writes) VALUES (65535, 1) \
    ON DUPLICATE KEY UPDATE writes = writes + 1";
const COUNT: &str = "SELECT writes FROM quokka_barrier WHERE slot = 65535";

/// How many beats are waited for; older ones are forgotten.
const UNDER_WAY_MAX: usize = 4096;

/// The count that a database has.
pub(super) async fn count(store: &dyn SqlStore) -> Result<u64, StoreError> {
    let rows = store.select(Sql::plain(COUNT), usize::MAX).await?;
    match rows.into_iter().flatten().flatten().next() {
        Some(text) => text.parse().map_err(|_| StoreError::Corrupt("quokka_barrier".into())),
        None => Ok(0),
    }
}

/// Raises the count; what it is afterwards.
pub(super) async fn raise(primary: &dyn SqlStore) -> Result<u64, StoreError> {
    primary.execute(vec![Sql::plain(RAISE)]).await?;
    count(primary).await
}

/// The beats of this node.
#[derive(Default)]
pub(super) struct Beats {
    /// Those that the replica has not shown yet, with rising counts.
    under_way: VecDeque<(u64, Instant)>,
    /// The newest one that it has shown.
    arrived: Option<(u64, Instant)>,
}

impl Beats {
    /// Notes a beat that began at a moment, and after which the primary had this count.
    pub fn sent(&mut self, count: u64, began: Instant) {
        // A primary that went back gives counts a second time.
        self.under_way.retain(|(earlier, _)| *earlier < count);
        if self.under_way.len() == UNDER_WAY_MAX {
            self.under_way.pop_front();
        }
        self.under_way.push_back((count, began));
    }

    /// Notes the count that the replica shows.
    pub fn shown(&mut self, count: u64) {
        self.arrived = self.arrived.filter(|(arrived, _)| *arrived <= count);
        while self.under_way.front().is_some_and(|(sent, _)| *sent <= count) {
            self.arrived = self.under_way.pop_front();
        }
    }

    /// The replica has all that was committed before this moment; none where no beat has arrived.
    pub fn as_of(&self) -> Option<Instant> {
        self.arrived.map(|(_, began)| began)
    }

    /// When the oldest beat began that has not arrived.
    pub fn awaited_since(&self) -> Option<Instant> {
        self.under_way.front().map(|(_, began)| *began)
    }
}
