//! Handlers: the code that decides what commands do, in JavaScript or in Rust.

pub mod chores;
mod contract;
mod integers;
pub mod js;
mod keywords;
pub mod native;
mod path;
pub mod random;
pub mod retired;
mod schema;

pub use contract::{Description, Functions, HandlerSet, Handlers, HandlersUnavailable, Ran};
pub use random::RandomKey;
