//! Computes a connection's next deadline, and what to do when it passes.
//!
//! hyper's own timer is not enough: it starts when a connection becomes idle, and does not cover
//! the time before the HTTP version is detected.

use super::activity::{Activity, Refusal};
use super::{LINGER, Limits};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

/// What is done with a connection whose time is up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Act {
    /// It is ended by the rules of its protocol: an idle one at once, a busy one after what it is
    /// busy with.
    Close,
    /// The head that is not complete is refused, and the connection ended.
    Refuse(Refusal),
    /// It is dropped.
    Cut,
}

/// How far the end of a connection has come.
enum Ending {
    No,
    /// To be closed at this time.
    Soon(Instant),
    /// Closed, and to be dropped at this time.
    Closing(Instant),
}

/// Watches one connection.
pub struct Timeouts<'a> {
    activity: &'a Activity,
    limits: Limits,
    stop: &'a CancellationToken,
    stopped: Pin<Box<WaitForCancellationFuture<'a>>>,
    alarm: Pin<Box<Sleep>>,
    ending: Ending,
    /// Whether requests were being answered when the connection was last to be dropped.
    was_needed: bool,
}

impl<'a> Timeouts<'a> {
    /// Of a connection that was just opened; `stop` is cancelled when the node begins to stop.
    pub fn new(
        activity: &'a Activity,
        limits: Limits,
        stop: &'a CancellationToken,
    ) -> Timeouts<'a> {
        Timeouts {
            activity,
            limits,
            stop,
            stopped: Box::pin(stop.cancelled()),
            alarm: Box::pin(sleep_until(activity.last_progress() + limits.idle_timeout)),
            ending: Ending::No,
            was_needed: false,
        }
    }

    /// Ready when something is to be done with the connection. To be asked after every turn of the
    /// connection, which may have changed how long it may go on.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Act> {
        if matches!(self.ending, Ending::No) && self.stopped.as_mut().poll(cx).is_ready() {
            let time = if self.activity.is_h2() { Duration::ZERO } else { self.limits.stop_linger };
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
            if act == Act::Cut && self.puts_off_cut(now) {
                continue;
            }
            self.ending = Ending::Closing(now + LINGER * 2);
            if act == Act::Close && self.stop.is_cancelled() && self.activity.is_in_head() {
                return Poll::Ready(Act::Refuse(Refusal::Stopping));
            }
            return Poll::Ready(act);
        }
    }

    /// Until when the connection may go on as it is, and what is to be done then.
    fn deadline(&self) -> (Instant, Act) {
        match self.ending {
            Ending::Soon(time) => (time, Act::Close),
            Ending::Closing(time) => (time, Act::Cut),
            // Requests have their own limits; this only says when to look again.
            Ending::No if self.activity.is_busy() => {
                (Instant::now() + self.limits.idle_timeout, Act::Close)
            }
            Ending::No => match self.activity.head_begun() {
                Some(begun) => (begun + self.limits.header_timeout, Act::Refuse(Refusal::Late)),
                None => (self.activity.last_progress() + self.limits.idle_timeout, Act::Close),
            },
        }
    }

    /// Gives a closed connection more time where answers are on their way to its client; false
    /// where none are.
    fn puts_off_cut(&mut self, now: Instant) -> bool {
        let is_needed = if self.stop.is_cancelled() {
            self.activity.is_owing()
        } else {
            self.activity.is_busy()
        };
        let time = match (is_needed, self.was_needed) {
            (true, _) => LINGER,
            // The last answer may have been sent a moment ago, and the peer has its time to read
            // it.
            (false, true) => LINGER * 2,
            (false, false) => return false,
        };
        self.ending = Ending::Closing(now + time);
        self.was_needed = is_needed;
        true
    }
}
