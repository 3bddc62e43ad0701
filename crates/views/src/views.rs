//! The views of a node: their dependencies, their shared state, and their current generations.

use super::catalog::{Catalog, Generation, Shapes};
use super::code::migrations::Migrations;
use super::code::module::Module;
use super::definition::{DATABASE, Definition};
use super::owners::{Owners, ProgressRequest, ProgressSubject};
use super::query::scan::{Budget, ScanLimits};
use super::query::slots::{QuerySlot, QuerySlots, Reads};
use super::sink::database::Database;
use super::sink::{Sink, SinkError, SinkFactory};
use super::turns::Turns;
use super::update_task::UpdateTask;
use crate::query::changed_rows::Watcher;
use crate::readiness::Readiness;
use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use quokka_core::{EntityType, HandlerVersion, Partition};
use quokka_engine::partition::Partitions;
use quokka_handler::js;
use quokka_platform::opaque::Opaque;
use quokka_storage::log::Tail;
use quokka_storage::store::Store;
use quokka_storage::store::code::releases::ReleaseId;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tokio::sync::{Notify, OnceCell, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The time within which every node reads a generation that has become current.
pub(crate) const SWITCHED_WITHIN: Duration = Duration::from_secs(2);

/// The configured sinks, by the names that views use.
pub type Sinks = BTreeMap<String, Arc<dyn SinkFactory>>;

/// The dependencies of views.
pub struct Parts {
    /// Stores generations, dead letters and rows.
    pub store: Arc<dyn Store>,
    /// Where the newest events come from.
    pub tail: Arc<Tail>,
    /// Provides the code that migrates states to the newest schema version.
    pub partitions: Partitions,
    /// Which node updates which view.
    pub owners: Arc<dyn Owners>,
    /// The sinks other than the database, by name.
    pub sinks: Sinks,
    /// Options for running view modules that other nodes have stored.
    pub js: js::Options,
    /// How much a scan may read.
    pub scan_limits: ScanLimits,
    /// The most queries that run concurrently.
    pub queries_max: usize,
    /// How often the log is polled, at least, once there are views.
    pub poll: Duration,
}

/// The views of a node. Clones share the same state.
#[derive(Clone)]
pub struct Views(pub(super) Arc<Opaque<Inner>>);

pub(crate) struct Inner {
    pub(crate) parts: Parts,
    pub(crate) catalog: Catalog,
    pub(crate) migrations: Arc<Migrations>,
    /// The views that this node has code for.
    pub(crate) modules: ArcSwap<Modules>,
    /// The views whose code an operator has asked for, until it has a generation.
    pub(crate) requested: Mutex<HashSet<EntityType>>,
    /// The views whose newest generation has other code than this node, with its version.
    pub(crate) superseded: Mutex<HashMap<EntityType, String>>,
    /// The views that readers see.
    pub(crate) live: ArcSwap<BTreeMap<EntityType, Arc<LiveView>>>,
    /// The views that cannot be served, with the reasons.
    pub(crate) unavailable: ArcSwap<BTreeMap<EntityType, String>>,
    /// By view and generation.
    pub(crate) update_tasks: Mutex<HashMap<(EntityType, u32), UpdateTask>>,
    /// The view of each task that has not ended. A task that is stopped still saves its offsets.
    pub(crate) running: watch::Sender<Vec<EntityType>>,
    /// For each view, how many consecutive times its owner failed to confirm that it updates it.
    pub(crate) without_updater: Mutex<HashMap<EntityType, u32>>,
    /// Sync views that have timed out, and until when commands do not wait for them.
    pub(crate) slow: Mutex<HashMap<EntityType, Instant>>,
    /// Limits concurrent queries, which may read many rows, to leave connections for commands.
    pub(crate) queries: QuerySlots,
    /// The generation of this node's code, for the views in which that is the newest one.
    pub(crate) own_generations: Mutex<HashMap<EntityType, u32>>,
    /// The live queries of each view that has any.
    pub(crate) watchers: Mutex<HashMap<EntityType, Vec<Watcher>>>,
    pub(crate) turns: Turns,
    /// Shared by the updaters, which evict cached events after an erasure.
    pub(crate) cached_under: Arc<AtomicU64>,
    /// The views whose current generation is to be published again.
    pub(crate) republish: Mutex<HashSet<EntityType>>,
    /// Held while an SQL view is published.
    pub(crate) publishing: tokio::sync::Mutex<()>,
    /// When an open snapshot first kept each view from being dropped.
    pub(crate) delayed_drops: Mutex<HashMap<EntityType, Instant>>,
    /// Set once this process has dropped the source indexes without a generation.
    pub(crate) orphans_dropped: OnceCell<()>,
    /// Whether all update tasks are to be restarted.
    pub(crate) restarts: AtomicBool,
    /// Triggers an immediate reload of the generations.
    pub(crate) refresh_now: Notify,
    /// Counts the reloads.
    pub(crate) refreshes: watch::Sender<u64>,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

/// The code that a node has for its views.
#[derive(Default)]
pub(crate) struct Modules {
    pub(crate) by_name: BTreeMap<EntityType, Arc<Module>>,
    /// The release that it belongs to.
    pub(crate) release: Option<ReleaseId>,
    /// Identifies the file of each view. A view in Rust has none.
    pub(crate) files: BTreeMap<EntityType, HandlerVersion>,
    /// Whether the generations were reloaded since it arrived.
    pub(crate) is_refreshed: AtomicBool,
}

/// A view as its readers see it.
pub struct LiveView {
    /// The view's name.
    pub name: EntityType,
    /// Which of its generations readers see.
    pub generation: u32,
    /// The definition of that generation.
    pub definition: Arc<Definition>,
    /// The sink that stores its rows.
    pub sink: Arc<dyn Sink>,
    /// Why its updates have stopped, or `None` while they run.
    pub reason: Option<String>,
    /// The generation that will replace it.
    pub building: Option<Generation>,
    /// As [`Generation::shapes`].
    pub shapes: Option<Shapes>,
    /// What this node knows about the rows of that generation.
    pub readiness: Arc<Readiness>,
}

impl LiveView {
    /// Whether both have the same rows. A view that is dropped and declared again starts its
    /// generations from the beginning, so their numbers alone do not tell.
    pub fn is_same_generation(&self, other: &LiveView) -> bool {
        self.generation == other.generation && self.definition == other.definition
    }

    /// Why this generation, or its replacement, has stopped.
    pub(crate) fn stopped_reason(&self) -> Option<&str> {
        self.reason.as_deref().or_else(|| self.building.as_ref()?.reason.as_deref())
    }

    /// Those of the positions that are in its source types.
    pub(crate) fn own_positions<'w>(
        &self,
        positions: &'w [(Partition, u64)],
    ) -> impl Iterator<Item = &'w (Partition, u64)> {
        positions.iter().filter(|(partition, _)| self.definition.is_from(&partition.entity_type))
    }

    /// Builds the request that asks the owner whether it applies these events before the deadline.
    pub(crate) fn progress_request(
        &self,
        wanted: &[(Partition, u64)],
        until: Instant,
    ) -> ProgressRequest {
        let own = self.own_positions(wanted);
        let places = own.map(|(of, at)| (of.entity_type.clone(), of.shard.0, *at)).collect();
        let wait_ms = until.saturating_duration_since(Instant::now()).as_millis() as u64;
        let subject = ProgressSubject::Generation(self.generation);
        ProgressRequest { view: self.name.clone(), subject, places, wait_ms, server_id: None }
    }
}

