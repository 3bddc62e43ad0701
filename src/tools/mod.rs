//! The implementation behind the subcommands in `commands`. Nothing here imports `commands`.
//!
//! - [`settings`], [`database`], [`client`]: flags that several subcommands share, and how they
//!   lead to a configuration, a database or a running server.
//! - [`terminal`]: human-readable output.
//! - [`bench`], [`develop`], [`send`], [`transfer`]: the work of the larger subcommands.

pub mod bench;
pub mod client;
pub mod database;
pub mod develop;
pub mod send;
pub mod settings;
pub mod terminal;
pub mod transfer;
