//! The development commands, run in a project directory as from a terminal.

mod built_in;
mod dev;
mod internal;
mod language;
pub mod project;
mod replay;
mod tasks;
mod testing;
mod typed;
