//! The time that the commands of one entity type have recently taken in their handlers.
//!
//! It decides how many commands a call gets, so it must exclude what a call costs regardless of its
//! size, such as waking a thread or a process. On a busy machine that takes longer than many
//! commands, and calls would shrink to one command just when large ones are needed.

use parking_lot::Mutex;
use quokka_core::{Failure, Outcome};
use std::time::Duration;

/// The weight that earlier calls keep after each call.
const DECAY: f64 = 0.75;

/// A moving average, in which a call counts by its number of commands.
#[derive(Default)]
pub(crate) struct Cost(Mutex<Sums>);

#[derive(Default)]
struct Sums {
    seconds: f64,
    commands: f64,
}

impl Cost {
    /// Records the time of the handlers in a call. One in which a handler failed is ignored: that
    /// may have hung, which says nothing about the other commands.
    pub(crate) fn note(&self, took: Duration, outcomes: &[Outcome]) {
        let has_failed = |it: &Outcome| matches!(it, Outcome::Failed(Failure::HandlerFailed(_)));
        if outcomes.iter().any(has_failed) {
            return;
        }
        let commands = outcomes.iter().filter(|it| !matches!(it, Outcome::NoRoom)).count();
        let mut sums = self.0.lock();
        sums.seconds = sums.seconds * DECAY + took.as_secs_f64();
        sums.commands = sums.commands * DECAY + commands as f64;
    }

    /// Zero before the first call.
    pub(crate) fn per_command(&self) -> Duration {
        let sums = self.0.lock();
        Duration::from_secs_f64(sums.seconds / sums.commands.max(1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_core::Json;
    use quokka_core::execute::exception;

    #[test]
    fn only_commands_that_ran_in_healthy_calls_count() {
        let cost = Cost::default();
        let ran = Outcome::Rejected { rejection: Json::null() };
        assert_eq!(cost.per_command(), Duration::ZERO);
        cost.note(Duration::from_secs(4), &[ran.clone(), ran.clone(), Outcome::NoRoom]);
        cost.note(Duration::from_secs(60), &[Outcome::Failed(exception(String::new()))]);
        assert_eq!(cost.per_command(), Duration::from_secs(2));
        cost.note(Duration::from_secs(1), &vec![ran; 1000]);
        assert!(cost.per_command() < Duration::from_millis(5));
    }
}
