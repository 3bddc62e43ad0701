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
//! Reading order: a command goes through `partitions` and `queue` to the `worker`, which runs its
//! batch (`run`), appends it (`commit`) and responds (`decide`, `conflict`). Bundles have their own
//! scheduler, in `bundle`.

mod alarms;
mod append;
mod batch;
mod bundle;
mod cache;
mod cached_reads;
mod cancelled_tasks;
mod cause;
mod command;
mod commit;
mod confirm_unrecorded;
mod conflict;
mod creations;
mod erasure;
mod events;
mod failed;
#[cfg(test)]
mod fired_tests;
mod handlers;
mod handoff;
#[cfg(test)]
mod handoff_tests;
mod in_flight;
mod inbox;
mod job_filters;
mod metrics;
#[cfg(test)]
mod order_tests;
mod partitions;
mod quarantine;
mod queue;
mod rare;
#[cfg(test)]
mod read_tests;
mod registry;
mod respond;
mod run;
mod run_ahead;
mod sentinels;
mod shared;
#[cfg(test)]
mod simulation;
mod snapshot;
mod state_encoder;
mod trace;
mod turns;
mod unique;
mod worker;
#[cfg(test)]
mod worker_tests;
mod written;

pub use alarms::Alarms;
pub use bundle::{BUNDLE_LATE_MAX, Gather, fill};
pub use cached_reads::CachedDocument;
#[doc(hidden)]
pub use cause::{Outage, Overload};
pub use command::{
    BundleError, BundleResult, Bundled, Command, CommandError, CommandResult, Reference, Refusal,
    WhenFull,
};
pub(crate) use failed::describe;
pub use handlers::keeps;
pub(crate) use handlers::{is_active, matches_rules};
pub(crate) use handoff::Handoff;
pub use partitions::Partitions;
pub use queue::{HeldUntilResponse, Pending};
pub use sentinels::TASK_IS_GONE;
pub(crate) use sentinels::{Condition, FiringError};
pub use shared::Options;
pub(crate) use trace::Sampled;
