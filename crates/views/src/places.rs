//! Limits concurrent queries. Queries that may read many rows get at most half of the slots, so
//! that they cannot starve the others.

use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// The most queries that run concurrently. Others wait.
const QUERIES_MAX: usize = 4;
const LARGE_MAX: usize = QUERIES_MAX / 2;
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
pub struct QueryPlaces {
    all: Semaphore,
    large: Semaphore,
}

/// A query slot, held until it is dropped.
pub struct QueryPlace<'p> {
    _place: SemaphorePermit<'p>,
    _among_large: Option<SemaphorePermit<'p>>,
}

impl Default for QueryPlaces {
    fn default() -> QueryPlaces {
        QueryPlaces { all: Semaphore::new(QUERIES_MAX), large: Semaphore::new(LARGE_MAX) }
    }
}

impl QueryPlaces {
    /// Waits for a slot. Returns `None` on timeout.
    pub async fn take(&self, reads: Reads) -> Option<QueryPlace<'_>> {
        let take = async {
            let among_large = match reads {
                Reads::Page => None,
                Reads::Many => Some(self.large.acquire().await.ok()?),
            };
            Some(QueryPlace { _place: self.all.acquire().await.ok()?, _among_large: among_large })
        };
        timeout(WAIT_MAX, take).await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn large_queries_leave_half_of_the_slots_to_others() {
        let places = QueryPlaces::default();
        let mut taken = Vec::new();
        for (reads, has_place) in [
            (Reads::Many, true),
            (Reads::Many, true),
            (Reads::Many, false),
            (Reads::Page, true),
            (Reads::Page, true),
            (Reads::Page, false),
        ] {
            let place = places.take(reads).await;
            assert_eq!(place.is_some(), has_place, "{reads:?} with {} taken", taken.len());
            taken.extend(place);
        }
        taken.remove(0);
        assert!(places.take(Reads::Many).await.is_some());
    }
}
