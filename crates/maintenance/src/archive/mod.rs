//! Moves old events from the tables into files, which [`quokka_storage::log::archive`] reads.
//!
//! A file is written, read back and compared with the events, and entered in the list. Then another
//! version of the list is put in force, and only after that the events are deleted from their
//! table, in short statements. Whatever is cut off between two steps is taken up by the next run: a
//! file that was not entered is written again, and of one that was entered the events are still
//! deleted. Two runs at once harm nothing: of two files with the same first event, one is entered.

mod archiver;
pub mod clear;
mod erase;
mod files;
mod prune;
mod restore;
mod same_folder;
pub mod status;
mod verify;
mod write;

pub use archiver::{ArchivePolicy, Archiver, Options, Probe, Stopped};
pub(crate) use files::folder_of;
