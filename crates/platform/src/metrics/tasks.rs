//! Timers and calls.

use super::names::{CALLS_HELD, TASK_COMMANDS_FAILED, TASKS_OVERDUE, TASKS_STUCK, TASKS_TOTAL};
use metrics::{counter, gauge};
use std::time::Duration;

/// How the tasks of the whole database stand.
#[derive(Debug, Clone, Copy, Default)]
pub struct TaskFigures {
    /// For how long the first one has been due.
    pub overdue: Duration,
    /// How many are not tried until somebody asks.
    pub stuck: u64,
    /// Whether calls wait since a backup was restored.
    pub are_calls_held: bool,
}

impl TaskFigures {
    /// Shows them from now on.
    pub fn show(self) {
        gauge!(TASKS_OVERDUE).set(self.overdue.as_secs_f64());
        gauge!(TASKS_STUCK).set(self.stuck as f64);
        gauge!(CALLS_HELD).set(f64::from(self.are_calls_held));
    }
}

/// What came of one try of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskOutcome {
    /// Its command was accepted, or its call answered.
    Done,
    /// Its command was rejected.
    Rejected,
    /// It was cancelled or replaced in the last moment, somebody else was faster, or its entity is
    /// gone.
    Dropped,
    /// It is tried again.
    Failed,
    /// It is not tried again until somebody asks.
    Stuck,
}

impl TaskOutcome {
    fn label(self) -> &'static str {
        match self {
            TaskOutcome::Done => "done",
            TaskOutcome::Rejected => "rejected",
            TaskOutcome::Dropped => "dropped",
            TaskOutcome::Failed => "failed",
            TaskOutcome::Stuck => "stuck",
        }
    }

    /// Counts one.
    pub fn count(self) {
        counter!(TASKS_TOTAL, "outcome" => self.label()).increment(1);
    }
}

/// Counts a fired command that failed by a fault of its task or its handler.
pub fn count_failed_task_command() {
    counter!(TASK_COMMANDS_FAILED).increment(1);
}

pub(super) fn start_at_zero() {
    use TaskOutcome::{Done, Dropped, Failed, Rejected, Stuck};
    for outcome in [Done, Rejected, Dropped, Failed, Stuck] {
        counter!(TASKS_TOTAL, "outcome" => outcome.label()).increment(0);
    }
    counter!(TASK_COMMANDS_FAILED).increment(0);
    TaskFigures::default().show();
}
