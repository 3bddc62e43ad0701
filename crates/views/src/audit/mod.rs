//! Compares the rows of a generation with what its code makes of the log. Never writes.
//!
//! The updater may be running, so a row can hold events beyond the stored offsets. The first pass
//! replays the log up to the offsets, and collects the rows that differ. Each row records up to
//! which version it holds each entity, so a second pass replays exactly those events for it. Only
//! what differs then is a fault.

mod compare;
mod progress;
mod replay;

pub use compare::{Audit, Outcome};
