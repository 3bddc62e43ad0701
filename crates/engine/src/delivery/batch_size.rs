//! The number of events in a batch. It adapts to what the receiver accepts.

/// The most full batches between two attempts to grow.
const GROW_AFTER_MAX: u32 = 32;

/// Halves after failures, and doubles after successes.
pub(super) struct BatchSize {
    events: usize,
    events_max: usize,
    /// Whether one more failure halves it.
    has_failed: bool,
    /// Whether it has grown, and no batch of the new size has succeeded yet.
    is_untested: bool,
    /// The full batches that have succeeded at this size, and how many it takes to grow. That
    /// doubles whenever a larger batch fails, so a receiver at its limit rarely gets one.
    successes: u32,
    grow_after: u32,
}

impl BatchSize {
    pub(super) fn new(events_max: usize) -> BatchSize {
        BatchSize {
            events: events_max,
            events_max,
            has_failed: false,
            is_untested: false,
            successes: 0,
            grow_after: 1,
        }
    }

    /// The limit for the next batch.
    pub(super) fn events(&self) -> usize {
        self.events
    }

    /// Records that a batch of `sent` events failed. A single failure says nothing about the size,
    /// unless the receiver has called the batch too large.
    pub(super) fn record_failure(&mut self, sent: usize, is_too_large: bool) {
        if is_too_large || self.has_failed || self.is_untested {
            self.events = sent.div_ceil(2).max(1);
        }
        if self.is_untested {
            self.grow_after = (self.grow_after * 2).min(GROW_AFTER_MAX);
        }
        (self.has_failed, self.is_untested, self.successes) = (true, false, 0);
    }

    /// Records that the receiver acknowledged a batch of `sent` events.
    pub(super) fn record_success(&mut self, sent: usize) {
        self.has_failed = false;
        if sent < self.events {
            return;
        }
        if self.is_untested {
            (self.is_untested, self.grow_after) = (false, 1);
        }
        if self.events == self.events_max {
            return;
        }
        self.successes += 1;
        if self.successes >= self.grow_after {
            self.events = (self.events * 2).min(self.events_max);
            (self.is_untested, self.successes) = (true, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a backlog to a receiver that fails above `limit`. Returns the size of each attempt.
    fn attempts(size: &mut BatchSize, mut backlog: usize, limit: usize) -> Vec<usize> {
        let mut all = Vec::new();
        while backlog > 0 {
            let sent = size.events().min(backlog);
            all.push(sent);
            if sent > limit {
                size.record_failure(sent, false);
            } else {
                size.record_success(sent);
                backlog -= sent;
            }
        }
        all
    }

    #[test]
    fn batches_shrink_after_a_repeated_failure() {
        assert_eq!(attempts(&mut BatchSize::new(500), 600, 200)[..4], [500, 500, 250, 125]);
    }

    #[test]
    fn isolated_failures_keep_the_size() {
        let mut size = BatchSize::new(500);
        for _ in 0..3 {
            size.record_failure(500, false);
            size.record_success(500);
        }
        assert_eq!(size.events(), 500);
        size.record_failure(7, true);
        assert_eq!(size.events(), 4);
    }

    #[test]
    fn batches_grow_again() {
        let mut size = BatchSize::new(500);
        size.record_failure(1, true);
        let expected = [1, 2, 4, 8, 16, 32, 64, 128, 256, 500, 500];
        assert_eq!(attempts(&mut size, 1511, 500), expected);
    }

    #[test]
    fn a_receiver_at_its_limit_rarely_gets_a_larger_batch() {
        let mut size = BatchSize::new(500);
        let all = attempts(&mut size, 100_000, 100);
        let failed = all.iter().filter(|sent| **sent > 100).count();
        assert!(failed * 25 < all.len(), "{failed} of {}", all.len());
        assert!(attempts(&mut size, 5000, 500).contains(&500), "it notices a higher limit");
    }
}
