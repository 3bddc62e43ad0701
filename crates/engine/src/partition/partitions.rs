//! The entry point of the write path: passes commands to the workers of their partitions, and
//! bundles and transactions to their scheduler.

use super::admission::{Arrival, Place, QueueMemory, wait_target};
use super::alarms::Alarms;
use super::bundle::{BundleContext, Gathering};
use super::cached_reads::CachedDocument;
use super::cause::{Outage, Overload};
use super::command::{BundleResult, Bundled, Command, CommandError, WhenFull};
use super::deadline::{Class, Deadline};
use super::handlers::is_active;
use super::in_flight::UnderWay;
use super::queue::{self, Envelope, HeldUntilResponse, LookupResult, Pending, Request};
use super::registry::{Queue, Registry};
use super::shared::{JobFilters, Options, STATES_BYTES_MAX, Shared};
use super::state::cache::Caches;
use super::state::expiry_times::ExpiryTimes;
use super::state::handoff::{Handoff, OfferedStates};
use super::telemetry::trace::{Sampled, Trace};
use crate::failures::Failures;
use quokka_core::transaction::Limits;
use quokka_core::{
    CommandId, CommandName, EntityId, EntityKey, EntityType, Head, Json, LoadedEntity, ShardId,
    StoredEvent,
};
use quokka_handler::job_filter::CompileFilter;
use quokka_handler::{HandlerSet, Handlers};
use quokka_platform::metrics::BatchMetrics;
use quokka_platform::opaque::Opaque;
use quokka_platform::supervisor::Component;
use quokka_platform::task;
use quokka_storage::log::{Log, Validator};
use quokka_storage::store::code::releases::ReleaseId;
use quokka_storage::store::{EventStore, StoreError};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// How long a node may take to load the code of new rules and still count as ready.
const LOADING_MAX: Duration = Duration::from_secs(5);
/// How often a command that waits for room checks again.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(2);

struct Inner {
    shared: Arc<Shared>,
    registry: Arc<Registry>,
    bundles: Arc<BundleContext>,
    /// See [`Partitions::check_code`].
    lacks_code_since: parking_lot::Mutex<Option<Instant>>,
}

/// A handle to the node's partition workers. Clones share them.
#[derive(Clone)]
pub struct Partitions(Arc<Opaque<Inner>>);

impl Partitions {
    /// Creates the partitions. Workers start on first use. The tables of the entity types must
    /// exist, and `log` must be the log of `store`. Without `job_filters`, jobs have no filters,
    /// and commands and reads do not delete overdue documents.
    pub fn on(
        log: Log,
        options: Options,
        store: Arc<dyn EventStore>,
        handlers: HandlerSet,
        job_filters: Option<JobFilters>,
    ) -> Partitions {
        let caches = Caches::new(options.cache_bytes_max);
        let shared = Shared {
            offered: OfferedStates::default(),
            expiry_times: ExpiryTimes::new(options.cache_bytes_max),
            validator: Validator::new(log.clone()),
            alarms: Alarms::default(),
            queue_memory: Arc::new(QueueMemory::new(options.queue_bytes_max)),
            options,
            log,
            store,
            caches,
            metrics: BatchMetrics::new(),
            under_way: UnderWay::default(),
            large: Arc::new(Semaphore::new(STATES_BYTES_MAX >> 10)),
            queued: AtomicUsize::new(0),
            waits_for_rules: Default::default(),
            transactions: Default::default(),
            fire_expiry: Default::default(),
            job_filters,
            failures: Failures::default(),
            closing: CancellationToken::new(),
            workers: TaskTracker::new(),
        };
        // Cached responses are valid only while the log is watched for rollbacks.
        let (log, closing) = (shared.log.clone(), shared.closing.clone());
        task::spawn_tracked(&shared.workers, async move {
            closing.run_until_cancelled(Component::RollbackCheck.run(|| log.watch())).await;
        });
        let shared = Arc::new(shared);
        let registry = Arc::new(Registry::new(shared.clone()));
        shared.connect_expiry(&registry);
        let bundles = Arc::new(BundleContext::new(shared.clone(), registry.clone()));
        let scheduler = Arc::downgrade(&bundles);
        shared.transactions.get_or_init(|| {
            Box::new(move |entity_type, envelope| match scheduler.upgrade() {
                Some(scheduler) => scheduler.adopt_transaction(entity_type, envelope),
                None => envelope.respond(Err(CommandError::ShuttingDown)),
            })
        });
        let partitions = Partitions(Arc::new(Opaque::new(Inner {
            bundles,
            shared,
            registry,
            lacks_code_since: Default::default(),
        })));
        partitions.replace_handlers(handlers);
        partitions
    }

