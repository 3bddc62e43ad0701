//! Timers and calls.

use super::names::{CALLS_HELD, TASK_COMMANDS_FAILED, TASKS_OVERDUE, TASKS_STUCK, TASKS_TOTAL};
use metrics::{counter, gauge};
use std::time::Duration;

/// The state of all tasks in the database.
#[derive(Debug, Clone, Copy, Default)]
pub struct TaskGauges {
    /// How long the most overdue task has been due.
    pub overdue: Duration,
    /// How many are not retried until an operator intervenes.
    pub stuck: u64,
    /// Whether calls are held after a restore from a backup.
    pub are_calls_held: bool,
}

impl TaskGauges {
    /// Sets the gauges.
    pub fn show(self) {
        gauge!(TASKS_OVERDUE).set(self.overdue.as_secs_f64());
        gauge!(TASKS_STUCK).set(self.stuck as f64);
        gauge!(CALLS_HELD).set(f64::from(self.are_calls_held));
    }
}

/// The outcome of one attempt of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskOutcome {
    /// Its command was accepted, or its call got a response.
    Done,
    /// Its command was rejected.
    Rejected,
    /// It was cancelled or replaced at the last moment, another node ran it first, or its entity is
    /// gone.
    Dropped,
    /// It will be retried.
    Failed,
    /// It is not retried until an operator intervenes.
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

    /// Counts one attempt with this outcome.
    pub fn count(self) {
        counter!(TASKS_TOTAL, "outcome" => self.label()).increment(1);
    }
}

/// Counts a fired command that failed because of an error in its task or its handler.
pub fn count_failed_task_command() {
    counter!(TASK_COMMANDS_FAILED).increment(1);
}

pub(super) fn start_at_zero() {
    use TaskOutcome::{Done, Dropped, Failed, Rejected, Stuck};
    for outcome in [Done, Rejected, Dropped, Failed, Stuck] {
        counter!(TASKS_TOTAL, "outcome" => outcome.label()).increment(0);
    }
    counter!(TASK_COMMANDS_FAILED).increment(0);
    TaskGauges::default().show();
}
