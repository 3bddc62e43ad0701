//! Detects rows of valid CSV that are probably wrong, because a spreadsheet or a database export
//! has changed or added them.
//!
//! A finding stops the run and is never repaired here. The id of a line is a hash of its request,
//! so a line that was read differently by an earlier run would be executed again.

mod identifiers;
mod numbers;
mod pattern;
mod rows;
mod totals;

pub(super) use identifiers::check_id;
pub(super) use numbers::GROUPED;
pub(super) use pattern::pattern;
pub(super) use rows::Screen;
