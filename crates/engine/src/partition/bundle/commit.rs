//! Commits a group of bundles: appends its events in one transaction and responds to the callers.

use super::group::{AttemptResult, Group};
use super::outcome::GroupRun;
use super::request::Recorded;
use super::run_ahead::Ahead;
use crate::partition::append::Append;
use crate::partition::cache::CachedState;
use crate::partition::command::{BundleError, CommandError};
use crate::partition::snapshot::Accept;
use crate::partition::trace::{Appended, Phase};
use crate::partition::turns::Turns;
use futures_util::future::try_join3;
use quokka_core::{CollectTree, CommandResponse, Event, Guards, Head, Partition, Replay};
use quokka_storage::log::OwnCommit;
use quokka_storage::store::{AppendError, StoreError};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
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

type Appends = Vec<(Partition, Vec<Event>)>;

impl Group {
    /// Appends the events of a run. If only the heads of the partitions have moved, it appends them
    /// again at new event ids.
    pub(super) async fn append(
        &mut self,
        mut run: GroupRun,
        mut heads: Vec<Option<Head>>,
        mut turns: Option<Turns>,
    ) -> Result<AttemptResult, StoreError> {
        let context = self.context.clone();
        let mut appends = run.events(&self.plan, &self.bundles, &self.snapshot, &heads);
        let weight: usize = appends.iter().flat_map(|(_, events)| events).map(Event::weight).sum();
        if weight > context.shared.store.append_bytes_max() {
            return Ok(self.blame(BundleError::TooLarge));
        }
        let has_guards = appends.iter().any(|(_, events)| Guards::of(events).is_some());
        let (mut tries_left, mut is_logged) = (APPENDS_MAX, false);
        let mut append = Append::begin(&context.shared);
        let ahead = Arc::new(self.ahead_of(&run, &appends));
        let mut shown = self.next.take().map(|next| {
            let shown = context.latest_ahead.show(&ahead);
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
            let appended = append.append_until_known(|| self.send(&appends), on_unknown).await;
            self.bundles.iter_mut().for_each(|bundle| bundle.is_unknown |= append.was_unknown);
            let is_lost =
                matches!(appended, Err(AppendError::PositionTaken | AppendError::KeyTaken));
            self.note_contention(&run, is_lost);
            let committed_at = appended.as_ref().ok().and_then(|(_, time)| *time);
            let Err(error) = appended else {
                self.publish(&run, &appends, began, committed_at);
                if let Some(turns) = turns {
                    ahead.commit(&context.shared.caches);
                    let heads = self.plan.partitions.iter().zip(heads).collect_tree();
                    turns.end(&appends, heads, self.snapshot.catalog.fence);
                }
                drop(shown);
                return self.respond_committed(run, &appends).await;
            };
            if is_lost {
                self.note_conflict(&appends, append.was_unknown && !run.claims.is_empty());
            }
            if matches!(error, AppendError::PositionTaken)
                && !append.was_unknown
                && tries_left > 0
                && let Some(moved) = self.moved_heads(&run).await?
            {
                (heads, tries_left) = (moved, tries_left - 1);
                appends = run.events(&self.plan, &self.bundles, &self.snapshot, &heads);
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
        let appended =
            match appends.iter().any(|it| shared.log.published().wants(&it.0.entity_type)) {
                true => shared.store.append_all_timed(appends).await,
                false => shared.store.append_all(appends).await.map(|()| None),
            };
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
                self.blame(BundleError::Whole(CommandError::Internal(reason)))
            }
        })
    }

    /// The key may have been taken by an earlier attempt of this append, or by a proxy that sent it
    /// twice. If a unique value took it, which can be released, that attempt `may_still_land`.
    fn note_conflict(&mut self, appends: &Appends, may_still_land: bool) {
        self.bundles.iter_mut().for_each(|bundle| bundle.may_still_land |= may_still_land);
        for (partition, events) in appends {
            self.context.shared.alarms.expect_tasks(partition, events);
        }
        if self.context.shared.store.may_repeat_appends() {
            for bundle in &mut self.bundles {
                bundle.may_have_landed = true;
                bundle.is_first.store(false, Ordering::Relaxed);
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
        sleep_until(self.bundles[0].deadline.min(Instant::now() + sent.elapsed())).await;
    }

    /// Publishes a commit to this node's log readers.
    fn publish(&self, run: &GroupRun, appends: &Appends, began: Instant, at: Option<i64>) {
        let published = self.context.shared.log.published();
        let mut bases: HashMap<&Partition, Vec<_>> = HashMap::new();
        for (address, entity) in
            self.plan.entities.iter().zip(&run.entities).filter(|_| at.is_some())
        {
            bases.entry(&address.partition).or_default().extend(OwnCommit::base(&entity.before));
        }
        for (partition, events) in appends {
            let Some(last) = events.last().map(Head::from) else { continue };
            let commit =
                at.filter(|_| published.wants(&partition.entity_type)).map(|committed_at| {
                    let (events, bases) =
                        (Arc::new(events.clone()), bases.remove(partition).unwrap_or_default());
                    OwnCommit { partition: partition.clone(), events, bases, committed_at, began }
                });
            published.publish_with(self.snapshot.read_start.beginning, partition, last, commit);
            self.context.shared.alarms.note_events(partition, events);
        }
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
        let numbers: HashMap<_, usize> = self
            .bundles
            .iter()
            .enumerate()
            .map(|(number, bundle)| (bundle.id.clone(), number))
            .collect();
        let mut responses: BTreeMap<usize, BTreeMap<u32, Arc<CommandResponse>>> = BTreeMap::new();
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

    /// The states that the bundles write, for the next group.
    fn ahead_of(&self, run: &GroupRun, appends: &Appends) -> Ahead {
        let mut last = HashMap::new();
        for (partition, events) in appends {
            last.extend(events.iter().map(|event| ((partition, &event.entity_id), event)));
        }
        Ahead::new(self.plan.entities.iter().zip(&run.entities).filter_map(|(address, entity)| {
            let (partition, id) = (&address.partition, &address.id);
            let last = last.get(&(partition, id))?;
            let state = CachedState::committed(partition, &entity.after, last, &self.snapshot);
            Some(((partition.clone(), id.clone()), state))
        }))
    }
}
