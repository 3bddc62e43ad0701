//! Reading events next to each other, upwards and downwards, with whole states and without holes.
//!
//! What is read here was only seen. [`Tail`](super::Tail) knows up to where partitions are durable,
//! and the other readers make sure of it.

use super::rows::Rows;
use super::states::{Keep, put_together};
use super::{Entry, Log};
use crate::store::{Content, FIRST_READ, StoreError, next_read};
use quokka_core::{EntityKey, EntityType, Event, Partition, StoredEvent};
use std::sync::Arc;

/// Events whose places are 1, 2, 3 …
pub enum Sequence<'s> {
    /// The events of a partition, by their ids.
    Partition(&'s Partition),
    /// Those of an entity, by its versions.
    Entity(&'s EntityKey, Content),
}

impl Sequence<'_> {
    fn entity_type(&self) -> &EntityType {
        match self {
            Sequence::Partition(partition) => &partition.entity_type,
            Sequence::Entity(entity, _) => &entity.entity_type,
        }
    }

    fn place(&self, event: &Event) -> u64 {
        match self {
            Sequence::Partition(_) => event.event_id,
            Sequence::Entity(..) => event.version,
        }
    }

    /// The rows right after a place; fails where one is missing.
    pub(super) async fn rows(
        &self,
        store: &Rows,
        after: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let rows = match self {
            Sequence::Partition(partition) => {
                store.read(partition, after, limit, bytes_max).await?
            }
            Sequence::Entity(EntityKey { entity_type, entity_id }, content) => {
                store.versions(entity_type, entity_id, after, limit, bytes_max, *content).await?
            }
        };
        match (after + 1..)
            .zip(&rows)
            .find(|(expected, stored)| *expected != self.place(&stored.event))
        {
            Some((expected, stored)) => Err(self.hole(expected, Some(self.place(&stored.event)))),
            None => Ok(rows),
        }
    }

    /// Only a program that wrote to the table without quokka can have made a hole that stays.
    fn hole(&self, expected: u64, found: Option<u64>) -> StoreError {
        let name = match self {
            Sequence::Partition(partition) => format!("partition {partition}"),
            Sequence::Entity(entity, _) => entity.to_string(),
        };
        StoreError::Corrupt(match found {
            Some(found) => format!("{name} has no event {expected}, and the next one is {found}"),
            None => format!("{name} has no event {expected}"),
        })
    }
}

impl Log {
    /// The events right after a place: at most `limit`, ending with the one that reaches
    /// `bytes_max`, so at least one where there is one.
    pub(super) async fn forwards(
        &self,
        sequence: &Sequence<'_>,
        after: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let rows = sequence.rows(self.store(), after, limit, bytes_max).await?;
        put_together(self.store(), sequence.entity_type(), rows, Keep::First, bytes_max).await
    }

    /// The events from a place downwards, newest first, with the same limits.
    pub(super) async fn backwards(
        &self,
        sequence: &Sequence<'_>,
        from: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let (mut read, mut bytes, mut next, mut wanted) = (Vec::new(), 0, from, FIRST_READ);
        while next > 0 && read.len() < limit && bytes < bytes_max {
            // States are put together upwards, so the events are read in small groups from below.
            wanted =
                wanted.min(limit - read.len()).min(usize::try_from(next).unwrap_or(usize::MAX));
            let rows = sequence.rows(self.store(), next - wanted as u64, wanted, bytes_max).await?;
            match rows.last() {
                Some(last) if sequence.place(&last.event) == next => {}
                // The group is larger than the page may be.
                Some(_)
                    if wanted > 1
                        && rows.iter().map(|stored| stored.event.weight()).sum::<usize>()
                            >= bytes_max =>
                {
                    wanted = wanted.div_ceil(FIRST_READ);
                    continue;
                }
                last => {
                    return Err(sequence
                        .hole(last.map_or(next, |last| sequence.place(&last.event) + 1), None));
                }
            }
            let group = put_together(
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

    /// As entries, the events right after a place and not above `head`, up to which the sequence is
    /// known to be durable: at most `limit`, ending with the one that reaches `bytes_max`.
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
        let events =
            self.surely(|| self.forwards(sequence, after, limit, bytes_max.max(1))).await?;
        if events.is_empty() {
            return Err(StoreError::Unavailable(format!(
                "the log ends at {after}, before what was seen of it"
            )));
        }
        Ok(self.entries(sequence, events))
    }

    /// As entries, the events from a place downwards, newest first, with the same limits.
    pub async fn entries_down_from(
        &self,
        sequence: &Sequence<'_>,
        from: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Arc<Entry>>, StoreError> {
        let events =
            self.surely(|| self.backwards(sequence, from, limit, bytes_max.max(1))).await?;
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
