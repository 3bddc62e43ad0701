//! The test runner: runs test files against the real handlers, with states in memory.

mod agenda;
mod entities;
mod report;
mod runner;
mod stage;
mod views;

pub use report::Report;
pub use runner::{DIRECTORY, run};
