//! The `quokka` binary. Each subcommand has a file with its arguments, its examples and its `run`.
//! `cli` lists the subcommands and calls the one that was chosen.
//!
//! Only people read the errors of subcommands, so they are `anyhow` errors.

mod archive;
pub(crate) mod bench;
pub(crate) mod cert;
mod check;
pub(crate) mod cli;
pub(crate) mod client;
mod cluster;
mod config;
mod delivery;
pub(crate) mod dev;
mod each;
mod erase;
mod explain;
pub(crate) mod export;
mod failures;
mod get;
pub(crate) mod import;
mod jobs;
mod migrate;
pub(crate) mod new;
#[cfg(test)]
mod reference;
mod releases;
pub(crate) mod replay;
mod run;
pub(crate) mod send;
mod serve;
mod tasks;
pub(crate) mod test;
mod token;
pub(crate) mod types;
pub(crate) mod verify;
mod view;

pub use cli::main;
