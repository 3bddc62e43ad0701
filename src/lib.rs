//! quokka: a document database server on top of MySQL, MariaDB or SQLite.
//!
//! Services POST JSON commands; a handler turns a command and the state of an entity into a
//! response and a new state, or refuses. Every handled command is one event, guarded by the
//! database's unique keys, so a command id is handled once and always answered the same.
//!
//! As a program, quokka runs handlers written in JavaScript. As a library, it serves handlers
//! written in Rust:
//!
//! ```no_run
//! use quokka::{Config, Entity, Quokka, Rejection};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Account { balance: u64 }
//!
//! #[derive(Deserialize)]
//! struct Amount { amount: u64 }
//!
//! fn deposit(request: Amount, account: &mut Account) -> Result<u64, Rejection> {
//!     account.balance += request.amount;
//!     Ok(account.balance)
//! }
//!
//! fn charge(request: Amount, account: &mut Account) -> Result<u64, Rejection> {
//!     account.balance = account.balance.checked_sub(request.amount).ok_or_else(|| Rejection::new("insufficient_funds", "balance too low"))?;
//!     Ok(account.balance)
//! }
//!
//! # async fn run() -> Result<(), quokka::server::ServeError> {
//! Quokka::builder()
//!     .entity(Entity::new("account").creates_if_missing("deposit", deposit).command("charge", charge))
//!     .serve(Config::default())
//!     .await
//! # }
//! ```
//!
//! The tour: [`core`] holds the rules, [`store`] keeps events, [`log`] reads them, [`handler`] runs
//! the code that decides, [`partition`] queues, batches and commits, [`cluster`] brings commands to
//! the node that owns them, [`feed`] gives the log out, [`view`] derives documents from it,
//! [`archive`] moves old events to files, [`erasure`] removes an entity wherever it was copied,
//! [`rules`] reshapes documents and keeps their values unique, [`tasks`] fires timers and makes
//! calls, [`verify`] finds what is wrong in a log,
//! [`transfer`] moves it to another database, [`access`] knows who may ask what, [`http`]
//! speaks to clients, over [`tls`] where that is set, [`server`] puts them together.
//! ARCHITECTURE.md follows one command through all of them.

pub mod access;
pub mod api;
pub mod archive;
pub mod bench;
pub mod calls;
pub mod cli;
mod clock;
pub mod cluster;
pub mod config;
pub mod core;
pub mod develop;
pub mod erasure;
pub mod examples;
pub mod feed;
pub mod handler;
pub mod http;
pub mod log;
pub mod logging;
pub mod metrics;
pub mod partition;
pub mod program;
mod proxy;
pub mod rules;
pub mod send;
pub mod server;
pub mod store;
pub mod tasks;
mod text_file;
pub mod tls;
mod traces;
pub mod transfer;
pub mod verify;
pub mod view;

pub use config::Config;
pub use handler::native::{Call, Context, Entity, Fired, Rejection, Timer};

/// Where a server with handlers in Rust begins.
pub struct Quokka;

impl Quokka {
    /// A server without entity types; add them, then serve.
    pub fn builder() -> server::Builder {
        server::Builder::default()
    }
}
