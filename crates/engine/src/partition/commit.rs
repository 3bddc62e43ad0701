//! Committing a batch: one append, tried until it is known whether it happened.
//!
//! Where the connection is lost or no answer comes in time, nobody knows whether the rows are
//! there. Then the same rows are appended again until that succeeds or a key is taken, which
//! decides it. They name the rows that they build on, so they are as right after a crash of the
//! database as before it. Where the database refuses them by then, the outcome stays unknown, and
//! the callers are told so.

use super::command::CommandError;
use super::shared::{Backoff, PartitionContext};
use super::trace::Appended;
use quokka_core::Event;
use quokka_platform::metrics::Conflict;
use quokka_storage::store::AppendError;
use std::time::Duration;
use tokio::time::Instant;

/// How often an append that the database aborted (deadlock, lock time-out) is sent again before
/// callers are told that it did not happen.
const INTERRUPTIONS_MAX: u32 = 5;
/// How often an append that stays undecided is logged.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// The outcome of an append.
pub(super) enum Commit {
    /// The events are durable; with the time that it took.
    Done(Duration),
    /// A unique key is taken: these events were certainly not appended now, but an earlier try may
    /// have appended them.
    Taken {
        /// Whether an earlier try of the same append had an unknown outcome, so that what took the
        /// key may be the append itself.
        was_unknown: bool,
    },
    /// Certainly not appended; fewer events at once may succeed.
    TooMany,
    /// Not tried again. The error says whether the events may have been appended.
    GaveUp(CommandError),
}

impl Commit {
    /// As a trace tells it.
    pub fn appended(&self) -> Appended {
        match self {
            Commit::Done(_) => Appended::Committed,
            Commit::Taken { .. } => Appended::Conflict,
            Commit::TooMany => Appended::TooLarge,
            Commit::GaveUp(_) => Appended::Failed,
        }
    }
}

impl PartitionContext {
    /// Appends the events; returns when the outcome is known, however long that takes. An append
    /// that certainly did not happen is given up where another try would end after `deadline`, so
    /// that callers are told while they still wait.
    pub(super) async fn commit(&self, events: &[Event], deadline: Instant) -> Commit {
        let outcome = self.append_until_decided(events, deadline).await;
        if matches!(outcome, Commit::Taken { .. } | Commit::GaveUp(CommandError::OutcomeUnknown)) {
            self.shared.alarms.expect_tasks(&self.partition, events);
        }
        outcome
    }

    async fn append_until_decided(&self, events: &[Event], deadline: Instant) -> Commit {
        let started = Instant::now();
        let mut warned_at: Option<Instant> = None;
        let _under_way = self.shared.under_way.begin();
        let mut budget = self.retry_budget();
        let mut backoff = Backoff::new();
        let mut interruptions = 0;
        let mut was_unknown = false;
        loop {
            let sent = Instant::now();
            let error = match self.shared.store.append(&self.partition, events).await {
                Ok(()) => {
                    self.shared.metrics.rows.record(events.len() as f64);
                    let took = started.elapsed();
                    self.shared.metrics.commit_seconds.record(took);
                    return Commit::Done(took);
                }
                Err(error) => error,
            };
            match error {
                AppendError::PositionTaken | AppendError::Outdated => {
                    self.shared.metrics.conflict(Conflict::Position);
                    return Commit::Taken { was_unknown };
                }
                AppendError::KeyTaken => {
                    self.shared.metrics.conflict(Conflict::Key);
                    return Commit::Taken { was_unknown };
                }
                AppendError::Unknown(reason) => {
                    if warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                        warned_at = Some(Instant::now());
                        tracing::warn!(partition = %self.partition, events = events.len(), reason, "outcome of an append unknown; appending again until it is decided");
                    }
                    was_unknown = true;
                    self.waits_for_storage.set(true);
                    self.shared.metrics.conflict(Conflict::Unknown);
                    backoff.wait().await;
                }
                // Once a try may have been committed, only a definite answer to the same append
                // settles whether it was.
                AppendError::Interrupted(_) | AppendError::Unavailable(_) if was_unknown => {
                    backoff.wait().await
                }
                // That answer cannot be had where the same append is now refused, so the outcome
                // stays unknown.
                AppendError::TooLarge | AppendError::Refused(_) if was_unknown => {
                    return Commit::GaveUp(CommandError::OutcomeUnknown);
                }
                AppendError::Interrupted(reason) => {
                    self.shared.metrics.conflict(Conflict::Interrupted);
                    interruptions += 1;
                    if interruptions > INTERRUPTIONS_MAX
                        || Instant::now() + sent.elapsed() >= deadline
                    {
                        return Commit::GaveUp(CommandError::Unavailable(reason));
                    }
                    backoff.wait().await;
                }
                AppendError::Unavailable(reason) if Instant::now() + sent.elapsed() >= deadline => {
                    return Commit::GaveUp(CommandError::Unavailable(reason));
                }
                AppendError::Unavailable(reason) => {
                    if let Err(error) =
                        budget.wait(quokka_storage::store::StoreError::Unavailable(reason)).await
                    {
                        return Commit::GaveUp(error);
                    }
                }
                AppendError::TooLarge | AppendError::Refused(_) if events.len() > 1 => {
                    return Commit::TooMany;
                }
                AppendError::TooLarge => {
                    return Commit::GaveUp(CommandError::Internal(
                        "the event is larger than a statement may be".into(),
                    ));
                }
                AppendError::Refused(reason) => {
                    return Commit::GaveUp(CommandError::Internal(reason));
                }
            }
        }
    }
}
