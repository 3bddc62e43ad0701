//! Reads the events of many partitions: from the cache if they are there, and otherwise with one
//! statement for many partitions of a type.
//!
//! Only the ordinary case shares a statement. A partition is read separately if its events are
//! archived, if a replica may serve it, or if the shared statement finds a gap.

use super::Tail;
use crate::log::states::{Keep, reconstruct};
use crate::log::{Entry, Replica, Sequence, fitting};
use crate::store::{StoreError, next_read};
use futures_util::future::join_all;
use quokka_core::{Partition, ShardId, StoredEvent};
use quokka_platform::task::BoxFuture;
use std::sync::Arc;

/// The number of concurrent reads.
const READS: usize = 4;
/// The number of events in the first statement of a read, when their size is unknown.
const FIRST_READ: usize = 32;
/// The maximum number of partitions in one statement.
const RANGES_MAX: usize = 256;

/// The events of a partition that follow `after`, up to `until`, which must be known to be durable.
#[derive(Debug, Clone)]
pub struct EventRange {
    /// The partition.
    pub partition: Partition,
    /// The id before the first event.
    pub after: u64,
    /// The id of the last event.
    pub until: u64,
}

/// The result of [`Tail::read_ranges`].
#[derive(Default)]
pub struct RangeEntries {
    /// A prefix of each range, in the order of the ranges.
    pub entries: Vec<Arc<Entry>>,
    /// The partitions that cannot be read, with the reasons. They do not block the others.
    pub corrupt: Vec<(Partition, String)>,
}

/// The progress of one range.
struct Slot {
    /// What is left of it.
    range: EventRange,
    entries: Vec<Arc<Entry>>,
    is_separate: bool,
}

/// The ranges of one read, each with the index of its slot.
type Run = Vec<(usize, EventRange)>;

/// How many more events, and bytes of events, may be read.
#[derive(Clone, Copy)]
struct Budget {
    events: usize,
    bytes: usize,
}

impl Slot {
    fn len(&self) -> usize {
        usize::try_from(self.range.until.saturating_sub(self.range.after)).unwrap_or(usize::MAX)
    }

    fn add(&mut self, entries: Vec<Arc<Entry>>, budget: &mut Budget) {
        let bytes = entries.iter().map(|entry| entry.weight()).sum();
        budget.bytes = budget.bytes.saturating_sub(bytes);
        budget.events -= entries.len();
        self.range.after += entries.len() as u64;
        self.entries.extend(entries);
    }

    /// Whether this range can share a statement with the one before it.
    fn continues(&self, before: &Slot) -> bool {
        let (own, other) = (&self.range.partition, &before.range.partition);
        !self.is_separate
            && !before.is_separate
            && own.entity_type == other.entity_type
            && own.shard > other.shard
    }
}

