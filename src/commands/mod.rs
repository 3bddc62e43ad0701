//! The `quokka` binary. Each subcommand has a file with its arguments, its examples and its `run`.
//! `cli` lists the subcommands and calls the one that was chosen.
//!
//! Only people read the errors of subcommands, so they are `anyhow` errors.

mod archive;
pub(crate) mod bench;
pub(crate) mod cert;
pub(crate) mod cli;
mod cluster;
mod config;
pub(crate) mod data;
mod delivery;
pub(crate) mod develop;
mod explain;
mod failures;
mod jobs;
mod migrate;
pub(crate) mod new;
#[cfg(test)]
mod reference;
mod releases;
mod serve;
mod tasks;
mod token;
pub(crate) mod verify;
mod view;

pub use cli::main;
