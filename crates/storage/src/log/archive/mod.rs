//! The archive: old events in files, outside of the database.
//!
//! [`quokka_maintenance::archive`] moves events there. The events of a partition are archived in their order and
//! without gaps, so up to some id all of them are in files ([`FileList::end`]), and above it all
//! are in the table. Of those in files, the table keeps what new commands need: the newest event of
//! each entity, and the ones that its state is put together from. [`Log`](super::Log) reads both as
//! one, so nobody else knows the difference.
//!
//! **Keys protect only what is there.** Without its row, an event id, a version and a command id
//! could be taken a second time by a writer who does not know that they were taken. So whoever
//! appends says which *edition* of the list of files it knows, and the INSERT itself compares it
//! with the one in force, under a lock that lasts until the rows are committed. The list is changed
//! first, then a new edition is put in force, and only then are rows deleted. A writer whose INSERT
//! fails reads the list, and with it what it has to know: where the partition ends, the newest
//! states, and the command ids in files.
//!
//! The command ids of a file are recognised by a filter that takes 36 bits for each, and is in the
//! database and in the memory of nodes that need it. So no command looks at files but those that
//! are recorded there.

pub mod file;
mod file_list;
pub mod folder;
pub mod list;
mod reader;

pub use file_list::FileList;
pub use reader::Archive;
