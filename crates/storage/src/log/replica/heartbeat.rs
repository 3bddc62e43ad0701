//! Measures replica lag without using a database clock or replication privileges.
//!
//! All nodes increment one counter on the primary, and each records when it did. A replica that has
//! reached that count has everything that was committed before that time.

use crate::store::{Sql, SqlStore, StoreError};
use std::collections::VecDeque;
use tokio::time::Instant;

/// The slot is outside the range that barriers use.
const RAISE: &str = "INSERT INTO quokka_barrier (slot, writes) VALUES (65535, 1) \
    ON DUPLICATE KEY UPDATE writes = writes + 1";
const COUNT: &str = "SELECT writes FROM quokka_barrier WHERE slot = 65535";

/// The maximum number of pending heartbeats. Older ones are dropped.
const IN_FLIGHT_MAX: usize = 4096;

/// Reads the counter.
pub(super) async fn count(store: &dyn SqlStore) -> Result<u64, StoreError> {
    let rows = store.select(Sql::plain(COUNT), usize::MAX).await?;
    match rows.into_iter().flatten().flatten().next() {
        Some(text) => text.parse().map_err(|_| StoreError::Corrupt("quokka_barrier".into())),
        None => Ok(0),
    }
}

/// Increments the counter and returns its new value.
pub(super) async fn raise(primary: &dyn SqlStore) -> Result<u64, StoreError> {
    primary.execute(vec![Sql::plain(RAISE)]).await?;
    count(primary).await
}

/// The heartbeats of this node.
#[derive(Default)]
pub(super) struct Beats {
    /// Heartbeats that have not reached the replica, in ascending order of count.
    in_flight: VecDeque<(u64, Instant)>,
    /// The newest heartbeat that has reached the replica.
    arrived: Option<(u64, Instant)>,
}

impl Beats {
    /// Records a heartbeat that started at `began` and left the primary at `count`.
    pub(super) fn sent(&mut self, count: u64, began: Instant) {
        // After a rollback, the primary repeats counts.
        self.in_flight.retain(|(earlier, _)| *earlier < count);
        if self.in_flight.len() == IN_FLIGHT_MAX {
            self.in_flight.pop_front();
        }
        self.in_flight.push_back((count, began));
    }

    /// Records the count read from the replica.
    pub(super) fn shown(&mut self, count: u64) {
        self.arrived = self.arrived.filter(|(arrived, _)| *arrived <= count);
        while self.in_flight.front().is_some_and(|(sent, _)| *sent <= count) {
            self.arrived = self.in_flight.pop_front();
        }
    }

    /// A time before which the replica has every commit, or `None` if no heartbeat has arrived.
    pub(super) fn as_of(&self) -> Option<Instant> {
        self.arrived.map(|(_, began)| began)
    }

    /// The start time of the oldest pending heartbeat.
    pub(super) fn awaited_since(&self) -> Option<Instant> {
        self.in_flight.front().map(|(_, began)| *began)
    }
}
