//! What a node knows of the log as a whole.

use quokka_core::LogIdentity;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::Instant;

/// What a node knows of the log as a whole.
pub(super) struct Memory {
    /// [`LogNow::restored`] as it is in force here.
    pub restored: AtomicU64,
    /// Whether this node has begun anew, and the number above does not say so yet.
    pub is_untold: AtomicBool,
    /// Held by whoever changes the two.
    pub telling: Mutex<()>,
    /// How often a connection had been lost when the newest events were last found to be there, and
    /// when that was.
    pub seen_at: AtomicU64,
    pub looked: Moment,
    /// When the database last said something of the log as a whole.
    pub heard: Moment,
    pub is_asked: Notify,
    pub has_other_edition: Notify,
    pub erased: watch::Sender<u64>,
    pub went_back: metrics::Counter,
}

impl Memory {
    pub fn new(identity: &LogIdentity) -> Memory {
        Memory {
            restored: AtomicU64::new(identity.times_restored()),
            is_untold: AtomicBool::new(false),
            telling: Mutex::default(),
            seen_at: AtomicU64::new(0),
            looked: Moment::now(),
            heard: Moment::now(),
            is_asked: Notify::new(),
            has_other_edition: Notify::new(),
            erased: watch::channel(0).0,
            went_back: quokka_platform::metrics::log_went_back(),
        }
    }
}

/// When something was done last.
pub(super) struct Moment {
    began: Instant,
    /// Milliseconds since then.
    last: AtomicU64,
}

impl Moment {
    fn now() -> Moment {
        Moment { began: Instant::now(), last: AtomicU64::new(0) }
    }

    pub fn set(&self) {
        self.last.store(self.began.elapsed().as_millis() as u64, Ordering::Release);
    }

    pub fn elapsed(&self) -> Duration {
        self.began
            .elapsed()
            .saturating_sub(Duration::from_millis(self.last.load(Ordering::Acquire)))
    }
}
