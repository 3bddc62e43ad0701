//! Compares what the clients of a node got during background work with what they got without it.
//!
//! All times are seconds. Instants are relative to now and so negative, which lets one node assess
//! the activity of another without a common clock.

use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::Duration;

/// The interval between adjustments of the pace.
pub const TICK: Duration = Duration::from_millis(200);
/// How far an assessment looks back.
pub(super) const WINDOW: Duration = Duration::from_secs(3);
/// For this long after a step, clients are still catching up.
const SETTLING: f64 = 0.02;
/// A rate needs this much time to count.
const RATE_TIME_MIN: f64 = 0.05;
/// Clients with fewer requests in flight than this cannot be saturating the node.
const IN_FLIGHT_MIN: f64 = 2.0;

/// When a node has recently run background work.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Activity {
    /// In order, and disjoint.
    pub(super) steps: Vec<Range<f64>>,
    /// The latency that it may add.
    pub(super) allowance: f64,
}

/// A request that stands for `weight` requests.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(crate) ended: f64,
    pub(crate) latency: f64,
    pub(crate) weight: u32,
}

/// The effect of an [`Activity`] on the clients of one node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Impact {
    /// Their median latency without background work, if any request has met none.
    pub(super) usual: Option<f64>,
    /// By how much the median is higher for requests that have met a step.
    pub(super) added: Option<f64>,
    /// The part of their throughput that they would lose if steps ran all the time.
    pub(super) lost: f64,
    /// The samples of the last tick that have met a step, and how many of them exceed the usual
    /// 99th percentile by more than the allowance.
    pub(super) recent: usize,
    pub(super) late: usize,
}

impl Activity {
    /// Whether no background work has run.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Whether a step overlaps a period.
    fn overlaps(&self, from: f64, until: f64) -> bool {
        let next = self.steps.partition_point(|step| step.end < from);
        self.steps.get(next).is_some_and(|step| step.start <= until)
    }

    /// Whether a step or its settling time overlaps a period.
    fn disturbs(&self, from: f64, until: f64) -> bool {
        self.overlaps(from - SETTLING, until)
    }

    /// The time since `from` that steps cover, if each is longer by `extension`.
    fn time_since(&self, mut from: f64, extension: f64) -> f64 {
        let mut time = 0.0;
        for step in &self.steps {
            let end = (step.end + extension).min(0.0);
            time += (end - step.start.max(from)).max(0.0);
            from = from.max(end);
        }
        time
    }

    /// Returns `None` if there are no clients. The samples are in the order of their ends.
    pub(super) fn assess(&self, samples: &[Sample]) -> Option<Impact> {
        let lost = self.throughput_lost(samples, samples.first()?.ended);
        let (disturbed, quiet): (Vec<Sample>, Vec<Sample>) =
            samples.iter().partition(|it| self.disturbs(it.ended - it.latency, it.ended));
        let Some(usual) = percentile(&quiet, 50) else {
            return Some(Impact { lost, ..Impact::default() });
        };
        let late_from = percentile(&quiet, 99)? + self.allowance;
        let recent = disturbed.iter().filter(|it| it.ended > -TICK.as_secs_f64());
        // After a short step, the requests of the settling time would outnumber those that met it.
        let has_met_step = |it: &Sample| self.overlaps(it.ended - it.latency, it.ended);
        let met = Vec::from_iter(disturbed.iter().copied().filter(has_met_step));
        Some(Impact {
            usual: Some(usual),
            added: percentile(&met, 50).map(|median| median - usual),
            lost,
            recent: recent.clone().count(),
            late: recent.filter(|it| it.latency > late_from).count(),
        })
    }

    /// Clients that send at their own rate lose nothing, because they catch up after each step.
    fn throughput_lost(&self, samples: &[Sample], from: f64) -> f64 {
        let time = -from;
        let step_time = self.time_since(from, 0.0);
        let quiet_time = time - self.time_since(from, SETTLING);
        let waited: f64 = samples.iter().map(|it| it.latency * f64::from(it.weight)).sum();
        if step_time.min(quiet_time) < RATE_TIME_MIN || waited / time < IN_FLIGHT_MIN {
            return 0.0;
        }
        let all: u32 = samples.iter().map(|it| it.weight).sum();
        let quiet = samples.iter().filter(|it| !self.disturbs(it.ended, it.ended));
        let quiet: u32 = quiet.map(|it| it.weight).sum();
        let kept = (f64::from(all) / time) / (f64::from(quiet) / quiet_time);
        (1.0 - kept).max(0.0) * time / step_time
    }
}

fn percentile(samples: &[Sample], percent: usize) -> Option<f64> {
    let mut latencies = Vec::from_iter(samples.iter().map(|it| it.latency));
    let position = samples.len() * percent / 100;
    (!samples.is_empty()).then(|| *latencies.select_nth_unstable_by(position, f64::total_cmp).1)
}
