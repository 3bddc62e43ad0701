//! The views of a node: their dependencies, their shared state, and their current generations.

use super::catalog::{Catalog, Generation};
use super::code::migrations::Migrations;
use super::code::module::Module;
use super::definition::{DATABASE, Definition};
use super::owners::{Owners, ProgressRequest};
use super::query::scan::Budget;
use super::query::slots::{QuerySlot, QuerySlots, Reads};
use super::query::warning::Warning;
use super::sink::database::Database;
use super::sink::{Sink, SinkError, SinkFactory};
use super::turns::Turns;
use super::update_task::UpdateTask;
use crate::query::changed_rows::Watcher;
use crate::query::select::Select;
use crate::query::warnings_of_view::{Flaws, Subject};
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
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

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
    /// The most rows that a scan reads.
    pub scan_max: usize,
    /// The most queries that run concurrently.
    pub queries_max: usize,
    /// How often the log is polled, at least, once there are views.
    pub poll: Duration,
}

/// The views of a node. Clones share the same state.
#[derive(Clone)]
pub struct Views(pub(super) Arc<Opaque<Inner>>);

pub(crate) struct Inner {
    pub parts: Parts,
    pub catalog: Catalog,
    pub migrations: Arc<Migrations>,
    /// The views that this node has code for.
    pub modules: ArcSwap<Modules>,
    /// The views whose code an operator has asked for, until it has a generation.
    pub requested: Mutex<HashSet<EntityType>>,
    /// The views whose newest generation has other code than this node, with its version.
    pub superseded: Mutex<HashMap<EntityType, String>>,
    /// The views that readers see.
    pub live: ArcSwap<BTreeMap<EntityType, Arc<LiveView>>>,
    /// The views that cannot be served, with the reasons.
    pub unavailable: ArcSwap<BTreeMap<EntityType, String>>,
    /// By view and generation.
    pub update_tasks: Mutex<HashMap<(EntityType, u32), UpdateTask>>,
    /// The view of each task that has not ended. A task that is stopped still saves its offsets.
    pub running: watch::Sender<Vec<EntityType>>,
    /// For each view, how many consecutive times its owner failed to confirm that it updates it.
    pub without_updater: Mutex<HashMap<EntityType, u32>>,
    /// Sync views that have timed out, and until when commands do not wait for them.
    pub slow: Mutex<HashMap<EntityType, Instant>>,
    /// Limits concurrent queries, which may read many rows, to leave connections for commands.
    pub queries: QuerySlots,
    pub flaws: Flaws,
    /// The generated views that are known to be filled, each with the sink of that generation.
    pub filled: Mutex<HashMap<EntityType, Weak<dyn Sink>>>,
    /// The generation of this node's code, for the views in which that is the newest one.
    pub own_generations: Mutex<HashMap<EntityType, u32>>,
    /// The live queries of each view that has any.
    pub watchers: Mutex<HashMap<EntityType, Vec<Watcher>>>,
    pub turns: Turns,
    /// Shared by the updaters, which evict cached events after an erasure.
    pub cached_under: Arc<AtomicU64>,
    /// The views whose current generation is to be published again.
    pub republish: Mutex<HashSet<EntityType>>,
    /// Whether all update tasks are to be restarted.
    pub restarts: AtomicBool,
    /// Triggers an immediate reload of the generations.
    pub refresh_now: Notify,
    /// Counts the reloads.
    pub refreshes: watch::Sender<u64>,
    pub stop: CancellationToken,
    pub tasks: TaskTracker,
}

/// The code that a node has for its views.
#[derive(Default)]
pub(crate) struct Modules {
    pub by_name: BTreeMap<EntityType, Arc<Module>>,
    /// The release that it belongs to.
    pub release: Option<ReleaseId>,
    /// Identifies the file of each view. A view in Rust has none.
    pub files: BTreeMap<EntityType, HandlerVersion>,
    /// Whether the generations were reloaded since it arrived.
    pub is_refreshed: AtomicBool,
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
        ProgressRequest { view: self.name.clone(), generation: self.generation, places, wait_ms }
    }
}

impl Views {
    pub(crate) fn sink(
        &self,
        view: &EntityType,
        generation: &Generation,
    ) -> Result<Arc<dyn Sink>, SinkError> {
        let Generation { number, definition, .. } = generation;
        match self.0.parts.sinks.get(&definition.sink) {
            Some(factory) => Ok(factory.sink(view, *number, definition.clone())),
            None if definition.sink == DATABASE => {
                let store = self.0.parts.store.clone();
                Ok(Arc::new(Database::new(store, view, *number, definition.clone())))
            }
            None => Err(SinkError::new(format!(
                "the configuration of this node has no sink {:?}",
                definition.sink
            ))),
        }
    }

    pub(crate) fn update_tasks(&self) -> MutexGuard<'_, HashMap<(EntityType, u32), UpdateTask>> {
        self.0.update_tasks.lock()
    }

    /// All views, by name.
    pub fn live(&self) -> Arc<BTreeMap<EntityType, Arc<LiveView>>> {
        self.0.live.load_full()
    }

    /// The budget of one query.
    pub fn budget(&self) -> Budget {
        let partitions = Some(self.0.parts.partitions.clone());
        Budget::new(self.0.parts.scan_max.max(1), partitions)
    }

    /// The warnings of a caller's queries that do not depend on the rows that they read. Unless
    /// `is_fresh` is set, they may be a moment older than the results.
    pub async fn warnings(
        &self,
        view: &LiveView,
        selects: &[&Select],
        is_fresh: bool,
    ) -> Result<Vec<Warning>, SinkError> {
        let (store, catalog) = (&*self.0.parts.store, self.0.parts.partitions.log().catalog());
        let generation = (view.name.clone(), view.generation);
        let journal = self.update_tasks().get(&generation).map(|task| task.journal.clone());
        let (name, sink, journal) = (&view.name, &view.sink, journal.as_deref());
        let subject = Subject { name, sink, store, rules: &catalog.rules, journal };
        self.0.flaws.warnings(&subject, selects, is_fresh).await
    }

    /// Waits for a query slot. Returns `None` on timeout.
    pub async fn query_slot(&self, reads: Reads) -> Option<QuerySlot<'_>> {
        self.0.queries.take(reads).await
    }
}
