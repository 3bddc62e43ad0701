//! The commands of one type that this node has admitted and not yet responded to.
//!
//! A command waits for those of its own partition, and for the other partitions of its type, which
//! take turns at the handlers and the database. Each of the two is a [`Line`], so a hot entity or a
//! locked partition causes no refusals in other partitions.

use super::line::{Line, wait_target};
use super::memory::QueueMemory;
use crate::partition::cause::Overload;
use parking_lot::Mutex;
use quokka_core::{EntityType, ShardCount, ShardId};
use quokka_platform::metrics::{ShedCounters, ShedReason};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The memory of a queued command in addition to its documents.
const OVERHEAD_BYTES: usize = 2 << 10;
/// In an overloaded line, a command is refused after this multiple of the [`wait_target`].
const LATE_FACTOR: f64 = 1.5;

pub(crate) struct Load {
    memory: Arc<QueueMemory>,
    target: Duration,
    shed: ShedCounters,
    lines: Mutex<Lines>,
}

struct Lines {
    of_type: Line,
    /// By shard.
    of_partitions: Vec<Line>,
    /// The number of partitions that have commands.
    active: usize,
}

/// A command or a bundle that asks for a place.
#[derive(Clone, Copy)]
pub(crate) struct Arrival {
    pub(crate) shard: ShardId,
    /// The size of its documents.
    pub(crate) bytes: usize,
    /// Its deadline, if it may be refused for its expected wait.
    pub(crate) deadline: Option<Instant>,
    /// A line with fewer commands than this is not crowded: they fit in one batch, and their
    /// handlers take less than the [`wait_target`].
    pub(crate) crowded_from: usize,
}

/// The share of an admitted command in the load, until it is dropped.
pub(crate) struct Place {
    load: Arc<Load>,
    shard: usize,
    bytes: usize,
    since: Instant,
    is_sheddable: bool,
    /// Whether it counts as ahead of later commands.
    is_in_line: bool,
    is_completed: bool,
}

impl Load {
    pub(crate) fn new(
        entity_type: &EntityType,
        shards: ShardCount,
        timeout: Duration,
        memory: Arc<QueueMemory>,
    ) -> Arc<Load> {
        let of_partitions = (0..shards.get()).map(|_| Line::default()).collect();
        Arc::new(Load {
            memory,
            target: wait_target(timeout),
            shed: ShedCounters::new(entity_type),
            lines: Mutex::new(Lines { of_type: Line::default(), of_partitions, active: 0 }),
        })
    }

    /// Admits a command, unless its expected wait is too long or there is no memory for it.
    pub(crate) fn admit(self: &Arc<Self>, arrival: Arrival) -> Result<Place, Overload> {
        let now = Instant::now();
        let shard = usize::from(arrival.shard.0);
        let mut lines = self.lines.lock();
        let Lines { of_type, of_partitions, active } = &mut *lines;
        let of_partition = &mut of_partitions[shard];
        let in_partition = of_partition.commands;
        let in_type = of_type.commands.min((in_partition + 1) * *active);
        let mut is_too_long = false;
        for (line, ahead) in [(&mut *of_partition, in_partition), (&mut *of_type, in_type)] {
            let is_crowded = ahead >= arrival.crowded_from;
            line.note_arrival(is_crowded, self.target, now);
            if is_crowded && arrival.deadline.is_some_and(|it| line.is_too_long(ahead, it, now)) {
                line.note_refusal(now);
                is_too_long = true;
            }
        }
        if is_too_long {
            self.shed.count(ShedReason::Wait);
            return Err(Overload::Backlog);
        }
        if !self.memory.has_room(of_partition.bytes, of_type.bytes) {
            if arrival.deadline.is_some() {
                self.shed.count(ShedReason::Memory);
            }
            return Err(Overload::NoMemory);
        }
        let bytes = arrival.bytes + OVERHEAD_BYTES;
        self.memory.take(bytes);
        *active += usize::from(in_partition == 0);
        for line in [of_partition, of_type] {
            line.commands += 1;
            line.bytes += bytes;
        }
        Ok(Place {
            load: self.clone(),
            shard,
            bytes,
            since: now,
            is_sheddable: arrival.deadline.is_some(),
            is_in_line: true,
            is_completed: false,
        })
    }

    /// Whether there is memory for another command of this partition.
    pub(crate) fn has_memory(&self, shard: ShardId) -> bool {
        let lines = self.lines.lock();
        self.memory.has_room(lines.of_partitions[usize::from(shard.0)].bytes, lines.of_type.bytes)
    }
}

impl Lines {
    fn leave(&mut self, shard: usize) {
        self.of_type.commands -= 1;
        self.of_partitions[shard].commands -= 1;
        self.active -= usize::from(self.of_partitions[shard].commands == 0);
    }

    fn both(&mut self, shard: usize) -> [&mut Line; 2] {
        [&mut self.of_partitions[shard], &mut self.of_type]
    }
}

impl Place {
    /// Ends the place of a command that was handled, which counts towards the rate of its lines.
    pub(crate) fn complete(mut self) {
        self.is_completed = true;
    }

    /// Ends the place of a command whose queue has reached its length limit.
    pub(crate) fn refuse(self) -> Overload {
        if self.is_sheddable {
            self.load.lines.lock().of_partitions[self.shard].note_refusal(Instant::now());
            self.load.shed.count(ShedReason::Queue);
        }
        Overload::QueueFull
    }

    /// Keeps the memory of a command that waits where it delays only its own entity.
    pub(crate) fn step_aside(&mut self) {
        if std::mem::take(&mut self.is_in_line) {
            self.load.lines.lock().leave(self.shard);
        }
    }

    /// Whether its sender waits for this command alone, so that later ones may overtake it.
    pub(crate) fn is_sheddable(&self) -> bool {
        self.is_sheddable
    }

    /// Returns whether the command must be refused instead of run, because it has waited for long
    /// in an overloaded line. This shortens a queue that was admitted as a burst.
    pub(crate) fn shed_if_late(&self, now: Instant) -> bool {
        let is_late = self.is_sheddable
            && self.is_in_line
            && now - self.since > self.load.target.mul_f64(LATE_FACTOR)
            && self.load.lines.lock().both(self.shard).iter().any(|line| line.is_overloaded(now));
        if is_late {
            self.load.shed.count(ShedReason::Wait);
        }
        is_late
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.load.memory.release(self.bytes);
        let mut lines = self.load.lines.lock();
        let now = Instant::now();
        for line in lines.both(self.shard) {
            line.bytes -= self.bytes;
            if self.is_completed && self.is_in_line {
                line.note_completion(now - self.since, now);
            }
        }
        if self.is_in_line {
            lines.leave(self.shard);
        }
    }
}
