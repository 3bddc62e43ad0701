//! Counts the attempts of outgoing HTTP calls, and incoming webhooks.

use super::names::{CALLS_TOTAL, HOOKS_TOTAL};
use metrics::{Counter, counter};

fn counter_of(to: &str, status: Option<u16>) -> Counter {
    let status = status.map_or("none".into(), |status| status.to_string());
    counter!(CALLS_TOTAL, "to" => to.to_owned(), "status" => status)
}

/// Counts an attempt, by destination and response status.
pub fn count_call(to: &str, status: Option<u16>) {
    counter_of(to, status).increment(1);
}

/// Registers the most common counters of a destination at 0.
pub fn expect_calls(to: &str) {
    for status in [Some(200), Some(500), None] {
        counter_of(to, status).increment(0);
    }
}

/// What became of an incoming webhook.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HookOutcome {
    /// The handler accepted it.
    Accepted,
    /// The handler rejected it.
    Rejected,
    /// It was recorded before.
    Duplicate,
    /// It has no event, or may have none, although the sender is not at fault.
    Failed,
    /// Its signature is missing or wrong, or there is no such hook.
    Unverified,
    /// Its timestamp is outside the tolerance.
    Stale,
}

impl HookOutcome {
    fn counter(self, hook: &str) -> Counter {
        let outcome = match self {
            HookOutcome::Accepted => "accepted",
            HookOutcome::Rejected => "rejected",
            HookOutcome::Duplicate => "duplicate",
            HookOutcome::Failed => "failed",
            HookOutcome::Unverified => "unverified",
            HookOutcome::Stale => "stale",
        };
        counter!(HOOKS_TOTAL, "hook" => hook.to_owned(), "outcome" => outcome)
    }

    /// Counts one request.
    pub fn count(self, hook: &str) {
        self.counter(hook).increment(1);
    }

    /// Registers the counters of a hook at 0. The empty name stands for unknown hooks.
    pub fn expect(hook: &str) {
        use HookOutcome::*;
        for outcome in [Accepted, Rejected, Duplicate, Failed, Unverified, Stale] {
            outcome.counter(hook).increment(0);
        }
    }
}
