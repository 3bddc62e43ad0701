//! Finds rows of valid CSV that probably do not mean what they say, because a spreadsheet or a
//! database export has changed or added them.
//!
//! A finding stops the run and is never repaired here. The id of a line is a hash of its request,
//! so a line that was read differently by an earlier run would be executed again.

mod identifiers;
mod numbers;
mod pattern;
mod rows;
mod totals;

pub use identifiers::check_id;
pub use rows::Screen;
