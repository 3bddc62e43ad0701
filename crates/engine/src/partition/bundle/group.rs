//! One attempt to run and commit a group of bundles. A bundle that runs alone is a group of one.
//!
//! The handlers run on cached or freshly read states, without locks. The events are appended in one
//! transaction, under the same three unique keys as all others. If an entity has changed meanwhile,
//! a key conflicts, and the bundles run again on the current states.
//!
//! Only for the append does a group take the turns of all its partitions, so that it causes no
//! conflicts with this node's workers. If a worker was faster, the handlers run again during the
//! turns, for at most [`HELD_RUN_MAX`], so that bundles for a hot entity do not starve.
//!
//! A refusal is serialized at the commit, in the order of the group. Entities that a refused bundle
//! read and the group did not write must be unchanged before and after the commit.

use super::context::BundleContext;
use super::plan::{Address, Plan};
use super::request::{Bundle, Recorded};
use super::run::{BundleRun, LeftOut};
use super::run_ahead::Ahead;
use crate::partition::command::{BundleError, BundleResult, Bundled, CommandError, Refusal};
use crate::partition::refusal::{Basis, ReadEntity, changed};
use crate::partition::snapshot::{Accept, HandlersByType, Snapshot};
use crate::partition::trace::{Phase, Step};
use crate::partition::turns::Turns;
use futures_util::future::try_join;
use quokka_core::{Head, LoadedEntity, Partition};
use quokka_storage::store::StoreError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

/// How long handlers may run while the workers of their partitions wait for their turn.
const HELD_RUN_MAX: Duration = Duration::from_millis(50);
/// How long a group, and a bundle alone, wait for the turn at some of their partitions while they
/// have it at the others.
const GROUP_WAIT_MAX: Duration = Duration::from_secs(1);
const ALONE_WAIT_MAX: Duration = Duration::from_millis(300);
/// How long a group may always take before its append is sent, however soon the time limit of one
/// of its bundles comes.
const TRY_MIN: Duration = Duration::from_millis(500);

/// Bundles that are tried together.
pub(super) struct Group {
    pub(super) context: Arc<BundleContext>,
    pub bundles: Vec<Bundle>,
    pub(super) plan: Plan,
    /// That of the current attempt.
    pub(super) snapshot: Snapshot<HandlersByType>,
    /// Whether it tries a partition that is held up, and leaves the turns to others meanwhile.
    pub is_probe: bool,
    /// Told as soon as its append is sent, so that the next group can run on what this one leaves.
    /// None for a bundle that runs by itself.
    pub next: Option<oneshot::Sender<()>>,
    /// What the group before it leaves, where it has run on that.
    ahead: Option<Arc<Ahead>>,
}

/// How a try ended, for the bundles that have no answer yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AttemptResult {
    /// Nothing was in its way. What has no answer has to be tried again.
    Done,
    /// Another writer changed an entity or took a position in the log first.
    Lost,
    /// There are too many for one try.
    TooMany,
    /// Some partitions are held up, which is noted. The bundles that do not need them may go on.
    Blocked,
    /// A partition is held up, by a long batch or by a row lock of another program, or a handler is
    /// slow. Each try delays others, so these bundles go alone, and their tries become rarer.
    HeldUp,
}

/// The result of the first part of a try, before its append is sent.
enum Prepared {
    Ended(AttemptResult),
    Ready { run: Box<BundleRun>, heads: Vec<Option<Head>>, turns: Option<Turns> },
}

impl Group {
    pub fn new(context: Arc<BundleContext>, bundles: Vec<Bundle>) -> Group {
        let shards = context.shared.log.shards();
        let plan = Plan::new(&bundles, |entity_type, id| Partition {
            entity_type: entity_type.clone(),
            shard: shards.shard_of(id),
        });
        let snapshot = Snapshot::take(&context.shared.log, HandlersByType::new());
        Group { context, bundles, plan, snapshot, is_probe: false, next: None, ahead: None }
    }

    pub(super) fn is_alone(&self) -> bool {
        self.bundles.len() == 1
    }

    /// Notes work for the bundles that are traced, until it is dropped.
    pub(super) fn step(&self, phase: Phase) -> Step {
        let traces = self.bundles.iter().filter_map(|bundle| bundle.trace.as_ref());
        Step::begin(phase, self.plan.commands.len(), traces)
    }

    pub(super) fn partition_of(&self, number: usize) -> &Partition {
        &self.plan.entities[self.plan.commands[number].entity].partition
    }

    pub(super) fn tell(&mut self, bundle: usize, result: BundleResult) {
        self.context.tell(&mut self.bundles[bundle], result);
    }

