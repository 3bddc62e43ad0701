//! Reads that spare the primary: a read-only replica answers them where that can be trusted.
//!
//! Nothing depends on the replica. Wherever it is away, slow, behind or in doubt, the primary
//! answers, and only the primary can show that the log is damaged. Nothing is written to it.
//!
//! - `watch` admits it while it is a copy of this log, and `heartbeat` tells how old that is.
//! - `admitted` asks it, within a time limit, where it has all that a read must not miss.
//! - `catch_up` reads pages for followers. The primary vouches for each, so they get what they
//!   would have got from there.
//! - `source` reads entities for callers who accept an older answer. The primary is not asked.

mod admitted;
mod catch_up;
mod heartbeat;
mod source;
#[cfg(test)]
mod tests;
mod watch;

pub use admitted::Replica;
pub use source::Source;
pub use watch::{ReplicaError, open_replica, refuse_vitess};
