//! Limits log lines that callers can trigger at will.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(60);

/// Allows one line per key and [`INTERVAL`]. Keys are kept for ever, so they must never come from
/// a request.
#[derive(Debug)]
pub(super) struct Throttle<K>(Mutex<HashMap<K, Logged>>);

#[derive(Debug)]
struct Logged {
    at: Instant,
    suppressed: u64,
}

impl<K: Eq + Hash> Throttle<K> {
    pub fn new() -> Throttle<K> {
        Throttle(Mutex::default())
    }

    /// If a line is due, returns how many were suppressed since the last one.
    pub fn admit(&self, key: K) -> Option<u64> {
        let mut logged = self.0.lock();
        if let Some(last) = logged.get_mut(&key).filter(|last| last.at.elapsed() < INTERVAL) {
            last.suppressed += 1;
            return None;
        }
        let last = logged.insert(key, Logged { at: Instant::now(), suppressed: 0 });
        Some(last.map_or(0, |last| last.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_key_gets_one_line_per_interval() {
        let throttle = Throttle::new();
        let admitted = ["a", "a", "b", "a"].map(|key| throttle.admit(key));
        assert_eq!(admitted, [Some(0), None, Some(0), None]);
        tokio::time::advance(INTERVAL).await;
        assert_eq!(["a", "a", "b"].map(|key| throttle.admit(key)), [Some(2), None, Some(0)]);
    }
}
