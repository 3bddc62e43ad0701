//! The test runner: runs test files against the real handlers, with states in memory.

mod agenda;
mod entities;
mod report;
mod runner;
mod stage;
mod views;

pub(crate) use report::Report;
pub(crate) use runner::{DIRECTORY, run};
