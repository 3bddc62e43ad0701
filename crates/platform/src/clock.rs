//! The time of day, as numbers since 1970.
//!
//! A throw-away server for tests can move it. That moves what is recorded and shown: `context.now`
//! and `committed_at`. Leases, time limits and waiting count by `Instant`, and tokens of a login
//! service and certificates expire by the system's clock, so none of them notices.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::{SystemTime, UNIX_EPOCH};

/// How many microseconds the clock is ahead; none unless this is a throw-away server for tests.
static AHEAD: OnceLock<AtomicI64> = OnceLock::new();

/// A time in microseconds.
pub fn micros(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH)
        .map_or(0, |since| i64::try_from(since.as_micros()).unwrap_or(i64::MAX))
}

/// Now, in microseconds.
pub fn now_micros() -> i64 {
    micros(SystemTime::now()) + AHEAD.get().map_or(0, |ahead| ahead.load(Relaxed))
}

/// Lets [`set`] and [`advance`] work in this process.
pub fn make_movable() {
    AHEAD.get_or_init(AtomicI64::default);
}

/// Whether it does.
pub fn is_movable() -> bool {
    AHEAD.get().is_some()
}

/// Has the clock go on from this time, in microseconds.
pub fn set(time: i64) {
    if let Some(ahead) = AHEAD.get() {
        ahead.store(time - micros(SystemTime::now()), Relaxed);
    }
}

/// Moves it forward by so many microseconds.
pub fn advance(by: i64) {
    if let Some(ahead) = AHEAD.get() {
        ahead.fetch_add(by, Relaxed);
    }
}
