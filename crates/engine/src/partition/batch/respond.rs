//! Gives the commands of a batch their verdicts: after its commit, if they are already recorded,
//! and if they failed or only read.

use super::run::{PendingChunk, Run};
use super::verdicts::{Batch, Verdict};
use crate::partition::cause::Overload;
use crate::partition::command::{CommandError, was_handled};
use crate::partition::commit::confirm_unrecorded::{Basis, ReadEntity};
use crate::partition::handlers::ActiveHandlers;
use crate::partition::queue::Envelope;
use crate::partition::shared::{PartitionContext, RECORDED_BYTES_MAX};
use crate::partition::snapshot::{Accept, Snapshot};
use crate::partition::telemetry::failed::Ended;
use crate::partition::telemetry::metrics;
use futures_util::FutureExt;
use quokka_core::{CommandResponse, Event, Failure, Outcome, Replay, StoredEvent, expiry};
use quokka_storage::log::ReadStart;
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

impl PartitionContext {
    /// Runs all undecided commands of a batch.
    pub(crate) async fn run_all(
        self: &Arc<Self>,
        batch: &Batch,
        handlers: &Arc<ActiveHandlers>,
    ) -> Result<Run, CommandError> {
        let mut run = Run::new(Snapshot::take(&self.shared.log, handlers.clone()));
        let chunk = PendingChunk::new(
            batch,
            batch.undecided(),
            self.shared.options.batch_bytes_max,
            |command| {
                let known = self.known(&command.entity_id, &run.snapshot);
                known.or_else(|| self.probably_new(command, &run.snapshot))
            },
        );
        run.take(chunk.execute(self.clone(), handlers.clone(), true).await?);
        Ok(run)
    }

    /// Sends a command's result to its caller.
    pub(crate) fn respond(&self, envelope: Envelope, verdict: Verdict) {
        let result = match verdict {
            Verdict::Response(response, quokka_core::Replay::Mismatch)
                if self.shared.options.refuse_reuse
                    && response.command_id.origin().chooses_id() =>
            {
                Err(CommandError::Reused(Box::new(CommandResponse::clone(&response))))
            }
            Verdict::Response(response, replay) => Ok((response, replay)),
            Verdict::Failed(error) => Err(error),
            Verdict::Transaction => match self.shared.transactions.get() {
                Some(submit) => return submit(self.partition.entity_type.clone(), envelope),
                None => Err(CommandError::ShuttingDown),
            },
            Verdict::Abandoned if envelope.deadline.at() <= Instant::now() => {
                Err(self.waits_for_storage.reason(envelope.command.is_fresh_id))
            }
            Verdict::Later | Verdict::Abandoned | Verdict::Archived => return,
        };
        let now = Instant::now();
        let is_late = now > envelope.deadline.at();
        if was_handled(&result) {
            self.progress.note(now);
        }
        if let Some(handlers) = self.handlers.load().as_ref() {
            let (command, time) = (&envelope.command, now - envelope.queued_at);
            handlers.counters.count(&command.name, metrics::outcome(&result), time);
            handlers.counters.name_if_slow(&command.entity_id, &command.name, time);
            let code = &*handlers.handlers;
            Ended { code, command, result: &result, is_late, failed_in: None }
                .note(&self.shared.failures, Vec::new);
        }
        envelope.respond(result);
    }

    /// After a commit, gives the recorded commands their verdicts and caches their responses.
    pub(crate) fn accept(&self, batch: &mut Batch, run: &Run, indices: &[usize], events: &[Event]) {
        for (index, event) in indices.iter().zip(events) {
            let response = Arc::new(CommandResponse::of(&self.partition, event));
            self.shared.caches.cache_response(run.snapshot.read_start.beginning, &response);
            batch.decide(*index, Verdict::Response(response, Replay::First));
        }
        // Commands that run again come after these events.
        if run.guards.is_some() {
            batch.taken = Default::default();
        }
        if let Some(from) = run.rest() {
            batch.defer_from(from);
        }
    }

