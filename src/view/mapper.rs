//! What events make of a view. Its function meets every state in the newest shape of its type, and
//! no deletion: that takes back all that its entity had made.

use super::document::{Document, Sourced};
use super::module::{Mapped, Module};
use crate::core::{Chore, EntityId, EntityKey, EntityType, Event, EventOutcome, Version};
use crate::handler::{HandlersUnavailable, chores};
use crate::log::{Entry, Sequence};
use crate::partition::Partitions;
use crate::store::{Content, StoreError};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

/// How many events of a history are mapped at once, and of how many bytes.
const EVENTS_MAX: usize = 500;
const BYTES_MAX: usize = 8 << 20;

/// Maps events for a view.
#[derive(Clone, Copy)]
pub(super) struct Mapper<'m> {
    pub module: &'m Module,
    pub partitions: &'m Partitions,
    /// Events that histories are gone through without.
    pub skipped: Option<&'m HashSet<(EntityKey, Version)>>,
}

fn unavailable(error: HandlersUnavailable) -> StoreError {
    StoreError::Unavailable(error.to_string())
}

impl Mapper<'_> {
    /// What each of these accepted events changes.
    pub async fn map(&self, entries: &[Arc<Entry>]) -> Result<Mapped, StoreError> {
        let shaped = self.in_shape(entries).await?;
        let has_state = |entry: &&Arc<Entry>| !entry.event().is_deletion();
        let given: Vec<Arc<Entry>> = shaped.iter().flatten().filter(has_state).cloned().collect();
        let mut mapped = self.module.map.map(&given).await.map_err(unavailable)?.into_iter();
        let mut changes = |entry: Arc<Entry>| {
            has_state(&&entry).then(|| mapped.next()).flatten().unwrap_or(Ok(Vec::new()))
        };
        Ok(shaped.into_iter().map(|entry| entry.and_then(&mut changes)).collect())
    }

    async fn in_shape(
        &self,
        entries: &[Arc<Entry>],
    ) -> Result<Vec<Result<Arc<Entry>, String>>, StoreError> {
        let mut shaped: Vec<_> = entries.iter().cloned().map(Ok).collect();
        let known = self.partitions.log().archived();
        for (entity_type, rules) in &known.rules {
            let is_behind = |entry: &Entry| {
                entry.partition.entity_type == *entity_type
                    && entry.event().shape < rules.shape
                    && !entry.event().is_deletion()
            };
            let behind: Vec<usize> =
                (0..entries.len()).filter(|at| is_behind(&entries[*at])).collect();
            if behind.is_empty() {
                continue;
            }
            let Some(handlers) = self.partitions.handlers_by_rules(entity_type).await? else {
                continue;
            };
            let events: Vec<&Event> = behind.iter().map(|at| entries[*at].event()).collect();
            let made = chores::run(&*handlers, Chore::Show, &events).await.map_err(unavailable)?;
            for (at, made) in behind.into_iter().zip(made) {
                shaped[at] = made.map(|made| {
                    let mut stored = entries[at].stored.clone();
                    (stored.event.state, stored.event.shape) =
                        (Some(made.state), handlers.description().shape);
                    Arc::new(Entry::new(entries[at].partition.clone(), stored))
                });
            }
        }
        Ok(shaped)
    }

    /// Goes through what the events of an entity change, up to a version; none stands for a
    /// deletion. Those that the view could not take are left out.
    async fn history(
        &self,
        entity: &EntityKey,
        last: Version,
        mut take: impl FnMut(Option<Sourced>) + Send,
    ) -> Result<(), StoreError> {
        let (sequence, mut after) = (Sequence::Entity(entity, Content::Whole), 0);
        let is_skipped = |version| {
            self.skipped.is_some_and(|skipped| skipped.contains(&(entity.clone(), version)))
        };
        while after < last {
            let mut entries = self
                .partitions
                .log()
                .entries_after(&sequence, after, last, EVENTS_MAX, BYTES_MAX)
                .await?;
            after = entries.last().map_or(last, |entry| entry.event().version);
            entries.retain(|entry| {
                entry.event().outcome == EventOutcome::Accepted
                    && !is_skipped(entry.event().version)
            });
            for (entry, made) in entries.iter().zip(self.map(&entries).await?) {
                let (version, time) = (entry.event().version, time_of(entry));
                for change in made.unwrap_or_default() {
                    take(Some(Sourced { source: entity.to_string(), version, time, change }));
                }
                if entry.event().is_deletion() {
                    take(None);
                }
            }
        }
        Ok(())
    }

    /// The keys of all documents that an entity has changed, up to a version.
    pub async fn keys(
        &self,
        entity: &EntityKey,
        last: Version,
    ) -> Result<BTreeSet<String>, StoreError> {
        let mut keys = BTreeSet::new();
        self.history(entity, last, |made| keys.extend(made.map(|made| made.change.key))).await?;
        Ok(keys)
    }

    /// The next revision of a document, made anew from these sources, each up to its version.
    pub async fn rebuild(
        &self,
        before: &Document,
        sources: BTreeMap<String, (Version, i64)>,
    ) -> Result<Document, StoreError> {
        let mut rebuilt = Document::new(&before.key, self.module.definition.columns.len());
        for (source, (version, time)) in sources {
            let Some((entity_type, id)) = source.split_once('/') else { continue };
            let entity = EntityKey {
                entity_type: EntityType::trusted(entity_type),
                entity_id: EntityId::trusted(id),
            };
            let mut changes = Vec::new();
            // One that has no time has left nothing.
            self.history(&entity, if time == 0 { 0 } else { version }, |made| match made {
                Some(made) if made.change.key == before.key => changes.push(made),
                Some(_) => {}
                None => changes.clear(),
            })
            .await?;
            rebuilt.apply(&changes.iter().collect::<Vec<_>>());
            // So that its events change nothing when they come again.
            rebuilt.origin.sources.entry(source).or_default().0 = version;
        }
        rebuilt.revision = before.revision + 1;
        Ok(rebuilt)
    }
}

/// When an event was committed. Those of a bundle were at the same time, and happened in the order
/// of its commands.
pub(super) fn time_of(entry: &Entry) -> i64 {
    let place = entry.event().bundle.as_ref().map_or(0, |part| i64::from(part.index).min(999));
    entry.stored.committed_at.saturating_mul(1000).saturating_add(place)
}
