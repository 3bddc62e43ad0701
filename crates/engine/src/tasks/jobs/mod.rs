//! Jobs: one command for every matching document of a type.
//!
//! A job visits ids in order: the candidates from an index if one serves its filter, and otherwise
//! all ids of the event table. All its commands have the same command id, and the unique key alone
//! ensures that a document gets at most one.
//! The stored progress only saves work: any node may repeat any part, and counts what it finds.
//!
//! A job is a task with its own poller, and its progress is in `quokka_jobs`. Each command is
//! conditional on the version that matched the filter. If an entity changes too often for that, its
//! worker evaluates the filter (`partition::job_filters`).

mod candidates;
mod dry_run;
mod operate;
mod recount;
mod selection;
mod slices;
mod survey;
mod window;

pub use dry_run::{DryRun, Sample};
pub use operate::{JobError, JobState, JobStatus};
pub(super) use slices::Jobs;
