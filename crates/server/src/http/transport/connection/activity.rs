//! The current state of a connection, updated by its socket and its requests.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// Why a head is refused that is not complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// It takes too long.
    Late,
    /// The node is stopping.
    Stopping,
}

/// What a connection is doing. Times are milliseconds since it was opened.
#[derive(Debug)]
pub struct Activity {
    opened: Instant,
    /// Requests that are being answered.
    in_flight: AtomicUsize,
    /// Those of them whose answers a stop has to wait for: their answers are still being made, or
    /// they may have had commands accepted.
    owed: AtomicUsize,
    /// When something was last finished or sent.
    idle_since: AtomicU64,
    /// When the first byte of a request's head came, plus one; 0 where none has come.
    pub(super) head_since: AtomicU64,
    pub(super) is_h2: AtomicBool,
    /// Set when a head is refused that is not complete.
    pub(super) refusal: OnceLock<Refusal>,
}

impl Activity {
    /// Of a connection that was just opened.
    pub fn new() -> Activity {
        Activity {
            opened: Instant::now(),
            in_flight: AtomicUsize::new(0),
            owed: AtomicUsize::new(0),
            idle_since: AtomicU64::new(0),
            head_since: AtomicU64::new(0),
            is_h2: AtomicBool::new(false),
            refusal: OnceLock::new(),
        }
    }

    /// The time as it is noted here.
    pub fn now(&self) -> u64 {
        self.opened.elapsed().as_millis() as u64
    }

    /// The client has done its part, or has taken a part of an answer.
    pub fn note_progress(&self) {
        self.idle_since.store(self.now(), Ordering::Relaxed);
    }

    /// Whether requests are being answered.
    pub fn is_busy(&self) -> bool {
        self.in_flight.load(Ordering::Relaxed) > 0
    }

    /// Whether there are answers that a stop has to wait for.
    pub fn is_owing(&self) -> bool {
        self.owed.load(Ordering::Relaxed) > 0
    }

    /// Whether the client speaks HTTP/2.
    pub fn is_h2(&self) -> bool {
        self.is_h2.load(Ordering::Relaxed)
    }

    /// Whether the head of an HTTP/1 request has begun and is not complete.
    pub fn is_in_head(&self) -> bool {
        !self.is_busy() && self.head_begun().is_some()
    }

    /// When the head of an HTTP/1 request began that is not complete; asked for only while no
    /// request is being answered. (The frames of an HTTP/2 connection are more than heads.)
    pub fn head_begun(&self) -> Option<Instant> {
        let since = self.head_since.load(Ordering::Relaxed).checked_sub(1)?;
        (!self.is_h2()).then(|| self.opened + Duration::from_millis(since))
    }

    /// Has the socket refuse the head that is not complete, as soon as hyper reads on.
    pub fn refuse_head(&self, refusal: Refusal) {
        let _ = self.refusal.set(refusal);
    }

    /// When something was last finished or sent, else when the connection was opened.
    pub fn last_progress(&self) -> Instant {
        self.opened + Duration::from_millis(self.idle_since.load(Ordering::Relaxed))
    }
}

/// Counts a request as being answered until it is dropped.
pub struct InFlight {
    activity: Arc<Activity>,
    is_owed: bool,
}

impl InFlight {
    /// The head of a request is complete.
    pub fn new(activity: &Arc<Activity>) -> InFlight {
        activity.in_flight.fetch_add(1, Ordering::Relaxed);
        activity.owed.fetch_add(1, Ordering::Relaxed);
        activity.head_since.store(0, Ordering::Relaxed);
        InFlight { activity: activity.clone(), is_owed: true }
    }

    /// The request asked for nothing but an answer, and that has begun: a stop need not wait until
    /// the client has read it.
    pub fn owes_no_more(&mut self) {
        if std::mem::take(&mut self.is_owed) {
            self.activity.owed.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.owes_no_more();
        self.activity.note_progress();
        self.activity.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}
