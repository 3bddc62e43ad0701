//! quokka is a document database server that stores its data in MySQL, MariaDB or SQLite.
//!
//! Clients send JSON commands over HTTP. A handler receives the request and the state of one entity
//! (a versioned JSON document), and either returns a response and a new state, or rejects the
//! command. The result is recorded as one event under the database's unique keys, so each command
//! id takes effect exactly once and a retry gets the original response.
//!
//! The `quokka` binary runs handlers that are written in JavaScript or TypeScript. Use this crate
//! to build a server whose handlers are written in Rust.
//!
//! # Example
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
//!     account.balance = account
//!         .balance
//!         .checked_sub(request.amount)
//!         .ok_or_else(|| Rejection::new("insufficient_funds", "balance too low"))?;
//!     Ok(account.balance)
//! }
//!
//! # async fn run() -> Result<(), quokka::server::ServeError> {
//! let account = Entity::new("account")
//!     .creates_if_missing("deposit", deposit)
//!     .command("charge", charge);
//! Quokka::builder().entity(account).serve(Config::default()).await
//! # }
//! ```
//!
//! # The stable API
//!
//! | To | Use |
//! |---|---|
//! | start a server | [`Quokka`], [`server::Builder`], [`server::ServeError`], [`server::Reread`], [`server::RereadExtended`] |
//! | load settings | [`Config`], [`config::load`], [`config::Overrides`], [`config::ConfigError`], [`config::Extended`], [`config::load_extended`] |
//! | set hooks and deliveries | [`config::Hook`], [`config::Verify`], [`config::Delivery`], [`config::Start`] |
//! | write logs | [`logging::init`], [`logging::Options`], [`logging::Format`], [`logging::LoggingError`] |
//! | write handlers | [`Entity`], [`Context`], [`Rejection`] |
//! | schedule commands and outgoing HTTP calls | [`Timer`], [`Call`], [`Fired`] |
//! | run a command on many documents | [`Job`] |
//! | calculate with dates in time zones | [`time::local`], [`time::instant`], [`time::add`], [`time::Local`], [`time::TimeError`] |
//! | write views (projections) | [`view::View`], [`view::RecordedEvent`], [`view::ViewError`] |
//!
//! The paths that versions up to 0.7.0 exported also keep working, but are hidden from this
//! documentation. Nothing else is exported, and the `quokka-*` crates can change in any release.

#[doc(hidden)]
pub mod commands;
mod compat;
mod tools;

#[cfg(doctest)]
#[doc = include_str!("../docs/reference/rust-library.md")]
struct ManualExampleCompiles;

#[doc(inline)]
pub use compat::config::Config;
#[doc(hidden)]
pub use compat::exports::{
    access, api, archive, bench, calls, cli, cluster, core, develop, erasure, examples, feed,
    handler, http, log, metrics, partition, program, rules, send, store, tasks, tls, transfer,
    verify,
};
#[doc(inline)]
pub use compat::exports::{config, logging, server, view};
#[doc(inline)]
pub use quokka_handler::native::{Call, Context, Entity, Fired, Job, Rejection, Timer};
#[doc(hidden)]
pub use quokka_storage::{log_conformance, store_conformance};

/// Date arithmetic in time zones, with the same results as `quokka:time` in JavaScript.
///
/// Times are milliseconds since the Unix epoch, like [`Context::now`]. The functions read no clock
/// and no system file, so handlers that use them stay deterministic.
///
/// ```
/// use quokka::time;
///
/// let start = time::instant("2027-01-31T09:00", "Europe/Berlin")?;
/// let renewal = time::add(start, "1 month", "Europe/Berlin")?;
/// assert_eq!(time::local(renewal, "Europe/Berlin")?.date, "2027-02-28");
/// # Ok::<(), time::TimeError>(())
/// ```
pub mod time {
    #[doc(inline)]
    pub use quokka_core::calendar::{Local, TimeError, add, instant, local};
}

use quokka_handler::js;
use quokka_platform::program::Build;

const BUILD: Build = Build { commit: env!("BUILT_FROM"), is_optimized: !cfg!(unoptimized) };

/// The entry point of a server whose handlers are written in Rust.
pub struct Quokka;

impl Quokka {
    /// Returns a builder for a server that has no entity types yet.
    pub fn builder() -> server::Builder {
        quokka_platform::program::set_build(BUILD);
        server::Builder::default()
    }

    /// If a server started this process as a JavaScript worker, runs the worker and never returns.
    /// Otherwise, returns immediately.
    ///
    /// A server runs JavaScript in child processes of its own executable. If your server loads
    /// JavaScript views from `views.path`, call this first in `main`, before you start a runtime
    /// or parse arguments.
    pub fn run_worker_if_asked() {
        quokka_platform::program::set_build(BUILD);
        js::run_if_worker();
    }
}
