//! Counts the attempts of outgoing HTTP calls.

use super::names::CALLS_TOTAL;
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
