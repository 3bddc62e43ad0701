//! The commit of a group of bundles: one append, sent until it is known whether it happened.

use super::group::{AttemptResult, Group};
use super::plan::Address;
use super::request::Recorded;
use super::run::BundleRun;
use super::run_ahead::Ahead;
use crate::partition::cache::CachedState;
use crate::partition::command::{BundleError, CommandError};
use crate::partition::shared::Backoff;
use crate::partition::snapshot::Accept;
use crate::partition::trace::{Appended, Phase};
use crate::partition::turns::Turns;
use futures_util::future::try_join3;
use quokka_core::{Answer, Event, Guards, Head, Partition, Replay};
use quokka_storage::store::{AppendError, StoreError};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How often the outcomes of one run of the handlers are sent again at new event ids, where only
/// the heads of the partitions have moved.
const APPENDS_MAX: u32 = 3;
/// A partition that has not grown for so long before a bundle waited for a lock is the one that is
/// held up.
const QUIET: Duration = Duration::from_secs(2);
/// An append that the database gave up sooner has not waited for a lock in vain.
const DEADLOCK_MAX: Duration = Duration::from_millis(500);

type Appends = Vec<(Partition, Vec<Event>)>;

impl Group {
    /// Sends the events until it is known what became of them.
    pub(super) async fn append(
        &mut self,
        mut run: BundleRun,
        heads: Vec<Option<Head>>,
        mut turns: Option<Turns>,
    ) -> Result<AttemptResult, StoreError> {
        let context = self.context.clone();
        let mut appends = run.events(&self.plan, &self.bundles, &self.snapshot, heads);
        let weight: usize = appends.iter().flat_map(|(_, events)| events).map(Event::weight).sum();
        if weight > context.shared.store.append_bytes_max() {
            return Ok(self.blame(BundleError::TooLarge));
        }
        let has_guards = appends.iter().any(|(_, events)| Guards::of(events).is_some());
        let mut backoff = Backoff::new();
        let mut was_unknown = false;
        let mut tries_left = APPENDS_MAX;
        let _under_way = context.shared.under_way.begin();
        let ahead = Arc::new(self.ahead_of(&run));
        let mut shown = self.next.take().map(|next| {
            let shown = context.latest_ahead.show(&ahead);
            let _ = next.send(());
            shown
        });
        loop {
            // The states of the run may be of a log that has gone back since, and the heads of what
            // is there now.
            if !was_unknown && self.snapshot.check(&context.shared.log, Accept::AnyCatalog).is_err()
            {
                return Ok(AttemptResult::Lost);
            }
            turns.iter_mut().for_each(Turns::forget_heads);
            let sent = Instant::now();
            let step = self.step(Phase::Commit);
            let appended = context.shared.store.append_all(&appends).await;
            step.end(Appended::of(&appended));
            let Err(error) = appended else {
                self.publish(&appends);
                if let Some(turns) = turns {
                    ahead.commit(&context.shared.caches);
                    turns.end(&appends, self.snapshot.catalog.fence);
                }
                drop(shown);
                return self.answer(run, &appends).await;
            };
            if matches!(error, AppendError::PositionTaken | AppendError::KeyTaken) {
                self.note_conflict(&appends);
            }
            match error {
                // Whether it was another writer or these very bundles, the next look tells.
                AppendError::PositionTaken if !was_unknown && tries_left > 0 => {
                    tries_left -= 1;
                    let Some(heads) = self.moved_heads(&run).await? else {
                        self.forget();
                        return Ok(AttemptResult::Lost);
                    };
                    appends = run.events(&self.plan, &self.bundles, &self.snapshot, heads);
                }
                AppendError::Outdated => {
                    context.shared.log.refresh_catalog().await?;
                    return Ok(AttemptResult::Lost);
                }
                AppendError::PositionTaken | AppendError::KeyTaken => {
                    if was_unknown && !run.claims.is_empty() {
                        self.bundles.iter_mut().for_each(|bundle| bundle.may_still_land = true);
                    }
                    if matches!(error, AppendError::KeyTaken) {
                        context.queue.note_taken();
                    }
                    self.forget();
                    return Ok(AttemptResult::Lost);
                }
                AppendError::Unknown(reason) => {
                    if !was_unknown {
                        tracing::warn!(
                            reason,
                            "outcome of bundles unknown; sending them again until it is decided"
                        );
                    }
                    was_unknown = true;
                    self.bundles.iter_mut().for_each(|bundle| bundle.is_unknown = true);
                    // The outcome may take long to find out, and correctness does not need the
                    // turns.
                    (turns, shown) = (None, None);
                    backoff.wait().await;
                }
                AppendError::Interrupted(_) | AppendError::Unavailable(_) if was_unknown => {
                    backoff.wait().await
                }
                // Guards lock in no common order, so they may deadlock, which is over at once.
                AppendError::Interrupted(_) if has_guards && sent.elapsed() < DEADLOCK_MAX => {
                    return Ok(AttemptResult::Lost);
                }
                AppendError::Interrupted(_) => {
                    drop(turns);
                    self.wait_for_lock(sent).await;
                    return Ok(AttemptResult::HeldUp);
                }
                AppendError::Unavailable(reason) => return Err(StoreError::Unavailable(reason)),
                AppendError::TooLarge => return Ok(self.blame(BundleError::TooLarge)),
                AppendError::Refused(reason) => {
                    return Ok(self.blame(BundleError::Whole(CommandError::Internal(reason))));
                }
            }
        }
    }

