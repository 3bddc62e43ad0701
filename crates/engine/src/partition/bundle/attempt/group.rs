//! One attempt to run and commit a group of bundles. A bundle that runs alone is a group of one.
//!
//! The handlers run on cached or freshly read states, without locks. The events are appended in one
//! transaction, under the same three unique keys as all others. If an entity has changed meanwhile,
//! a key conflicts, and the bundles run again on the current states.
//!
//! A group takes the turns (in-process locks) of its partitions only for the append, so that it
//! does not conflict with this node's workers. If a worker was faster, the handlers run again while
//! the turns are held, for at most [`HELD_RUN_MAX`], so that bundles for a hot entity do not
//! starve.

use super::group_run::{GroupRun, LeftOut, Validation};
use super::run::BundleRun;
use crate::partition::bundle::address::{Address, Expect};
use crate::partition::bundle::context::BundleContext;
use crate::partition::bundle::indices::{BundleIndex, CommandIndex, FIRST};
use crate::partition::bundle::plan::{self, Bundles, Plan};
use crate::partition::bundle::request::Bundle;
use crate::partition::bundle::supply::Reader;
use crate::partition::cause::{AttemptError, Outage};
use crate::partition::command::{BundleError, BundleResult, Bundled, Refusal};
use crate::partition::commit::turns::Turns;
use crate::partition::commit::written::Written;
use crate::partition::snapshot::{Accept, HandlersByType, Snapshot};
use crate::partition::telemetry::trace::{Phase, Step};
use futures_util::future::{join, try_join};
use quokka_core::{CollectTree, EntityType, Head, LoadedEntity, Partition};
use quokka_storage::store::StoreError;
use std::collections::BTreeMap;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

/// How long handlers may run while the workers of their partitions wait for their turn.
const HELD_RUN_MAX: Duration = Duration::from_millis(50);
/// The same for a transaction that runs alone. It may be slow because it has many calls.
const HELD_ALONE_MAX: Duration = Duration::from_secs(1);
/// How long a group, or a lone bundle, waits for its remaining turns while it holds the others.
const GROUP_WAIT_MAX: Duration = Duration::from_secs(1);
const ALONE_WAIT_MAX: Duration = Duration::from_millis(300);
/// How long a read must have taken, or half of a short timeout, to count as a database failure.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(1);
/// The maximum total size of the states that a group reads before it runs.
pub(crate) const STATES_BYTES_MAX: usize = 16 << 20;

/// Bundles, or transactions, that are attempted together.
pub(crate) struct Group {
    pub(crate) context: Arc<BundleContext>,
    pub(crate) bundles: Bundles,
    pub(crate) plan: Plan,
    /// The snapshot of the current attempt.
    pub(crate) snapshot: Snapshot<HandlersByType>,
    /// Whether it probes a blocked partition, in which case it takes no turns.
    pub(crate) is_probe: bool,
    /// Signalled when the append is sent, so that the next group can run on this one's states.
    /// `None` for a lone bundle.
    pub(crate) next: Option<oneshot::Sender<()>>,
    /// The previous group's uncommitted states, if this group ran on them.
    pub(crate) ahead: Option<Arc<Written>>,
}

/// How an attempt ended, for the bundles that have no result yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptResult {
    /// There was no conflict. Bundles without a result must be retried.
    Done,
    /// Another writer changed an entity or took a position in the log first.
    Lost,
    /// The group is too large for one attempt.
    TooMany,
    /// Some partitions were marked as blocked. Bundles that do not need them may continue.
    Blocked,
    /// A long batch or another client's row lock blocks a partition, or a handler is slow. Each
    /// attempt delays other work, so these bundles are retried alone, with backoff.
    HeldUp,
}

/// The result of the first part of an attempt, before its append is sent.
enum Prepared {
    Ended(AttemptResult),
    Ready { run: Box<GroupRun>, heads: Vec<Option<Head>>, turns: Option<Turns> },
}

