//! The state that all requests of a node share.
//!
//! [`App`] holds the components that the server was built from. [`Shared`] adds the state that
//! only HTTP needs.

mod app;
mod coalesced;
mod deploy_turns;
mod disk_budget;
mod health;
mod quotas;
pub mod releases;
mod reload;
mod spaced_reads;
mod subscriptions;
mod unknown_names;

pub use app::App;
pub(super) use app::Shared;
pub(super) use disk_budget::DiskBudget;
pub use health::Health;
pub(super) use quotas::{Account, CallerSlot, Charge, Purpose, RequestCharge};
pub use reload::{HandlerError, Reload, ReloadError};
pub(super) use subscriptions::{QueryResult, Signature, Turn};
