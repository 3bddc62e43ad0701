//! Handlers: the code that decides what commands do, in JavaScript or in Rust.

pub mod chores;
mod contract;
pub(crate) mod integers;
pub mod js;
pub(crate) mod keywords;
pub mod native;
mod path;
pub mod random;
pub mod retired;
mod schema;
mod schema_errors;
mod targets;

pub use contract::{
    CommandSchemas, Description, Functions, HandlerSet, Handlers, HandlersUnavailable, Ran, Schemas,
};
pub use random::RandomKey;
pub(crate) use targets::Targets;
