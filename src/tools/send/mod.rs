//! `quokka send`: the lines of a file as commands that happen once.
//!
//! It keeps nothing between two runs. Each line has the same command id whenever it is sent, so
//! the server knows what is there already, and whatever ends a run, the next one goes on.
//!
//! `file` reads records from `text` and `table`, `screen` stops at those that are ambiguous,
//! `columns` gives cells their types, `lines` makes commands of records with the help of `ids`,
//! `deliver` sends them over a `link` until each has its outcome, and `refused` writes the lines
//! that have to be fixed.

mod columns;
mod deliver;
mod described;
mod file;
mod ids;
mod lines;
mod link;
mod printable;
mod refused;
mod run;
mod screen;
mod table;
#[cfg(test)]
mod tests;
mod text;

pub(crate) use link::{Heard, Link};
pub use run::send;
pub(crate) use text::RECORD_BYTES_MAX;
