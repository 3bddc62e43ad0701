//! The implementation of `quokka new`, `dev`, `test`, `types`, `client` and `replay`.
//!
//! Handlers run in the same worker processes as under a server. Nothing here writes to the
//! database, the archive or the sinks that a configuration names.

pub(crate) mod again;
pub(crate) mod generate;
pub(crate) mod local;
pub(crate) mod project;
pub(crate) mod replay;
pub(crate) mod seeds;
pub(crate) mod show;
pub(crate) mod testing;
mod transaction;
pub(crate) mod watch;
