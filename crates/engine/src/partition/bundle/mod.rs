//! Bundles: atomic batches of commands for several entities, types and shards.
//!
//! A bundle (`request`) waits in the node's `queue`. The `scheduler` takes all that are waiting as
//! one `group`, which makes a `plan` of what they touch, looks up command ids that may be recorded
//! (`lookup`), calls the handlers (`run`) and appends the events of their `outcome` together
//! (`commit`).
//!
//! A transaction is scheduled and committed as a bundle whose only known command is its root. It
//! differs in how it runs (`transaction_run`), and in what is checked before (`transaction`).

mod blocked;
mod callees;
mod commit;
mod context;
mod group;
#[cfg(test)]
mod group_tests;
mod id;
mod lookup;
mod outcome;
mod plan;
mod queue;
mod references;
mod request;
mod run;
mod run_ahead;
mod scheduler;
#[cfg(test)]
mod tests;
mod transaction;
mod transaction_run;
#[cfg(test)]
mod transaction_tests;
mod unique;

pub(super) use context::BundleContext;
pub use references::fill;
pub use scheduler::BUNDLE_LATE_MAX;
