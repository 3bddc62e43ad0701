//! Partitions: the queues in which commands wait, and the workers that run, commit and answer them
//! in batches.
//!
//! [`Partitions`] hands each command to the worker of its partition, which is started when first
//! needed. One worker has one batch at the database at a time, and runs the next one meanwhile. It
//! trusts its cached states and the head it remembers only as far as the database's keys confirm
//! them, so a second worker for the same partition, on another node, costs both of them speed and
//! nothing else.
//!
//! What a caller is told: an answer that is durable, a failure that surely left nothing behind, or
//! [`CommandError::OutcomeUnknown`]. A caller who goes away changes nothing for anybody else.
//!
//! Reading order: a command goes through `partitions` and `queue` to the `worker`, whose batch is
//! run (`run`), appended (`commit`) and answered (`decide`). Bundles have their own scheduler, in
//! `bundle`.

mod alarms;
mod append;
mod batch;
mod bundle;
mod cache;
mod close;
mod command;
mod commit;
mod decide;
mod fired;
#[cfg(test)]
mod fired_tests;
mod handlers;
mod inbox;
mod metrics;
mod partitions;
mod prepared;
mod quarantine;
mod queue;
mod refusal;
mod registry;
mod run;
mod shared;
#[cfg(test)]
mod simulation;
mod snapshot;
mod state_encoder;
mod trace;
mod turns;
mod under_way;
mod unique;
mod worker;

pub use alarms::Alarms;
pub use bundle::{BUNDLE_LATE_MAX, fill};
pub use command::{
    BundleError, BundleResult, Bundled, Command, CommandError, CommandResult, Reference, Refusal,
    WhenFull,
};
pub use fired::TASK_IS_GONE;
pub use handlers::keeps;
pub use partitions::Partitions;
pub use queue::{HeldUntilAnswered, Pending};
pub use shared::Options;
pub(crate) use trace::Sampled;
