//! Bundles: atomic batches of commands for several entities, types and shards.
//!
//! A bundle (`request`) waits in the node's `queue`. The `scheduler` takes all that are waiting as
//! one `group`, which makes a `plan` of what they touch, looks up command ids that may be recorded
//! (`lookup`), calls the handlers (`run`) and appends the events of their `outcome` together
//! (`commit`).
//!
//! A transaction is scheduled and committed as a bundle whose only known command is its root. It
//! differs in how it runs (`transaction_run`), and in what is checked before (`transaction`). Its
//! entities become known while it runs (`supply`, `loaded`). Recent runs predict its `callees`
//! (`id_pattern`, `prefetch`), the entities that are not cached (`guesses`) and its `costs`, and
//! conflicts select its node (`gathering`).

mod address;
mod blocked;
mod callees;
mod commit;
mod context;
mod costs;
mod gathering;
mod group;
#[cfg(test)]
mod group_tests;
mod guards;
mod guesses;
mod id;
mod id_pattern;
mod indices;
mod knowledge;
mod loaded;

mod lookup;
mod outcome;
mod plan;
mod prefetch;
mod queue;
mod references;
mod request;
mod run;
mod run_ahead;
mod scheduler;
mod supply;
#[cfg(test)]
mod tests;
mod transaction;
mod transaction_run;
#[cfg(test)]
mod transaction_tests;
mod unique;
mod validation;

pub(super) use context::BundleContext;
pub use gathering::Gather;
pub(crate) use gathering::Gathering;
pub use references::fill;
pub use scheduler::BUNDLE_LATE_MAX;