impl Views {
    pub(crate) fn sink(
        &self,
        view: &EntityType,
        generation: &Generation,
    ) -> Result<Arc<dyn Sink>, SinkError> {
        let Generation { number, definition, .. } = generation;
        let mut definition = definition.clone();
        if !self.is_lean() {
            Arc::make_mut(&mut definition).has_long_origins = true;
        }
        match self.0.parts.sinks.get(&definition.sink) {
            Some(factory) => Ok(factory.sink(view, *number, definition)),
            None if definition.sink == DATABASE => {
                let store = self.0.parts.store.clone();
                Ok(Arc::new(Database::new(store, view, *number, definition)))
            }
            None => Err(SinkError::new(format!(
                "the configuration of this node has no sink {:?}",
                definition.sink
            ))),
        }
    }

    /// Whether the database is known to have table format 9.
    pub(crate) fn is_lean(&self) -> bool {
        self.0.parts.partitions.log().catalog().is_lean()
    }

    pub(crate) fn update_tasks(&self) -> MutexGuard<'_, HashMap<(EntityType, u32), UpdateTask>> {
        self.0.update_tasks.lock()
    }

    /// All views, by name.
    pub fn live(&self) -> Arc<BTreeMap<EntityType, Arc<LiveView>>> {
        self.0.live.load_full()
    }

    /// The budget of one query, which holds this slot.
    pub fn budget(&self, slot: Option<&QuerySlot>) -> Budget {
        let partitions = Some(self.0.parts.partitions.clone());
        Budget::new(self.0.parts.scan_limits, partitions, slot.cloned())
    }

    /// Waits for a query slot. Returns `None` on timeout.
    pub async fn query_slot(&self, reads: Reads) -> Option<QuerySlot> {
        self.0.queries.take(reads).await
    }
}
