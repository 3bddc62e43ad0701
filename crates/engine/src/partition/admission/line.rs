//! The expected wait in one line of commands: those of a partition, or all those of a type.
//!
//! Batches grow with the queue, so the rate of a short line says nothing about that of a long one.
//! The rate is therefore measured only while the line is crowded, and counts only after commands
//! that had to wait have completed. A line that does not move, because the database has stalled,
//! refuses nothing.
//!
//! A burst may fill the line up to the timeout. If refusals continue after that, the line is
//! overloaded. A long queue then adds only latency, so it is kept at the [`wait_target`].

use std::time::Duration;
use tokio::time::Instant;

const WAIT_TARGET_MAX: Duration = Duration::from_secs(1);
/// Unless the line is empty, an overload ends this many wait targets after the last refusal. A line
/// that was just shortened refuses nothing until it has filled again.
const OVERLOAD_TARGETS: u32 = 4;

/// How long commands wait in an overloaded line, given their timeout.
pub(crate) fn wait_target(timeout: Duration) -> Duration {
    (timeout / 4).min(WAIT_TARGET_MAX)
}

#[derive(Default)]
pub(super) struct Line {
    /// The commands that are waiting or running.
    pub(crate) commands: usize,
    pub(crate) bytes: usize,
    meter: Option<Box<Meter>>,
}

/// The measurements since a line became crowded.
struct Meter {
    /// The [`wait_target`]. Half of it is the length of a period, and the time for which refusals
    /// must continue.
    target: Duration,
    crowded_at: Instant,
    period: Period,
    /// The time per command in the last two periods, if a command had to wait in them.
    spacings: [Option<Duration>; 2],
    /// The first and the last of a series of refusals.
    refusals: Option<(Instant, Instant)>,
    overloaded_until: Instant,
}

struct Period {
    began: Instant,
    completed: u32,
    longest_wait: Duration,
}

impl Period {
    fn new(began: Instant) -> Period {
        Period { began, completed: 0, longest_wait: Duration::ZERO }
    }
}

impl Line {
    /// Starts or ends the measurements when a command arrives.
    pub(super) fn note_arrival(&mut self, is_crowded: bool, target: Duration, now: Instant) {
        let is_empty = self.commands == 0;
        match &mut self.meter {
            Some(meter) if is_crowded => meter.crowded_at = now,
            Some(meter) if meter.has_calmed(is_empty, now) => self.meter = None,
            None if is_crowded => {
                self.meter = Some(Box::new(Meter {
                    target,
                    crowded_at: now,
                    period: Period::new(now),
                    spacings: [None; 2],
                    refusals: None,
                    overloaded_until: now,
                }));
            }
            Some(_) | None => {}
        }
    }

    /// Records a command that was handled, this long after it arrived.
    pub(super) fn note_completion(&mut self, waited: Duration, now: Instant) {
        let Some(meter) = &mut self.meter else { return };
        meter.period.completed += 1;
        meter.period.longest_wait = meter.period.longest_wait.max(waited);
        let length = now - meter.period.began;
        if length >= meter.target / 2 {
            let ended = std::mem::replace(&mut meter.period, Period::new(now));
            let has_waited = ended.longest_wait >= meter.target / 4;
            meter.spacings = [meter.spacings[1], has_waited.then(|| length / ended.completed)];
        }
    }

    pub(super) fn note_refusal(&mut self, now: Instant) {
        let Some(meter) = &mut self.meter else { return };
        let ongoing = meter.refusals.filter(|(_, last)| now - *last <= meter.target / 2);
        let first = ongoing.map_or(now, |(first, _)| first);
        meter.refusals = Some((first, now));
        if meter.is_overloaded(now) || now - first >= meter.target / 2 {
            meter.overloaded_until = now + meter.target * OVERLOAD_TARGETS;
        }
    }

    /// Whether commands keep arriving faster than they complete.
    pub(super) fn is_overloaded(&self, now: Instant) -> bool {
        self.meter.as_ref().is_some_and(|meter| meter.is_overloaded(now))
    }

    /// Whether a command with this many `ahead` of it would wait too long. In doubt it would not.
    pub(super) fn is_too_long(&self, ahead: usize, deadline: Instant, now: Instant) -> bool {
        let Some(meter) = &self.meter else { return false };
        let [Some(earlier), Some(later)] = meter.spacings else { return false };
        let expected = earlier.min(later).mul_f64(ahead as f64);
        now + expected > deadline || (meter.is_overloaded(now) && expected > meter.target)
    }
}

impl Meter {
    fn has_calmed(&self, is_empty: bool, now: Instant) -> bool {
        now - self.crowded_at > self.target && (is_empty || !self.is_overloaded(now))
    }

    fn is_overloaded(&self, now: Instant) -> bool {
        now < self.overloaded_until
    }
}
