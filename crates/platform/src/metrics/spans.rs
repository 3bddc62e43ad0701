//! Spans of traces: how many reached the collector, and how many did not.

use super::names::{SPANS_DROPPED, SPANS_SENT};
use metrics::{Counter, counter};

/// Counts sent and dropped spans. Registered only if tracing is enabled.
#[derive(Debug)]
pub(crate) struct SpanMetrics {
    sent: Counter,
    queue_full: Counter,
    not_taken: Counter,
}

impl SpanMetrics {
    /// Registers the counters at 0.
    pub(crate) fn new() -> SpanMetrics {
        let [queue_full, not_taken] =
            ["queue_full", "not_taken"].map(|reason| counter!(SPANS_DROPPED, "reason" => reason));
        SpanMetrics { sent: counter!(SPANS_SENT), queue_full, not_taken }
    }

    /// Counts spans that the collector accepted.
    pub(crate) fn sent(&self, count: usize) {
        self.sent.increment(count as u64);
    }

    /// Counts spans dropped because the queue was full.
    pub(crate) fn dropped_on_full_queue(&self, count: usize) {
        self.queue_full.increment(count as u64);
    }

    /// Counts spans dropped because the collector was unreachable or rejected them.
    pub(crate) fn not_taken(&self, count: usize) {
        self.not_taken.increment(count as u64);
    }
}
