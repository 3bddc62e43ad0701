//! Gives the commands of a batch their verdicts: after its commit, after a conflict, and if they
//! failed or only read.
//!
//! After a conflict, all command ids of the batch are looked up. Those that are recorded get the
//! recorded response. The others run again on the current states; if these have not changed, the
//! same events are appended at the new end of the partition.

use super::batch::{Batch, Verdict};
use super::cache::CachedState;
use super::command::CommandError;
use super::handlers::ActiveHandlers;
use super::metrics;
use super::queue::Envelope;
use super::refusal::{Basis, ReadEntity};
use super::run::{PendingChunk, Run};
use super::shared::{PartitionContext, RECORDED_BYTES_MAX};
use super::snapshot::{Accept, Snapshot, Stale};
use super::state_encoder::EntityChange;
use futures_util::FutureExt;
use quokka_core::{Answer, EntityId, Event, LoadedEntity, Outcome, Replay, State, StoredEvent};
use quokka_storage::log::ReadStart;
use std::sync::Arc;
use tokio::time::timeout_at;

/// What was found in the database after a conflict.
pub(super) struct Found {
    /// Some commands were recorded already.
    pub any_found: bool,
    /// Some entities have a newer version than the batch was run on, unique values other
    /// holders, or fired commands no task.
    pub any_moved: bool,
}

impl PartitionContext {
    /// Runs all undecided commands of a batch.
    pub async fn run_all(
        self: &Arc<Self>,
        batch: &Batch,
        handlers: &Arc<ActiveHandlers>,
    ) -> Result<Run, CommandError> {
        let mut run = Run::new(Snapshot::take(&self.shared.log, handlers.clone()));
        let chunk = PendingChunk::new(
            batch,
            batch.undecided(),
            self.shared.options.batch_bytes_max,
            |id| self.shared.cached(&self.partition, id, &run.snapshot),
        );
        run.take(chunk.execute(self.clone(), handlers.clone(), true).await?);
        Ok(run)
    }

    /// Sends the caller of a command its answer.
    pub fn answer(&self, envelope: Envelope, verdict: Verdict) {
        let result = match verdict {
            Verdict::Answer(answer, quokka_core::Replay::Mismatch)
                if self.shared.options.refuse_reuse =>
            {
                Err(CommandError::Reused(Box::new(Answer::clone(&answer))))
            }
            Verdict::Answer(answer, replay) => Ok((answer, replay)),
            Verdict::Failed(error) => Err(error),
            Verdict::Later | Verdict::Abandoned | Verdict::Archived => return,
        };
        if let Some(handlers) = self.handlers.load().as_ref() {
            let (command, time) = (&envelope.command, envelope.queued_at.elapsed());
            handlers.counters.count(&command.name, metrics::outcome(&result), time);
            handlers.counters.name_if_slow(&command.entity_id, &command.name, time);
        }
        envelope.answer(result);
    }

    /// After a commit: gives the recorded commands their verdicts, and caches answers and new
    /// states.
    pub fn accept(&self, batch: &mut Batch, run: &Run, indices: &[usize], events: &[Event]) {
        for (index, event) in indices.iter().zip(events) {
            let answer = Arc::new(Answer::of(&self.partition, event));
            self.shared.caches.keep_answer(run.snapshot.read_start.beginning, &answer);
            batch.decide(*index, Verdict::Answer(answer, Replay::First));
        }
        for EntityChange { before, after, .. } in
            run.bases.iter().filter(|base| base.after.version > base.before.version)
        {
            let cached = CachedState::committed(&self.partition, after, &run.snapshot);
            self.shared.caches.keep_state(&self.partition, &before.id, cached);
        }
        // Commands that run again come after these events.
        if run.guards.is_some() {
            batch.taken = Default::default();
        }
        if let Some(from) = run.rest() {
            batch.put_off_from(from);
        }
    }

