//! Views (projections): rows that are derived from events and stored where they can be queried.
//!
//! A view is a [`Definition`] and a function that maps an event to changes of rows. Each version of
//! its code, and each rebuild, creates a *generation* with its own rows in a [`sink`]. A new
//! generation replaces the current one once it has caught up. The view of a queryable type is
//! generated (`code::generated`).
//!
//! [`Views`] updates the views that this node owns, and tells readers where the rows are.
//! Ownership is only a hint: two updaters cost work, never correctness. `updating::updater`
//! explains why no event is lost, and `rows::merge` why none is applied twice.

pub mod audit;
pub mod catalog;
mod checkpoint;
pub mod code;
pub mod collection;
mod completeness;
pub mod definition;
pub(crate) mod fence;
mod generations;
mod job_candidates;
mod job_filters;
mod lag;
mod live_queries;
mod migrations;
pub mod offload;
mod owners;
pub mod query;
mod readiness;
pub mod rows;
pub mod sink;
pub mod status;
mod turns;
mod update_task;
mod updating;
mod views;
mod waiting;

pub use catalog::Settle;
pub use code::module::Module;
pub use code::native::{RecordedEvent, View, ViewError};
pub use completeness::{Incomplete, Required};
pub use definition::Definition;
pub use generations::kept_rows::check_kept_rows;
pub use generations::preparation::Preparation;
pub use generations::removal::DropError;
pub use generations::versions::Arrival;
pub use job_filters::{JobIndexes, job_filter};
pub use owners::{Owners, ProgressRequest, ProgressSubject};
pub use query::slots::{QuerySlot, Reads, default_queries_max};
pub use readiness::{Epoch, Readiness};
pub use rows::journal::{Changes, ChangesRequest};
pub use updating::erase::Generations;
pub use updating::error::Stopped;
pub use updating::removed::Absent;
pub use views::{LiveView, Parts, Sinks, Views};
pub use waiting::Behind;