    /// Tells a bundle alone what is wrong with it. Of a group, it may be the fault of any; and one
    /// that may be recorded is looked up first, by the next try.
    pub(super) fn blame(&mut self, error: BundleError) -> AttemptResult {
        let is_first =
            self.bundles[0].is_first.load(Ordering::Relaxed) || self.bundles[0].is_unknown;
        if !self.is_alone() || !is_first {
            return AttemptResult::TooMany;
        }
        let error = if self.bundles[0].is_unknown {
            BundleError::Whole(CommandError::OutcomeUnknown)
        } else {
            error
        };
        self.tell(0, Err(error));
        AttemptResult::Done
    }

    /// Until when a try may go on that has sent nothing.
    fn limit(&self) -> Instant {
        let first =
            self.bundles.iter().map(|bundle| bundle.deadline).min().unwrap_or_else(Instant::now);
        if self.is_alone() { first } else { first.max(Instant::now() + TRY_MIN) }
    }

    /// Tries to run and commit the bundles, and answers those that it can. A time limit ends a try
    /// only before its append is sent; after that, only a definite answer of the database does.
    pub async fn attempt(&mut self) -> Result<AttemptResult, StoreError> {
        let types: BTreeSet<_> = self.plan.partitions.iter().map(|one| &one.entity_type).collect();
        for entity_type in types {
            let active = || self.context.registry.handlers_of(entity_type);
            if let Err(error) = self.context.shared.wait_for_rules(active, self.limit()).await {
                return if self.is_alone() { Err(error) } else { Ok(AttemptResult::HeldUp) };
            }
        }
        let (handlers, left_out) = self.handlers();
        self.snapshot = Snapshot::take(&self.context.shared.log, handlers);
        self.bundles.iter_mut().for_each(|bundle| bundle.was_tried = true);
        let has_unique = |partition: &Partition| {
            let rules = self.snapshot.catalog.rules.get(&partition.entity_type);
            rules.is_some_and(|rules| rules.index.is_some())
        };
        self.ahead = self.context.latest_ahead.get().filter(|ahead| {
            // Holders of unique values are read from the database, which lacks what is ahead.
            self.next.is_some()
                && !self.plan.partitions.iter().any(has_unique)
                && self.plan.entities.iter().any(|place| ahead.holds(&place.partition, &place.id))
        });
        let Ok(prepared) = timeout_at(self.limit(), self.prepare(left_out)).await else {
            return Ok(AttemptResult::HeldUp);
        };
        match prepared? {
            Prepared::Ended(tried) => Ok(tried),
            Prepared::Ready { run, heads, turns } => self.append(*run, heads, turns).await,
        }
    }

    /// The first part of a try: everything up to its append. Nothing is sent to the database that
    /// could commit.
    async fn prepare(
        &mut self,
        mut left_out: BTreeMap<usize, LeftOut>,
    ) -> Result<Prepared, StoreError> {
        if self.snapshot.check(&self.context.shared.log, Accept::AnyCatalog).is_err() {
            return Ok(Prepared::Ended(AttemptResult::Lost));
        }
        // A database that does not answer is told as `storage-unavailable`, not as a time limit of
        // the bundle. What it said before says more.
        let trouble = self.bundles[0].trouble.clone();
        let silent = |_| {
            Err(StoreError::Unavailable(
                trouble.unwrap_or_else(|| "no answer within the bundle's time limit".into()),
            ))
        };
        let reading = async {
            let looks_first = self.looks_first().await?;
            try_join(self.look_up(|bundle| looks_first[bundle]), self.read(true)).await
        };
        let (recorded, found) = timeout_at(self.limit(), reading).await.unwrap_or_else(silent)?;
        self.bundles.iter_mut().for_each(|bundle| bundle.looks_first = true);
        for (bundle, recorded) in recorded {
            if !self.take_recorded(bundle, recorded, found.as_deref(), &mut left_out).await? {
                return Ok(Prepared::Ended(AttemptResult::Lost));
            }
        }
        if left_out.len() == self.bundles.len() {
            return Ok(Prepared::Ended(AttemptResult::Done));
        }
        let Some(found) = found else {
            return Ok(Prepared::Ended(self.blame(BundleError::TooLarge)));
        };
        let began = Instant::now();
        let mut run = self.execute(found, left_out).await?;
        self.note_left_out(&run);
        if !run.has_events() && self.ahead.is_none() && self.tell_unrecorded(&mut run).await? {
            return Ok(Prepared::Ended(AttemptResult::Done));
        }
        let is_quick = began.elapsed() < HELD_RUN_MAX;
        let turns = match self.take_turns().await {
            Ok(turns) => turns,
            Err(tried) => return Ok(Prepared::Ended(tried)),
        };
        let (heads, are_own) = match &turns {
            Some(turns) => {
                turns.heads(&self.context.shared.log, self.snapshot.catalog.fence).await?
            }
            None => (self.heads().await?, false),
        };
        // The group before it had the turn at the entities that both touch, so it is decided by
        // now, unless nobody knows what became of it.
        let stands = self.ahead.take().is_none_or(|ahead| ahead.is_committed());
        let is_still = stands && (are_own || self.is_still(&run).await?);
        if run.has_events() && is_still && !self.has_moved(&run) {
            return Ok(Prepared::Ready { run: Box::new(run), heads, turns });
        }
        if !is_quick {
            return Ok(Prepared::Ended(AttemptResult::Lost));
        }
        let BundleRun { left_out, .. } = run;
        let too_slow = if self.is_alone() { AttemptResult::Lost } else { AttemptResult::TooMany };
        let mut run = {
            let mut again = std::pin::pin!(async {
                // Where they have grown to more than can be read, the next try tells.
                let found = self.read(is_still).await?.ok_or(StoreError::TooLarge)?;
                self.execute(found, left_out).await
            });
            let Ok(run) = timeout(HELD_RUN_MAX, &mut again).await else {
                // Handlers that run are left to end: their process would have to be replaced.
                drop(turns);
                again.await?;
                return Ok(Prepared::Ended(too_slow));
            };
            run?
        };
        self.note_left_out(&run);
        if run.has_events() {
            return Ok(Prepared::Ready { run: Box::new(run), heads, turns });
        }
        // Still during the turns, so that no neighbour changes what the refusals rest on.
        let are_told = self.tell_unrecorded(&mut run).await?;
        drop(turns);
        Ok(Prepared::Ended(if are_told { AttemptResult::Done } else { AttemptResult::Lost }))
    }

