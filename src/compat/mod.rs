//! Everything that Rust programs were offered, apart from the crates that implement it.
//!
//! Programs construct released structs and match on released enums, so those can never change.
//! This module has frozen copies of them, and converts at the boundary. The internal types change
//! freely. `CONTRIBUTING.md` says which types are still shared, and how to freeze one.
#![allow(missing_docs, reason = "most of it is hidden from the documentation")]

mod access;
mod cli;
pub(crate) mod config;
mod convert;
mod erasure;
pub(crate) mod exports;
mod http;
mod peer;
mod serve_error;
mod server;
mod view;