    /// The key may have been taken by an earlier attempt of this append, or by a proxy that sent it
    /// twice.
    fn note_conflict(&mut self, appends: &Appends) {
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

    /// The heads as they are now, where nothing else has moved: then what the handlers made still
    /// holds.
    async fn moved_heads(&self, run: &BundleRun) -> Result<Option<Vec<Option<Head>>>, StoreError> {
        let (recorded, is_still, heads) =
            try_join3(self.look_up(|_| true), self.is_still(run, |_| true), self.heads()).await?;
        let are_new = recorded.iter().all(|(bundle, recorded)| {
            self.bundles[*bundle].is_told() || matches!(recorded, Recorded::Nothing)
        });
        Ok((are_new && is_still).then_some(heads))
    }

    /// After an append that waited for a lock, and others for it: they have at least as much time
    /// before the next try of a bundle alone. Notes which partitions may be locked.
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

    /// Makes a commit known to this node's readers of the log.
    fn publish(&self, appends: &Appends) {
        let published = self.context.shared.log.published();
        for (partition, events) in appends {
            if let Some(last) = events.last() {
                published.publish(self.snapshot.read_start.beginning, partition, Head::from(last));
                self.context.shared.alarms.hear(partition, events);
            }
        }
    }

    /// Answers the callers after a commit.
    async fn answer(
        &mut self,
        mut run: BundleRun,
        appends: &Appends,
    ) -> Result<AttemptResult, StoreError> {
        self.context.blocked.release(&self.plan.partitions);
        self.tell_accepted(appends);
        if !self.tell_unrecorded(&mut run).await? {
            run.unrecorded.keys().for_each(|bundle| self.bundles[*bundle].goes_alone = true);
        }
        Ok(AttemptResult::Done)
    }

    /// Answers the bundles that the events are of.
    fn tell_accepted(&mut self, appends: &Appends) {
        let numbers: HashMap<_, usize> = self
            .bundles
            .iter()
            .enumerate()
            .map(|(number, bundle)| (bundle.id.clone(), number))
            .collect();
        let mut answers: BTreeMap<usize, BTreeMap<u32, Arc<Answer>>> = BTreeMap::new();
        for (partition, event) in appends
            .iter()
            .flat_map(|(partition, events)| events.iter().map(move |event| (partition, event)))
        {
            let Some((part, bundle)) =
                event.bundle.as_ref().and_then(|part| Some((part, numbers.get(&part.id)?)))
            else {
                continue;
            };
            let answer = Arc::new(Answer::of(partition, event));
            self.context.shared.caches.keep_answer(self.snapshot.read_start.beginning, &answer);
            answers.entry(*bundle).or_default().insert(part.index, answer);
        }
        for (bundle, answers) in answers {
            let answers = self.with_conditions(bundle, answers.into_values());
            self.tell(bundle, Ok((answers, Replay::First)));
        }
    }

    /// The states that the bundles leave, for those who come next.
    fn ahead_of(&self, run: &BundleRun) -> Ahead {
        let written =
            self.plan.entities.iter().enumerate().filter(|(entity, _)| run.is_written(*entity));
        Ahead::new(written.map(|(entity, Address { partition, id, .. })| {
            let state =
                CachedState::committed(partition, &run.entities[entity].after, &self.snapshot);
            ((partition.clone(), id.clone()), state)
        }))
    }
}
