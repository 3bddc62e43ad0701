//! The queues of all partitions of this node: hands commands to the workers, and starts those when
//! they are first needed.

use super::ahead::Shown;
use super::alarms::Alarms;
use super::cache::Caches;
use super::command::{Command, CommandError, WhenFull};
use super::handlers::{ActiveHandlers, keeps};
use super::held::Held;
use super::line::Line;
use super::queue::{self, HeldUntilAnswered, Pending, Request, WaitsForStorage};
use super::shared::{Options, PartitionContext, STATES_BYTES_MAX, Shared};
use super::trace::{Sampled, Trace};
use super::turns::Turn;
use super::under_way::UnderWay;
use super::worker::Worker;
use arc_swap::{ArcSwap, ArcSwapOption};
use quokka_core::{Answer, CommandId, EntityId, EntityKey, EntityType, Partition, ShardId};
use quokka_handler::{HandlerSet, Handlers, Targets};
use quokka_platform::metrics::BatchMetrics;
use quokka_storage::log::Log;
use quokka_storage::store::{EventStore, StoreError};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a node may take to load the code of new rules and still count as ready.
const LOADING_MAX: Duration = Duration::from_secs(5);
/// How many groups of bundles are under way at most, where some are held up, and how many bundles
/// that run by themselves.
const GROUPS_MAX: usize = 8;
const ALONE_MAX: usize = 32;

/// One entity type's queues and the active handlers for it.
struct TypeQueues {
    entity_type: EntityType,
    handlers: Arc<ArcSwapOption<ActiveHandlers>>,
    queues: Box<[OnceLock<Queue>]>,
}

/// The callers' end of a queue.
#[derive(Clone)]
struct Queue {
    requests: mpsc::Sender<Request>,
    waits_for_storage: Arc<WaitsForStorage>,
    turn: Arc<Mutex<Turn>>,
}

pub(super) struct Inner {
    pub shared: Arc<Shared>,
    pub line: Line,
    pub shown: Shown,
    pub held: Held,
    /// Places for groups that are under way, and for bundles that run by themselves.
    pub groups: Arc<Semaphore>,
    pub alone: Arc<Semaphore>,
    /// Held while bundles take their places in the queues for the turns of their partitions.
    pub bundles: parking_lot::Mutex<()>,
    handlers: ArcSwap<HandlerSet>,
    /// See [`Partitions::check_code`].
    lacks_code_since: parking_lot::Mutex<Option<Instant>>,
    types: ArcSwap<BTreeMap<EntityType, Arc<TypeQueues>>>,
}

/// Hands commands to the workers; a clone shares them.
#[derive(Clone)]
pub struct Partitions(pub(super) Arc<Inner>);

impl Partitions {
    /// On a database without an archive.
    pub fn new(options: Options, store: Arc<dyn EventStore>, handlers: HandlerSet) -> Partitions {
        Partitions::on(Log::new(store.clone()), options, store, handlers)
    }

    /// Workers are started when they are first needed. The tables of the entity types must exist,
    /// and `log` be that of `store`.
    pub fn on(
        log: Log,
        options: Options,
        store: Arc<dyn EventStore>,
        handlers: HandlerSet,
    ) -> Partitions {
        let caches = Caches::new(options.cache_bytes_max);
        let shared = Shared {
            options,
            log,
            store,
            caches,
            metrics: BatchMetrics::new(),
            under_way: UnderWay::default(),
            large: Arc::new(Semaphore::new(STATES_BYTES_MAX >> 10)),
            queued: AtomicUsize::new(0),
            waits_for_rules: Default::default(),
            alarms: Alarms::default(),
            closing: CancellationToken::new(),
            workers: TaskTracker::new(),
        };
        // What is answered from memory rests on this.
        let (log, closing) = (shared.log.clone(), shared.closing.clone());
        shared.workers.spawn(async move { closing.run_until_cancelled_owned(log.watch()).await });
        let (groups, alone) =
            (Arc::new(Semaphore::new(GROUPS_MAX)), Arc::new(Semaphore::new(ALONE_MAX)));
        let (line, shown, held, bundles, types) = Default::default();
        let partitions = Partitions(Arc::new(Inner {
            shared: Arc::new(shared),
            line,
            shown,
            held,
            groups,
            alone,
            bundles,
            handlers: ArcSwap::default(),
            lacks_code_since: Default::default(),
            types,
        }));
        partitions.replace_handlers(handlers);
        partitions
    }

