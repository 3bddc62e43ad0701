//! Builds the components of a node, starts them in order, and stops them in reverse order.
//!
//! Startup prepares storage, handlers, tables, workers and the listener; no request is accepted
//! before all are ready. Shutdown (SIGTERM, SIGINT) closes the listener, then drains the requests
//! in flight and the queues, all within `shutdown.grace`. SIGHUP reloads handlers, certificates,
//! `[auth]`, `[calls]`, `[hooks]`, the replica's URL and the database password.

mod builder;
mod callers;
mod check;
pub mod code;
mod error;
mod hooks;
mod local;
mod options;
mod ownership;
mod releases;
mod replica;
mod retention;
mod run;
mod signals;
mod storage;
mod stores;
mod systemd;
mod table_format;
mod useless_rules;
mod warnings;

pub use builder::Builder;
pub use callers::Reread;
pub use check::{check, check_documents, described};
pub use error::ServeError;
pub use local::Ready;
pub use options::{derived_options, destinations};
pub use run::{Startup, serve};
pub use storage::store_options;
pub use stores::{Takeover, take_over};
