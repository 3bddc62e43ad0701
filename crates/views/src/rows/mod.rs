//! The rows of a view: the changes that `map` returns, how they are merged, and a journal.

pub mod change;
pub(crate) mod journal;
pub mod merge;