impl Tail {
    /// Reads ranges of distinct partitions until it has `limit` events or has reached `bytes_max`.
    /// Earlier ranges come first, and sorted ones need the fewest statements.
    pub fn read_ranges(
        &self,
        ranges: Vec<EventRange>,
        limit: usize,
        bytes_max: usize,
    ) -> BoxFuture<'_, Result<RangeEntries, StoreError>> {
        Box::pin(async move {
            self.read_ranges_from(self.replica.as_deref(), ranges, limit, bytes_max).await
        })
    }

    pub(super) async fn read_ranges_from(
        &self,
        replica: Option<&Replica>,
        ranges: Vec<EventRange>,
        limit: usize,
        bytes_max: usize,
    ) -> Result<RangeEntries, StoreError> {
        let catalog = self.log.catalog();
        // The cache may still have such events.
        if let Some(range) =
            ranges.iter().find(|it| it.after < it.until.min(catalog.dropped(&it.partition)))
        {
            return Err(StoreError::dropped(&range.partition.entity_type));
        }
        let slot = |range: EventRange| {
            let is_separate = replica.is_some() || range.after < catalog.end(&range.partition);
            Slot { range, entries: Vec::new(), is_separate }
        };
        let mut slots = Vec::from_iter(ranges.into_iter().map(slot));
        let (mut budget, mut corrupt) = (Budget { events: limit, bytes: bytes_max }, Vec::new());
        loop {
            let runs = self.take_cached(&mut slots, &mut budget);
            if runs.is_empty() {
                let entries = slots.into_iter().flat_map(|slot| slot.entries).collect();
                return Ok(RangeEntries { entries, corrupt });
            }
            let share = budget.bytes.div_ceil(runs.len()).max(1);
            let found = join_all(runs.iter().map(|run| self.read_run(replica, run, share))).await;
            for (run, found) in runs.iter().zip(found) {
                match (found, &run[..]) {
                    (Ok(found), _) => {
                        for ((at, _), entries) in run.iter().zip(found) {
                            slots[*at].add(entries, &mut budget);
                        }
                    }
                    (Err(StoreError::Corrupt(reason)), [(at, range)]) => {
                        slots[*at].range.until = range.after;
                        corrupt.push((range.partition.clone(), reason));
                    }
                    (Err(StoreError::Corrupt(_)), _) => {
                        run.iter().for_each(|(at, _)| slots[*at].is_separate = true);
                    }
                    (Err(error), _) => return Err(error),
                }
            }
        }
    }

    /// Takes cached events, in the order of the slots, and returns the reads for those in between.
    fn take_cached(&self, slots: &mut [Slot], budget: &mut Budget) -> Vec<Run> {
        let (mut runs, mut reserved, recent) = (Vec::<Run>::new(), 0, self.recent());
        for at in 0..slots.len() {
            let count = slots[at].len().min(budget.events - reserved);
            if count == 0 || budget.bytes == 0 {
                continue;
            }
            let EventRange { partition, after, .. } = slots[at].range.clone();
            if let Some(cached) = recent.after(&partition, after, count).filter(|it| !it.is_empty())
            {
                slots[at].add(fitting(cached, budget.bytes), budget);
                continue;
            }
            let range = (at, EventRange { partition, after, until: after + count as u64 });
            let fits = |run: &Run| {
                run.len() < RANGES_MAX && slots[at].continues(&slots[run[run.len() - 1].0])
            };
            let is_full = runs.len() == READS;
            match runs.last_mut() {
                Some(run) if fits(run) => run.push(range),
                _ if is_full => break,
                _ => runs.push(vec![range]),
            }
            reserved += count;
        }
        runs
    }

    /// The entries of the first ranges of a run: at least one, and up to the one that reaches
    /// `bytes_max`.
    async fn read_run(
        &self,
        replica: Option<&Replica>,
        run: &Run,
        bytes_max: usize,
    ) -> Result<Vec<Vec<Arc<Entry>>>, StoreError> {
        if let [(_, EventRange { partition, after, until })] = &run[..] {
            let (sequence, range) = (Sequence::Partition(partition), (*after, *until));
            let read = self.catch_up_from(replica, &sequence, range, usize::MAX, bytes_max);
            return Ok(vec![read.await?]);
        }
        let rows = self.rows_of(run, bytes_max).await?;
        let entity_type = &run[0].1.partition.entity_type;
        let events = reconstruct(self.log.store(), entity_type, rows, Keep::First, bytes_max);
        let mut events = events.await?.into_iter();
        let entries = |(_, EventRange { partition, after, until }): &(usize, EventRange)| {
            let own = (*after..*until).zip(&mut events).map(|(_, stored)| stored).collect();
            self.log.entries(&Sequence::Partition(partition), own)
        };
        Ok(run.iter().map(entries).collect())
    }

    /// The rows of a run, up to the one that reaches `bytes_max`. Their size is unknown, so the
    /// first statement requests few, and each later one as many as should fit.
    async fn rows_of(&self, run: &Run, bytes_max: usize) -> Result<Vec<StoredEvent>, StoreError> {
        let (table, entity_type) = (self.log.store().table(), &run[0].1.partition.entity_type);
        let (mut rows, mut bytes, mut wanted) = (Vec::new(), 0, FIRST_READ);
        loop {
            let window = positions(run, rows.len(), wanted);
            if window.is_empty() {
                return Ok(rows);
            }
            let range = |ids: &[(ShardId, u64)]| (ids[0].0, ids[0].1..=ids[ids.len() - 1].1);
            let ranges = Vec::from_iter(window.chunk_by(|one, next| one.0 == next.0).map(range));
            let found = table.read_ranges(entity_type, &ranges, bytes_max - bytes).await?;
            let mut found = found.into_iter();
            for position in window {
                let is_next = |(shard, stored): &(ShardId, StoredEvent)| {
                    (*shard, stored.event.event_id) == position
                };
                let gap = || StoreError::Corrupt(format!("{entity_type} has a gap"));
                let (_, stored) = found.next().filter(is_next).ok_or_else(gap)?;
                bytes += stored.event.weight();
                rows.push(stored);
                if bytes >= bytes_max {
                    return Ok(rows);
                }
            }
            wanted = next_read(wanted, rows.len(), bytes, bytes_max);
        }
    }
}

/// The shards and ids of `count` events of a run, after the first `skipped`.
fn positions(run: &Run, skipped: usize, count: usize) -> Vec<(ShardId, u64)> {
    let all = run.iter().flat_map(|(_, range)| {
        (range.after + 1..=range.until).map(|event_id| (range.partition.shard, event_id))
    });
    all.skip(skipped).take(count).collect()
}
