//! Limits concurrent queries. Queries that may read many rows get at most half of the slots, so
//! that they cannot starve the others.

use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// How long a query waits for a slot.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// How much a query may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Reads {
    /// One page of an index.
    Page,
    /// All candidate rows: for aggregates, searches and scans.
    Many,
}

/// The query slots of a node.
pub(crate) struct QuerySlots {
    all: Semaphore,
    large: Semaphore,
}

/// A query slot, held until it is dropped.
pub struct QuerySlot<'p> {
    _permit: SemaphorePermit<'p>,
    _among_large: Option<SemaphorePermit<'p>>,
}

/// The default of `views.queries_max`. It leaves half of the pool's connections to commands.
pub fn default_queries_max(cores: usize, pool: usize) -> usize {
    (2 * cores).max(4).min(pool / 2).max(2)
}

impl QuerySlots {
    pub(crate) fn new(count: usize) -> QuerySlots {
        QuerySlots { all: Semaphore::new(count), large: Semaphore::new((count / 2).max(1)) }
    }

    /// Waits for a slot. Returns `None` on timeout.
    pub(crate) async fn take(&self, reads: Reads) -> Option<QuerySlot<'_>> {
        let take = async {
            let among_large = match reads {
                Reads::Page => None,
                Reads::Many => Some(self.large.acquire().await.ok()?),
            };
            Some(QuerySlot { _permit: self.all.acquire().await.ok()?, _among_large: among_large })
        };
        timeout(WAIT_MAX, take).await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_follows_the_cores_and_the_pool() {
        let machines = [(1, 16), (2, 16), (16, 16), (16, 100), (8, 1)];
        assert_eq!(
            machines.map(|(cores, pool)| default_queries_max(cores, pool)),
            [4, 4, 8, 32, 2]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn large_queries_leave_half_of_the_slots_to_others() {
        let slots = QuerySlots::new(4);
        let mut taken = Vec::new();
        for (reads, has_slot) in [
            (Reads::Many, true),
            (Reads::Many, true),
            (Reads::Many, false),
            (Reads::Page, true),
            (Reads::Page, true),
            (Reads::Page, false),
        ] {
            let slot = slots.take(reads).await;
            assert_eq!(slot.is_some(), has_slot, "{reads:?} with {} taken", taken.len());
            taken.extend(slot);
        }
        taken.remove(0);
        assert!(slots.take(Reads::Many).await.is_some());
    }
}
