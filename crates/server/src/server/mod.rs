//! The server: puts the parts together, starts them in order, and stops them in the other.
//!
//! Start: storage, handlers, tables, workers, listener; nothing is accepted before all of it is
//! there. Stop (SIGTERM, SIGINT): the listener first, then requests under way, then the queues, all
//! within `shutdown.grace`. SIGHUP loads handlers and certificates again, who may ask, and the
//! database's password.

mod callers;
mod check;
pub mod code;
mod error;
mod local;
mod options;
mod reload;
mod replica;
mod roles;
mod run;
mod signals;
mod storage;
mod systemd;
mod useless_rules;
mod verify;
mod warnings;

pub use callers::Reread;
pub use check::{check, check_documents, declared};
pub use error::ServeError;
pub use local::Ready;
pub use run::serve_locally;
pub use run::{Builder, serve, serve_again};
pub use storage::store_options;
pub use verify::derived_options;
