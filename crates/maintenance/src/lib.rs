//! Background work on events after they were committed. None of it is on the path of a command.
//!
//! - [`archive`] moves old events to files, and back.
//! - [`erasure`] removes an entity from tables, views and files.
//! - [`verify`] checks the log and everything that is derived from it.

pub mod archive;
pub mod erasure;
pub mod verify;
