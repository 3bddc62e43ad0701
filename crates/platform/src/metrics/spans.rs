//! Spans of traces: how many reached the collector, and how many did not.

use metrics::{Counter, counter, describe_counter};

const SENT: &str = "quokka_spans_sent_total";
const DROPPED: &str = "quokka_spans_dropped_total";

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
        describe_counter!(SENT, "Spans that the collector took.");
        describe_counter!(DROPPED, "Spans that are lost, by reason.");
        let [queue_full, not_taken] =
            ["queue_full", "not_taken"].map(|reason| counter!(DROPPED, "reason" => reason));
        SpanMetrics { sent: counter!(SENT), queue_full, not_taken }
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
