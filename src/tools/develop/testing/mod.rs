//! `quokka test`: files of tests, with the real handlers and with states in memory.

mod agenda;
mod command;
mod entities;
mod report;
mod runner;
mod stage;
mod views;

pub use command::test;
pub use report::Report;
pub use runner::run;
