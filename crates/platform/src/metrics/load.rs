//! What a node refuses under overload, and how it paces background work.

use super::names::{
    BACKGROUND_LIMITED, BACKGROUND_PAUSED, BACKGROUND_SHARE, BACKGROUND_STEP, COMMANDS_SHED,
};
use metrics::{Counter, counter, gauge};
use quokka_core::EntityType;
use std::time::Duration;

/// Why a command was refused.
#[derive(Debug, Clone, Copy)]
pub enum ShedReason {
    /// It would have waited too long.
    Wait,
    /// Its queue had reached its length limit.
    Queue,
    /// The node's queues had reached their size limit.
    Memory,
}

/// Counts the refused commands of one type.
pub struct ShedCounters([Counter; 3]);

impl ShedCounters {
    /// Registers the counters at 0.
    pub fn new(entity_type: &EntityType) -> ShedCounters {
        let of =
            |reason| counter!(COMMANDS_SHED, "type" => entity_type.to_string(), "reason" => reason);
        ShedCounters(["wait", "queue", "memory"].map(of))
    }

    /// Counts a command or a bundle.
    pub fn count(&self, reason: ShedReason) {
        self.0[reason as usize].increment(1);
    }
}

/// Publishes the pace of background work, and whether each reason limits it.
pub(crate) fn record_pace(share: f64, step: Duration, limits: [(&'static str, bool); 2]) {
    gauge!(BACKGROUND_SHARE).set(share);
    gauge!(BACKGROUND_STEP).set(step);
    for (reason, is_limiting) in limits {
        gauge!(BACKGROUND_LIMITED, "reason" => reason).set(u8::from(is_limiting));
    }
}

/// Publishes the total of the pauses of one kind of work.
pub(crate) fn record_pauses(work: &'static str, total: Duration) {
    counter!(BACKGROUND_PAUSED, "work" => work).absolute(total.as_secs());
}
