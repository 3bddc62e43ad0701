//! Bundles: atomic batches of commands for several entities, types and shards.
//!
//! A bundle (`request`) waits in the node's `queue`. The `scheduler` takes all that are waiting as
//! one group, which makes a `plan` of what they touch and an `attempt` to commit them together.
//! `commit_knowledge` decides which error the caller gets if that fails.
//!
//! A `transaction` is scheduled and committed as a bundle whose only known command is its root. It
//! gets its other entities while it runs (`supply`), helped by `prediction`.
//!
//! A group has one run of the handlers and one database transaction, so a thousand bundles on the
//! same entity cost little more than one. Each event carries its bundle's id and size, and its own
//! index.
//!
//! The commands of a bundle are known in advance, so they go to the handlers in batches. On the
//! driver of transactions they would be slower, and would need a round trip for each command if
//! they mix Rust and JavaScript.

mod address;
mod admission;
mod attempt;
mod blocked;
mod commit_knowledge;
mod context;
mod id;
mod indices;
mod plan;
mod prediction;
mod queue;
mod references;
mod request;
mod run_ahead;
mod scheduler;
mod supply;
#[cfg(test)]
mod tests;
mod transaction;

pub(super) use context::BundleContext;
pub(crate) use prediction::gathering::Gather;
pub(crate) use prediction::gathering::Gathering;
pub use references::fill;
pub(crate) use scheduler::BUNDLE_LATE_MAX;
