//! The database: three contracts, and their implementations.
//!
//! [`EventStore`] keeps the events, in one table for each entity type. It enforces three keys
//! there, and nothing else in quokka decides who wins: `(shard, event_id)`, `(entity_id, version)`
//! and `(entity_id, command_id)`. [`LeaseStore`] keeps the lease of the cluster's leader.
//! [`SqlStore`] runs statements that others build, mostly on tables beside the log, such as those
//! of views. So a signature says what its owner may do with the database.
//!
//! Rows of events are appended and then stay as they are, with two exceptions, which go through
//! [`SqlStore`]: [`prune`] deletes archived ones and empties those of erased entities, and
//! `restore` brings archived ones back, mends a damaged log, and writes those of an import.
//!
//! [`conformance`] holds the tests that every implementation passes.

pub mod conformance;
mod database;
pub mod erasures;
mod error;
mod events;
pub mod format;
pub mod imports;
mod lease;
#[cfg(any(test, feature = "testing"))]
pub mod memory;
pub mod mysql;
mod open;
mod pin;
pub mod prune;
pub mod restore;
pub mod rules;
pub mod scan;
pub mod sources;
pub mod sql;
pub mod sqlite;
pub mod table;
pub mod tasks;
pub mod unique;
mod vitess_error;

pub use database::{Findings, Inspection, LeaseStore, Options, SqlStore, Store, Whereabouts};
pub use error::{AppendError, OpenError, StoreError};
pub(crate) use events::{ADDED_COLUMNS, EVENT_COLUMNS, FIRST_READ, next_read};
pub use events::{Content, End, EventStore, Heads, KeptState, Listing, LogNow};
pub use lease::Lease;
pub use open::{check_url, inspect, open, open_as_it_is};
pub use pin::ServerPin;
pub use sql::{Cells, Dialect, Sql};
