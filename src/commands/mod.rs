//! The `quokka` binary. Each subcommand has a file with its arguments, its examples and its `run`.
//! `cli` lists the subcommands and calls the one that was chosen.
//!
//! Only people read the errors of subcommands, so they are `anyhow` errors.

pub(crate) mod archive;
pub(crate) mod bench;
pub(crate) mod cert;
pub(crate) mod check;
pub(crate) mod cli;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod config;
mod delivery;
pub(crate) mod dev;
mod erase;
pub(crate) mod explain;
pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod new;
#[cfg(test)]
mod reference;
mod releases;
pub(crate) mod replay;
pub(crate) mod reshape;
pub(crate) mod send;
pub(crate) mod serve;
pub(crate) mod tasks;
pub(crate) mod test;
pub(crate) mod token;
pub(crate) mod types;
pub(crate) mod verify;
pub(crate) mod view;

pub use cli::main;
