//! The pending tasks of one test, and which of them runs next.

use anyhow::ensure;
use quokka_core::tasks::{CHAIN_PAUSE, Effects, Pending, PendingTasks, TaskKey};
use quokka_core::{EntityKey, Event, Partition, ShardId};
use serde_json::{Map, Value, json};
use std::collections::HashMap;

/// When a task is due that is stuck.
const NEVER: i64 = i64::MAX;
/// In one `advance`: how many tasks may set each other without a wait, and how often one may run.
const LINKS_MAX: u32 = 1000;
const RUNS_MAX: u32 = 10_000;

#[derive(Default)]
pub struct Agenda {
    pending: PendingTasks,
    /// Of calls, how many tries were in vain, and why the last one was.
    tries: HashMap<TaskKey, (u32, String)>,
    /// How many runs have led to a task without a wait between them.
    links: HashMap<TaskKey, u32>,
    /// Those of a task that is set now: one more than the task has that runs.
    links_now: u32,
    runs: HashMap<TaskKey, u32>,
}

impl Agenda {
    /// Of an event that is committed.
    pub fn hear(&mut self, entity: &EntityKey, event: &Event) {
        let partition = Partition { entity_type: entity.entity_type.clone(), shard: ShardId(0) };
        let effects = Effects::of(&partition, std::slice::from_ref(event));
        effects.apply(&mut self.pending, event.handled_at);
        effects.fired.iter().for_each(|firing| self.forget(&firing.task));
        self.tries.retain(|task, _| self.pending.contains_key(task));
        for task in effects.changes.keys() {
            self.forget(task);
            if self.pending.get(task).is_some_and(|new| new.due <= event.handled_at + CHAIN_PAUSE) {
                self.links.insert(task.clone(), self.links_now);
            }
        }
    }

    fn forget(&mut self, task: &TaskKey) {
        self.tries.remove(task);
        self.links.remove(task);
    }

    /// Runs are counted from here on.
    pub fn begin(&mut self) {
        self.links.clear();
        self.runs.clear();
    }

    /// The task that is due first, up to `end`. Fails where that is part of a loop.
    pub fn next(&mut self, end: i64) -> anyhow::Result<Option<(TaskKey, Pending)>> {
        let first = self.pending.iter().min_by_key(|(_, pending)| pending.due);
        let Some((task, pending)) = first.filter(|(_, pending)| pending.due <= end) else {
            return Ok(None);
        };
        self.links_now = self.links.get(task).map_or(1, |links| links + 1);
        ensure!(
            self.links_now <= LINKS_MAX,
            "a loop of tasks: {LINKS_MAX} in a row have set the next one without a wait, up to {task}"
        );
        let runs = self.runs.entry(task.clone()).or_default();
        *runs += 1;
        ensure!(
            *runs <= RUNS_MAX,
            "the task {task} has run {RUNS_MAX} times in one advance. Where that is no loop, \
             advance less, or pause"
        );
        Ok(Some((task.clone(), pending.clone())))
    }

    /// Whether nobody has cancelled or replaced it.
    pub fn has(&self, task: &TaskKey, as_seen: &Pending) -> bool {
        self.pending.get(task) == Some(as_seen)
    }

    pub fn attempts(&self, task: &TaskKey) -> u32 {
        self.tries.get(task).map_or(0, |(attempts, _)| *attempts)
    }

    /// Why its last try was in vain; none before the first.
    pub fn reason(&self, task: &TaskKey) -> Option<&str> {
        self.tries.get(task).map(|(_, reason)| reason.as_str())
    }

    /// Notes when a call is tried again; none where it is stuck.
    pub fn retry(&mut self, task: &TaskKey, tries: (u32, String), due: Option<i64>) {
        self.forget(task);
        self.tries.insert(task.clone(), tries);
        if let Some(pending) = self.pending.get_mut(task) {
            pending.due = due.unwrap_or(NEVER);
        }
    }

    /// Ends a task without an event.
    pub fn remove(&mut self, task: &TaskKey) {
        self.forget(task);
        self.pending.remove(task);
    }

    /// Those that an entity has set, by their names.
    pub fn of(&self, entity: &EntityKey) -> anyhow::Result<Value> {
        let mut found = Map::new();
        for (task, pending) in self.pending.iter().filter(|(task, _)| task.entity == *entity) {
            let shown = json!({
                "options": pending.set.options.parse::<Value>()?,
                "planned": pending.planned,
                "due": Some(pending.due).filter(|due| *due != NEVER),
                "attempts": self.attempts(task),
            });
            found.insert(task.name.to_string(), shown);
        }
        Ok(found.into())
    }
}