    /// Takes a place in the queue of the entity's partition. Commands of one entity are run in the
    /// order in which this returns.
    pub async fn submit(
        &self,
        entity_type: &EntityType,
        command: Command,
        when_full: WhenFull,
    ) -> Result<Pending, CommandError> {
        self.submit_within(entity_type, command, when_full, self.timeout(), None).await
    }

    /// As [`Partitions::submit`], for a caller who waits no longer than `timeout` and wants
    /// something kept meanwhile.
    pub async fn submit_within(
        &self,
        entity_type: &EntityType,
        command: Command,
        when_full: WhenFull,
        timeout: Duration,
        kept: HeldUntilAnswered,
    ) -> Result<Pending, CommandError> {
        self.submit_traced(entity_type, command, when_full, timeout, kept, None).await
    }

    /// As [`Partitions::submit_within`], with spans where the command is `sampled`.
    pub(crate) async fn submit_traced(
        &self,
        entity_type: &EntityType,
        command: Command,
        when_full: WhenFull,
        timeout: Duration,
        kept: HeldUntilAnswered,
        sampled: Option<Sampled>,
    ) -> Result<Pending, CommandError> {
        if when_full == WhenFull::Refuse {
            return self.try_submit_traced(entity_type, command, timeout, kept, sampled);
        }
        let queue = self.queue_for_commands(entity_type, &command.entity_id)?;
        let (mut request, pending) =
            queue::command(command, Instant::now() + timeout, queue.waits_for_storage, kept);
        let place = tokio::time::timeout(timeout, queue.requests.reserve())
            .await
            .map_err(|_| CommandError::Overloaded { retry_after: queue::RETRY_AFTER })?;
        self.trace(&mut request, entity_type, sampled);
        self.enter(place, request)?;
        Ok(pending)
    }

    /// As [`Partitions::submit_within`] with [`WhenFull::Refuse`].
    pub fn try_submit(
        &self,
        entity_type: &EntityType,
        command: Command,
        timeout: Duration,
        kept: HeldUntilAnswered,
    ) -> Result<Pending, CommandError> {
        self.try_submit_traced(entity_type, command, timeout, kept, None)
    }

    /// As [`Partitions::try_submit`], with spans where the command is `sampled`.
    pub(crate) fn try_submit_traced(
        &self,
        entity_type: &EntityType,
        command: Command,
        timeout: Duration,
        kept: HeldUntilAnswered,
        sampled: Option<Sampled>,
    ) -> Result<Pending, CommandError> {
        let queue = self.queue_for_commands(entity_type, &command.entity_id)?;
        let (mut request, pending) =
            queue::command(command, Instant::now() + timeout, queue.waits_for_storage, kept);
        let place = match queue.requests.try_reserve() {
            Err(mpsc::error::TrySendError::Full(())) => {
                return Err(CommandError::Overloaded { retry_after: queue::RETRY_AFTER });
            }
            place => place.map_err(|_| mpsc::error::SendError(())),
        };
        self.trace(&mut request, entity_type, sampled);
        self.enter(place, request)?;
        Ok(pending)
    }

    /// Gives a sampled command its trace. Only once it has a place: a full queue may be tried many
    /// times.
    fn trace(&self, request: &mut Request, entity_type: &EntityType, sampled: Option<Sampled>) {
        if let (Some(sampled), Request::Command(envelope)) = (sampled, request) {
            let (handlers, waited) =
                (self.0.handlers_of(entity_type), envelope.queued_at.elapsed());
            let (command, handlers) = (&envelope.command, handlers.as_deref());
            envelope.trace =
                Some(Trace::of_command(sampled, entity_type, command, handlers, waited));
        }
    }