    pub(crate) fn filter_compiler(&self) -> Option<CompileFilter> {
        self.0.shared.filter_compiler()
    }

    /// The size limits of a transaction.
    pub(crate) fn limits(&self) -> Limits {
        self.0.shared.limits()
    }

    /// What has failed on this node recently.
    pub fn failures(&self) -> &Failures {
        &self.0.shared.failures
    }

    /// Queues a command for its partition. Commands for one entity run in the order in which these
    /// calls return, except transactions, which have no order.
    pub async fn submit(
        &self,
        entity_type: &EntityType,
        command: Command,
        when_full: WhenFull,
    ) -> Result<Pending, CommandError> {
        self.submit_traced(entity_type, command, when_full, self.timeout(), None, None).await
    }

    /// Like [`Partitions::submit`], with a custom `timeout`, a guard that is held until the command
    /// completes, and spans if the command is `sampled`.
    pub(crate) async fn submit_traced(
        &self,
        entity_type: &EntityType,
        command: Command,
        when_full: WhenFull,
        timeout: Duration,
        kept: HeldUntilResponse,
        sampled: Option<Sampled>,
    ) -> Result<Pending, CommandError> {
        if when_full == WhenFull::Refuse {
            return self.try_submit_traced(entity_type, command, when_full, timeout, kept, sampled);
        }
        let class = Class::of(&command, when_full);
        if self.is_transaction(entity_type, &command.name) {
            let deadline = Deadline::new(timeout, class, &self.0.bundles.progress);
            let room = async {
                while !self.0.bundles.has_room(entity_type, &command) {
                    tokio::time::sleep(ROOM_POLL_INTERVAL).await;
                }
            };
            let room = deadline.run(Duration::ZERO, room).await;
            room.ok_or(CommandError::Overloaded(Overload::QueueFull))?;
            return self.submit_transaction(entity_type, command, class, deadline, kept, sampled);
        }
        let queue = self.queue_for_commands(entity_type, &command.entity_id)?;
        let deadline = Deadline::new(timeout, class, &queue.progress);
        let waits = queue.waits_for_storage.clone();
        let (mut envelope, pending) = queue::command(command, deadline, waits, kept);
        let room = async {
            loop {
                match self.admit(&queue, &envelope, class) {
                    Ok(place) => return (place, queue.requests.reserve().await),
                    Err(_) => tokio::time::sleep(ROOM_POLL_INTERVAL).await,
                }
            }
        };
        let room = envelope.deadline.run(Duration::ZERO, room).await;
        let (place, permit) = room.ok_or(CommandError::Overloaded(Overload::QueueFull))?;
        envelope.place = Some(place);
        self.trace(&mut envelope, entity_type, sampled);
        self.enter(&queue, permit, Request::Command(envelope))?;
        Ok(pending)
    }

    /// Like [`Partitions::submit_traced`], but leaves waiting for room to the caller.
    pub(crate) fn try_submit_traced(
        &self,
        entity_type: &EntityType,
        command: Command,
        when_full: WhenFull,
        timeout: Duration,
        kept: HeldUntilResponse,
        sampled: Option<Sampled>,
    ) -> Result<Pending, CommandError> {
        let class = Class::of(&command, when_full);
        if self.is_transaction(entity_type, &command.name) {
            let deadline = Deadline::new(timeout, class, &self.0.bundles.progress);
            return self.submit_transaction(entity_type, command, class, deadline, kept, sampled);
        }
        let queue = self.queue_for_commands(entity_type, &command.entity_id)?;
        let deadline = Deadline::new(timeout, class, &queue.progress);
        let waits = queue.waits_for_storage.clone();
        let (mut envelope, pending) = queue::command(command, deadline, waits, kept);
        let place = self.admit(&queue, &envelope, class).map_err(CommandError::Overloaded)?;
        let permit = match queue.requests.try_reserve() {
            Err(mpsc::error::TrySendError::Full(())) => {
                return Err(CommandError::Overloaded(place.refuse()));
            }
            permit => permit.map_err(|_| mpsc::error::SendError(())),
        };
        envelope.place = Some(place);
        self.trace(&mut envelope, entity_type, sampled);
        self.enter(&queue, permit, Request::Command(envelope))?;
        Ok(pending)
    }

