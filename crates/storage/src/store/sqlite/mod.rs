//! The embedded store: one SQLite file.
//!
//! One thread writes (see `writer`) and a few connections read, isolated by the write-ahead log.
//! Several processes may use one file. If it stays locked for too long, an append fails with a
//! definite error.
//!
//! Every readable row is durable: with `synchronous = FULL`, a commit is synced before it becomes
//! visible to any process. The barrier is therefore a no-op.
//!
//! The file may be replaced with an earlier copy while the process runs. Each append identifies the
//! events that it depends on, and a replaced file is detected before its next use.

mod connection;
mod event_tables;
mod queries;
mod readers;
mod rows;
mod snapshot;
mod store;
mod supervision;
mod tasks;
mod writer;

pub(crate) use store::SqliteStore;
pub(in crate::store) use store::inspect;
