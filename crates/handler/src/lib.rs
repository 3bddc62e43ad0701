//! Runs handlers: the user's code that turns a request and a state into a response and a new state.
//!
//! [`js`] runs JavaScript and TypeScript in sandboxed child processes, and [`native`] runs Rust in
//! the server. Both implement [`Handlers`], and neither touches the database.

mod contract;
mod cost;
pub mod cpu;
pub mod integers;
pub mod job_filter;
pub mod js;
pub mod keywords;
pub mod native;
mod path;
pub mod random;
pub mod retired;
mod schema;
mod schema_errors;
mod sequence;
pub mod system_commands;
mod targets;
pub mod transactions;
pub mod uses_graph;

pub(crate) use contract::Source;
pub(crate) use contract::{CommandSchemas, Functions, Schemas};
pub use contract::{Description, HandlerSet, Handlers, HandlersUnavailable, Ran, Texts};
pub use random::RandomKey;
pub use targets::Targets;