    fn submit_transaction(
        &self,
        entity_type: &EntityType,
        command: Command,
        class: Class,
        deadline: Deadline,
        kept: HeldUntilResponse,
        sampled: Option<Sampled>,
    ) -> Result<Pending, CommandError> {
        let (mut envelope, pending) = queue::command(command, deadline, Arc::default(), kept);
        self.trace(&mut envelope, entity_type, sampled);
        self.0.bundles.submit_transaction(entity_type.clone(), envelope, class)?;
        Ok(pending)
    }

    fn admit(&self, queue: &Queue, envelope: &Envelope, class: Class) -> Result<Place, Overload> {
        let Options { timeout, batch_rows_max, .. } = self.0.shared.options;
        let handlers = queue.handlers.load();
        let in_time = handlers.as_ref().map(|it| it.commands_within(wait_target(timeout)));
        queue.load.admit(Arrival {
            shard: queue.shard,
            bytes: envelope.command.documents_len(),
            deadline: (class == Class::Single).then(|| envelope.deadline.at()),
            crowded_from: in_time.unwrap_or(usize::MAX).min(batch_rows_max),
        })
    }

    /// Whether a command is a transaction under the active handlers.
    pub fn is_transaction(&self, entity_type: &EntityType, command: &CommandName) -> bool {
        self.0
            .registry
            .handlers
            .load()
            .get(entity_type)
            .is_some_and(|it| it.uses(command).is_some())
    }

    /// The shard whose owner should run a command: that of its entity or, for a transaction, the
    /// one at which its family is gathered. A transaction must keep the token until it completes.
    pub(crate) async fn shard_for(
        &self,
        entity_type: &EntityType,
        command: &Command,
    ) -> (ShardId, Option<TaskTrackerToken>) {
        let own = self.log().shards().shard_of(&command.entity_id);
        if !self.is_transaction(entity_type, &command.name) {
            return (own, None);
        }
        let (gathered, token) =
            self.gathering().route(self.0.registry.family_of(entity_type)).await;
        (gathered.unwrap_or(own), Some(token))
    }

    pub(crate) fn gathering(&self) -> &Gathering {
        &self.0.bundles.gathering
    }

    /// Reads those of the entities that are cached in the active schema version, up to a total
    /// size. The caller must read the others from the log.
    pub async fn read_cached(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        bytes_max: usize,
    ) -> Result<Vec<CachedDocument>, StoreError> {
        let shape = self.handlers().get(entity_type).map_or(0, |code| code.description().shape);
        self.0.shared.read_cached(entity_type, ids, shape, bytes_max).await
    }

    /// Like [`Log::entities`], and caches the states for [`Partitions::read_cached`].
    pub(crate) async fn read_and_cache(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        bytes_max: usize,
    ) -> Result<Vec<Option<StoredEvent>>, StoreError> {
        Box::pin(self.0.shared.read_and_cache(entity_type, ids, bytes_max)).await
    }

    /// Whether the documents of a type can expire under the active handlers.
    pub fn has_expiry(&self, entity_type: &EntityType) -> bool {
        self.0.registry.handlers.load().get(entity_type).is_some_and(|it| it.lifetime().expires)
    }

    /// Deletes those of the documents whose time has passed, unless their deletion is held. Returns
    /// the ids of all whose time has passed, which the caller must read again.
    pub async fn expire_overdue(
        &self,
        entity_type: &EntityType,
        documents: Vec<LoadedEntity>,
    ) -> Result<Vec<EntityId>, StoreError> {
        let Some(code) = self.handlers().get(entity_type).cloned() else { return Ok(Vec::new()) };
        Box::pin(self.0.shared.expire_overdue(&self.0.registry, &*code, documents)).await
    }

