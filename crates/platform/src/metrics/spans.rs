//! Spans of traces: how many reached the collector, and how many did not.

use super::names::{SPANS_DROPPED, SPANS_SENT};
use metrics::{Counter, counter};

/// Counts what becomes of spans. Shown only where traces are on.
#[derive(Debug)]
pub(crate) struct SpanMetrics {
    sent: Counter,
    queue_full: Counter,
    not_taken: Counter,
}

impl SpanMetrics {
    /// All of them, from 0.
    pub fn new() -> SpanMetrics {
        let [queue_full, not_taken] =
            ["queue_full", "not_taken"].map(|reason| counter!(SPANS_DROPPED, "reason" => reason));
        SpanMetrics { sent: counter!(SPANS_SENT), queue_full, not_taken }
    }

    /// The collector took so many.
    pub fn sent(&self, count: usize) {
        self.sent.increment(count as u64);
    }

    /// So many met a full queue.
    pub fn found_no_place(&self, count: usize) {
        self.queue_full.increment(count as u64);
    }

    /// The collector was away, or refused so many.
    pub fn not_taken(&self, count: usize) {
        self.not_taken.increment(count as u64);
    }
}
