//! Tries of calls to the outside.

use super::names::CALLS_TOTAL;
use metrics::{Counter, counter};

fn counter_of(to: &str, status: Option<u16>) -> Counter {
    let status = status.map_or("none".into(), |status| status.to_string());
    counter!(CALLS_TOTAL, "to" => to.to_owned(), "status" => status)
}

/// Counts a try of a call to an address of the configuration, by the status of its answer.
pub fn count_call(to: &str, status: Option<u16>) {
    counter_of(to, status).increment(1);
}

/// Has the commonest counters of an address stand at 0.
pub fn expect_calls(to: &str) {
    for status in [Some(200), Some(500), None] {
        counter_of(to, status).increment(0);
    }
}
