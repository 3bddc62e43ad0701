//! Limits concurrent queries. Queries that may read many rows get at most half of the slots, so
//! that they cannot starve the others. A scan that takes long moves to a slot of another kind, so
//! that it does not starve those.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// How long a query waits for a slot.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// A scan tries to move after the first of these times, and stops if it could not by the second.
const LONG_AFTER: Duration = Duration::from_secs(1);
const SHORT_MAX: Duration = Duration::from_secs(4);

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
    all: Arc<Semaphore>,
    large: Arc<Semaphore>,
    /// For long scans, in addition to the others.
    long: Arc<Semaphore>,
}

/// A query slot, held until it and its clones are dropped.
#[derive(Clone)]
pub struct QuerySlot {
    permits: Arc<Mutex<Permits>>,
    long: Arc<Semaphore>,
    since: Instant,
}

enum Permits {
    Short { _among_all: OwnedSemaphorePermit, _among_large: Option<OwnedSemaphorePermit> },
    Long { _permit: OwnedSemaphorePermit },
}

/// The default of `views.queries_max`. It leaves half of the pool's connections to commands.
pub fn default_queries_max(cores: usize, pool: usize) -> usize {
    (2 * cores).max(4).min(pool / 2).max(2)
}

impl QuerySlots {
    pub(crate) fn new(count: usize) -> QuerySlots {
        let half = || Arc::new(Semaphore::new((count / 2).max(1)));
        QuerySlots { all: Arc::new(Semaphore::new(count)), large: half(), long: half() }
    }

    /// Waits for a slot. Returns `None` on timeout.
    pub(crate) async fn take(&self, reads: Reads) -> Option<QuerySlot> {
        let take = async {
            let _among_large = match reads {
                Reads::Page => None,
                Reads::Many => Some(self.large.clone().acquire_owned().await.ok()?),
            };
            let _among_all = self.all.clone().acquire_owned().await.ok()?;
            Some(Permits::Short { _among_all, _among_large })
        };
        let permits = Arc::new(Mutex::new(timeout(WAIT_MAX, take).await.ok()??));
        Some(QuerySlot { permits, long: self.long.clone(), since: Instant::now() })
    }
}

impl QuerySlot {
    /// Returns whether its scan may continue.
    pub(crate) fn extend(&self) -> bool {
        let held = self.since.elapsed();
        let mut permits = self.permits.lock();
        if held < LONG_AFTER || matches!(*permits, Permits::Long { .. }) {
            return true;
        }
        let Ok(_permit) = self.long.clone().try_acquire_owned() else { return held < SHORT_MAX };
        *permits = Permits::Long { _permit };
        true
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

    #[tokio::test(start_paused = true)]
    async fn long_scans_make_way_for_short_ones() {
        let slots = QuerySlots::new(2);
        let first = slots.take(Reads::Many).await.unwrap();
        tokio::time::sleep(LONG_AFTER).await;
        assert!(first.extend());

        let second = slots.take(Reads::Many).await.unwrap();
        tokio::time::sleep(LONG_AFTER).await;
        assert!(second.extend());
        tokio::time::sleep(SHORT_MAX).await;
        assert!(first.extend() && !second.extend());

        drop(first);
        assert!(second.extend());
        assert!(slots.take(Reads::Many).await.is_some());
    }
}