    /// After a conflict: gives verdicts to the commands that are recorded already, and brings the
    /// cached states up to date. Where there were neither, the same outcomes may be appended again
    /// at a new head. `own` are the events that an append of unknown outcome may have left there.
    pub async fn reconcile(
        &self,
        batch: &mut Batch,
        run: &Run,
        own: &[Event],
    ) -> Result<Found, CommandError> {
        self.refresh_catalog().await?;
        // The next try does not look up ids that the server has made.
        let is_fresh = |index: &usize| batch.first_attempts[*index].command.is_fresh_id;
        let may_hold_fresh = self.may_have_landed(own) && run.indices.iter().any(is_fresh);
        let is_outdated =
            run.snapshot.check(&self.shared.log, Accept::SameFence) == Err(Stale::Fence);
        if own.is_empty() && !may_hold_fresh && is_outdated {
            // The next try looks beside the batch for what is in files, and keys protect the rest.
            return Ok(Found { any_found: false, any_moved: true });
        }
        let (archived, beginning) = (
            self.shared.log.catalog().end(&self.partition),
            self.shared.log.read_start().beginning,
        );
        let are_taken = self.look_up_holders(batch, run).await?;
        let without_tasks = self.without_tasks(batch, run).await?;
        let any_found = self.answer_recorded(batch, &run.indices, own).await?;
        batch.drop_fired(&without_tasks);
        let ids: Vec<EntityId> = run.bases.iter().map(|base| base.before.id.clone()).collect();
        let Some(newest) = self.read_newest(&ids).await? else {
            ids.iter().for_each(|id| self.shared.caches.forget_state(&self.partition, id));
            return Ok(Found { any_found, any_moved: true });
        };
        let mut any_moved = are_taken || !without_tasks.is_empty();
        for (base, stored) in run.bases.iter().zip(newest) {
            if base.before.is_still(stored.as_ref().map(|(stored, _)| stored.place())) {
                continue;
            }
            any_moved = true;
            let LoadedEntity { id, version, state, shape, seen, rows, .. } =
                LoadedEntity::read(base.before.id.clone(), stored);
            match state {
                Some(State::Whole(state)) => {
                    let cached = CachedState {
                        version,
                        state: Some(state),
                        shape,
                        seen,
                        rows,
                        archived,
                        beginning,
                    };
                    self.shared.caches.keep_state(&self.partition, &id, cached);
                }
                Some(State::Held { .. }) | None => {
                    self.shared.caches.forget_state(&self.partition, &id)
                }
            }
        }
        Ok(Found { any_found, any_moved })
    }

    /// Whether an append that met a taken key may have taken it itself. Where only a gateway may have
    /// sent it twice, its events are not `own`: another node may have made the very same ones, and
    /// two callers must not both hear that they were first.
    pub fn may_have_landed(&self, own: &[Event]) -> bool {
        !own.is_empty() || self.shared.store.may_repeat_appends()
    }

    /// Learns who holds the unique values that a run wanted; whether any of that is new.
    async fn look_up_holders(&self, batch: &mut Batch, run: &Run) -> Result<bool, CommandError> {
        let Some(claims) = run.guards.as_ref().and_then(|guards| guards.claims.first()) else {
            return Ok(false);
        };
        let wanted = claims.taken.iter().map(|(hash, _)| hash).chain(batch.taken.holders.keys());
        let holders = self.holders(&claims.index, &wanted.copied().collect::<Vec<_>>()).await?;
        Ok(std::mem::replace(&mut batch.taken.holders, holders) != batch.taken.holders)
    }

