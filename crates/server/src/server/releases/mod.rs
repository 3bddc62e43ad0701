//! Decides which code this node serves: its own files, or the active release.
//!
//! A release is a numbered `manifest` of versions, whose sources are in the database. A `loader`
//! turns files, uploads and releases into the same `Code`. [`Serving`] follows the pointer to the
//! active release. It also `deploy`s: it runs the `checks`, has its `peers` load the code, and
//! moves the pointer. Startup, reloads and deploys share one list of checks (`shared_checks`).
//! Correctness rests on the fence alone ([`quokka_engine::rules`]), so a node that misses any of
//! this is only late.

mod checks;
mod deploy;
mod error;
mod history;
mod interface;
mod loader;
mod manifest;
mod peers;
mod shared_checks;
mod switch;

pub(super) use error::CodeError;
pub(super) use loader::{Code, Loader};
pub(super) use shared_checks::report_at_startup;
pub(super) use switch::{Parts, Serving};