    /// Puts a request into the place that it got in a queue. Counted first: the worker subtracts it
    /// as soon as it is there.
    fn enter(
        &self,
        place: Result<mpsc::Permit<'_, Request>, mpsc::error::SendError<()>>,
        request: Request,
    ) -> Result<(), CommandError> {
        let place = place.map_err(|_| CommandError::ShuttingDown)?;
        self.0.shared.queued.fetch_add(1, Ordering::Relaxed);
        place.send(request);
        Ok(())
    }

    /// What a command was answered, after all that was queued before on this node; none where it
    /// never happened.
    pub async fn look_up(
        &self,
        entity: &EntityKey,
        command_id: &CommandId,
    ) -> Result<Option<Arc<Answer>>, CommandError> {
        let timeout = self.0.shared.options.timeout;
        let queue = self.queue(&entity.entity_type, &entity.entity_id)?;
        let (request, found) = queue::look_up(entity.entity_id.clone(), command_id.clone());
        let ask = async {
            self.enter(queue.requests.reserve().await, request)?;
            found.await.map_err(|_| CommandError::ShuttingDown)?
        };
        tokio::time::timeout(timeout, ask).await.unwrap_or(Err(CommandError::OutcomeUnknown))
    }

    /// The active handlers.
    pub fn handlers(&self) -> Arc<HandlerSet> {
        self.0.handlers.load_full()
    }

    /// Puts other handlers in force, from the next batch on. Makes no tables: create them first.
    pub fn replace_handlers(&self, handlers: HandlerSet) {
        let shards = usize::from(self.0.shared.log.shards().get());
        let mut types = BTreeMap::clone(&self.0.types.load());
        let targets = Arc::new(Targets::new(&handlers));
        let active = |found| Arc::new(ActiveHandlers::new(found, &targets));
        for (entity_type, queues) in &types {
            // A type that is gone keeps its queues, so that a later return of it meets the same
            // workers.
            queues.handlers.store(handlers.get(entity_type).map(active));
        }
        for (entity_type, found) in &handlers {
            types.entry(entity_type.clone()).or_insert_with(|| {
                Arc::new(TypeQueues {
                    entity_type: entity_type.clone(),
                    handlers: Arc::new(ArcSwapOption::new(Some(active(found)))),
                    queues: (0..shards).map(|_| OnceLock::new()).collect(),
                })
            });
        }
        self.0.types.store(Arc::new(types));
        self.0.handlers.store(Arc::new(handlers));
    }

    /// The handlers of a type, once they keep its rules as this node knows them; none where it has
    /// no code.
    pub async fn handlers_by_rules(
        &self,
        entity_type: &EntityType,
    ) -> Result<Option<Arc<dyn Handlers>>, StoreError> {
        let active = || self.0.handlers_of(entity_type);
        let found = self.0.shared.wait_for_rules(active, Instant::now() + self.timeout()).await?;
        Ok(found.map(|found| found.handlers.clone()))
    }

    /// Notes whether some type takes no commands because its code does not satisfy its rules. Returns
    /// whether that has lasted longer than loading another node's code takes.
    pub fn check_code(&self) -> bool {
        let lacks_code = self.handlers().iter().any(|(entity_type, handlers)| {
            !handlers.is_retired() && !keeps(&**handlers, &self.log().rules(entity_type))
        });
        let mut since = self.0.lacks_code_since.lock();
        *since = lacks_code.then(|| since.unwrap_or_else(Instant::now));
        since.is_some_and(|since| since.elapsed() > LOADING_MAX)
    }

    /// Returns once commands wait for other rules of their type, or for handlers that keep them.
    pub async fn waits_for_rules(&self) {
        self.0.shared.waits_for_rules.notified().await;
    }

    /// Tells of tasks that this node has committed, and that are due soon.
    pub fn alarms(&self) -> &Alarms {
        &self.0.shared.alarms
    }

    /// The log that the workers write.
    pub fn log(&self) -> &Log {
        &self.0.shared.log
    }

    /// How long callers wait for an answer.
    pub fn timeout(&self) -> Duration {
        self.0.shared.options.timeout
    }

    /// How long one bundle may take.
    pub fn bundle_timeout(&self) -> Duration {
        self.0.shared.options.bundle_timeout
    }

