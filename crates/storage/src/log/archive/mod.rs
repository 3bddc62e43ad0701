//! The archive: old events in files, outside of the database.
//!
//! The events of a partition are archived in order and without gaps: up to some id
//! ([`Catalog::end`](super::Catalog::end)) all are in files, and above it all are in the table. Of
//! the archived events, the table keeps what new commands need: the newest event of each entity,
//! and those from which its state is rebuilt. [`Log`](super::Log) reads both as one.
//!
//! **Unique keys protect only rows that exist.** Once a row is deleted, a writer that does not know
//! its file could use its event id, version or command id again. So the archiver first lists the
//! file, then changes the fence of the [`Catalog`](super::Catalog), and only then deletes rows.
//!
//! The command ids of a file are recognised by a filter that takes 36 bits for each, and is in the
//! database and in the memory of nodes that need it. So no command looks at files but those that
//! are recorded there.

pub mod file;
pub mod folder;
pub mod list;
mod reader;

pub use reader::Archive;
