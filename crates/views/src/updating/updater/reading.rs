//! Reads the events after an updater's offsets. While it is far behind, the next batch is read
//! during the write of the current one.

use super::{BYTES_MAX, EVENTS_MAX, Updater, known_heads, offset_of};
use crate::sink::Offset;
use crate::updating::error::Stopped;
use quokka_core::Partition;
use quokka_platform::clock::now_micros;
use quokka_storage::log::{Entry, EventRange, RangeEntries, ReadStart, Tail};
use quokka_storage::store::StoreError;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio::time::Instant;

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
        self.parts.tail.refresh_types(&self.types).await?;
        self.read_next(None).await
    }

    async fn read_next(&mut self, ahead: Option<Batch>) -> Result<Batch, Stopped> {
        check_length(&self.parts.tail, &self.offsets)?;
        let batch = match ahead {
            Some(ahead) => ahead,
            None => self.read_ranges(self.behind()).await.map_err(|error| self.unread(error))?,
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
        for EventRange { partition, after, .. } in &mut ranges {
            *after = last.get(partition).map_or(*after, |entry| entry.event().event_id);
        }
        ranges.retain(|range| range.after < range.until);
        let waiting: u64 = ranges.iter().map(|range| range.until - range.after).sum();
        if waiting < EVENTS_MAX as u64 {
            return None;
        }
        self.read_ranges(ranges).await.ok().filter(|batch| !batch.entries.is_empty())
    }

    /// Each batch starts with another partition, so that a busy one does not starve the others.
    async fn read_ranges(&self, mut ranges: Vec<EventRange>) -> Result<Batch, StoreError> {
        let tail = &self.parts.tail;
        let (read_start, started) = (tail.log().read_start(), Instant::now());
        let first = self.turn.checked_rem(ranges.len()).unwrap_or_default();
        ranges.rotate_left(first);
        let RangeEntries { entries, corrupt } =
            tail.read_ranges(ranges, EVENTS_MAX, BYTES_MAX).await?;
        Ok(Batch { entries, corrupt, read_start, started })
    }

    /// The events after the offsets.
    pub(super) fn behind(&self) -> Vec<EventRange> {
        let mut behind = Vec::new();
        for (partition, head) in known_heads(&self.parts.tail, &self.types) {
            let after = self.offsets.get(&partition).map_or(0, |offset| offset.event_id);
            if after < head {
                behind.push(EventRange { partition, after, until: head });
            }
        }
        behind
    }
}

/// The offset and the commit time of one event in each of some partitions. An event that cannot be
/// read is omitted, and one that was dropped has no fingerprint.
pub(super) async fn offsets_at(
    tail: &Tail,
    positions: Vec<(Partition, u64)>,
    restored: u64,
) -> Result<HashMap<Partition, (Offset, i64)>, StoreError> {
    let (mut left, mut found) = (BTreeMap::from_iter(positions), HashMap::new());
    left.retain(|_, event_id| *event_id > 0);
    let catalog = tail.log().catalog();
    left.retain(|partition, event_id| {
        let is_dropped = *event_id <= catalog.dropped(partition);
        let offset = Offset { event_id: *event_id, ..Offset::default() };
        found.extend(is_dropped.then(|| (partition.clone(), (offset, now_micros()))));
        !is_dropped
    });
    // The newest event of a partition keeps its row, so a view that has caught up needs no file.
    for (partition, event_id) in left.clone() {
        if event_id <= catalog.end(&partition)
            && let Some(stored) = tail.log().table_row_seen(&partition, event_id).await?
        {
            left.remove(&partition);
            found.insert(partition, (offset_of(&stored, restored), stored.committed_at));
        }
    }
    while !left.is_empty() {
        let ranges = left.iter().map(|(partition, event_id)| EventRange {
            partition: partition.clone(),
            after: event_id - 1,
            until: *event_id,
        });
        let read = tail.read_ranges(ranges.collect(), left.len(), BYTES_MAX).await?;
        for Entry { partition, stored, .. } in read.entries.iter().map(|entry| &**entry) {
            found.insert(partition.clone(), (offset_of(stored, restored), stored.committed_at));
            left.remove(partition);
        }
        read.corrupt.iter().for_each(|(partition, _)| _ = left.remove(partition));
    }
    Ok(found)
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
