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
//! A command goes from `partitions` through `admission` and its `queue` to a `batch`. Bundles and
//! transactions have their own scheduler, in `bundle`. Both load entities from `state`, run on a
//! `snapshot`, and end in `commit`.

mod admission;
mod alarms;
mod batch;
mod bundle;
mod cached_reads;
mod cause;
mod command;
mod commit;
mod creations;
mod deadline;
mod erasure;
mod handlers;
mod in_flight;
mod job_filters;
mod overdue;
mod partitions;
mod queue;
mod rare;
#[cfg(test)]
mod read_tests;
mod registry;
mod shared;
#[cfg(test)]
mod simulation;
mod snapshot;
mod state;
mod telemetry;

pub(crate) use alarms::Alarms;
pub use bundle::fill;
pub(crate) use bundle::{BUNDLE_LATE_MAX, Gather};
pub use cached_reads::CachedDocument;
pub use cause::{Outage, Overload};
pub use command::{BundleError, Bundled, Command, CommandError, Reference, Refusal, WhenFull};
pub(crate) use command::{BundleResult, CommandResult};
pub(crate) use deadline::{Class, Deadline, Progress};
pub use erasure::Closing;
pub use handlers::keeps;
pub(crate) use handlers::{is_active, matches_rules};
pub use partitions::Partitions;
pub(crate) use queue::HeldUntilResponse;
pub(crate) use queue::LookupResult;
pub(crate) use queue::Pending;
pub use shared::{JobFilters, Options};
pub(crate) use state::handoff::Handoff;
pub(crate) use telemetry::failed::describe;
pub(crate) use telemetry::trace::Sampled;