    /// Puts aside the commands that may be recorded in archived files, where no key protects them;
    /// whether there were any. Files may take long to read, so that is done beside the batch.
    pub async fn put_archived_aside(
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

    /// Gives those of the commands that are recorded already their answers; whether there were any.
    /// If these are too large to load at once, later commands go to the next batch.
    /// `own` are the events that an append of unknown outcome may have left there.
    async fn answer_recorded(
        &self,
        batch: &mut Batch,
        indices: &[usize],
        own: &[Event],
    ) -> Result<bool, CommandError> {
        let (read_start, keys) = (self.shared.log.read_start(), batch.keys(indices));
        // A command whose own append may have landed must not wait as if it had not been tried.
        let bytes_max = if own.is_empty() { RECORDED_BYTES_MAX } else { usize::MAX };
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
        let any_found = self.take_recorded(batch, &indices[..count], (read_start, found), own);
        let rest = indices.get(count).map(|first| batch.put_off_from(*first));
        Ok(any_found || rest.is_some())
    }

    /// Takes what was found since the start of a read.
    fn take_recorded(
        &self,
        batch: &mut Batch,
        indices: &[usize],
        (read_start, found): (ReadStart, Vec<Option<StoredEvent>>),
        own: &[Event],
    ) -> bool {
        let mut any_found = false;
        for (index, stored) in indices.iter().zip(found) {
            let Some(StoredEvent { event: stored, .. }) = stored else { continue };
            any_found = true;
            let command = &batch.first_attempts[*index].command;
            let answer = Arc::new(Answer::of(&self.partition, &stored));
            // It was read without its state.
            let as_read = |event: &Event| Event {
                state: event.state.clone(),
                patch: event.patch.clone(),
                needs: event.needs.clone(),
                ..stored.clone()
            };
            let is_own = own
                .iter()
                .any(|event| event.event_id == stored.event_id && *event == as_read(event));
            let replay = if is_own {
                Replay::First
            } else {
                answer.replay_for(&command.name, &command.request)
            };
            self.shared.caches.keep_answer(read_start.beginning, &answer);
            batch.decide(*index, Verdict::Answer(answer, replay));
        }
        any_found
    }

    /// Fails what is left of a batch. Where the database or the handlers are away, that says
    /// nothing of earlier tries of the same command ids: these are looked up once, and where even
    /// that cannot be done, nobody knows whether they are recorded.
    pub async fn fail_rest(&self, batch: &mut Batch, error: CommandError) {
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
                    self.shared.log.find_within(
                        &self.partition.entity_type,
                        &keys,
                        RECORDED_BYTES_MAX,
                    ),
                )
                .await
                {
                    Ok(Ok(found)) => {
                        self.take_recorded(batch, &tried, (read_start, found), &[]);
                    }
                    Ok(Err(_)) | Err(_) => tried.iter().for_each(|index| {
                        batch.decide(*index, Verdict::Failed(CommandError::OutcomeUnknown))
                    }),
                }
            }
        }
        batch.fail_rest(error);
    }

    /// Gives verdicts to the commands that failed or only read, as far as these results can be
    /// confirmed (see `refusal`). The others stay undecided.
    pub async fn confirm_unrecorded(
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
        self.make_sure().await?;
        let known: Vec<usize> = failed
            .iter()
            .map(|at| run.indices[*at])
            .filter(|index| !batch.first_attempts[*index].command.is_fresh_id)
            .collect();
        self.answer_recorded(batch, &known, &[]).await?;
        let basis = self.basis(batch, &run, &failed);
        let Some(changed) = self.read(|| self.shared.confirm_refusals(&basis).boxed()).await?
        else {
            for base in &run.bases {
                self.shared.caches.forget_state(&self.partition, &base.before.id);
            }
            return Ok(());
        };
        for (at, outcome) in run.outcomes.into_iter().enumerate() {
            let index = run.indices[at];
            if batch.is_decided(index) || changed.contains(&run.entities[at]) {
                continue;
            }
            let verdict = match outcome {
                Outcome::Failed(failure) => Verdict::Failed(CommandError::Failed(failure)),
                Outcome::Read { outcome, response, version } => {
                    let command = &batch.first_attempts[index].command;
                    Verdict::Answer(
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

    /// What the outcomes at the positions `failed` of a run rest on.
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
        let is_of_code =
            |outcome: &Outcome| matches!(outcome, Outcome::Failed(why) if why.is_of_code());
        Basis {
            snapshot: &run.snapshot,
            accept,
            is_of_code: run.outcomes.iter().any(is_of_code),
            entities: entities.collect(),
            needs_barrier: failed
                .iter()
                .any(|at| run.bases[run.entities[*at]].before.seen.is_some()),
        }
    }
}
