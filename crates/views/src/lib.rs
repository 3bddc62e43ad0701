//! Views (projections): rows that are derived from events and stored where they can be queried.
//!
//! A view is a [`Definition`] and a function that maps an event to changes of rows. Each version of
//! its code, and each rebuild, creates a *generation* with its own rows in a [`sink`]. A new
//! generation replaces the current one once it has caught up. The view of a queryable type is
//! [`generated`].
//!
//! [`Views`] updates the views that this node owns, and tells readers where the rows are.
//! Ownership is only a hint: two updaters cost work, never correctness. `updater.rs` explains why
//! no event is lost, and [`document`] why none is applied twice.

pub mod audit;
mod build;
pub mod catalog;
pub mod change;
mod stored_code;
mod dead_letters;
pub mod definition;
mod deleted;
pub mod document;
pub mod documents;
mod erase;
mod error;
mod fence;
pub mod fields;
pub mod generated;
mod imports;
mod journal;
mod lag;
mod mapper;
mod migrations;
pub mod module;
mod native;
mod live_queries;
#[doc(hidden)]
pub mod offload;
mod owners;
#[doc(hidden)]
pub mod paths;
mod slots;
mod waiting;
mod update_task;
pub mod query;
mod registry;
mod relevance;
mod removal;
mod remove_source;
pub mod scan;
mod search;
pub mod index_or_scan;
pub mod sink;
mod state_schema;
pub mod status;
mod totals;
mod updater;
pub mod value;
mod versions;
mod views;

pub use catalog::{DeadLetter, Settle};
pub use definition::Definition;
pub use erase::Generations;
pub use error::Stopped;
pub use journal::{Changes, ChangesRequest};
pub use module::Module;
pub use native::{RecordedEvent, View, ViewError};
pub use owners::{Owners, ProgressRequest};
pub use slots::{QuerySlot, Reads};
pub use waiting::Behind;
pub use removal::DropError;
pub use versions::Arrival;
pub use views::{LiveView, Parts, Sinks, Views};
