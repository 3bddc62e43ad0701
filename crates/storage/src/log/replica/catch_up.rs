//! Pages for followers who are behind.
//!
//! A page is dense, and every event was appended behind the one before it. So where the primary has
//! the page's last event, it has all of them, and one look at that event vouches for the page.

use super::admitted::Replica;
use crate::log::Sequence;
use quokka_core::{Head, StoredEvent};

/// Why a replica is not used that has gone another way than the primary.
pub(super) const DIVERGED: &str = "it holds events that the primary does not have";

impl Replica {
    /// The `limit` events right after a place, or those up to the one that reaches `bytes_max`, as
    /// the primary has them. None where the primary has to be read.
    pub(in crate::log) async fn page(
        &self,
        sequence: &Sequence<'_>,
        after: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Option<Vec<StoredEvent>> {
        // To vouch for one event costs the primary as much as to read it.
        if limit <= 1 {
            return None;
        }
        let page = self.vouched_page(sequence, after, limit, bytes_max.max(1)).await;
        self.metrics.pages.count(&page);
        page
    }

    async fn vouched_page(
        &self,
        sequence: &Sequence<'_>,
        after: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Option<Vec<StoredEvent>> {
        let partition = match sequence {
            Sequence::Partition(partition) if after < self.primary.catalog().end(partition) => {
                return None;
            }
            Sequence::Partition(partition) => (*partition).clone(),
            Sequence::Entity(entity, _) => self.primary.partition_of(entity),
        };
        let (events, before) = self
            .ask(&[], |log| async move { log.forwards(sequence, after, limit, bytes_max).await })
            .await?;
        let bytes: usize = events.iter().map(|stored| stored.event.weight()).sum();
        if events.len() < limit && bytes < bytes_max {
            return None;
        }
        let last = Head::from(&events.last()?.event);
        let wanted = [(partition, last.event_id)];
        let (mut ends, now) = self.primary.store().table().ends(&wanted).await.ok()?;
        let there = ends.pop()?.known?;
        if !last.is_still(&there) {
            self.set_aside(DIVERGED);
        }
        let is_same_log = (now.erased, now.restored) == (before.erased, before.restored);
        (there == last && is_same_log).then_some(events)
    }
}
