//! Partitions: the command queues, and the workers that run and commit commands in batches.
//!
//! [`Partitions`] passes each command to the worker of its partition, which starts on first use. A
//! worker commits one batch at a time and runs the next one meanwhile. The database's unique keys
//! validate its cached states and head, so a second worker for the same partition on another node
//! only costs performance.
//!
//! A caller gets a durable response, a failure that certainly had no effect, or
//! [`CommandError::OutcomeUnknown`]. A caller that disconnects affects no other caller.
//!
//! A command goes from `partitions` through its `queue` to a `batch`. Bundles and transactions have
//! their own scheduler, in `bundle`. Both load entities from `state`, run on a `snapshot`, and end
//! in `commit`.

mod alarms;
mod batch;
mod bundle;
mod cached_reads;
mod cause;
mod command;
mod commit;
mod creations;
mod erasure;
mod handlers;
mod in_flight;
mod job_filters;
mod partitions;
mod queue;
mod rare;
#[cfg(test)]
mod read_tests;
mod registry;
mod sentinels;
mod shared;
#[cfg(test)]
mod simulation;
mod snapshot;
mod state;
mod telemetry;

pub use alarms::Alarms;
pub use bundle::{BUNDLE_LATE_MAX, Gather, fill};
pub use cached_reads::CachedDocument;
#[doc(hidden)]
pub use cause::{Outage, Overload};
pub use command::{
    BundleError, BundleResult, Bundled, Command, CommandError, CommandResult, Reference, Refusal,
    WhenFull,
};
pub use handlers::keeps;
pub(crate) use handlers::{is_active, matches_rules};
pub use partitions::Partitions;
pub(crate) use queue::LookupResult;
pub use queue::{HeldUntilResponse, Pending};
pub use sentinels::TASK_IS_GONE;
pub(crate) use sentinels::{Condition, FiringError};
pub use shared::Options;
pub(crate) use state::handoff::Handoff;
pub(crate) use telemetry::failed::describe;
pub(crate) use telemetry::trace::Sampled;
