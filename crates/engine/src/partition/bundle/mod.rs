//! Bundles: atomic batches of commands for several entities, types and shards.
//!
//! A bundle (`request`) waits in the node's `queue`. The `scheduler` takes all that are waiting as
//! one `group`, which makes a `plan` of what they touch, looks up command ids that may be recorded
//! (`lookup`), calls the handlers (`run`) and appends all events in one transaction (`commit`).

mod blocked;
mod commit;
mod context;
mod group;
#[cfg(test)]
mod group_tests;
mod guards;
mod id;
mod lookup;
mod plan;
mod queue;
mod references;
mod request;
mod run;
mod run_ahead;
mod scheduler;
#[cfg(test)]
mod tests;

pub(super) use context::BundleContext;
pub use references::fill;
pub use scheduler::BUNDLE_LATE_MAX;
