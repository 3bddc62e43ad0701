//! Offloads reads from the primary to a read-only replica, when that is safe.
//!
//! Nothing depends on the replica. If it is unavailable, slow, lagging or suspect, reads go to the
//! primary. Only the primary can prove that the log is corrupt. The replica is never written to.
//!
//! - `lag` admits the replica while it is a copy of this log, and `heartbeat` measures its lag.
//! - `cooldown` runs a read with a timeout, if the replica has every event that the read requires.
//! - `catch_up` reads pages for followers. The primary confirms each page, so the result is the
//!   same as from the primary.
//! - `source` reads entities for callers that accept stale reads, without querying the primary.

mod catch_up;
mod cooldown;
mod heartbeat;
mod lag;
mod source;
#[cfg(test)]
mod tests;

pub use cooldown::Replica;
pub use lag::{ReplicaError, open_replica, refuse_vitess};
pub use source::Source;
