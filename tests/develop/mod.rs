//! The commands for those who write modules, as they use them: in a folder, from a terminal.

mod dev;
mod language;
mod project;
mod replay;
mod tasks;
mod testing;
mod typed;
