//! Commits a group of bundles: appends its events in one transaction and responds to the callers.

use super::group::{AttemptResult, Group};
use super::group_run::GroupRun;
use crate::partition::bundle::indices::{BundleIndex, FIRST};
use crate::partition::bundle::request::Recorded;
use crate::partition::command::{BundleError, CommandError};
use crate::partition::commit::append::Append;
use crate::partition::commit::events::Appends;
use crate::partition::commit::turns::Turns;
use crate::partition::rare::Rare;
use crate::partition::snapshot::Accept;
use crate::partition::telemetry::trace::{Appended, Phase};
use futures_util::future::try_join3;
use quokka_core::{CollectTree, CommandResponse, Event, Guards, Head, Partition, Replay};
use quokka_storage::store::{AppendError, StoreError, Timing};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How many times the outcomes of one run are appended again at new event ids if only the partition
/// heads have moved.
const APPENDS_MAX: u32 = 3;
/// After a lock wait, a partition is considered blocked if it has had no commit since this long
/// before the wait began.
const QUIET: Duration = Duration::from_secs(2);
/// An append that the database aborts sooner than this hit a deadlock, not a lock timeout.
const DEADLOCK_MAX: Duration = Duration::from_millis(500);

impl Group {
    /// Appends the events of a run. If only the heads of the partitions have moved, it appends them
    /// again at new event ids.
    pub(crate) async fn append(
        &mut self,
        mut run: GroupRun,
        mut heads: Vec<Option<Head>>,
        mut turns: Option<Turns>,
    ) -> Result<AttemptResult, StoreError> {
        let context = self.context.clone();
        let (mut appends, written) =
            run.events(&self.plan, &self.bundles, &self.snapshot, &heads)?;
        let weight: usize = appends.iter().flat_map(|(_, events)| events).map(Event::weight).sum();
        if weight > context.shared.store.append_bytes_max() {
            return Ok(self.blame(BundleError::TooLarge));
        }
        let has_guards = appends.iter().any(|(_, events)| Guards::of(events).is_some());
        let (mut tries_left, mut is_logged) = (APPENDS_MAX, false);
        let mut append = Append::begin(&context.shared);
        let written = Arc::new(written);
        let mut shown = self.next.take().map(|next| {
            let shown = context.latest_ahead.show(&written);
            let _ = next.send(());
            shown
        });
        loop {
            // The heads may be from after a rollback, and the states of the run from before it.
            if self.snapshot.check(&context.shared.log, Accept::AnyCatalog).is_err() {
                return Ok(AttemptResult::Lost);
            }
            turns.iter_mut().for_each(Turns::invalidate_heads);
            let on_unknown = |reason: &str| {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(
                        reason,
                        "outcome of a bundle append is unknown; retrying until it is known"
                    );
                }
                // Finding the outcome may take long, and correctness does not need the turns.
                (turns, shown) = (None, None);
            };
            let began = Instant::now();
            let partitions = Vec::from_iter(appends.iter().map(|it| it.0.clone()));
            let appending = context.shared.log.published().begin_append(partitions);
            let appended = append.append_until_known(|| self.send(&appends), on_unknown).await;
            if append.was_unknown {
                self.bundles.iter().for_each(|bundle| bundle.commit.append_was_unknown());
            }
            let is_lost =
                matches!(appended, Err(AppendError::PositionTaken | AppendError::KeyTaken));
            self.note_contention(&run, is_lost);
            let committed_at = appended.as_ref().ok().and_then(|(_, time)| *time);
            let Err(error) = appended else {
                for (partition, events) in &appends {
                    let (copy, times) = (|| Arc::new(events.clone()), (began, committed_at));
                    written.publish(&context.shared, (partition, events), copy, times);
                }
                drop(appending);
                if let Some(turns) = turns {
                    written.commit(&context.shared.caches);
                    let heads = self.plan.partitions.iter().zip(heads).collect_tree();
                    turns.end(&appends, heads, self.snapshot.catalog.fence);
                }
                drop(shown);
                return self.respond_committed(run, &appends).await;
            };
            drop(appending);
            if is_lost {
                append.was_unknown.then(|| Rare::GroupConflictedInDoubt.mark());
                self.note_conflict(&appends, append.was_unknown && !run.claims.is_empty());
            }
            if matches!(error, AppendError::PositionTaken)
                && !append.was_unknown
                && tries_left > 0
                && let Some(moved) = self.moved_heads(&run).await?
            {
                (heads, tries_left) = (moved, tries_left - 1);
                Rare::GroupFoundNewHeads.mark();
                appends = run.events(&self.plan, &self.bundles, &self.snapshot, &heads)?.0;
                continue;
            }
            if matches!(error, AppendError::KeyTaken) {
                self.note_callees(&run);
            }
            return self.after_failure(error, append.sent, has_guards, turns).await;
        }
    }

    async fn send(&self, appends: &Appends) -> Result<Option<i64>, AppendError> {
        let (step, shared) = (self.step(Phase::Commit), &self.context.shared);
        let is_wanted = appends.iter().any(|it| shared.log.published().wants(&it.0.entity_type));
        let timing = if is_wanted { Timing::Timed } else { Timing::Untimed };
        let appended = shared.store.append_all(appends, timing).await;
        step.end(Appended::of(&appended));
        appended
    }

    /// Ends an attempt whose append, last sent at `sent`, is not known to have committed.
    async fn after_failure(
        &mut self,
        error: AppendError,
        sent: Instant,
        has_guards: bool,
        turns: Option<Turns>,
    ) -> Result<AttemptResult, StoreError> {
        Ok(match error {
            // The next attempt finds out whether the conflict was with these very bundles.
            AppendError::PositionTaken | AppendError::KeyTaken => {
                if matches!(error, AppendError::KeyTaken) {
                    self.context.queue.note_taken();
                }
                self.forget();
                AttemptResult::Lost
            }
            AppendError::Outdated => {
                self.context.shared.log.refresh_catalog().await?;
                AttemptResult::Lost
            }
            // Guards lock rows in no fixed order and may deadlock, which resolves immediately.
            AppendError::Interrupted(_) if has_guards && sent.elapsed() < DEADLOCK_MAX => {
                AttemptResult::Lost
            }
            AppendError::Interrupted(_) => {
                drop(turns);
                self.wait_for_lock(sent).await;
                AttemptResult::HeldUp
            }
            AppendError::Unavailable(reason) => return Err(StoreError::Unavailable(reason)),
            AppendError::Unknown(_) => self.blame(BundleError::Whole(CommandError::OutcomeUnknown)),
            AppendError::TooLarge => self.blame(BundleError::TooLarge),
            AppendError::Refused(reason) => {
                self.blame(BundleError::Whole(CommandError::of_refusal(reason)))
            }
        })
    }

    /// The key may have been taken by an earlier attempt of this append, or by a proxy that sent it
    /// twice.
    fn note_conflict(&self, appends: &Appends, has_values_in_doubt: bool) {
        for (partition, events) in appends {
            self.context.shared.alarms.expect_tasks(partition, events);
        }
        for bundle in &self.bundles {
            if has_values_in_doubt {
                bundle.commit.unknown_append_conflicted_on_values();
            } else if self.context.shared.store.may_repeat_appends() {
                bundle.commit.conflicted_behind_proxy();
            }
        }
    }

    /// Returns the current heads if nothing else has changed, so that the outcomes are still valid.
    async fn moved_heads(&self, run: &GroupRun) -> Result<Option<Vec<Option<Head>>>, StoreError> {
        let (recorded, is_unchanged, heads) =
            try_join3(self.look_up(|_| true), self.is_unchanged(run), self.heads()).await?;
        let are_new = recorded.iter().all(|(bundle, recorded)| {
            self.bundles[*bundle].has_responded() || matches!(recorded, Recorded::Nothing)
        });
        Ok((are_new && is_unchanged).then_some(heads))
    }

    /// After a lone bundle's append timed out on a lock, marks the partitions that may be locked.
    /// It then waits as long as the append took, so that the writers that it delayed can catch up.
    async fn wait_for_lock(&self, sent: Instant) {
        if !self.is_alone() {
            return;
        }
        let published = self.context.shared.log.published();
        let is_quiet =
            |partition: &&Partition| !published.has_grown_within(partition, sent.elapsed() + QUIET);
        self.context.blocked.hold(self.plan.partitions.iter().filter(is_quiet).cloned());
        sleep_until(self.bundles[FIRST].deadline.min(Instant::now() + sent.elapsed())).await;
    }

    /// Responds to the callers after a commit.
    async fn respond_committed(
        &mut self,
        mut run: GroupRun,
        appends: &Appends,
    ) -> Result<AttemptResult, StoreError> {
        self.context.blocked.release(&self.plan.partitions);
        self.respond_accepted(appends);
        if !self.respond_unrecorded(&mut run).await? {
            run.unrecorded.keys().for_each(|bundle| self.bundles[*bundle].goes_alone = true);
        }
        Ok(AttemptResult::Done)
    }

    /// Responds to the bundles that these events belong to.
    fn respond_accepted(&mut self, appends: &Appends) {
        let numbers: HashMap<_, _> =
            self.bundles.iter_enumerated().map(|(at, it)| (it.id.clone(), at)).collect();
        let mut responses: BTreeMap<BundleIndex, BTreeMap<u32, Arc<CommandResponse>>> =
            BTreeMap::new();
        for (partition, event) in appends
            .iter()
            .flat_map(|(partition, events)| events.iter().map(move |event| (partition, event)))
        {
            let Some((part, bundle)) =
                event.bundle.as_ref().and_then(|part| Some((part, numbers.get(&part.id)?)))
            else {
                continue;
            };
            // The caller of a transaction gets the response of its root, whose event is last.
            if self.has_transactions() && part.index + 1 < part.size {
                if let Some(active) = self.snapshot.handlers.get(&partition.entity_type) {
                    active.counters.count_callee(&event.command);
                }
                continue;
            }
            let response = Arc::new(CommandResponse::of(partition, event));
            self.context
                .shared
                .caches
                .cache_response(self.snapshot.read_start.beginning, &response);
            responses.entry(*bundle).or_default().insert(part.index, response);
        }
        for (bundle, responses) in responses {
            let responses = self.with_conditions(bundle, responses.into_values());
            self.respond(bundle, Ok((responses, Replay::First)));
        }
    }
}
