//! What events that are committed together do to the tasks that are pending.

use super::firing::{Firing, TaskKey};
use super::options::{Wanted, changes};
use super::times::First;
use crate::core::{EntityKey, Event, Json, Partition, ShardId, Version};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashSet};

/// How many milliseconds after its commit a task is due at the earliest that a fired command has
/// set: a loop costs ten commands a second, not a core.
pub const CHAIN_PAUSE: i64 = 100;

/// A task as an event sets it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTask {
    /// That of its entity.
    pub shard: ShardId,
    /// The event.
    pub version: Version,
    /// The `to` of a call; empty for a timer.
    pub address: String,
    /// When it is planned.
    pub first: First,
    /// How many milliseconds after the commit it is due at the earliest.
    pub pause: i64,
    /// Comes from its name and from the id of the command that set it; where that was fired, from
    /// [`Firing::origin`].
    pub origin: u64,
    /// The `webhook-id` of a call, which comes from the same.
    pub webhook_id: Option<String>,
    /// As the event has them.
    pub options: Json,
}

impl NewTask {
    /// When it is planned and when due, for a commit at `now`.
    pub fn times(&self, now: i64) -> (i64, i64) {
        let planned = self.first.planned(now);
        (planned, planned.max(now + self.pause))
    }
}

/// First the fired tasks are taken, all of which have to be there; then the changes are made.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Effects {
    /// Each is removed, or moved on to its next time.
    pub fired: Vec<Firing>,
    /// The last word on each task: set, or cancelled.
    pub changes: BTreeMap<TaskKey, Option<NewTask>>,
}

/// A task that is pending, for those who keep them in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pending {
    /// As it was set.
    pub set: NewTask,
    /// The time that its first run was for.
    pub first_at: i64,
    /// The time that its next run is for.
    pub planned: i64,
    /// When that run is due.
    pub due: i64,
}

/// All of them.
pub type PendingTasks = BTreeMap<TaskKey, Pending>;

impl Effects {
    /// Those of the events of one partition.
    pub fn of(partition: &Partition, events: &[Event]) -> Effects {
        let mut effects = Effects::default();
        events.iter().for_each(|event| effects.add(partition, event));
        effects
    }

    /// Those of several.
    pub fn of_all(appends: &[(Partition, Vec<Event>)]) -> Effects {
        let mut effects = Effects::default();
        for (partition, events) in appends {
            events.iter().for_each(|event| effects.add(partition, event));
        }
        effects
    }

    /// Adds those of the next event.
    pub fn add(&mut self, partition: &Partition, event: &Event) {
        let firing = Firing::of(&event.command_id);
        let pause = if firing.is_some() { CHAIN_PAUSE } else { 0 };
        let fired_by = firing.as_ref().map(|firing| firing.origin);
        self.fired.extend(firing);
        for (task, options) in changed_by(partition, event) {
            let wanted = options.and_then(|options| Wanted::parse(&task.name, options).ok());
            let new = wanted.zip(options).map(|(wanted, options)| {
                let hash = Sha256::digest(match fired_by {
                    Some(origin) => format!("{task} fired {origin}"),
                    None => format!("{task} {}", event.command_id),
                });
                let origin = hash.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
                let (address, first, webhook_id) = match wanted {
                    Wanted::Timer(timer) => {
                        (String::new(), timer.times.first(&task.entity, event.handled_at), None)
                    }
                    Wanted::Call(call) => {
                        let id = format!("msg_{}", data_encoding::HEXLOWER.encode(&hash[..16]));
                        (call.to, First::In(0), Some(id))
                    }
                };
                let (shard, version) = (partition.shard, event.version);
                let options = Json::trusted(options);
                NewTask { shard, version, address, first, pause, origin, webhook_id, options }
            });
            self.changes.insert(task, new);
        }
    }

    /// Whether the events have nothing to do with tasks.
    pub fn is_empty(&self) -> bool {
        self.fired.is_empty() && self.changes.is_empty()
    }

    /// Does to tasks in memory what a store does to its table, for a commit at `now`. False where a
    /// fired one is not there: then nothing has happened.
    pub fn apply(&self, tasks: &mut PendingTasks, now: i64) -> bool {
        let is_there = |firing: &Firing| {
            let found = tasks.get(&firing.task).map(|found| (found.set.version, found.planned));
            found == Some((firing.version, firing.planned))
        };
        if !self.fired.iter().all(is_there) {
            return false;
        }
        for firing in &self.fired {
            if let Some((found, planned)) = tasks.remove(&firing.task).zip(firing.next) {
                let moved = Pending { planned, due: planned.max(now), ..found };
                tasks.insert(firing.task.clone(), moved);
            }
        }
        for (task, change) in &self.changes {
            tasks.remove(task);
            if let Some(set) = change.clone() {
                let (planned, due) = set.times(now);
                tasks.insert(task.clone(), Pending { set, first_at: planned, planned, due });
            }
        }
        true
    }
}

fn changed_by<'e>(
    partition: &'e Partition,
    event: &'e Event,
) -> impl Iterator<Item = (TaskKey, Option<&'e str>)> {
    event.tasks.iter().flat_map(changes).map(|(name, options)| {
        let (entity_type, entity_id) = (partition.entity_type.clone(), event.entity_id.clone());
        (TaskKey { entity: EntityKey { entity_type, entity_id }, name }, options)
    })
}

/// The first of these events that is fired by a task which an event before it has cancelled,
/// replaced or fired already. A store does not see that, since it takes fired tasks first.
pub fn first_overtaken(partition: &Partition, events: &[Event]) -> Option<usize> {
    let last = events.iter().rposition(|event| Firing::of(&event.command_id).is_some())?;
    let mut gone = HashSet::new();
    for (at, event) in events[..=last].iter().enumerate() {
        if Firing::of(&event.command_id).is_some_and(|firing| !gone.insert(firing.task)) {
            return Some(at);
        }
        gone.extend(changed_by(partition, event).map(|(task, _)| task));
    }
    None
}
