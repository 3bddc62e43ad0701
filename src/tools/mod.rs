//! The implementation behind the subcommands in `commands`. Nothing here imports `commands`.
//!
//! - [`settings`], [`database`], [`client`]: flags that several subcommands share, and how they
//!   lead to a configuration, a database or a running server.
//! - [`terminal`]: human-readable output.
//! - [`bench`], [`develop`], [`send`], [`transfer`]: the work of the larger subcommands.

pub(crate) mod bench;
pub(crate) mod client;
pub(crate) mod database;
pub(crate) mod develop;
pub(crate) mod send;
pub(crate) mod settings;
pub(crate) mod terminal;
pub(crate) mod transfer;