    /// Waits for the turn at all partitions; without any for a probe.
    async fn take_turns(&self) -> Result<Option<Turns>, AttemptResult> {
        if self.is_probe {
            return Ok(None);
        }
        let turns: Option<Vec<_>> = self
            .plan
            .partitions
            .iter()
            .map(|partition| Some((partition.clone(), self.context.registry.turn_of(partition)?)))
            .collect();
        let wait_max = if self.is_alone() { ALONE_WAIT_MAX } else { GROUP_WAIT_MAX };
        match Turns::take(turns.ok_or(AttemptResult::HeldUp)?, &self.context.turns_gate, wait_max)
            .await
        {
            Ok(turns) => Ok(Some(turns)),
            Err(missing) if self.is_alone() => {
                missing.wait().await;
                Err(AttemptResult::HeldUp)
            }
            Err(missing) => {
                self.context.blocked.hold(missing.partitions());
                Err(AttemptResult::Blocked)
            }
        }
    }

    pub(super) async fn heads(&self) -> Result<Vec<Option<Head>>, StoreError> {
        let partitions: Vec<Partition> = self.plan.partitions.iter().cloned().collect();
        self.context.shared.log.heads_of(&partitions).await
    }

    /// Has the bundles run alone that the others cannot wait for.
    fn note_left_out(&mut self, run: &BundleRun) {
        for (bundle, _) in
            run.left_out.iter().filter(|(_, left_out)| **left_out == LeftOut::RunsAlone)
        {
            self.bundles[*bundle].goes_alone = true;
        }
    }

    async fn execute(
        &self,
        found: Vec<LoadedEntity>,
        left_out: BTreeMap<usize, LeftOut>,
    ) -> Result<BundleRun, StoreError> {
        let _step = self.step(Phase::Handlers);
        let Group { plan, bundles, context, snapshot, .. } = self;
        BundleRun::new(plan, bundles, found, left_out, &context.shared, snapshot).await
    }

    /// The active handlers for all types. Bundles with a type that is not there have their
    /// answer.
    fn handlers(&mut self) -> (HandlersByType, BTreeMap<usize, LeftOut>) {
        let (mut handlers, mut left_out): (HandlersByType, BTreeMap<usize, LeftOut>) =
            Default::default();
        for bundle in 0..self.bundles.len() {
            let mut unknown = None;
            for (index, Bundled { entity_type, .. }) in
                self.bundles[bundle].commands.iter().enumerate()
            {
                if !handlers.contains_key(entity_type) {
                    match self.context.registry.handlers_of(entity_type) {
                        Some(found) => drop(handlers.insert(entity_type.clone(), found)),
                        None => unknown = unknown.or(Some(index)),
                    }
                }
            }
            if let Some(index) = unknown {
                self.tell(
                    bundle,
                    Err(BundleError::Refused { index, reason: Refusal::UnknownEntityType }),
                );
                left_out.insert(bundle, LeftOut::Told);
            }
        }
        self.plan.note_reads(&self.bundles, |Bundled { entity_type, command, .. }| {
            handlers
                .get(entity_type)
                .is_some_and(|found| found.handlers.description().reads.contains(&command.name))
        });
        (handlers, left_out)
    }

