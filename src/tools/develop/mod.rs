//! The implementation of `quokka new`, `dev`, `test`, `types`, `client` and `replay`.
//!
//! Handlers run in the same worker processes as under a server. Nothing here writes to the
//! database, the archive or the sinks that a configuration names.

pub mod again;
pub mod generate;
pub mod local;
pub mod project;
pub mod replay;
pub mod seeds;
mod show;
pub mod testing;
mod transaction;
pub mod watch;