impl Group {
    pub(crate) fn new(context: Arc<BundleContext>, bundles: Vec<Bundle>) -> Group {
        let (bundles, shards) = (Bundles::from_vec(bundles), context.shared.log.shards());
        let plan = Plan::new(&bundles, |entity_type, id| Partition {
            entity_type: entity_type.clone(),
            shard: shards.shard_of(id),
        });
        let snapshot = Snapshot::take(&context.shared.log, HandlersByType::new());
        Group { context, bundles, plan, snapshot, is_probe: false, next: None, ahead: None }
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.bundles.len() == 1
    }

    /// Records a span for the traced bundles, until the result is dropped.
    pub(crate) fn step(&self, phase: Phase) -> Step {
        let traces = self.bundles.iter().filter_map(|bundle| bundle.trace.as_ref());
        Step::begin(phase, self.plan.commands.len(), traces)
    }

    pub(crate) fn partition_of(&self, command: CommandIndex) -> &Partition {
        &self.plan.address(command).partition
    }

    pub(crate) fn respond(&mut self, bundle: BundleIndex, result: BundleResult) {
        self.context.respond(&mut self.bundles[bundle], result);
    }

    /// Fails a lone bundle with `error`. In a group, any bundle may be the cause, and a bundle that
    /// may be recorded must be looked up first, so both cases are retried instead.
    pub(crate) fn blame(&mut self, error: BundleError) -> AttemptResult {
        let Some(error) = self.bundles[FIRST].commit.unwritable(error).filter(|_| self.is_alone())
        else {
            return AttemptResult::TooMany;
        };
        self.respond(FIRST, Err(error));
        AttemptResult::Done
    }

    /// The deadline of an attempt that has not sent its append.
    pub(crate) fn limit(&self) -> Instant {
        let first =
            self.bundles.iter().map(|bundle| bundle.deadline).min().unwrap_or_else(Instant::now);
        if self.is_alone() {
            return first;
        }
        let needed = self.context.queue.attempt_time(self.bundles[FIRST].time_limit());
        first.max(Instant::now() + needed)
    }

    /// Attempts to run and commit the bundles, and responds to those that get a result. A deadline
    /// ends an attempt only before its append is sent; after that, only a definite outcome does.
    pub(crate) async fn attempt(&mut self) -> Result<AttemptResult, AttemptError> {
        for entity_type in &self.types() {
            let active = || self.context.registry.handlers_of(entity_type);
            if let Err(error) = self.context.shared.wait_for_rules(active, self.limit()).await {
                return if self.is_alone() { Err(error.into()) } else { Ok(AttemptResult::HeldUp) };
            }
        }
        self.wait_for_prefetch().await;
        let (handlers, left_out) = self.handlers();
        self.snapshot = Snapshot::take(&self.context.shared.log, handlers);
        self.bundles.iter_mut().for_each(|bundle| bundle.was_tried = true);
        if self.has_transactions() {
            self.plan_callees();
        }
        // Unique values are looked up in the database, which lacks the uncommitted states.
        let may_run_ahead = self.next.is_some() && self.snapshot.unique_indexes().next().is_none();
        self.ahead = self.context.latest_ahead.get().filter(|_| may_run_ahead);
        let is_from_queue = self.next.is_some();
        let began = Instant::now();
        let prepared = timeout_at(self.limit(), self.prepare(left_out)).await;
        // An unresponsive database says nothing about the time that an attempt needs.
        if is_from_queue && !matches!(prepared, Ok(Err(_))) {
            self.context.queue.note_preparation(began.elapsed());
        }
        let Ok(prepared) = prepared else {
            return Ok(self.cut_short(began.elapsed()));
        };
        match prepared? {
            Prepared::Ended(tried) => Ok(tried),
            Prepared::Ready { run, heads, turns } => {
                if self.snapshot.catalog.is_compact
                    && Box::pin(self.note_archived_callees(&run)).await?
                {
                    return Ok(AttemptResult::Lost);
                }
                Ok(self.append(*run, heads, turns).await?)
            }
        }
    }

