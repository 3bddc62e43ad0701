//! The wall clock, as Unix time.
//!
//! A disposable test server can move this clock, which changes what is recorded and shown:
//! `context.now` and `committed_at`. Leases, timeouts and waits use `Instant`, and JWTs and
//! certificates expire by the system clock, so they are not affected.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::{SystemTime, UNIX_EPOCH};

/// The offset from the system clock, in microseconds. Set only in a disposable test server.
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

/// Enables [`set`] and [`advance`] in this process.
pub fn make_movable() {
    AHEAD.get_or_init(AtomicI64::default);
}

/// Whether the clock can be moved.
pub fn is_movable() -> bool {
    AHEAD.get().is_some()
}

/// Sets the clock, in microseconds. It keeps running from there.
pub fn set(time: i64) {
    if let Some(ahead) = AHEAD.get() {
        ahead.store(time - micros(SystemTime::now()), Relaxed);
    }
}

/// Moves the clock forward by this many microseconds.
pub fn advance(by: i64) {
    if let Some(ahead) = AHEAD.get() {
        ahead.fetch_add(by, Relaxed);
    }
}
