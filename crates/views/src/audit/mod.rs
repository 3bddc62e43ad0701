//! Compares the rows of a generation with the result of replaying the log. Never writes.
//!
//! The updater may be running, so a row can reflect events beyond the stored offsets. The first
//! pass replays the log up to the offsets and collects the rows that differ. Each row records the
//! last applied version of each entity, so a second pass replays exactly those events for it. Only
//! a row that still differs is a fault.

mod compare;
mod progress;
mod replay;

pub use compare::{Audit, Outcome};
