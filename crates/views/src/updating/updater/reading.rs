//! Reads the events after an updater's offsets. While it is far behind, the next batch is read
//! during the write of the current one.

use super::{BYTES_MAX, EVENTS_MAX, Updater};
use crate::sink::Offset;
use crate::updating::error::Stopped;
use quokka_core::{Partition, ShardId};
use quokka_storage::log::{Entry, ReadStart, Tail};
use quokka_storage::store::StoreError;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::time::Instant;

/// A partition with unapplied events, the event after which they begin, and its last event id.
type Range = (Partition, u64, u64);

/// Events of several partitions, in order within each.
pub(super) struct Batch {
    pub entries: Vec<Arc<Entry>>,
    /// The partitions that were corrupt, with the reasons. They do not block the others.
    corrupt: Vec<(Partition, String)>,
    /// When the read began.
    pub read_start: ReadStart,
    pub started: Instant,
}

impl Updater {
    /// Reads the next events. For a sync view, the events of a bundle are read together, provided
    /// that they are at the end of the log.
    pub(super) async fn read(&mut self, ahead: Option<Batch>) -> Result<Batch, Stopped> {
        let batch = self.read_next(ahead).await?;
        if !self.parts.module.definition.sync
            || batch.entries.len() >= EVENTS_MAX
            || !has_part_of_bundle(&batch.entries)
        {
            return Ok(batch);
        }
        // The rest may have been committed after this node last polled its partition.
        self.parts.tail.refresh().await?;
        self.read_next(None).await
    }

    async fn read_next(&mut self, ahead: Option<Batch>) -> Result<Batch, Stopped> {
        check_length(&self.parts.tail, &self.offsets)?;
        let batch = match ahead {
            Some(ahead) => ahead,
            None => self.read_ranges(self.behind()).await?,
        };
        self.turn = self.turn.wrapping_add(1);
        for entries in batch.entries.chunk_by(|one, next| one.partition == next.partition) {
            self.unreadable.remove(&entries[0].partition);
        }
        for (partition, reason) in &batch.corrupt {
            if self.unreadable.insert(partition.clone()) {
                let view = &self.parts.module.name;
                tracing::error!(%partition, reason, %view, "a view cannot follow a partition");
            }
        }
        Ok(batch)
    }

    /// Reads the batch after the one that ends at these events, if a full one is waiting. If that
    /// fails, the next step reads it again and reports the error.
    pub(super) async fn read_ahead(
        &self,
        last: &HashMap<&Partition, &Arc<Entry>>,
    ) -> Option<Batch> {
        let mut ranges = self.behind();
        for (partition, after, _) in &mut ranges {
            *after = last.get(partition).map_or(*after, |entry| entry.event().event_id);
        }
        ranges.retain(|(_, after, head)| after < head);
        let waiting: u64 = ranges.iter().map(|(_, after, head)| head - after).sum();
        if waiting < EVENTS_MAX as u64 {
            return None;
        }
        self.read_ranges(ranges).await.ok().filter(|batch| !batch.entries.is_empty())
    }

    /// Each batch starts with another partition, so that a busy one does not starve the others.
    async fn read_ranges(&self, mut ranges: Vec<Range>) -> Result<Batch, StoreError> {
        let tail = &self.parts.tail;
        let mut batch = Batch {
            entries: Vec::new(),
            corrupt: Vec::new(),
            read_start: tail.log().read_start(),
            started: Instant::now(),
        };
        let first = self.turn.checked_rem(ranges.len()).unwrap_or_default();
        ranges.rotate_left(first);
        let mut bytes = 0;
        for (partition, after, head) in ranges {
            if batch.entries.len() >= EVENTS_MAX || bytes >= BYTES_MAX {
                break;
            }
            let limit = EVENTS_MAX - batch.entries.len();
            match tail.read(&partition, (after, head), limit, BYTES_MAX - bytes).await {
                Ok(read) => {
                    bytes += read.iter().map(|entry| entry.weight()).sum::<usize>();
                    batch.entries.extend(read);
                }
                Err(StoreError::Corrupt(reason)) => batch.corrupt.push((partition, reason)),
                Err(error) => return Err(error),
            }
        }
        Ok(batch)
    }

    /// The events after the offsets.
    pub(super) fn behind(&self) -> Vec<Range> {
        let tail = &self.parts.tail;
        let shards = usize::from(tail.log().shards().get());
        let mut behind = Vec::new();
        for entity_type in &self.types {
            for (shard, head) in tail.recent().heads(entity_type, shards).into_iter().enumerate() {
                let partition =
                    Partition { entity_type: entity_type.clone(), shard: ShardId(shard as u16) };
                let after = self.offsets.get(&partition).map_or(0, |offset| offset.event_id);
                if after < head {
                    behind.push((partition, after, head));
                }
            }
        }
        behind
    }
}

/// Whether the entries contain only part of some bundle.
fn has_part_of_bundle(entries: &[Arc<Entry>]) -> bool {
    let mut counts: HashMap<&str, (u32, u32)> = HashMap::new();
    for part in entries.iter().filter_map(|entry| entry.event().bundle.as_ref()) {
        let (count, size) = counts.entry(&part.id.0).or_default();
        *count += 1;
        *size = part.size;
    }
    counts.values().any(|(count, size)| count < size)
}

/// Fails if the log ends before an offset, which means that it was replaced.
pub(super) fn check_length(
    tail: &Tail,
    offsets: &HashMap<Partition, Offset>,
) -> Result<(), Stopped> {
    let recent = tail.recent();
    match offsets.iter().find(|(partition, offset)| recent.head(partition) < offset.event_id) {
        Some((partition, offset)) => {
            Err(Stopped::OtherLog(format!("{partition}, event {}", offset.event_id)))
        }
        None => Ok(()),
    }
}
