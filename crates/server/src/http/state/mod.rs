//! The state that all requests of a node share.
//!
//! [`App`] holds the components that the server was built from. [`Shared`] adds the state that
//! only HTTP needs.

mod active_code;
mod app;
mod coalesced;
mod deploy_turns;
pub mod releases;
mod disk_budget;
mod health;
mod quotas;
mod reload;
mod spaced_reads;
mod subscriptions;

pub use app::{App, Shared};
pub use disk_budget::DiskBudget;
pub use health::Health;
pub use quotas::{Account, CallerSlot, Charge, Purpose, RequestCharge};
pub use reload::{HandlerError, Reload, ReloadError};
pub use subscriptions::{QueryResult, Signature, Turn};
