//! Exponential backoff with jitter, for retries within a process.
//!
//! The retry schedules of timers and outgoing calls are stored and documented, and do not use it.

use std::time::Duration;

/// The first and the longest delay for retries of database operations.
const FIRST: Duration = Duration::from_millis(15);
const MAX: Duration = Duration::from_millis(750);
/// The longest delay after losing a race with another writer.
const SHORT_MAX: Duration = Duration::from_millis(60);

/// Delays that double up to a limit. Jitter shortens each by up to two thirds, so that callers
/// that failed together do not retry together, and never lengthens one.
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    next: Duration,
    max: Duration,
}

impl Backoff {
    /// Starts at `first`, and doubles up to `max`.
    pub fn between(first: Duration, max: Duration) -> Backoff {
        Backoff { first, next: first, max }
    }

    /// For retries of database operations.
    pub fn new() -> Backoff {
        Backoff::between(FIRST, MAX)
    }

    /// Like [`Backoff::new`], after this many failures.
    pub fn after(failures: u32) -> Backoff {
        Backoff { next: (FIRST * (1 << failures.min(10))).min(MAX), ..Backoff::new() }
    }

    /// For races with other writers.
    pub fn short() -> Backoff {
        Backoff::between(FIRST, SHORT_MAX)
    }

    /// Starts again at the first delay.
    pub fn reset(&mut self) {
        self.next = self.first;
    }

    /// Returns the next delay, for callers that compare it with a deadline or a `Retry-After`.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next.mul_f64(rand::random_range(1.0 / 3.0..1.0));
        self.next = (self.next * 2).min(self.max);
        delay
    }

    /// Sleeps for the next delay.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.next_delay()).await;
    }
}

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_delays(backoff: &mut Backoff, longest_millis: &[u64]) {
        for longest in longest_millis.iter().copied().map(Duration::from_millis) {
            assert_eq!(backoff.next, longest);
            let delay = backoff.next_delay();
            assert!((longest / 3..=longest).contains(&delay), "{delay:?} of {longest:?}");
        }
    }

    #[test]
    fn delays_double_up_to_the_limit_until_they_are_reset() {
        let mut backoff = Backoff::between(Duration::from_millis(50), Duration::from_millis(300));
        assert_delays(&mut backoff, &[50, 100, 200, 300, 300]);
        backoff.reset();
        assert_delays(&mut backoff, &[50, 100]);
    }

    #[test]
    fn earlier_failures_count() {
        assert_delays(&mut Backoff::after(2), &[60, 120]);
        assert_delays(&mut Backoff::after(u32::MAX), &[750, 750]);
    }
}
