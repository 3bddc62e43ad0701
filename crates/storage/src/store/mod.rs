//! The database layer: three traits and their implementations.
//!
//! - [`EventStore`] stores the events, in one table per entity type. It enforces three unique keys,
//!   which alone resolve write conflicts: `(shard, event_id)`, `(entity_id, version)` and
//!   `(entity_id, command_id)`.
//! - [`LeaseStore`] stores the lease of the cluster's leader.
//! - [`SqlStore`] runs statements built elsewhere, mostly on auxiliary tables such as those of
//!   views.
//!
//! The trait in a function's signature therefore shows what it may do with the database.
//!
//! Event rows are append-only, with two exceptions that go through [`SqlStore`]. [`prune`] deletes
//! archived rows and empties those of erased entities. `restore` brings archived rows back, repairs
//! a corrupt log, and writes imported rows.

pub mod code;
mod database;
pub mod deliveries;
pub mod erased_callers;
pub mod erasures;
mod error;
mod events;
pub mod format;
pub(crate) mod id_ranges;
pub mod imports;
mod lease;
pub mod migrations;
pub mod mysql;
mod open;
pub mod owner;
pub mod prune;
mod reader;
pub mod restore;
pub mod scan;
mod server_pin;
pub(crate) mod shared_reads;
pub mod sizes;
pub mod sql;
pub mod sqlite;
pub mod summaries;
pub mod table;
pub mod tasks;
pub mod unique;
pub mod unique_builds;

pub use database::{
    Alteration, Findings, Inspection, LeaseStore, Options, Selected, Snapshot, Snapshots, SqlStore,
    Store, Whereabouts,
};
pub use error::{AppendError, OpenError, REPLACES_ORPHANED_CALL, StoreError};
pub(crate) use events::{ADDED_COLUMNS, EVENT_COLUMNS, FIRST_READ, next_read};
pub use events::{
    Content, End, EventStore, Heads, KeptState, Listing, LogNow, StateChain, Timing, WithChain,
};
pub use lease::Lease;
pub use open::{check_url, inspect, open, open_as_it_is};
pub use reader::Reader;
pub use server_pin::ServerPin;
pub use sql::{Cells, Dialect, Sql, long_reads};
