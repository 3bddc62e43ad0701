//! The lag of the replica, and which server served the reads that were eligible for it.

use super::names::{REPLICA_IN_USE, REPLICA_LAG, REPLICA_READS};
use metrics::{Counter, Gauge, counter, gauge};

/// The metrics of a node that has a replica.
pub struct ReplicaMetrics {
    /// Whether reads may go to the replica.
    pub in_use: Gauge,
    /// An upper bound of its lag at the last check.
    pub lag: Gauge,
    /// Feed pages of clients that are catching up.
    pub pages: ReadCounters,
    /// Reads of entities.
    pub reads: ReadCounters,
}

/// Reads of one kind.
pub struct ReadCounters {
    by_replica: Counter,
    by_primary: Counter,
}

impl ReadCounters {
    fn new(kind: &'static str) -> ReadCounters {
        let by = |from: &'static str| counter!(REPLICA_READS, "kind" => kind, "from" => from);
        ReadCounters { by_replica: by("replica"), by_primary: by("primary") }
    }

    /// Counts a read for the replica if it returned a result, otherwise for the primary.
    pub fn count<T>(&self, of_replica: &Option<T>) {
        if of_replica.is_some() { &self.by_replica } else { &self.by_primary }.increment(1);
    }
}

impl ReplicaMetrics {
    /// Handles to these metrics.
    pub fn new() -> ReplicaMetrics {
        let (pages, reads) = (ReadCounters::new("catch_up"), ReadCounters::new("entities"));
        ReplicaMetrics { in_use: gauge!(REPLICA_IN_USE), lag: gauge!(REPLICA_LAG), pages, reads }
    }
}

impl Default for ReplicaMetrics {
    fn default() -> ReplicaMetrics {
        ReplicaMetrics::new()
    }
}
