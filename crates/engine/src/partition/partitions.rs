//! The entry point of the write path: passes commands to the workers of their partitions, and
//! bundles to their scheduler.

use super::alarms::Alarms;
use super::bundle::BundleContext;
use super::cache::Caches;
use super::command::{BundleResult, Bundled, Command, CommandError, WhenFull};
use super::handlers::keeps;
use super::queue::{self, HeldUntilAnswered, Pending, Request};
use super::registry::{Queue, Registry};
use super::shared::{Options, STATES_BYTES_MAX, Shared};
use super::trace::{Sampled, Trace};
use super::under_way::UnderWay;
use arc_swap::ArcSwap;
use quokka_core::{Answer, CommandId, EntityId, EntityKey, EntityType, ShardId};
use quokka_handler::{HandlerSet, Handlers};
use quokka_platform::metrics::BatchMetrics;
use quokka_storage::log::Log;
use quokka_storage::store::{EventStore, StoreError};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a node may take to load the code of new rules and still count as ready.
const LOADING_MAX: Duration = Duration::from_secs(5);

struct Inner {
    shared: Arc<Shared>,
    registry: Arc<Registry>,
    bundles: Arc<BundleContext>,
    handlers: ArcSwap<HandlerSet>,
    /// See [`Partitions::check_code`].
    lacks_code_since: parking_lot::Mutex<Option<Instant>>,
}

/// Hands commands to the workers; a clone shares them.
#[derive(Clone)]
pub struct Partitions(Arc<Inner>);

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
        let shared = Arc::new(shared);
        let registry = Arc::new(Registry::new(shared.clone()));
        let partitions = Partitions(Arc::new(Inner {
            bundles: Arc::new(BundleContext::new(shared.clone(), registry.clone())),
            shared,
            registry,
            handlers: ArcSwap::default(),
            lacks_code_since: Default::default(),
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
                (self.0.registry.handlers_of(entity_type), envelope.queued_at.elapsed());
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

    /// Runs a bundle on this node, whichever nodes own its entities. No entity may get the same
    /// command id twice. An attempt that has started continues if the caller stops waiting.
    pub async fn run_bundle(&self, commands: Vec<Bundled>) -> BundleResult {
        self.run_bundle_within(commands, self.bundle_timeout()).await
    }

    /// As [`Partitions::run_bundle`], for a caller who waits no longer than `timeout`.
    pub async fn run_bundle_within(
        &self,
        commands: Vec<Bundled>,
        timeout: Duration,
    ) -> BundleResult {
        self.run_bundle_traced(commands, timeout, None).await
    }

    /// As [`Partitions::run_bundle_within`], with spans where the bundle is `sampled`.
    pub(crate) async fn run_bundle_traced(
        &self,
        commands: Vec<Bundled>,
        timeout: Duration,
        sampled: Option<Sampled>,
    ) -> BundleResult {
        self.0.bundles.submit(commands, timeout, sampled).await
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

    /// Activates other handlers from the next batch on. Their tables must exist already.
    pub fn replace_handlers(&self, handlers: HandlerSet) {
        self.0.registry.replace_handlers(&handlers);
        self.0.handlers.store(Arc::new(handlers));
    }

    /// The handlers of a type, once they keep its rules as this node knows them; none where it has
    /// no code.
    pub async fn handlers_by_rules(
        &self,
        entity_type: &EntityType,
    ) -> Result<Option<Arc<dyn Handlers>>, StoreError> {
        let active = || self.0.registry.handlers_of(entity_type);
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

    pub(super) fn store(&self) -> &dyn EventStore {
        &*self.0.shared.store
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
        self.0.shared.queued.load(Ordering::Relaxed) + self.0.bundles.queue_depth()
    }

    /// How many commands work in the background may have under way, so that it fills no queue.
    pub fn spare_places(&self) -> usize {
        self.0.shared.options.queue_max.div_ceil(2).max(1)
    }

    /// How many wait in the fullest queue.
    pub fn longest_queue(&self) -> usize {
        self.0.registry.longest_queue()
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
        self.0.registry.queue(entity_type, shard)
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