    /// The cached state of an entity, if it is the one after this event.
    pub(crate) fn cached_state(
        &self,
        entity_type: &EntityType,
        event: &Head,
        committed_at: i64,
    ) -> Option<Json> {
        self.0.shared.cached_state(entity_type, event, committed_at)
    }

    /// Begins to pass states to the batches of this node.
    pub(crate) fn handoff(&self) -> Handoff<'_> {
        Handoff::new(&self.0.shared.offered, self.log())
    }

    /// Attaches a trace to a sampled command. Called only once it has a queue slot, because a full
    /// queue may be retried many times.
    fn trace(&self, envelope: &mut Envelope, entity_type: &EntityType, sampled: Option<Sampled>) {
        if let Some(sampled) = sampled {
            let (handlers, waited) =
                (self.0.registry.handlers_of(entity_type), envelope.queued_at.elapsed());
            let (command, handlers) = (&envelope.command, handlers.as_deref());
            envelope.trace =
                Some(Trace::of_command(sampled, entity_type, command, handlers, waited));
        }
    }

    /// Sends a request into its reserved slot. It is counted first, because the worker may subtract
    /// it immediately.
    fn enter(
        &self,
        queue: &Queue,
        permit: Result<mpsc::Permit<'_, Request>, mpsc::error::SendError<()>>,
        request: Request,
    ) -> Result<(), CommandError> {
        let permit = permit.map_err(|_| CommandError::ShuttingDown)?;
        queue.send(&self.0.shared, permit, request);
        Ok(())
    }

    /// Runs a bundle with the configured timeout.
    #[cfg(test)]
    pub(crate) async fn run_bundle(&self, commands: Vec<Bundled>) -> BundleResult {
        self.run_bundle_traced(commands, self.bundle_timeout(), None).await
    }

    /// Runs a bundle on this node, whichever nodes own its entities. No entity may get the same
    /// command id twice. An attempt that has started continues if the caller stops waiting.
    pub(crate) async fn run_bundle_traced(
        &self,
        commands: Vec<Bundled>,
        timeout: Duration,
        sampled: Option<Sampled>,
    ) -> BundleResult {
        self.0.bundles.submit(commands, timeout, sampled).await
    }

    /// Looks up a command's recorded response, after all commands already queued on this node.
    /// Returns `None` if the command was never recorded.
    pub(crate) async fn look_up(&self, entity: &EntityKey, command_id: &CommandId) -> LookupResult {
        self.look_up_until(entity, command_id, Instant::now() + self.timeout()).await
    }

    /// Like [`Partitions::look_up`], but gives up at `deadline` if that is sooner.
    pub(crate) async fn look_up_until(
        &self,
        entity: &EntityKey,
        command_id: &CommandId,
        deadline: Instant,
    ) -> LookupResult {
        let timeout = self.timeout().min(deadline.saturating_duration_since(Instant::now()));
        let queue = self.queue(&entity.entity_type, &entity.entity_id)?;
        let (request, found) = queue::look_up(entity.entity_id.clone(), command_id.clone());
        let query = async {
            self.enter(&queue, queue.requests.reserve().await, request)?;
            found.await.map_err(|_| CommandError::ShuttingDown)?
        };
        tokio::time::timeout(timeout, query).await.unwrap_or(Err(CommandError::OutcomeUnknown))
    }

    /// The active handlers.
    pub fn handlers(&self) -> Arc<HandlerSet> {
        self.0.registry.handlers.load_full()
    }

    /// Activates new handlers from the next batch on. Their tables must already exist.
    pub(crate) fn replace_handlers(&self, handlers: HandlerSet) {
        self.0.registry.replace_handlers(handlers, None);
    }

    /// Like [`Partitions::replace_handlers`], for the handlers of a release. They can write only
    /// while it is active.
    pub(crate) fn serve_release(&self, handlers: HandlerSet, release: ReleaseId) {
        self.0.registry.replace_handlers(handlers, Some(release));
    }

    /// The release of the active handlers, or `None` if they are the node's own.
    pub fn release(&self) -> Option<ReleaseId> {
        *self.0.registry.release.lock()
    }

    /// Waits until a type's handlers match its rules as known to this node, and returns them.
    /// Returns `None` if the type has no code.
    pub async fn handlers_by_rules(
        &self,
        entity_type: &EntityType,
    ) -> Result<Option<Arc<dyn Handlers>>, Outage> {
        let active = || self.0.registry.handlers_of(entity_type);
        let found = self.0.shared.wait_for_rules(active, Instant::now() + self.timeout()).await?;
        Ok(found.map(|found| found.handlers.clone()))
    }

    /// Returns whether some type has been unable to accept commands, because its code does not
    /// match its rules or the active release, for longer than it takes to load that code.
    pub fn check_code(&self) -> bool {
        let lacks_code = self.handlers().iter().any(|(entity_type, handlers)| {
            let rules = self.log().rules(entity_type);
            !handlers.is_retired() && !is_active(&**handlers, &rules, self.release().is_some())
        });
        let lacks_code = lacks_code || self.release() != self.log().catalog().release.id;
        let mut since = self.0.lacks_code_since.lock();
        *since = lacks_code.then(|| since.unwrap_or_else(Instant::now));
        since.is_some_and(|since| since.elapsed() > LOADING_MAX)
    }

    /// Completes when commands are waiting for a change of rules or for matching handlers.
    pub(crate) async fn waits_for_rules(&self) {
        self.0.shared.waits_for_rules.notified().await;
    }

    /// Signals for tasks that this node has committed and that are due soon.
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

    /// The command timeout.
    pub fn timeout(&self) -> Duration {
        self.0.shared.options.timeout
    }

    /// The bundle timeout.
    pub(crate) fn bundle_timeout(&self) -> Duration {
        self.0.shared.options.bundle_timeout
    }

    /// Frees the cache entries that the archive or retention has made useless.
    pub fn evict_outdated(&self) {
        self.0.shared.caches.evict_outdated(&self.log().catalog(), self.log().shards());
    }

    /// Evicts the cached entities of shards that have moved to other nodes. This only frees memory.
    pub fn forget(&self, is_lost: impl Fn(ShardId) -> bool) {
        let shards = self.0.shared.log.shards();
        self.0.shared.caches.forget(|entity_id| is_lost(shards.shard_of(entity_id)));
    }

    /// The age of this node's oldest append in flight, or zero if there is none.
    pub fn oldest_append(&self) -> Duration {
        self.0.shared.under_way.oldest()
    }

    /// Commands waiting in all queues.
    pub fn queue_depth(&self) -> usize {
        self.0.shared.queued.load(Ordering::Relaxed) + self.0.bundles.queue_depth()
    }

    /// The size of the commands that are waiting or running.
    pub fn queue_bytes(&self) -> usize {
        self.0.shared.queue_memory.used()
    }

    /// How many commands background work may have in flight without filling a queue.
    pub(crate) fn spare_places(&self) -> usize {
        self.0.shared.options.queue_max.div_ceil(2).max(1)
    }

    /// The length of the longest queue.
    pub fn longest_queue(&self) -> usize {
        self.0.registry.longest_queue()
    }

    /// Stops accepting commands and waits until all accepted ones have completed.
    pub async fn shut_down(&self) {
        self.0.shared.closing.cancel();
        self.0.shared.workers.close();
        self.0.shared.workers.wait().await;
    }

    /// The queue of an entity's partition. Starts its worker if necessary.
    fn queue(
        &self,
        entity_type: &EntityType,
        entity_id: &EntityId,
    ) -> Result<Arc<Queue>, CommandError> {
        let shard = self.0.shared.log.shards().shard_of(entity_id);
        self.0.registry.queue(entity_type, shard)
    }

    /// Like `queue`, but fails for retired types, which accept no commands.
    fn queue_for_commands(
        &self,
        entity_type: &EntityType,
        entity_id: &EntityId,
    ) -> Result<Arc<Queue>, CommandError> {
        if self
            .0
            .registry
            .handlers
            .load()
            .get(entity_type)
            .is_some_and(|handlers| handlers.is_retired())
        {
            return Err(CommandError::UnknownEntityType);
        }
        self.queue(entity_type, entity_id)
    }
}
