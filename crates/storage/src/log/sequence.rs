//! Reads consecutive events, forwards or backwards, with full states and without gaps.
//!
//! The events may not be durable yet. [`Tail`](super::Tail) knows how far each partition is
//! durable, and the other callers check for themselves.

use super::rows::Rows;
use super::states::{Keep, reconstruct};
use super::{Entry, Log};
use crate::store::{Content, FIRST_READ, StoreError, next_read};
use quokka_core::{EntityKey, EntityType, Event, Partition, StoredEvent};
use quokka_platform::task::BoxFuture;
use std::sync::Arc;

/// A sequence of events with the positions 1, 2, 3 …
pub enum Sequence<'s> {
    /// The events of a partition, by event id.
    Partition(&'s Partition),
    /// The events of an entity, by version.
    Entity(&'s EntityKey, Content),
}

impl Sequence<'_> {
    fn entity_type(&self) -> &EntityType {
        match self {
            Sequence::Partition(partition) => &partition.entity_type,
            Sequence::Entity(entity, _) => &entity.entity_type,
        }
    }

    fn position(&self, event: &Event) -> u64 {
        match self {
            Sequence::Partition(_) => event.event_id,
            Sequence::Entity(..) => event.version,
        }
    }

    /// Reads the rows that follow `after`. Fails if one is missing.
    pub(super) fn rows<'a>(
        &'a self,
        store: &'a Rows,
        after: u64,
        limit: usize,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Vec<StoredEvent>, StoreError>> {
        Box::pin(async move {
            let rows = match self {
                Sequence::Partition(partition) => {
                    store.read(partition, after, limit, bytes_max).await?
                }
                Sequence::Entity(EntityKey { entity_type, entity_id }, content) => {
                    store
                        .versions(entity_type, entity_id, after, limit, bytes_max, *content)
                        .await?
                }
            };
            match (after + 1..)
                .zip(&rows)
                .find(|(expected, stored)| *expected != self.position(&stored.event))
            {
                Some((expected, _)) if expected == after + 1 && self.may_be_dropped(store) => {
                    Err(StoreError::dropped(self.name()))
                }
                Some((expected, stored)) => {
                    Err(self.hole(expected, Some(self.position(&stored.event))))
                }
                None => Ok(rows),
            }
        })
    }

    /// Whether retention explains that the first versions of an entity are missing.
    fn may_be_dropped(&self, store: &Rows) -> bool {
        let Sequence::Entity(entity, _) = self else { return false };
        store.dropped(&store.partition(&entity.entity_type, &entity.entity_id)) > 0
    }

    fn name(&self) -> String {
        match self {
            Sequence::Partition(partition) => format!("partition {partition}"),
            Sequence::Entity(entity, _) => entity.to_string(),
        }
    }

    /// The error for a gap. Only a writer other than quokka can cause a permanent gap.
    fn hole(&self, expected: u64, found: Option<u64>) -> StoreError {
        let name = self.name();
        StoreError::Corrupt(match found {
            Some(found) => format!("{name} has no event {expected}, and the next one is {found}"),
            None => format!("{name} has no event {expected}"),
        })
    }
}

impl Log {
    /// Reads at most `limit` events that follow `after`, stopping at the one that reaches
    /// `bytes_max`. Returns at least one event if any exists.
    pub(super) async fn forwards(
        &self,
        sequence: &Sequence<'_>,
        after: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let rows = sequence.rows(self.store(), after, limit, bytes_max).await?;
        reconstruct(self.store(), sequence.entity_type(), rows, Keep::First, bytes_max).await
    }

    /// Reads the events from `from` downwards, newest first, with the same limits as `forwards`.
    pub(super) async fn backwards(
        &self,
        sequence: &Sequence<'_>,
        from: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let (mut read, mut bytes, mut next, mut wanted) = (Vec::new(), 0, from, FIRST_READ);
        while next > 0 && read.len() < limit && bytes < bytes_max {
            // States are reconstructed forwards, so read small groups, each from its oldest event.
            wanted =
                wanted.min(limit - read.len()).min(usize::try_from(next).unwrap_or(usize::MAX));
            let rows =
                match sequence.rows(self.store(), next - wanted as u64, wanted, bytes_max).await {
                    // The page ends at the oldest event that is left, and only the next one fails.
                    Err(error) if error.is_dropped() && wanted > 1 => {
                        wanted /= 2;
                        continue;
                    }
                    Err(error) if error.is_dropped() && !read.is_empty() => break,
                    rows => rows?,
                };
            match rows.last() {
                Some(last) if sequence.position(&last.event) == next => {}
                // The group exceeds the page's size limit.
                Some(_)
                    if wanted > 1
                        && rows.iter().map(|stored| stored.event.weight()).sum::<usize>()
                            >= bytes_max =>
                {
                    wanted = wanted.div_ceil(FIRST_READ);
                    continue;
                }
                None if sequence.may_be_dropped(self.store()) => {
                    return Err(StoreError::dropped(sequence.name()));
                }
                last => {
                    return Err(sequence
                        .hole(last.map_or(next, |last| sequence.position(&last.event) + 1), None));
                }
            }
            let group = reconstruct(
                self.store(),
                sequence.entity_type(),
                rows,
                Keep::Last,
                bytes_max - bytes,
            )
            .await?;
            next -= group.len() as u64;
            bytes += group.iter().map(|stored| stored.event.weight()).sum::<usize>();
            read.extend(group.into_iter().rev());
            wanted = next_read(wanted, read.len(), bytes, bytes_max);
        }
        Ok(read)
    }

    /// Reads the entries that follow `after`, up to `head`, which must be known to be durable.
    /// Returns at most `limit`, stopping at the one that reaches `bytes_max`.
    pub async fn entries_after(
        &self,
        sequence: &Sequence<'_>,
        after: u64,
        head: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Arc<Entry>>, StoreError> {
        let limit = limit.min(usize::try_from(head.saturating_sub(after)).unwrap_or(usize::MAX));
        if limit == 0 {
            return Ok(Vec::new());
        }
        let events = self
            .retry_if_corrupt(|| self.forwards(sequence, after, limit, bytes_max.max(1)))
            .await?;
        if events.is_empty() {
            return Err(StoreError::Unavailable(format!(
                "the log ends at {after}, before a position that was already read"
            )));
        }
        Ok(self.entries(sequence, events))
    }

    /// Reads entries from `from` downwards, newest first, with the limits of
    /// [`Log::entries_after`].
    pub async fn entries_down_from(
        &self,
        sequence: &Sequence<'_>,
        from: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Arc<Entry>>, StoreError> {
        let events = self
            .retry_if_corrupt(|| self.backwards(sequence, from, limit, bytes_max.max(1)))
            .await?;
        Ok(self.entries(sequence, events))
    }

    pub(super) fn entries(
        &self,
        sequence: &Sequence<'_>,
        events: Vec<StoredEvent>,
    ) -> Vec<Arc<Entry>> {
        let partition = match sequence {
            Sequence::Partition(partition) => (*partition).clone(),
            Sequence::Entity(entity, _) => self.partition_of(entity),
        };
        events.into_iter().map(|stored| Arc::new(Entry::new(partition.clone(), stored))).collect()
    }
}
