//! Computes a connection's next deadline, and what to do when it passes.
//!
//! hyper's own timer is not enough: it starts when a connection becomes idle, and does not cover
//! the time before the HTTP version is detected.

use super::activity::{Activity, Refusal};
use super::{LINGER, stop_linger};
use crate::options::Options;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

/// What to do with a connection whose deadline has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Act {
    /// Close it gracefully: immediately if it is idle, otherwise after its current requests.
    Close,
    /// Fail the incomplete head, and close the connection.
    Refuse(Refusal),
    /// Drop it.
    Cut,
}

/// The stage of closing a connection.
enum Ending {
    No,
    /// To be closed at this time.
    Soon(Instant),
    /// Closed, and to be dropped at this time.
    Closing(Instant),
}

/// The deadlines of one connection.
pub(super) struct Timeouts<'a> {
    activity: &'a Activity,
    options: &'a Options,
    stop: &'a CancellationToken,
    stopped: Pin<Box<WaitForCancellationFuture<'a>>>,
    alarm: Pin<Box<Sleep>>,
    ending: Ending,
    /// Whether requests were in flight at the last deadline for dropping the connection.
    was_needed: bool,
}

impl<'a> Timeouts<'a> {
    /// Starts the timers of a new connection. `stop` is cancelled when shutdown begins.
    pub(super) fn new(
        activity: &'a Activity,
        options: &'a Options,
        stop: &'a CancellationToken,
    ) -> Timeouts<'a> {
        Timeouts {
            activity,
            options,
            stop,
            stopped: Box::pin(stop.cancelled()),
            alarm: Box::pin(sleep_until(activity.last_progress() + options.idle_timeout)),
            ending: Ending::No,
            was_needed: false,
        }
    }

    /// Ready when a deadline has passed. Poll it after every poll of the connection, which may have
    /// moved the deadline.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Act> {
        if matches!(self.ending, Ending::No) && self.stopped.as_mut().poll(cx).is_ready() {
            let time = if self.activity.is_h2() {
                Duration::ZERO
            } else {
                stop_linger(self.options.grace)
            };
            self.ending = Ending::Soon(Instant::now() + time);
        }
        loop {
            let (deadline, act) = self.deadline();
            if deadline < self.alarm.deadline() {
                self.alarm.as_mut().reset(deadline);
            }
            ready!(self.alarm.as_mut().poll(cx));
            let now = Instant::now();
            if deadline > now {
                self.alarm.as_mut().reset(deadline);
                continue;
            }
            if act == Act::Cut && self.postpone_cut(now) {
                continue;
            }
            self.ending = Ending::Closing(now + LINGER * 2);
            if act == Act::Close && self.stop.is_cancelled() && self.activity.is_in_head() {
                return Poll::Ready(Act::Refuse(Refusal::Stopping));
            }
            return Poll::Ready(act);
        }
    }

    /// The next deadline, and the action to take at it.
    fn deadline(&self) -> (Instant, Act) {
        match self.ending {
            Ending::Soon(time) => (time, Act::Close),
            Ending::Closing(time) => (time, Act::Cut),
            // Requests have their own limits, so this only schedules the next check.
            Ending::No if self.activity.is_busy() => {
                (Instant::now() + self.options.idle_timeout, Act::Close)
            }
            Ending::No => match self.activity.head_begun() {
                Some(begun) => (begun + self.options.header_timeout, Act::Refuse(Refusal::Late)),
                None => (self.activity.last_progress() + self.options.idle_timeout, Act::Close),
            },
        }
    }

    /// Extends the deadline of a closing connection if responses are still being sent, and returns
    /// whether it did.
    fn postpone_cut(&mut self, now: Instant) -> bool {
        let is_needed = if self.stop.is_cancelled() {
            self.activity.is_owing()
        } else {
            self.activity.is_busy()
        };
        let time = match (is_needed, self.was_needed) {
            (true, _) => LINGER,
            // The last response may have just been sent, so give the peer time to read it.
            (false, true) => LINGER * 2,
            (false, false) => return false,
        };
        self.ending = Ending::Closing(now + time);
        self.was_needed = is_needed;
        true
    }
}
