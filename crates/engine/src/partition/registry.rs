//! The active handlers of each entity type and the queues of its partitions. The worker of a
//! partition starts when its queue is first needed.

use super::admission::Load;
use super::batch::worker::Worker;
use super::command::CommandError;
use super::commit::turns::Turn;
use super::deadline::Progress;
use super::handlers::ActiveHandlers;
use super::queue::{Arrivals, Request, WaitsForStorage};
use super::shared::{PartitionContext, Shared};
use arc_swap::{ArcSwap, ArcSwapOption};
use quokka_core::transaction::Uses;
use quokka_core::{CommandName, EntityType, Partition, ShardId};
use quokka_handler::{HandlerSet, Targets, uses_graph};
use quokka_platform::task;
use quokka_storage::store::code::releases::ReleaseId;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use tokio::sync::{Mutex, mpsc};

pub(super) struct Registry {
    shared: Arc<Shared>,
    pub(crate) handlers: ArcSwap<HandlerSet>,
    /// The release of `handlers`.
    pub(crate) release: parking_lot::Mutex<Option<ReleaseId>>,
    types: ArcSwap<BTreeMap<EntityType, Arc<TypeQueues>>>,
    families: ArcSwap<BTreeMap<EntityType, EntityType>>,
}

/// One entity type's queues and the active handlers for it.
struct TypeQueues {
    entity_type: EntityType,
    handlers: Arc<ArcSwapOption<ActiveHandlers>>,
    queues: Box<[OnceLock<Arc<Queue>>]>,
    load: Arc<Load>,
    /// The bundles and transactions whose first command is of this type.
    load_of_bundles: Arc<Load>,
}

/// The callers' end of a queue.
pub(super) struct Queue {
    pub(crate) requests: mpsc::Sender<Request>,
    pub(crate) arrivals: Arc<Arrivals>,
    pub(crate) waits_for_storage: Arc<WaitsForStorage>,
    pub(crate) progress: Progress,
    pub(crate) shard: ShardId,
    /// Those of the partition's type.
    pub(crate) load: Arc<Load>,
    pub(crate) handlers: Arc<ArcSwapOption<ActiveHandlers>>,
    turn: Arc<Mutex<Turn>>,
}

impl Queue {
    /// Sends a request with a permit of this queue, and counts it.
    pub(super) fn send(
        &self,
        shared: &Shared,
        permit: mpsc::Permit<'_, Request>,
        request: Request,
    ) {
        shared.queued.fetch_add(1, Ordering::Relaxed);
        permit.send(request);
        self.arrivals.note(&self.requests);
    }
}

impl Registry {
    pub(super) fn new(shared: Arc<Shared>) -> Registry {
        Registry {
            shared,
            handlers: ArcSwap::default(),
            release: Default::default(),
            types: ArcSwap::default(),
            families: ArcSwap::default(),
        }
    }

    pub(super) fn replace_handlers(&self, handlers: HandlerSet, release: Option<ReleaseId>) {
        let shards = usize::from(self.shared.log.shards().get());
        let mut types = BTreeMap::clone(&self.types.load());
        let compile = self.shared.filter_compiler();
        let targets = Arc::new(Targets::new(&handlers).with_filters(compile));
        let active = |found| Arc::new(ActiveHandlers::new(found, &targets, release));
        for (entity_type, queues) in &types {
            // A removed type keeps its queues, so that it reuses its workers if it returns.
            queues.handlers.store(handlers.get(entity_type).map(active));
        }
        for (entity_type, found) in &handlers {
            types.entry(entity_type.clone()).or_insert_with(|| {
                Arc::new(TypeQueues {
                    entity_type: entity_type.clone(),
                    handlers: Arc::new(ArcSwapOption::new(Some(active(found)))),
                    queues: (0..shards).map(|_| OnceLock::new()).collect(),
                    load: self.new_load(entity_type),
                    load_of_bundles: self.new_load(entity_type),
                })
            });
        }
        self.types.store(Arc::new(types));
        self.families.store(Arc::new(uses_graph::families(&handlers)));
        self.handlers.store(Arc::new(handlers));
        *self.release.lock() = release;
    }

    fn new_load(&self, entity_type: &EntityType) -> Arc<Load> {
        let Shared { log, options, queue_memory, .. } = &*self.shared;
        Load::new(entity_type, log.shards(), options.timeout, queue_memory.clone())
    }

    /// `None` for an unknown type.
    pub(super) fn load_of_bundles(&self, entity_type: &EntityType) -> Option<Arc<Load>> {
        Some(self.types.load().get(entity_type)?.load_of_bundles.clone())
    }

    /// Everything that a command uses under the active handlers.
    pub(super) fn reach(&self, entity_type: &EntityType, command: &CommandName) -> Uses {
        uses_graph::reach(&self.handlers.load(), entity_type, command)
    }

    /// See [`uses_graph::families`].
    pub(super) fn family_of(&self, entity_type: &EntityType) -> EntityType {
        self.families.load().get(entity_type).unwrap_or(entity_type).clone()
    }

    pub(super) fn longest_queue(&self) -> usize {
        let types = self.types.load();
        let queues = types.values().flat_map(|queues| &queues.queues).filter_map(OnceLock::get);
        let length = |queue: &Arc<Queue>| queue.requests.max_capacity() - queue.requests.capacity();
        queues.map(length).max().unwrap_or(0)
    }

    pub(super) fn queue(
        &self,
        entity_type: &EntityType,
        shard: ShardId,
    ) -> Result<Arc<Queue>, CommandError> {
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

    fn queue_of<'q>(&self, queues: &'q TypeQueues, shard: ShardId) -> &'q Arc<Queue> {
        queues.queues[usize::from(shard.0)].get_or_init(|| Arc::new(self.start(queues, shard)))
    }

    /// The lock that a writer holds while it appends to the partition. `None` for an unknown type.
    pub(super) fn turn_of(&self, partition: &Partition) -> Option<Arc<Mutex<Turn>>> {
        let types = self.types.load();
        Some(self.queue_of(types.get(&partition.entity_type)?, partition.shard).turn.clone())
    }

    /// The active handlers for an entity type.
    pub(super) fn handlers_of(&self, entity_type: &EntityType) -> Option<Arc<ActiveHandlers>> {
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
        let (arrivals, waits_for_storage, turn): (Arc<_>, Arc<_>, Arc<_>) = Default::default();
        let partition = Partition { entity_type: queues.entity_type.clone(), shard };
        let progress = Progress::default();
        let context = PartitionContext {
            shared: shared.clone(),
            partition,
            handlers: queues.handlers.clone(),
            arrivals: Arc::clone(&arrivals),
            waits_for_storage: Arc::clone(&waits_for_storage),
            progress: progress.clone(),
        };
        let worker = Worker::new(Arc::new(context), requests, Arc::clone(&turn));
        task::spawn_tracked(&shared.workers, worker.run());
        Queue {
            requests: sender,
            arrivals,
            waits_for_storage,
            progress,
            shard,
            load: queues.load.clone(),
            handlers: queues.handlers.clone(),
            turn,
        }
    }
}
