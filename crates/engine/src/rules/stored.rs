//! Scans the stored documents of a type in bounded memory. It only reads, and waits for no barrier.

use futures_util::future::try_join_all;
use quokka_core::{EntityId, EntityType, Event, Partition, SystemCommand};
use quokka_handler::Handlers;
use quokka_handler::system_commands::{self, Made};
use quokka_storage::log::{DocumentScan, Log};
use quokka_storage::store::{Store, StoreError, scan};
use std::collections::{BTreeSet, HashMap, HashSet};

/// The maximum number and total size of documents per page.
pub(super) const PAGE: usize = DocumentScan::PAGE;
const BYTES_MAX: usize = 4 << 20;
/// The maximum number of events that one statement scans.
const EVENTS_MAX: u64 = 20_000;
/// The maximum number of events whose entities are in memory at once.
const CHANGED_MAX: u64 = 100_000;
/// The maximum number of partitions that are read concurrently.
const READS_MAX: usize = 8;

/// The documents of a type.
#[derive(Clone, Copy)]
pub(super) struct Stored<'s> {
    pub(crate) store: &'s dyn Store,
    pub(crate) log: &'s Log,
    pub(crate) entity_type: &'s EntityType,
}

impl Stored<'_> {
    pub(super) fn scan(&self, position: &str) -> DocumentScan {
        DocumentScan::after(self.entity_type, position)
    }

    /// As [`DocumentScan::states_seen`].
    pub(super) async fn next(
        &self,
        scan: &mut DocumentScan,
    ) -> Result<Option<Vec<Event>>, StoreError> {
        let page = scan.states_seen(self.store, self.log).await?;
        Ok(page.map(|page| page.into_iter().map(|stored| stored.event).collect()))
    }

    /// Consumes ids from the front, and returns the newest events of the entities that exist.
    pub(super) async fn read(&self, ids: &mut &[EntityId]) -> Result<Vec<Event>, StoreError> {
        let page = &ids[..ids.len().min(PAGE)];
        let found = self.log.entities_seen(self.entity_type, page, BYTES_MAX).await?;
        *ids = &ids[found.len()..];
        let events = found.into_iter().flatten().map(|stored| stored.event);
        Ok(events.filter(|event| event.state.is_some()).collect())
    }

    pub(super) async fn heads(&self) -> Result<HashMap<Partition, u64>, StoreError> {
        let heads = self.store.heads(std::slice::from_ref(self.entity_type)).await?;
        Ok(heads.partitions.into_iter().collect())
    }

    /// Advances the heads towards `until`, by a bounded number of events. Returns the entities of
    /// those events.
    pub(super) async fn changed_since(
        &self,
        heads: &mut HashMap<Partition, u64>,
        until: &HashMap<Partition, u64>,
    ) -> Result<BTreeSet<EntityId>, StoreError> {
        let (mut ids, mut ranges, mut left) = (BTreeSet::new(), Vec::new(), CHANGED_MAX);
        for (partition, head) in until {
            let after = heads.entry(partition.clone()).or_default();
            while *after < *head && left > 0 {
                let last = Ord::min(*head, *after + EVENTS_MAX.min(left));
                let changed = scan::changed(self.store, partition, *after + 1..=last).await?;
                ids.extend(changed.into_iter().map(|(_, id)| id));
                ranges.push((partition, *after, last));
                (left, *after) = (left - (last - *after), last);
            }
        }
        // An entity that was deleted since may have no row left.
        self.log.refresh_catalog().await?;
        let catalog = self.log.catalog();
        for (partition, mut after, last) in ranges {
            while after < catalog.end(partition).min(last) {
                let rows = self.log.rows_seen(partition, after, PAGE, BYTES_MAX).await?;
                after += rows.len().max(1) as u64;
                ids.extend(rows.into_iter().map(|stored| stored.event.entity_id));
            }
        }
        Ok(ids)
    }

    /// Returns a page of the most recently changed entities, from the last `PAGE` events of each
    /// partition. It first reads an even share of each, and more only where that may not suffice.
    pub(super) async fn changed_last(&self) -> Result<Vec<EntityId>, StoreError> {
        let mut heads = Vec::from_iter(self.heads().await?);
        let mut newest = BTreeSet::new();
        for depth in [(2 * PAGE).div_ceil(heads.len().max(1)).min(PAGE) as u64, PAGE as u64] {
            let mut oldest = Vec::new();
            for heads in heads.chunks(READS_MAX) {
                let reads = heads.iter().map(|(partition, head)| {
                    scan::changed(self.store, partition, head.saturating_sub(depth) + 1..=*head)
                });
                for changed in try_join_all(reads).await? {
                    oldest.push(changed.iter().map(|(time, _)| *time).min());
                    newest.extend(changed);
                }
                while newest.len() > PAGE {
                    newest.pop_first();
                }
            }
            let cutoff = newest.first().filter(|_| newest.len() == PAGE).map(|(time, _)| *time);
            let may_have_more = |((_, head), oldest): &((Partition, u64), Option<i64>)| {
                depth < (PAGE as u64).min(*head) && *oldest >= cutoff
            };
            heads = heads.into_iter().zip(oldest).filter(may_have_more).map(|it| it.0).collect();
        }
        // An entity's time differs between the passes if the clock was set back.
        let mut ids = HashSet::new();
        Ok(newest.into_iter().rev().map(|(_, id)| id).filter(|id| ids.insert(id.clone())).collect())
    }
}

/// Runs a system command on the states of these events.
pub(super) async fn run(
    handlers: &dyn Handlers,
    system_command: SystemCommand,
    events: &[Event],
) -> Result<Vec<Result<Made, String>>, StoreError> {
    let (shape, events) = (handlers.description().shape, Vec::from_iter(events));
    let made = system_commands::run(handlers, system_command, shape, &events).await;
    made.map_err(|error| StoreError::Unavailable(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_storage::store::Timing;
    use quokka_testing::fixtures::{account, event, partition, store};

    #[tokio::test]
    async fn the_most_recently_changed_entities_are_found_even_if_one_partition_has_them_all() {
        let directory = tempfile::tempdir().unwrap();
        let store = store(&format!("sqlite:{}/test.sqlite", directory.path().display())).await;
        for shard in 0..4 {
            let event = |number: u64| Event {
                handled_at: i64::from(shard) * 10_000 + number.cast_signed(),
                ..event(number, &format!("e{shard}-{number}"), 1, "k")
            };
            store
                .append(&partition(shard), &Vec::from_iter((1..=1100).map(event)), Timing::Untimed)
                .await
                .unwrap();
        }
        let stored =
            Stored { store: &*store, log: &Log::new(store.clone()), entity_type: &account() };
        let expected = (101..=1100).rev().map(|number| EntityId::trusted(&format!("e3-{number}")));
        assert_eq!(stored.changed_last().await.unwrap(), Vec::from_iter(expected));
    }
}
