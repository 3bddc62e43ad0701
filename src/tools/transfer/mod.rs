//! `quokka export` and `quokka import`: a log as one file, and from there into another database.
//!
//! Both work on databases, without a server, and run no handler. Their errors are read by people
//! only, so they are `anyhow`'s.

mod export;
mod format;
mod import;
mod output;
mod pending;
mod progress;
mod reader;
mod target;

pub use export::export;
pub use import::import;
