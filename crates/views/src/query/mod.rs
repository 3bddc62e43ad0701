//! Runs a query: compiles it, resolves its fields, and uses an index of the sink or a scan.
//!
//! The queries that a sink runs, and the choice of their index, are in [`crate::sink::query`].

pub(crate) mod branches;
pub(crate) mod changed_rows;
pub mod compile;
pub mod fields;
pub mod json_types;
mod narrow;
pub mod pattern;
pub mod period;
pub mod predicate;
mod route;
pub mod scan;
pub mod select;
pub(crate) mod slots;
mod states;
pub(crate) mod unfit;
pub mod warning;
