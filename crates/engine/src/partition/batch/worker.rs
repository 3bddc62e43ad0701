//! The worker of one partition: waits for a command, takes others that are queued, runs and commits
//! them as one batch, and responds to their callers. The handlers get them in chunks of a short
//! time, so a batch takes little longer than a commit.
//!
//! While a batch commits, the next one is gathered and run on the states that the first will write.
//! Nothing of the second batch is sent to the database before the first commits. If that commit
//! fails in any way, the second batch's commands return to the queue in their original order. They
//! are claimed only after the first commit, so a caller that times out before then gets a definite
//! failure.
//!
//! Sending the second batch earlier would not be safe. An append identifies the event before it by
//! entity, version, command id and handler time. A rerun of the first batch can end with an event
//! that has the same values and another state.
//!
//! A recently recorded command id is replayed immediately from the cache. A retry of a command id
//! in the same batch waits for the first attempt's response.

use super::commit::Commit;
use super::conflict::{ConflictLookup, Conflicted};
use super::inbox::Inbox;
use super::overdue_holders::HolderCheck;
use super::run::{CALL_TIME, Run};
use super::run_ahead::Prepared;
use super::verdicts::{Batch, Verdict};
use crate::partition::command::CommandError;
use crate::partition::commit::turns::Turn;
use crate::partition::commit::written::Written;
use crate::partition::queue::{self, LookUp, Request};
use crate::partition::shared::PartitionContext;
use crate::partition::snapshot::Accept;
use crate::partition::telemetry::trace::{Phase, Step};
use futures_util::FutureExt;
use quokka_core::tasks::first_overtaken;
use quokka_core::{Event, Head};
use quokka_platform::supervisor::{Component, Supervisor};
use quokka_platform::task::{self, Task};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;

/// The assumed duration of a commit until one was measured.
const COMMIT_EXPECTED: Duration = Duration::from_millis(5);
/// The maximum backoff after a conflict with another writer.
const CONFLICT_WAIT_MAX: Duration = Duration::from_millis(200);
/// Waiting commands run ahead once there are 1/`CHUNKS_PER_BATCH` as many as in the committing
/// batch. Fewer are not worth it, because each run costs a message to a handler process.
const CHUNKS_PER_BATCH: usize = 4;
/// While several partitions commit, as many commands must wait, up to this number. Their workers
/// keep the database busy anyway, and batches that start together share a handler call.
const BUSY_CHUNK_MIN: usize = 8;

/// The worker: owns the receiving end of the queue and what this node knows about the partition.
pub(crate) struct Worker {
    context: Arc<PartitionContext>,
    inbox: Inbox,
    /// Locked while a batch is decided. `bundle_appends` is the turn's counter as of when this
    /// worker last held the lock.
    turn: Arc<Mutex<Turn>>,
    bundle_appends: u64,
    /// [`Turn::head`], during a turn.
    head: Option<(Option<Head>, u64)>,
    /// The duration of the last commit, and the number of conflicts since.
    last_commit: Duration,
    conflicts: u32,
    /// A decided batch whose responses have not been sent yet.
    decided: Option<(Batch, Vec<LookUp>)>,
}

impl Worker {
    pub(crate) fn new(
        context: Arc<PartitionContext>,
        requests: mpsc::Receiver<Request>,
        turn: Arc<Mutex<Turn>>,
    ) -> Worker {
        Worker {
            inbox: Inbox::new(context.clone(), requests),
            context,
            turn,
            bundle_appends: 0,
            head: None,
            last_commit: COMMIT_EXPECTED,
            conflicts: 0,
            decided: None,
        }
    }

    /// Runs until the node shuts down and all accepted commands have completed.
    pub(crate) async fn run(mut self) {
        let mut supervisor = Supervisor::new(Component::Commands);
        while supervisor.attempt(self.serve()).await.is_err() {
            self.head = None;
        }
    }

    async fn serve(&mut self) {
        let mut prepared = Prepared::default();
        loop {
            if prepared.is_empty() {
                self.respond_to_callers();
                if !self.inbox.wait().await {
                    return;
                }
                self.inbox.gather(&mut prepared, None);
            }
            // A panic in one batch must not stop the partition: the next batch starts from what is
            // in the database.
            prepared = match AssertUnwindSafe(self.settle(prepared)).catch_unwind().await {
                Ok(next) => next,
                Err(_) => {
                    tracing::error!(
                        partition = %self.context.partition,
                        "batch panicked; its callers get outcome-unknown"
                    );
                    self.head = None;
                    Prepared::default()
                }
            };
        }
    }

