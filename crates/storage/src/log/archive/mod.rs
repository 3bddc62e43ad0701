//! The archive: old events in files, outside of the database.
//!
//! The events of a partition are archived in order and without gaps. All events up to
//! [`Catalog::end`](super::Catalog::end) are in files, and all later ones are in the table. The
//! table also keeps the archived events that new commands need: those from which the state of each
//! live entity is rebuilt. [`Log`](super::Log) merges both sources. Retention drops the oldest
//! entries of the same list, each in [stages](list::Stage).
//!
//! **Unique keys protect only rows that exist.** Once a row is deleted, a writer that does not know
//! its file could reuse its event id, version or command id. So the archiver first lists the file,
//! then changes the fence of the [`Catalog`](super::Catalog), and only then deletes rows.
//!
//! Each file has a membership filter with 36 bits per command id. It is stored in the database and
//! cached by the nodes that need it. A command therefore reads a file only if it is recorded there.
//! That lookup runs outside the command's batch.

pub mod directory;
mod entities;
pub mod file;
mod filters;
mod journal;
pub mod list;
mod merged;
mod reader;
mod refresh;
mod stages;
mod waits;

pub use reader::Archive;
