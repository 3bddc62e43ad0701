//! Timers and calls.

use metrics::{counter, describe_counter};

const TASKS_TOTAL: &str = "quokka_tasks_total";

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

pub(super) fn describe() {
    use TaskOutcome::{Done, Dropped, Failed, Rejected, Stuck};
    describe_counter!(TASKS_TOTAL, "Tries of timers and calls by this node, by what came of them.");
    for outcome in [Done, Rejected, Dropped, Failed, Stuck] {
        counter!(TASKS_TOTAL, "outcome" => outcome.label()).increment(0);
    }
}