    /// The entities, as this node remembers them where it may, else as the database has them now.
    async fn read(&self, may_remember: bool) -> Result<Option<Vec<LoadedEntity>>, StoreError> {
        let _step = self.step(Phase::Load);
        let shared = &self.context.shared;
        let known = |Address { partition, id, .. }: &Address| {
            let ahead =
                self.ahead.as_ref().and_then(|ahead| ahead.state(partition, id, &self.snapshot));
            ahead.or_else(|| shared.cached(partition, id, &self.snapshot))
        };
        self.plan
            .read(&shared.log, &self.snapshot.catalog, |place| {
                if may_remember && !place.is_condition { known(place) } else { None }
            })
            .await
    }

    /// Whether the entities are still as the run found them, so that there was a moment at which
    /// all of them were so together.
    pub(super) async fn is_still(&self, run: &BundleRun) -> Result<bool, StoreError> {
        Ok(changed(&self.context.shared.log, &self.entities_read(run, |_| true)).await?.is_empty())
    }

    fn entities_read<'r>(
        &'r self,
        run: &'r BundleRun,
        wanted: impl Fn(usize) -> bool,
    ) -> Vec<ReadEntity<'r>> {
        let entity = |number: usize| ReadEntity {
            number,
            partition: &self.plan.entities[number].partition,
            before: &run.entities[number].before,
        };
        (0..run.entities.len()).filter(|number| wanted(*number)).map(entity).collect()
    }

    /// Whether this node has committed a newer version of an entity since the run found it.
    fn has_moved(&self, run: &BundleRun) -> bool {
        let caches = &self.context.shared.caches;
        run.entities.iter().zip(&self.plan.entities).any(|(touched, place)| {
            let cached = caches
                .state(&place.partition, &place.id)
                .filter(|cached| cached.beginning == self.snapshot.read_start.beginning);
            cached.is_some_and(|cached| cached.version > touched.before.version)
        })
    }

    /// Forgets what this node remembers of the entities: another one has written them.
    pub(super) fn forget(&self) {
        self.plan
            .entities
            .iter()
            .for_each(|place| self.context.shared.caches.forget_state(&place.partition, &place.id));
    }

    /// Answers the bundles that were refused or only read, as far as these results can be confirmed
    /// (see `refusal`). Returns whether all could.
    pub(super) async fn tell_unrecorded(
        &mut self,
        run: &mut BundleRun,
    ) -> Result<bool, StoreError> {
        if run.unrecorded.is_empty() {
            return Ok(true);
        }
        let is_of_code = |result: &BundleResult| match result {
            Err(BundleError::Refused { reason: Refusal::Failed(failure), .. }) => {
                failure.is_of_code()
            }
            _ => false,
        };
        let is_of_code = run.unrecorded.values().any(is_of_code);
        let recorded = self.look_up(|bundle| run.unrecorded.contains_key(&bundle)).await?;
        let entities_of =
            |bundle| self.plan.of_bundle(bundle).map(|at| self.plan.commands[at].entity);
        let mut is_doubtful = vec![false; run.entities.len()];
        for entity in run.unrecorded.keys().flat_map(|bundle| entities_of(*bundle)) {
            is_doubtful[entity] = !run.is_written(entity);
        }
        let basis = Basis {
            snapshot: &self.snapshot,
            accept: if is_of_code { Accept::SameFence } else { Accept::AnyCatalog },
            is_of_code,
            entities: self.entities_read(run, |entity| is_doubtful[entity]),
            needs_barrier: true,
        };
        let Some(changed) = self.context.shared.confirm_refusals(&basis).await? else {
            return Ok(false);
        };
        let confirmed = recorded.into_iter().filter(|(bundle, recorded)| {
            matches!(recorded, Recorded::Nothing)
                && !entities_of(*bundle).any(|entity| changed.contains(&entity))
        });
        let confirmed: Vec<usize> = confirmed.map(|(bundle, _)| bundle).collect();
        for bundle in confirmed {
            if let Some(mut result) = run.unrecorded.remove(&bundle) {
                if self.bundles[bundle].may_still_land {
                    result = result.or(Err(BundleError::Whole(CommandError::OutcomeUnknown)));
                }
                self.tell(bundle, result);
                run.left_out.insert(bundle, LeftOut::Told);
            }
        }
        Ok(run.unrecorded.is_empty())
    }
}