    /// Sets aside the commands that may be recorded in archive files, where no unique key detects
    /// them, and returns whether there were any. Files can be slow, so they are read outside the
    /// batch.
    pub(crate) async fn put_archived_aside(
        &self,
        batch: &mut Batch,
        run: &Run,
    ) -> Result<bool, CommandError> {
        if run.snapshot.catalog.end(&self.partition) == 0 {
            return Ok(false);
        }
        let is_new = |envelope: &Envelope| {
            envelope.command.is_fresh_id
                || envelope.not_archived == Some(run.snapshot.catalog.fence)
        };
        let indices: Vec<usize> = run
            .indices
            .iter()
            .copied()
            .filter(|index| !is_new(&batch.first_attempts[*index]))
            .collect();
        let archived = self.maybe_archived(&run.snapshot.catalog, &batch.keys(&indices)).await?;
        archived.iter().for_each(|at| batch.decide(indices[*at], Verdict::Archived));
        Ok(!archived.is_empty())
    }

    /// Replays the commands that are already recorded, and returns their events in the order of
    /// `indices`. If these exceed `bytes_max`, later commands are deferred to the next batch, and
    /// the result is shorter.
    pub(crate) async fn respond_recorded(
        &self,
        batch: &mut Batch,
        indices: &[usize],
        bytes_max: usize,
    ) -> Result<Vec<Option<StoredEvent>>, CommandError> {
        let (read_start, keys) = (self.shared.log.read_start(), batch.keys(indices));
        let mut count = keys.len();
        let found = loop {
            if count == 0 {
                break Vec::new();
            }
            match self.find_within(&keys[..count], bytes_max).await? {
                Some(found) => break found,
                None => count = count.div_ceil(4),
            }
        };
        self.take_recorded(batch, indices, read_start, &found);
        if let Some(first) = indices.get(count) {
            batch.defer_from(*first);
        }
        Ok(found)
    }

    /// Gives verdicts to the commands that a lookup found.
    fn take_recorded(
        &self,
        batch: &mut Batch,
        indices: &[usize],
        read_start: ReadStart,
        found: &[Option<StoredEvent>],
    ) {
        for (index, stored) in indices.iter().zip(found) {
            let Some(stored) = stored else { continue };
            let command = &batch.first_attempts[*index].command;
            let response = Arc::new(CommandResponse::of(&self.partition, &stored.event));
            let replay = response.replay_for(&command.name, &command.request);
            self.shared.caches.cache_response(read_start.beginning, &response);
            batch.decide(*index, Verdict::Response(response, replay));
        }
    }

    /// Fails the undecided commands of a batch. An outage of the database or the handlers says
    /// nothing about earlier attempts with the same ids, so those are looked up once. If that fails
    /// too, the outcome is unknown.
    pub(crate) async fn fail_rest(&self, batch: &mut Batch, error: CommandError) {
        if matches!(error, CommandError::Unavailable(_)) {
            let tried: Vec<usize> = batch
                .undecided()
                .into_iter()
                .filter(|index| !batch.first_attempts[*index].command.is_fresh_id)
                .collect();
            let (read_start, keys) = (self.shared.log.read_start(), batch.keys(&tried));
            if !keys.is_empty() {
                match timeout_at(
                    batch.deadline(),
                    self.shared.log.find(&self.partition.entity_type, &keys, RECORDED_BYTES_MAX),
                )
                .await
                {
                    Ok(Ok(found)) => self.take_recorded(batch, &tried, read_start, &found),
                    Ok(Err(_)) | Err(_) => tried.iter().for_each(|index| {
                        batch.decide(*index, Verdict::Failed(CommandError::OutcomeUnknown))
                    }),
                }
            }
        }
        batch.fail_rest(error);
    }

