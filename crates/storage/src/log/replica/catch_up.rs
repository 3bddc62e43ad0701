//! Reads pages from the replica for followers that are behind.
//!
//! A page is dense, and each event was appended on top of its predecessor. If the primary has the
//! last event of the page, it therefore has all of them, and one lookup confirms the whole page.

use super::cooldown::Replica;
use crate::log::Sequence;
use quokka_core::{Head, StoredEvent};

/// The reason logged when a replica has diverged from the primary.
pub(super) const DIVERGED: &str = "it holds events that the primary does not have";

impl Replica {
    /// Reads the `limit` events that follow `after`, stopping at the one that reaches `bytes_max`.
    /// The result matches the primary. Returns `None` if the caller must read from the primary.
    pub(in crate::log) async fn page(
        &self,
        sequence: &Sequence<'_>,
        after: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Option<Vec<StoredEvent>> {
        // Confirming a single event costs the primary as much as reading it.
        if limit <= 1 {
            return None;
        }
        let page = self.confirmed_page(sequence, after, limit, bytes_max.max(1)).await;
        self.metrics.pages.count(&page);
        page
    }

    async fn confirmed_page(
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
            .query(&[], |log| async move { log.forwards(sequence, after, limit, bytes_max).await })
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
            self.suspend(DIVERGED);
        }
        let is_same_log = (now.erased, now.restored) == (before.erased, before.restored);
        (there == last && is_same_log).then_some(events)
    }
}