    /// The result of an attempt that a deadline has ended. If it had little time, no bundle need be
    /// at fault, and running all alone would lose the batching when it is needed most.
    fn cut_short(&self, took: Duration) -> AttemptResult {
        if self.is_alone() || took >= self.bundles[FIRST].time_limit() / 2 {
            AttemptResult::HeldUp
        } else {
            AttemptResult::TooMany
        }
    }

    /// The first part of an attempt: everything before its append. It writes nothing.
    async fn prepare(
        &mut self,
        mut left_out: BTreeMap<BundleIndex, LeftOut>,
    ) -> Result<Prepared, AttemptError> {
        if self.snapshot.check(&self.context.shared.log, Accept::AnyCatalog).is_err() {
            return Ok(Prepared::Ended(AttemptResult::Lost));
        }
        let Continue(found) = self.load(&mut left_out).await? else {
            return Ok(Prepared::Ended(AttemptResult::Lost));
        };
        if left_out.len() == self.bundles.len() {
            return Ok(Prepared::Ended(AttemptResult::Done));
        }
        let began = Instant::now();
        let Some(mut run) = self.execute(found, left_out).await? else {
            return Ok(Prepared::Ended(self.blame(BundleError::TooLarge)));
        };
        if run.has_overdue() {
            return Ok(Prepared::Ended(Box::pin(self.fire_due_timers(&run)).await?));
        }
        if !run.holders.is_empty() && Box::pin(self.expire_holders(&run)).await? {
            return Ok(Prepared::Ended(AttemptResult::Lost));
        }
        let entities = &self.plan.entities;
        self.ahead.take_if(|ahead| !entities.iter().any(|it| ahead.holds(&it.partition, &it.id)));
        if !run.has_events() && self.ahead.is_none() && self.respond_unrecorded(&mut run).await? {
            return Ok(Prepared::Ended(AttemptResult::Done));
        }
        let is_quick = began.elapsed() < self.held_run_max();
        let reader = self.reader();
        let committed = self.complete_guards(&mut run, |address| !reader.is_ahead(address));
        let (turns, are_guarded) = join(self.take_turns(), committed).await;
        let turns = match turns {
            Ok(turns) => turns,
            Err(tried) => return Ok(Prepared::Ended(tried)),
        };
        let (heads, are_own) = match &turns {
            Some(turns) => {
                turns.heads(&self.context.shared.log, self.snapshot.catalog.fence).await?
            }
            None => (self.heads().await?, false),
        };
        // Transactions have many entities, of which only the changed ones are read again.
        let may_use_cache = match self.validate(&mut run, are_guarded?, are_own).await? {
            Validation::Valid => return Ok(Prepared::Ready { run: Box::new(run), heads, turns }),
            Validation::Unconfirmed | Validation::ChangedHere => true,
            Validation::BaseFailed => self.has_transactions(),
            Validation::ChangedElsewhere => {
                self.note_contention(&run, true);
                self.has_transactions()
            }
        };
        if !is_quick {
            return Ok(Prepared::Ended(self.too_slow(AttemptResult::Lost)));
        }
        self.run_again(run.left_out, may_use_cache, heads, turns).await
    }

    fn held_run_max(&self) -> Duration {
        let may_hold_longer =
            self.has_transactions() && self.is_alone() && self.bundles[FIRST].goes_alone;
        if may_hold_longer { HELD_ALONE_MAX } else { HELD_RUN_MAX }
    }

    /// The result of an attempt whose handlers are too slow to run while the turns are held. A lone
    /// bundle leaves the queue, where its retries would delay all others.
    fn too_slow(&mut self, of_group: AttemptResult) -> AttemptResult {
        if !self.is_alone() {
            return of_group;
        }
        self.bundles[FIRST].goes_alone = true;
        AttemptResult::Lost
    }

