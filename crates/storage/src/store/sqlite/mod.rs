//! The embedded store: one SQLite file.
//!
//! One thread writes (see `writer`), a few connections read; the write-ahead log keeps the two
//! apart. Several processes may use one file: where it is locked for too long, an append fails, and
//! the error says that nothing happened.
//!
//! What can be read is durable: with `synchronous = FULL` a commit is synced before it becomes
//! visible, to this process and to others. So the barrier has nothing to do.
//!
//! The file may be put back to an earlier one while the process runs. What is written says on which
//! events it builds, and a file that takes the place of the one that is open is noticed before it
//! is next used.

mod connection;
mod fence;
mod queries;
mod readers;
mod rows;
mod store;
mod tasks;
mod writer;

pub use store::SqliteStore;
pub(in crate::store) use store::inspect;
