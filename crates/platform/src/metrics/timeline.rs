//! The throughput, errors and latency of this node's commands during the last hour.

use super::SECONDS_BUCKETS;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime};

/// The length of an interval in seconds, and how many are kept.
pub const INTERVAL_SECONDS: u64 = 10;
const INTERVALS_MAX: u64 = 360;
/// The last bucket has no upper bound.
const BUCKETS: usize = SECONDS_BUCKETS.len() + 1;

static COUNTS: [AtomicU64; BUCKETS] = [const { AtomicU64::new(0) }; BUCKETS];
static FAILED: AtomicU64 = AtomicU64::new(0);
static INTERVALS: Mutex<Timeline> = Mutex::new(Timeline::new());

/// Intervals by their end, in seconds since 1970. They end at the same times on all nodes.
pub type Timeline = BTreeMap<u64, Interval>;

/// The commands that completed in one interval.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Interval {
    /// How many fell into each latency bucket.
    counts: [u64; BUCKETS],
    /// How many of them failed.
    pub failed: u64,
}

impl Interval {
    /// Adds the commands of another node.
    pub fn add(&mut self, other: &Interval) {
        self.counts.iter_mut().zip(other.counts).for_each(|(count, more)| *count += more);
        self.failed += other.failed;
    }

    /// The number of commands.
    pub fn commands(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The upper bound in seconds of the bucket that has a percentile, or else the highest bound.
    pub fn latency(&self, percent: u64) -> Option<f64> {
        let (rank, mut seen) = ((self.commands() * percent).div_ceil(100).max(1), 0);
        let bucket = self.counts.iter().position(|count| {
            seen += count;
            seen >= rank
        })?;
        SECONDS_BUCKETS.get(bucket).or(SECONDS_BUCKETS.last()).copied()
    }
}

pub(super) fn count(time: Duration, has_failed: bool) {
    let seconds = time.as_secs_f64();
    COUNTS[SECONDS_BUCKETS.partition_point(|bound| *bound < seconds)].fetch_add(1, Relaxed);
    if has_failed {
        FAILED.fetch_add(1, Relaxed);
    }
}

/// The completed intervals.
pub fn last_hour() -> Timeline {
    INTERVALS.lock().clone()
}

/// Completes each interval at its end. Never returns.
pub async fn record() {
    loop {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let end = (now.as_secs() + 1).next_multiple_of(INTERVAL_SECONDS);
        tokio::time::sleep(Duration::from_secs(end) - now).await;
        let counts = COUNTS.each_ref().map(|count| count.swap(0, Relaxed));
        let mut intervals = INTERVALS.lock();
        intervals
            .entry(end)
            .or_default()
            .add(&Interval { counts, failed: FAILED.swap(0, Relaxed) });
        intervals.retain(|it, _| it.abs_diff(end) < INTERVAL_SECONDS * INTERVALS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_those_of_all_nodes_together() {
        let (mut all, mut slow) = (Interval::default(), Interval::default());
        assert_eq!(all.latency(50), None);
        (all.counts[1], slow.counts[BUCKETS - 1]) = (99, 1);
        all.add(&slow);
        assert_eq!(all.latency(99), Some(0.001));
        all.add(&slow);
        assert_eq!((all.latency(50), all.latency(99)), (Some(0.001), Some(10.0)));
    }
}