    /// Decides a batch, and prepares the next one while this one commits.
    async fn settle(&mut self, mut prepared: Prepared) -> Prepared {
        prepared.finish_running().await;
        let mut turn = self.turn.clone().lock_owned().await;
        let Prepared { mut batch, lookups, mut run, gathered_at, .. } = prepared;
        self.head = turn.head.take();
        if turn.bundle_appends != self.bundle_appends {
            // Bundles have appended since, possibly to entities that this batch ran ahead on.
            (self.bundle_appends, run) = (turn.bundle_appends, None);
        }
        let mut lost = batch.claim();
        lost.extend(batch.expire(Instant::now()));
        let mut next = Prepared::default();
        if batch.has_undecided() {
            if !lost.is_empty() {
                run = run.and_then(|run| run.without(&lost));
            }
            // The commands that are no longer in the run come before the next batch.
            let is_partial = !lost.is_empty() && run.is_some();
            self.attempt(&mut batch, run, (!is_partial).then_some(&mut next)).await;
        }
        if batch.has_undecided() {
            self.requeue(&mut next).await;
            self.decide(&mut batch).await;
        }
        turn.head = self.head.take();
        drop(turn);
        self.context.waits_for_storage.set(false);
        self.inbox.note_batch(&batch, gathered_at);
        self.respond_to_callers();
        if batch.has_later() {
            // The commands left over from this batch come before those that were gathered since.
            self.requeue(&mut next).await;
        }
        self.decided = Some((batch, lookups));
        let mut are_handlers_busy = false;
        if next.is_running() {
            self.respond_to_callers();
            let began = Instant::now();
            next.finish_running().await;
            are_handlers_busy = began.elapsed() > CALL_TIME;
        }
        // If the handlers are slow or busy, another call would delay finished commands by more than
        // a commit.
        let enough = self.inbox.len().min(self.inbox.chunk_max());
        let is_small = !next.is_empty() && next.batch.first_attempts.len() < enough;
        if is_small && !are_handlers_busy && next.can_grow(&self.context.shared.options) {
            // These arrived too late to run ahead, and the next commit would be small without them.
            self.respond_to_callers();
            self.inbox.gather(&mut next, None);
            next.start(&self.context, &Written::default(), &self.context.shared.log.catalog());
        }
        next
    }

    /// Retries until every command of the batch has a verdict.
    async fn decide(&mut self, batch: &mut Batch) {
        loop {
            batch.expire(Instant::now());
            batch.drop_unwanted();
            if !batch.has_undecided() {
                return;
            }
            if batch.overdue.is_empty() {
                self.attempt(batch, None, None).await;
            } else if let Err(error) = Box::pin(self.fire_due_timers(batch)).await {
                self.context.fail_rest(batch, error).await;
            }
        }
    }

    /// Deletes the overdue documents of a batch, in a batch of their own that commits first.
    async fn fire_due_timers(&mut self, batch: &mut Batch) -> Result<(), CommandError> {
        let context = self.context.clone();
        let (shared, entity_type) = (&*context.shared, &context.partition.entity_type);
        let ids = std::mem::take(&mut batch.overdue);
        let due = context.read(|| shared.due_timers(entity_type, &ids).boxed()).await?;
        batch.awaiting_timers.extend(due.waiting);
        batch.unexpired.extend(ids.into_iter().filter(|id| !batch.awaiting_timers.contains(id)));
        let (mut firings, mut fired) = (Batch::default(), Vec::new());
        for (timer, command) in due.ready {
            let waits = context.waits_for_storage.clone();
            let deadline = batch.deadline().into();
            let (mut envelope, pending) = queue::command(command, deadline, waits, None);
            // The event of this command would have removed the timer.
            envelope.not_archived = Some(shared.log.catalog().fence);
            firings.add(envelope);
            fired.push((timer, pending));
        }
        firings.claim();
        while firings.has_undecided() {
            self.attempt(&mut firings, None, None).await;
            firings.expire(Instant::now());
        }
        let decided = firings.decided().first_attempts;
        for ((envelope, verdict), (timer, pending)) in decided.into_iter().zip(fired) {
            let must_retry = matches!(verdict, Verdict::Later | Verdict::Archived);
            context.respond(envelope, verdict);
            let result = pending.answer().await;
            if must_retry || shared.settle_timer(&timer, result).await? {
                batch.unexpired.remove(&timer.task.entity.entity_id);
            }
        }
        Ok(())
    }

