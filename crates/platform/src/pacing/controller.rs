//! Turns the impact on clients into a pace. It is pure, and knows no clock.
//!
//! The length of a step decides how long an unlucky request waits, so it follows the slowest
//! requests: it grows slowly while none is late, and shrinks when some are. The share of the time
//! decides how many requests are unlucky, so it follows their median and their throughput. It is
//! computed from the measured cost of a step, instead of being searched for.

use super::impact::Impact;
use std::time::Duration;

/// Background work gets at least this share of the time, so that it ends.
pub(super) const SHARE_MIN: f64 = 0.25;
/// With an allowance of this many seconds, clients may lose half of their throughput.
const ALLOWANCE_FOR_HALF: f64 = 0.05;
/// A loss counts only if their latency has risen by this part of the allowance.
const ADDED_MIN: f64 = 0.05;
/// How far the share moves towards its target at each tick, and from where it counts as 1.
const SMOOTHING: f64 = 0.3;
const SHARE_FULL_FROM: f64 = 0.98;

/// The longest step, in seconds.
const STEP_MAX: f64 = 1.0;
/// The shortest is this multiple of the allowance, and that of the clients' usual latency.
const STEP_ALLOWANCES_MIN: f64 = 2.0;
const STEP_LATENCIES_MIN: f64 = 8.0;
/// A step grows by this much in a tick with that many samples, and shrinks to this part for each
/// late one. They balance if about one request in 150 is late.
const STEP_GROWTH: f64 = 0.1;
const GROWTH_SAMPLES: usize = 40;
const STEP_SHRINKING: f64 = 0.7;
const SHRINKINGS_MAX: usize = 3;

/// Small statements waste the database's time, and hardly shorten the waits of clients. So a step
/// has this many items, if they take at most that multiple of its time.
pub(super) const ITEMS_ENOUGH: usize = 512;
const ITEMS_ENOUGH_STEPS: u32 = 8;
/// It has at least this many, unless they would take longer than that.
pub const STEP_ITEMS_MIN: usize = 128;
const STEP_TIME_MAX: Duration = Duration::from_secs(2);
/// The longest pause after a step.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// What of the clients' service holds background work back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// Their requests would take too much longer.
    Latency,
    /// They would complete too few requests.
    Throughput,
}

/// How fast background work may run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Pace {
    /// The share of the time in which steps run.
    pub share: f64,
    /// How long a step should take.
    pub step: Duration,
    /// Whether any node has clients.
    pub has_clients: bool,
    /// Why the share is below 1.
    pub limit: Option<Limit>,
}

impl Pace {
    /// The pace without clients.
    pub const FULL: Pace = Pace {
        share: 1.0,
        step: Duration::from_secs(STEP_MAX as u64),
        has_clients: false,
        limit: None,
    };

    /// The pause after a step, for one of this many workers that divide the share.
    pub(super) fn pause_after(&self, step: Duration, workers: usize) -> Duration {
        step.mul_f64(workers as f64 * (1.0 / self.share - 1.0)).min(PAUSE_MAX)
    }

    /// The number of items for the next step, after one that could have `size`, and that took
    /// this long for those that were `done`.
    pub(super) fn next_size(&self, size: usize, done: usize, took: Duration) -> usize {
        let within = |time: Duration| (done as f64 * time.div_duration_f64(took)) as usize;
        let least = within(STEP_TIME_MAX).clamp(1, STEP_ITEMS_MIN);
        let stretched = (self.step * ITEMS_ENOUGH_STEPS).min(Pace::FULL.step);
        let enough = within(stretched).min(ITEMS_ENOUGH);
        within(self.step).max(enough).max(least).min(size.max(1) * 2)
    }
}

/// Adjusts the pace of one node.
pub struct Controller {
    /// The latency that background work may add, in seconds.
    allowance: f64,
    share: f64,
    /// In seconds. Zero until clients have met a step.
    step: f64,
    limit: Option<Limit>,
}

impl Controller {
    /// Starts with the full share and the shortest steps.
    pub fn new(allowance: Duration) -> Controller {
        Controller { allowance: allowance.as_secs_f64(), share: 1.0, step: 0.0, limit: None }
    }

    /// Takes the impact on each node that has clients. The one that suffers most decides.
    pub fn adjust(&mut self, impacts: &[Impact]) -> Pace {
        if impacts.is_empty() {
            *self = Controller::new(Duration::from_secs_f64(self.allowance));
            return Pace::FULL;
        }
        self.adjust_share(impacts);
        self.adjust_step(impacts);
        let step = Duration::from_secs_f64(self.step);
        Pace { share: self.share, step, has_clients: true, limit: self.limit }
    }

    fn adjust_share(&mut self, impacts: &[Impact]) {
        let lost_max = self.allowance / (self.allowance + ALLOWANCE_FOR_HALF);
        let mut target = 1.0;
        for Impact { added, lost, .. } in impacts {
            let is_slower = added.is_none_or(|added| added > self.allowance * ADDED_MIN);
            let excess_latency = added.unwrap_or(0.0) / self.allowance;
            let excess_loss = if is_slower { lost / lost_max } else { 0.0 };
            for (excess, limit) in
                [(excess_latency, Limit::Latency), (excess_loss, Limit::Throughput)]
            {
                if excess * target > 1.0 {
                    target = 1.0 / excess;
                    self.limit = Some(limit);
                }
            }
        }
        self.share += (target.max(SHARE_MIN) - self.share) * SMOOTHING;
        if self.share > SHARE_FULL_FROM {
            self.share = 1.0;
            self.limit = None;
        }
    }

    fn adjust_step(&mut self, impacts: &[Impact]) {
        let excess = |it: &Impact| it.late.saturating_sub(it.recent / 100);
        let late = impacts.iter().map(excess).max().unwrap_or(0).min(SHRINKINGS_MAX);
        let samples = impacts.iter().map(|it| it.recent).sum::<usize>().min(GROWTH_SAMPLES);
        self.step *= match late {
            0 => 1.0 + STEP_GROWTH * samples as f64 / GROWTH_SAMPLES as f64,
            _ => STEP_SHRINKING.powi(late as i32),
        };
        let usual = impacts.iter().filter_map(|it| it.usual).fold(0.0, f64::max);
        let shortest = (self.allowance * STEP_ALLOWANCES_MIN).max(usual * STEP_LATENCIES_MIN);
        self.step = self.step.max(shortest).min(STEP_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_gets_as_many_items_as_fit_in_its_time() {
        let pace = Pace { step: Duration::from_millis(20), ..Pace::FULL };
        for (case, size, millis, expected) in [
            ("in time", 1000, 20, 1000),
            ("slow", 2000, 40, 1000),
            ("too slow for a large batch", 1000, 80, ITEMS_ENOUGH),
            ("slower still", 1000, 640, 250),
            ("fast", 1000, 1, 2000),
            ("no time at all", 1000, 0, 2000),
            ("a distant database", 128, 500, STEP_ITEMS_MIN),
            ("slow handlers", 128, 8000, 32),
            ("a stall", 1, 60_000, 1),
        ] {
            assert_eq!(
                pace.next_size(size, size, Duration::from_millis(millis)),
                expected,
                "{case}"
            );
        }
    }
}