    /// Gives verdicts to the commands that failed or only read, if their results can be confirmed
    /// (see `confirm_unrecorded`). The others stay undecided.
    pub(crate) async fn confirm_unrecorded(
        &self,
        batch: &mut Batch,
        run: Run,
    ) -> Result<(), CommandError> {
        let failed: Vec<usize> = (0..run.outcomes.len())
            .filter(|at| matches!(run.outcomes[*at], Outcome::Failed(_) | Outcome::Read { .. }))
            .collect();
        if failed.is_empty() {
            return Ok(());
        }
        self.check_for_rollback().await?;
        let known: Vec<usize> = failed
            .iter()
            .map(|at| run.indices[*at])
            .filter(|index| !batch.first_attempts[*index].command.is_fresh_id)
            .collect();
        self.respond_recorded(batch, &known, RECORDED_BYTES_MAX).await?;
        let basis = self.basis(batch, &run, &failed);
        let Some(changed) = self.read(|| self.shared.confirm_refusals(&basis).boxed()).await?
        else {
            for base in &run.bases {
                self.shared.caches.evict_state(&self.partition, &base.before.id);
            }
            return Ok(());
        };
        if changed.iter().any(|entity| run.bases[*entity].before.version == 0) {
            run.snapshot.handlers.creations.note(false);
        }
        for (at, outcome) in run.outcomes.into_iter().enumerate() {
            let index = run.indices[at];
            if batch.is_decided(index) || changed.contains(&run.entities[at]) {
                continue;
            }
            let name = &batch.first_attempts[index].command.name;
            let verdict = match outcome {
                Outcome::Failed(_) if run.snapshot.handlers.is_transaction(name) => {
                    Verdict::Transaction
                }
                Outcome::Failed(Failure::Expired) => {
                    Verdict::Failed(CommandError::Overloaded(Overload::Contended))
                }
                Outcome::Failed(failure) => Verdict::Failed(CommandError::Failed(failure)),
                Outcome::Read { outcome, response, version } => {
                    let command = &batch.first_attempts[index].command;
                    Verdict::Response(
                        command.unrecorded(&self.partition, version, outcome, response),
                        Replay::First,
                    )
                }
                Outcome::Accepted { .. } | Outcome::Rejected { .. } | Outcome::NoRoom => continue,
            };
            batch.decide(index, verdict);
        }
        Ok(())
    }

    /// Returns what the outcomes at the positions `failed` depend on.
    fn basis<'r>(
        &'r self,
        batch: &Batch,
        run: &'r Run,
        failed: &[usize],
    ) -> Basis<'r, Arc<ActiveHandlers>> {
        let mut is_doubtful = vec![false; run.bases.len()];
        for at in failed.iter().filter(|at| !batch.is_decided(run.indices[**at])) {
            is_doubtful[run.entities[*at]] = !run.bases[run.entities[*at]].is_read;
        }
        let mut accept = Accept::CompatibleRules;
        for (entity, outcome) in run.entities.iter().zip(&run.outcomes) {
            // A commit confirms the state that it built on, and the rules. A failed command must
            // not run again after later commands that were committed.
            if outcome.event_outcome().is_some() {
                (is_doubtful[*entity], accept) = (false, Accept::AnyCatalog);
            }
        }
        let entities = (0..run.bases.len()).filter(|number| is_doubtful[*number]).map(|number| {
            ReadEntity { number, partition: &self.partition, before: &run.bases[number].before }
        });
        // An expiry that deletes nothing moves or ends its timer, as its code decides.
        let is_of_code = |at: &usize| {
            matches!(&run.outcomes[*at], Outcome::Failed(why) if why.is_of_code())
                || expiry::is_command(&batch.first_attempts[run.indices[*at]].command.name)
        };
        Basis {
            snapshot: &run.snapshot,
            accept,
            is_of_code: failed.iter().any(is_of_code),
            entities: entities.collect(),
            needs_barrier: failed
                .iter()
                .any(|at| run.bases[run.entities[*at]].before.seen.is_some()),
        }
    }
}
