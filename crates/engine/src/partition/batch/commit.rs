//! Commits a batch: appends its events (see `append`), and retries for a limited time if the
//! database is unavailable or aborts the statement.

use crate::partition::cause::Outage;
use crate::partition::command::CommandError;
use crate::partition::commit::append::Append;
use crate::partition::shared::PartitionContext;
use crate::partition::telemetry::trace::Appended;
use quokka_core::Event;
use quokka_storage::store::{AppendError, StoreError, Timing};
use std::time::Duration;
use tokio::time::Instant;

/// How many times an append that the database aborted (deadlock, lock timeout) is retried before
/// its commands fail as unavailable.
const INTERRUPTIONS_MAX: u32 = 5;
/// The interval between warnings about an append whose outcome stays unknown.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// The outcome of an append.
pub(crate) enum Commit {
    /// The events are durable.
    Done {
        took: Duration,
        /// Their commit time, if the database has reported it.
        committed_at: Option<i64>,
    },
    /// A unique key conflicted. This attempt appended nothing, but an earlier one may have.
    Taken {
        /// Whether an earlier attempt of this append had an unknown outcome, so that the conflict
        /// may be with that attempt.
        was_unknown: bool,
    },
    /// Nothing was appended, but a smaller batch may succeed.
    TooMany,
    /// No more retries. The error says whether the events may have been appended.
    GaveUp(CommandError),
}

impl Commit {
    /// The result to record in a trace.
    pub(crate) fn appended(&self) -> Appended {
        match self {
            Commit::Done { .. } => Appended::Committed,
            Commit::Taken { .. } => Appended::Conflict,
            Commit::TooMany => Appended::TooLarge,
            Commit::GaveUp(_) => Appended::Failed,
        }
    }
}

impl PartitionContext {
    /// Appends the events, and returns once the outcome is known, however long that takes. An
    /// append that definitely failed is not retried if the retry would end after `deadline`, so
    /// that callers get the error before they time out.
    pub(crate) async fn commit(&self, events: &[Event], deadline: Instant) -> Commit {
        let outcome = self.append_with_retries(events, deadline).await;
        if matches!(outcome, Commit::Taken { .. } | Commit::GaveUp(CommandError::OutcomeUnknown)) {
            self.shared.alarms.expect_tasks(&self.partition, events);
        }
        outcome
    }

    async fn append_with_retries(&self, events: &[Event], deadline: Instant) -> Commit {
        let mut append = Append::begin(&self.shared);
        let mut budget = self.retry_budget();
        let (mut interruptions, mut warned_at) = (0, None::<Instant>);
        let (store, partition) = (&self.shared.store, &self.partition);
        let send = || async move {
            let is_wanted = self.shared.log.published().wants(&partition.entity_type);
            let timing = if is_wanted { Timing::Timed } else { Timing::Untimed };
            store.append(partition, events, timing).await
        };
        let mut on_unknown = |reason: &str| {
            if warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                warned_at = Some(Instant::now());
                tracing::warn!(
                    partition = %self.partition,
                    events = events.len(),
                    reason,
                    "outcome of an append is unknown; retrying until it is known"
                );
            }
            self.waits_for_storage.set(true);
        };
        let error = loop {
            let error = match append.append_until_known(send, &mut on_unknown).await {
                Ok((took, committed_at)) => {
                    self.shared.metrics.rows.record(events.len() as f64);
                    return Commit::Done { took, committed_at };
                }
                Err(error) => error,
            };
            let is_late = Instant::now() + append.sent.elapsed() >= deadline;
            match error {
                AppendError::PositionTaken | AppendError::KeyTaken | AppendError::Outdated => {
                    return Commit::Taken { was_unknown: append.was_unknown };
                }
                AppendError::Unknown(_) => break CommandError::OutcomeUnknown,
                AppendError::Interrupted(_) if !is_late && interruptions < INTERRUPTIONS_MAX => {
                    interruptions += 1;
                    append.backoff.wait().await;
                }
                AppendError::Unavailable(reason) if !is_late => {
                    if let Err(error) = budget.wait(StoreError::Unavailable(reason)).await {
                        break error;
                    }
                }
                AppendError::Interrupted(reason) | AppendError::Unavailable(reason) => {
                    break CommandError::Unavailable(Outage::Storage(reason));
                }
                AppendError::TooLarge | AppendError::Refused(_) if events.len() > 1 => {
                    return Commit::TooMany;
                }
                AppendError::TooLarge => {
                    let reason = "the event exceeds the maximum statement size";
                    break CommandError::Internal(reason.into());
                }
                AppendError::Refused(reason) => break CommandError::of_refusal(reason),
            }
        };
        Commit::GaveUp(error)
    }
}