    /// Makes one attempt to commit the batch. Commands without a verdict afterwards need a retry.
    async fn attempt(&mut self, batch: &mut Batch, run: Option<Run>, next: Option<&mut Prepared>) {
        if let Err(error) = self.run_and_commit(batch, run, next).await {
            self.context.fail_rest(batch, error).await;
        }
        batch.fail_overtaken();
    }

    async fn run_and_commit(
        &mut self,
        batch: &mut Batch,
        run: Option<Run>,
        mut next: Option<&mut Prepared>,
    ) -> Result<(), CommandError> {
        let context = self.context.clone();
        let log = &context.shared.log;
        // A run-ahead may build on versions that the log has lost, or whose successors are archived
        // by now.
        let run = run.filter(|run| run.snapshot.check(log, Accept::SameFence).is_ok());
        if run.is_none() || self.head.is_none() {
            self.respond_to_callers();
        }
        let active = || context.handlers.load_full();
        let handlers = context.shared.wait_for_rules(active, batch.deadline()).await?;
        // The type may have been retired since the commands were queued.
        let handlers = handlers.ok_or(CommandError::UnknownEntityType)?;
        let mut run = match run {
            Some(run) => run,
            None => context.run_all(batch, &handlers).await?,
        };
        if run.snapshot.check(log, Accept::AnyCatalog).is_err()
            || run.fail_unreadable(batch)
            || run.note_overdue(batch)
            || !run.claim(batch)
        {
            return Ok(());
        }
        if !batch.taken.holders.is_empty() && handlers.handlers.lifetime().expires {
            match Box::pin(context.check_holders(batch, &run)).await? {
                HolderCheck::Unexpired => {}
                HolderCheck::Changed => return Ok(()),
                HolderCheck::Overdue { claimant, holders } => {
                    self.inbox.overdue_holders = Some((claimant, holders));
                    return Ok(());
                }
            }
        }
        let (indices, events) = loop {
            let head = self.head(run.snapshot.catalog.fence).await?;
            // Reading the head may have revealed a rollback.
            if run.snapshot.check(log, Accept::AnyCatalog).is_err()
                || context.put_archived_aside(batch, &run).await?
            {
                return Ok(());
            }
            let (indices, events, written) =
                run.events(batch, &context.partition, head.as_ref())?;
            // An earlier command ends the task of a fired one. By the next batch, it is known
            // whether the task is really gone.
            if let Some(at) = first_overtaken(&context.partition, &events) {
                batch.defer_from(indices[at]);
                return Ok(());
            }
            let events = Arc::new(events);
            if events.is_empty() {
                break (indices, events);
            }
            let step = Step::begin(Phase::Commit, events.len(), batch.traces(&indices));
            let began = Instant::now();
            let appending = log.published().begin_append(vec![context.partition.clone()]);
            match self.commit(&events, batch, (&run, &written), next.take(), step).await {
                Commit::Done { took, committed_at } => {
                    (self.last_commit, self.conflicts) = (took, 0);
                    self.head = Some((events.last().map(Head::from), run.snapshot.catalog.fence));
                    let (append, times) =
                        ((&context.partition, &events[..]), (began, committed_at));
                    written.publish(&context.shared, append, || events.clone(), times);
                    written.commit(&context.shared.caches);
                    batch.may_still_land = false;
                    break (indices, events);
                }
                Commit::Taken { was_unknown } => {
                    drop(appending);
                    batch.may_still_land |= was_unknown && run.guards.is_some();
                    let append = Conflicted { indices: &indices, events: &events, was_unknown };
                    match self.after_conflict(batch, &run, append).await? {
                        ConflictLookup::OwnEvents => {
                            return context.confirm_unrecorded(batch, run).await;
                        }
                        ConflictLookup::NewHead => {}
                        ConflictLookup::OtherCommands | ConflictLookup::Changes => return Ok(()),
                    }
                }
                Commit::TooMany => {
                    batch.halve(&indices);
                    return Ok(());
                }
                // The append had one event. The commands without one run again.
                Commit::GaveUp(error @ CommandError::Failed(_)) => {
                    batch.decide(indices[0], Verdict::Failed(error));
                    return Ok(());
                }
                Commit::GaveUp(error) => return Err(error),
            }
        };
        context.accept(batch, &run, &indices, &events);
        context.confirm_unrecorded(batch, run).await
    }