    /// Responds to the bundles that are recorded or can never commit, and reads the entities,
    /// unless they are too large. Breaks if the attempt must be repeated.
    async fn load(
        &mut self,
        left_out: &mut BTreeMap<BundleIndex, LeftOut>,
    ) -> Result<ControlFlow<(), Option<Vec<LoadedEntity>>>, AttemptError> {
        let began = Instant::now();
        let reading = async {
            let lookup_first = self.lookup_first().await?;
            let hopeless = self.hopeless(&lookup_first).await?;
            let found =
                try_join(self.look_up(|bundle| lookup_first[bundle]), self.read(true)).await?;
            Ok::<_, StoreError>((hopeless, found))
        };
        let Ok(read) = timeout_at(self.limit(), reading).await else {
            return self.outage_after(began.elapsed()).map_or(Ok(Break(())), Err);
        };
        let (hopeless, (recorded, found)) = read?;
        self.bundles.iter_mut().for_each(|bundle| bundle.lookup_first = true);
        for (bundle, recorded) in recorded {
            if !self.take_recorded(bundle, recorded, found.as_deref(), left_out).await? {
                return Ok(Break(()));
            }
        }
        for (bundle, error) in hopeless {
            self.respond(bundle, Err(error));
            left_out.insert(bundle, LeftOut::Responded);
        }
        Ok(Continue(found))
    }

    /// The error for a read that the deadline cut short, if the database is to blame. It is not if
    /// the bundle had used up its time before the read began.
    fn outage_after(&self, waited: Duration) -> Option<AttemptError> {
        let Bundle { outage, began, deadline, .. } = &self.bundles[FIRST];
        let is_unresponsive = waited >= UNRESPONSIVE_AFTER.min((*deadline - *began) / 2);
        // An earlier error is more informative.
        let earlier = outage.clone().or_else(|| self.context.queue.outage());
        let silence = || Outage::Storage("no response within the bundle timeout".into());
        earlier.or(is_unresponsive.then(silence)).map(AttemptError::Outage)
    }

    /// Runs the handlers again while the turns are held.
    async fn run_again(
        &mut self,
        left_out: BTreeMap<BundleIndex, LeftOut>,
        may_use_cache: bool,
        mut heads: Vec<Option<Head>>,
        turns: Option<Turns>,
    ) -> Result<Prepared, AttemptError> {
        let partitions = self.plan.partitions.clone();
        let limit = self.held_run_max();
        let (run, turns) = {
            let mut again = std::pin::pin!(async {
                // If the states have grown too large to read, the next attempt reports it.
                let found = self.read(may_use_cache).await?;
                self.execute(found, left_out)
                    .await?
                    .ok_or(AttemptError::Store(StoreError::TooLarge))
            });
            match timeout(limit, &mut again).await {
                Ok(run) => (Some(run?), turns),
                Err(_) => {
                    // Let the handlers finish, because aborting them would restart their process.
                    drop(turns);
                    again.await?;
                    (None, None)
                }
            }
        };
        let Some(mut run) = run else {
            return Ok(Prepared::Ended(self.too_slow(AttemptResult::TooMany)));
        };
        if run.has_overdue() {
            drop(turns);
            return Ok(Prepared::Ended(Box::pin(self.fire_due_timers(&run)).await?));
        }
        if run.has_events() {
            if !self.complete_guards(&mut run, |_| true).await? {
                return Ok(Prepared::Ended(AttemptResult::Lost));
            }
            // Transactions may need other partitions now. They append to those without their turns,
            // or ids that come from a hot counter could starve them.
            if self.plan.partitions != partitions {
                heads = self.heads().await?;
            }
            return Ok(Prepared::Ready { run: Box::new(run), heads, turns });
        }
        // Keep the turns, so that no local writer changes the states behind the rejections.
        let are_confirmed = self.respond_unrecorded(&mut run).await?;
        drop(turns);
        Ok(Prepared::Ended(if are_confirmed { AttemptResult::Done } else { AttemptResult::Lost }))
    }

