//! The rows of a view: the changes that `map` returns, how they are merged, and which changed lately.

pub(crate) mod journal;
pub mod document;
pub mod change;