    /// Finds out what an append conflicted with.
    async fn after_conflict(
        &mut self,
        batch: &mut Batch,
        run: &Run,
        append: Conflicted<'_>,
    ) -> Result<ConflictLookup, CommandError> {
        self.head = None;
        // Back off before the read, not after it, or the read would be stale and the next attempt
        // would conflict too.
        self.back_off_after_conflict().await;
        // The conflict may be with an earlier attempt of this append. If that cannot be looked up,
        // the outcome is unknown.
        let found = self.context.reconcile(batch, run, append).await.map_err(|error| {
            if self.context.may_have_landed(append) { CommandError::OutcomeUnknown } else { error }
        })?;
        if matches!(found, ConflictLookup::NewHead | ConflictLookup::Changes) {
            // Another writer was faster.
            self.conflicts += 1;
        }
        Ok(found)
    }

    /// Commits the events of a batch. Meanwhile, it responds to the callers of the previous batch
    /// and prepares the next batch on this one's resulting states.
    async fn commit(
        &mut self,
        events: &Arc<Vec<Event>>,
        batch: &mut Batch,
        (run, written): (&Run, &Written),
        next: Option<&mut Prepared>,
        step: Step,
    ) -> Commit {
        let (context, events) = (self.context.clone(), events.clone());
        let deadline = batch.deadline();
        let mut committing = task::run(async move {
            let committed = context.commit(&events, deadline).await;
            step.end(committed.appended());
            committed
        });
        self.respond_to_callers();
        let committed = match next {
            // Commands that did not fit in this batch must come first in the next one, and are
            // known only after the commit.
            Some(next) if !run.is_full() => {
                let committed = self.prepare(&mut committing, batch, (run, written), next).await;
                if !matches!(committed, Ok(Commit::Done { .. })) {
                    // The next batch was run on states that were not committed.
                    self.requeue(next).await;
                }
                committed
            }
            _ => (&mut committing).await,
        };
        committed.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    /// Gathers and runs commands of the next batch until the commit has ended, in as few chunks as
    /// possible.
    async fn prepare(
        &mut self,
        committing: &mut Task<Commit>,
        batch: &mut Batch,
        (run, written): (&Run, &Written),
        next: &mut Prepared,
    ) -> Result<Commit, tokio::task::JoinError> {
        let chunk_min = self.context.shared.under_way.count().clamp(1, BUSY_CHUNK_MIN);
        let wanted = (batch.first_attempts.len() / CHUNKS_PER_BATCH).max(chunk_min);
        loop {
            let is_running = next.is_running();
            let may_gather = !is_running && next.can_grow(&self.context.shared.options);
            tokio::select! {
                biased;
                committed = &mut *committing => return committed,
                () = next.finish_running(), if is_running => {}
                () = self.inbox.wait_for(wanted), if may_gather => {
                    self.inbox.gather(next, Some(batch));
                    next.start(&self.context, written, &run.snapshot.catalog);
                }
            }
        }
    }

    /// Returns a prepared batch's requests to the front of the queue.
    async fn requeue(&mut self, prepared: &mut Prepared) {
        let requests = std::mem::take(prepared).into_requests().await;
        self.inbox.put_first(requests);
    }

    /// The newest event that was seen committed, if any. It is read again if it was noted under
    /// another fence: later events may have been archived since, and no key would conflict.
    async fn head(&mut self, fence: u64) -> Result<Option<Head>, CommandError> {
        let head = match self.head.take() {
            Some((head, known)) if known == fence => head,
            _ => self.context.read_head().await?,
        };
        self.head = Some((head.clone(), fence));
        Ok(head)
    }

    fn respond_to_callers(&mut self) {
        if let Some((batch, lookups)) = self.decided.take() {
            self.inbox.respond(batch.decided(), lookups);
        }
    }

    /// After several conflicts in a row, waits for a random time up to twice that of a commit, so
    /// that neither of two writers always loses.
    async fn back_off_after_conflict(&self) {
        if self.conflicts > 0 {
            let longest = self.last_commit.max(Duration::from_millis(1)) * 2;
            tokio::time::sleep(longest.min(CONFLICT_WAIT_MAX).mul_f64(rand::random())).await;
        }
    }
}
