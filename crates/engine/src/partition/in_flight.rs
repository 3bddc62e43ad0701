//! Tracks the appends in flight.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The start times of this node's appends in flight.
#[derive(Default)]
pub(super) struct UnderWay(Mutex<Appends>);

#[derive(Default)]
struct Appends {
    next: u64,
    since: HashMap<u64, Instant>,
}

impl UnderWay {
    /// The age of the oldest append since its first attempt, or zero if there is none. It reveals
    /// another transaction that holds locks on a partition.
    pub(super) fn oldest(&self) -> Duration {
        self.0.lock().since.values().min().map_or(Duration::ZERO, Instant::elapsed)
    }

    /// The number of appends in flight.
    pub(super) fn count(&self) -> usize {
        self.0.lock().since.len()
    }

    /// Counts an append as in flight until the guard is dropped.
    pub(super) fn begin(&self) -> Append<'_> {
        let mut appends = self.0.lock();
        let number = appends.next;
        appends.next += 1;
        appends.since.insert(number, Instant::now());
        Append { under_way: self, number }
    }
}

/// An append in flight.
pub(super) struct Append<'u> {
    under_way: &'u UnderWay,
    number: u64,
}

impl Drop for Append<'_> {
    fn drop(&mut self) {
        self.under_way.0.lock().since.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reports_the_age_of_the_oldest_append_in_flight() {
        let under_way = UnderWay::default();
        let first = under_way.begin();
        tokio::time::advance(Duration::from_secs(3)).await;
        let second = under_way.begin();
        assert_eq!(under_way.oldest(), Duration::from_secs(3));
        drop(first);
        assert_eq!(under_way.oldest(), Duration::ZERO);
        drop(second);
        assert_eq!(under_way.oldest(), Duration::ZERO);
    }
}
