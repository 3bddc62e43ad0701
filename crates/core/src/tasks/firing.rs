//! One run of a task. The id of the command that it fires holds all of this: see [`crate::origin`].

use super::times::Times;
use crate::{CommandName, EntityKey, Json, Version};
use std::fmt;

/// The command by which an operator cancels a task. No other can have that name. Its event is a
/// rejection, so that it leaves the state alone.
pub const CANCELLED: &str = "CANCELLED";

/// What that command is answered.
pub fn cancellation() -> Json {
    Json::trusted(r#"{"code":"task_cancelled","message":"an operator has cancelled the task"}"#)
}

/// Names a task.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TaskKey {
    /// The entity that set it.
    pub entity: EntityKey,
    /// Its name there.
    pub name: CommandName,
}

impl fmt::Display for TaskKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} {}", self.entity.entity_type, self.entity.entity_id, self.name)
    }
}

/// Why a task is fired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Its time has come.
    Due,
    /// An operator wants it to run before that.
    Early,
    /// An operator wants it gone: see [`CANCELLED`].
    Cancelled,
}

/// One run of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Firing {
    /// The task.
    pub task: TaskKey,
    /// The event that set it.
    pub version: Version,
    /// The time that this run is for.
    pub planned: i64,
    /// That of the next run; none where this is the last one.
    pub next: Option<i64>,
    /// How many later times it stands for as well.
    pub missed: u64,
    /// Why now.
    pub cause: Cause,
    /// Stands for this run and all that has led to it, back to the command of a caller. Unlike
    /// version and time, it is the same where a database that went back comes to the run again.
    pub origin: u64,
}

impl Firing {
    /// The run at `now` of a timer with these times, the first of which was `first_at`.
    #[must_use]
    pub fn by(self, times: &Times, first_at: i64, now: i64) -> Firing {
        let (next, missed) = times.next(&self.task.entity, self.planned, now).unzip();
        let origin = self.origin.wrapping_add_signed(times.name_of_run(first_at, self.planned));
        Firing { next, missed: missed.unwrap_or(0), origin, ..self }
    }

    /// The time that its handler sees, on a node whose clock shows `now`.
    pub fn handler_time(&self, now: i64) -> i64 {
        if self.cause == Cause::Due { now.max(self.planned) } else { now }
    }

    /// What its event keeps as `tasks` where it cancels.
    pub fn cancelled(&self) -> Option<Json> {
        let name = &self.task.name;
        (self.cause == Cause::Cancelled).then(|| Json::trusted(format!("{{\"{name}\":null}}")))
    }

    /// `context.task`.
    pub fn for_handler(&self) -> Json {
        let Firing { task: TaskKey { name, .. }, planned, missed, .. } = self;
        Json::trusted(format!("{{\"missed\":{missed},\"name\":\"{name}\",\"planned\":{planned}}}"))
    }
}