    /// Drops what is remembered of the entities in these shards, which others handle from now on.
    /// Nothing depends on it; it only frees memory.
    pub fn forget(&self, is_lost: impl Fn(ShardId) -> bool) {
        let shards = self.0.shared.log.shards();
        self.0.shared.caches.forget(|entity_id| is_lost(shards.shard_of(entity_id)));
    }

    /// How long the oldest append of this node has been under way; zero where there is none.
    pub fn oldest_append(&self) -> Duration {
        self.0.shared.under_way.oldest()
    }

    /// Commands waiting in all queues.
    pub fn queue_depth(&self) -> usize {
        self.0.shared.queued.load(Ordering::Relaxed) + self.0.line.commands()
    }

    /// How many commands work in the background may have under way, so that it fills no queue.
    pub fn spare_places(&self) -> usize {
        self.0.shared.options.queue_max.div_ceil(2).max(1)
    }

    /// How many wait in the fullest queue.
    pub fn longest_queue(&self) -> usize {
        let types = self.0.types.load();
        let queues = types.values().flat_map(|queues| &queues.queues).filter_map(OnceLock::get);
        let length = |queue: &Queue| queue.requests.max_capacity() - queue.requests.capacity();
        queues.map(length).max().unwrap_or(0)
    }

    /// Takes no more commands, finishes those taken, returns when all are answered.
    pub async fn shut_down(&self) {
        self.0.shared.closing.cancel();
        self.0.shared.workers.close();
        self.0.shared.workers.wait().await;
    }

    /// The queue of an entity's partition; starts its worker where there is none.
    fn queue(&self, entity_type: &EntityType, entity_id: &EntityId) -> Result<Queue, CommandError> {
        let shard = self.0.shared.log.shards().shard_of(entity_id);
        self.0.queue(entity_type, shard)
    }

    /// The same for commands, which retired types do not take.
    fn queue_for_commands(
        &self,
        entity_type: &EntityType,
        entity_id: &EntityId,
    ) -> Result<Queue, CommandError> {
        if self.0.handlers.load().get(entity_type).is_some_and(|handlers| handlers.is_retired()) {
            return Err(CommandError::UnknownEntityType);
        }
        self.queue(entity_type, entity_id)
    }
}

impl Inner {
    fn queue(&self, entity_type: &EntityType, shard: ShardId) -> Result<Queue, CommandError> {
        if self.shared.closing.is_cancelled() {
            return Err(CommandError::ShuttingDown);
        }
        let types = self.types.load();
        let queues = types
            .get(entity_type)
            .filter(|queues| queues.handlers.load().is_some())
            .ok_or(CommandError::UnknownEntityType)?;
        Ok(self.queue_of(queues, shard).clone())
    }

    fn queue_of<'q>(&self, queues: &'q TypeQueues, shard: ShardId) -> &'q Queue {
        queues.queues[usize::from(shard.0)].get_or_init(|| self.start(queues, shard))
    }

    /// What whoever appends to the partition holds; none where the entity type was never there.
    pub fn turn_of(&self, partition: &Partition) -> Option<Arc<Mutex<Turn>>> {
        let types = self.types.load();
        Some(self.queue_of(types.get(&partition.entity_type)?, partition.shard).turn.clone())
    }

    /// The active handlers for an entity type.
    pub fn handlers_of(&self, entity_type: &EntityType) -> Option<Arc<ActiveHandlers>> {
        self.types
            .load()
            .get(entity_type)?
            .handlers
            .load_full()
            .filter(|found| !found.handlers.is_retired())
    }

    fn start(&self, queues: &TypeQueues, shard: ShardId) -> Queue {
        let shared = self.shared.clone();
        let (sender, requests) = mpsc::channel(shared.options.queue_max);
        let (waits_for_storage, turn) =
            (Arc::new(WaitsForStorage::default()), Arc::new(Mutex::default()));
        let partition = Partition { entity_type: queues.entity_type.clone(), shard };
        let context = PartitionContext {
            shared: shared.clone(),
            partition,
            handlers: queues.handlers.clone(),
            waits_for_storage: waits_for_storage.clone(),
        };
        let worker = Worker::new(Arc::new(context), requests, turn.clone());
        shared.workers.spawn(worker.run());
        Queue { requests: sender, waits_for_storage, turn }
    }
}
