//! The commands for those who write modules: `new`, `dev`, `test`, `types`, `client`, `replay`.
//!
//! Handlers run in the processes that a server has, whichever command runs them. None of the
//! commands writes to the database, the archive or the sinks that a configuration names. Their
//! errors are read by people only, so they are `anyhow`'s.

mod again;
mod dev;
mod generate;
mod local;
mod new;
mod project;
pub(crate) mod recorded;
mod replay;
mod seeds;
mod show;
mod testing;
mod watch;

pub use dev::dev;
pub use generate::{client, types};
pub use new::new;
pub use project::{find, passed_over};
pub use replay::replay;
pub(crate) use show::counted;
pub use testing::test;