    /// Takes the turns of all partitions. A probe takes none.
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
        let wait_max = match (self.is_alone(), self.plan.partitions.len()) {
            // It holds no other turn meanwhile, so it keeps its place until its deadline.
            (true, 1) => Duration::MAX,
            (true, _) => ALONE_WAIT_MAX,
            (false, _) => GROUP_WAIT_MAX,
        };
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

    pub(crate) async fn heads(&self) -> Result<Vec<Option<Head>>, StoreError> {
        let partitions: Vec<Partition> = self.plan.partitions.iter().cloned().collect();
        self.context.shared.log.heads_of(&partitions).await
    }

    /// Runs the handlers on the plan's entities. Returns `None` if the states are too large.
    async fn execute(
        &mut self,
        found: Option<Vec<LoadedEntity>>,
        left_out: BTreeMap<BundleIndex, LeftOut>,
    ) -> Result<Option<GroupRun>, AttemptError> {
        let Some(found) = found else { return Ok(None) };
        let _step = self.step(Phase::Handlers);
        let run = if self.has_transactions() {
            self.run_transactions(found, left_out).await?
        } else {
            let Group { plan, bundles, context, snapshot, .. } = &*self;
            Some(BundleRun::run(plan, bundles, found, left_out, &context.shared, snapshot).await?)
        };
        for (bundle, left_out) in run.iter().flat_map(|run| &run.left_out) {
            self.bundles[*bundle].goes_alone |= *left_out == LeftOut::RunsAlone;
        }
        Ok(run)
    }

    /// Returns the active handlers of all types, and fails bundles that name an unknown type.
    fn handlers(&mut self) -> (HandlersByType, BTreeMap<BundleIndex, LeftOut>) {
        let active =
            |name: EntityType| Some((name.clone(), self.context.registry.handlers_of(&name)?));
        let handlers: HandlersByType = self.types().into_iter().filter_map(active).collect_tree();
        let mut left_out = BTreeMap::new();
        for bundle in self.bundles.indices() {
            let mut commands = self.bundles[bundle].commands.iter();
            let unknown = commands.position(|one| !handlers.contains_key(&one.entity_type));
            if let Some(index) = unknown {
                self.respond(
                    bundle,
                    Err(BundleError::Refused { index, reason: Refusal::UnknownEntityType }),
                );
                left_out.insert(bundle, LeftOut::Responded);
            }
        }
        // The id of a root is looked up even if it only reads, like that of any single command.
        let is_bundle = !self.has_transactions();
        self.plan.note_reads(&self.bundles, |Bundled { entity_type, command, .. }| {
            is_bundle
                && handlers
                    .get(entity_type)
                    .is_some_and(|found| found.handlers.description().reads.contains(&command.name))
        });
        (handlers, left_out)
    }

    /// Loads the plan's entities. Returns `None` if they are too large.
    async fn read(&self, may_use_cache: bool) -> Result<Option<Vec<LoadedEntity>>, StoreError> {
        let _step = self.step(Phase::Load);
        let (reader, log) = (self.reader(), &self.context.shared.log);
        let known = |address: &Address| {
            if may_use_cache && !address.is_condition { reader.known(address) } else { None }
        };
        let entities = &self.plan.entities;
        plan::read(
            &entities.raw,
            Expect::Either,
            (log, &self.snapshot.catalog),
            STATES_BYTES_MAX,
            known,
        )
        .await
    }

    pub(crate) fn reader(&self) -> Reader {
        let Group { context, snapshot, ahead, .. } = self;
        Reader { context: context.clone(), snapshot: snapshot.clone(), ahead: ahead.clone() }
    }
}
