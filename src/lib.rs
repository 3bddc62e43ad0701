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
//! # The stable API
//!
//! | task | names |
//! |---|---|
//! | start a server | [`Quokka`], [`server::Builder`], [`server::ServeError`], [`server::Reread`] |
//! | load settings | [`Config`], [`config::load`], [`config::Overrides`], [`config::ConfigError`] |
//! | write logs | [`logging::init`], [`logging::Options`], [`logging::Format`], [`logging::LoggingError`] |
//! | write handlers | [`Entity`], [`Context`], [`Rejection`] |
//! | schedule work | [`Timer`], [`Call`], [`Fired`] |
//! | write views | [`view::View`], [`view::RecordedEvent`], [`view::ViewError`] |
//!
//! Everything else, including the `quokka-*` crates, is internal and hidden from this
//! documentation. Paths that an earlier release exported still compile.

#[doc(hidden)]
pub mod commands;
mod compat;
mod tools;

#[doc(hidden)]
pub use compat::*;
#[doc(inline)]
pub use quokka_handler::native::{Call, Context, Entity, Fired, Rejection, Timer};
#[doc(inline)]
pub use quokka_server::config::Config;

/// Settings, from a file, the environment and overrides.
pub mod config {
    #[doc(hidden)]
    pub use quokka_server::config::*;
    #[doc(inline)]
    pub use quokka_server::config::{ConfigError, Overrides, load};
}

/// Writes the server's log to standard error.
pub mod logging {
    #[doc(hidden)]
    pub use quokka_platform::logging::*;
    #[doc(inline)]
    pub use quokka_platform::logging::{Format, LoggingError, Options, init};
}

/// Builds and runs a server.
pub mod server {
    #[doc(hidden)]
    pub use quokka_server::server::*;
    #[doc(inline)]
    pub use quokka_server::server::{Builder, Reread, ServeError};
}

/// Views (projections) that are written in Rust.
pub mod view {
    #[doc(hidden)]
    pub use crate::compat::view::*;
    #[doc(inline)]
    pub use quokka_views::{RecordedEvent, View, ViewError};
}

use quokka_handler::js;

/// The entry point of a server whose handlers are written in Rust.
pub struct Quokka;

impl Quokka {
    /// Returns a builder for a server that has no entity types yet.
    pub fn builder() -> server::Builder {
        quokka_platform::program::set_commit(env!("BUILT_FROM"));
        server::Builder::default()
    }

    /// Runs this process as a JavaScript worker and never returns, if a server started it as one.
    /// Otherwise it returns at once.
    ///
    /// A server runs JavaScript in child processes of its own executable. If your server loads
    /// JavaScript views from `views.path`, call this first in `main`, before you start a runtime
    /// or parse arguments.
    pub fn run_worker_if_asked() {
        quokka_platform::program::set_commit(env!("BUILT_FROM"));
        js::run_worker_if_asked();
    }
}
