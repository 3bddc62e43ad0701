//! Tracks the generations of views: which exist, which are current, and which this node updates.

use super::build;
use super::versions::Arrival;
use crate::catalog::{Catalog, Generation, GenerationStatus, newest};
use crate::code::migrations::Migrations;
use crate::code::module::Module;
use crate::definition::DATABASE;
use crate::query::slots::QuerySlots;
use crate::readiness::Readiness;
use crate::sink::SinkError;
use crate::turns::Turns;
use crate::update_task::UpdateTask;
use crate::views::{Inner, LiveView, Modules, Parts, Views};
use arc_swap::ArcSwap;
use futures_util::future::join_all;
use parking_lot::Mutex;
use quokka_core::EntityType;
use quokka_handler::HandlerSet;
use quokka_platform::opaque::Opaque;
use quokka_platform::supervisor::Component;
use quokka_platform::task;
use quokka_storage::store::{ServerPin, StoreError};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, OnceCell, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How often a node reloads the generations from the catalog.
const REFRESH_EVERY: Duration = Duration::from_secs(1);
/// The same around a migration, at which queries wait for the next generation.
const MIGRATING_EVERY: Duration = Duration::from_millis(200);
/// How long the owner of a view has to confirm that it updates the view, and after how many
/// consecutive failures other nodes take over.
const REQUEST_MAX: Duration = Duration::from_millis(500);
const UNCONFIRMED_MIN: u32 = 3;
/// How many sinks are prepared concurrently.
const PREPARED_MAX: usize = 4;

impl Views {
    /// Starts updating the views that this node owns. For the arguments, see [`Views::serve`].
    pub fn start(
        parts: Parts,
        modules: Vec<Module>,
        handlers: &HandlerSet,
        arrival: Arrival,
    ) -> Views {
        let inner = Inner {
            catalog: Catalog::new(parts.store.clone()),
            migrations: Arc::new(Migrations::new(
                parts.store.clone(),
                parts.partitions.clone(),
                parts.js.clone(),
            )),
            queries: QuerySlots::new(parts.queries_max),
            parts,
            modules: ArcSwap::default(),
            requested: Mutex::default(),
            superseded: Mutex::default(),
            live: ArcSwap::default(),
            unavailable: ArcSwap::default(),
            update_tasks: Mutex::default(),
            running: watch::Sender::default(),
            without_updater: Mutex::default(),
            slow: Mutex::default(),
            own_generations: Mutex::default(),
            watchers: Mutex::default(),
            turns: Turns::default(),
            cached_under: Arc::default(),
            republish: Mutex::default(),
            publishing: tokio::sync::Mutex::default(),
            delayed_drops: Mutex::default(),
            orphans_dropped: OnceCell::new(),
            restarts: AtomicBool::new(false),
            refresh_now: Notify::new(),
            refreshes: watch::Sender::new(0),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        };
        let views = Views(Arc::new(Opaque::new(inner)));
        views.serve(modules, handlers, arrival);
        let running = views.clone();
        task::spawn_tracked(&views.0.tasks, Component::Views.run(move || running.clone().run()));
        views
    }

    /// Restarts the updaters of this node. They recreate their SQL views, which belong to the
    /// database user who created them.
    pub fn restart(&self) {
        self.0.restarts.store(true, Ordering::Release);
        self.0.refresh_now.notify_one();
    }

    /// Waits until the views were refreshed with the newest code, but at most for `wait_max`: the
    /// database may hang, and commands do not depend on views.
    pub async fn wait_until_ready(&self, wait_max: Duration) {
        let _ = timeout(wait_max, self.until_refreshed()).await;
    }

    /// Like [`Views::wait_until_ready`], but also until the updaters of views in the database have
    /// checked their offsets, or have stopped. Queries with a token time out before that.
    pub async fn wait_until_running(&self, wait_max: Duration) {
        let running = async {
            self.until_refreshed().await;
            for view in self.live().values().filter(|view| view.definition.sink == DATABASE) {
                let key = (view.name.clone(), view.generation);
                let progress = self.update_tasks().get(&key).map(UpdateTask::progress);
                if let Some(mut progress) = progress {
                    let _ = progress.wait_for(|it| it.reached.is_some() || it.is_paused).await;
                }
            }
        };
        let _ = timeout(wait_max, running).await;
    }

    pub(super) async fn until_refreshed(&self) {
        let is_ready = |_: &u64| self.0.modules.load().is_refreshed.load(Ordering::Acquire);
        let _ = self.0.refreshes.subscribe().wait_for(is_ready).await;
    }

    /// Whether this node has code for a view, even if the view is not live yet.
    pub fn has_code(&self, view: &str) -> bool {
        self.0.modules.load().by_name.contains_key(view)
    }

    /// Waits until a newly loaded view is live, but at most for `wait_max`.
    pub async fn wait_for_view(&self, view: &str, wait_max: Duration) {
        let mut refreshes = self.0.refreshes.subscribe();
        let shown =
            async { while !self.live().contains_key(view) && refreshes.changed().await.is_ok() {} };
        let _ = timeout(wait_max, shown).await;
    }

    /// Stops all updaters, which save their offsets.
    pub async fn stop(&self) {
        self.0.stop.cancel();
        self.0.tasks.close();
        self.0.tasks.wait().await;
    }

    /// Refreshes the generations periodically.
    async fn run(self) {
        let inner = &self.0;
        let (mut is_prepared, mut is_failing, mut inserted) = (false, false, Arc::default());
        let mut pin = ServerPin::now();
        while !inner.stop.is_cancelled() {
            let restarts = inner.restarts.swap(false, Ordering::AcqRel);
            if restarts || inner.parts.store.has_server_changed(pin) {
                // Rows, offsets, generations and even tables may be lost.
                (pin, is_prepared) = (ServerPin::now(), false);
                self.update_tasks().clear();
            }
            let modules = inner.modules.load_full();
            let mut pause = REFRESH_EVERY;
            if !modules.by_name.is_empty() || !inner.live.load().is_empty() {
                // The feed and the views share one poller of the log.
                inner.parts.tail.poll_within(inner.parts.poll);
                let refreshed = async {
                    if !std::mem::replace(&mut is_prepared, true) {
                        inner.catalog.prepare().await.inspect_err(|_| is_prepared = false)?;
                    }
                    let is_inserted = if Arc::ptr_eq(&inserted, &modules) {
                        Ok(true)
                    } else {
                        self.insert_changed(&modules).await
                    };
                    if matches!(is_inserted, Ok(true)) {
                        inserted = modules.clone();
                    }
                    if self.refresh(&modules).await? {
                        pause = MIGRATING_EVERY;
                    }
                    is_inserted.map(drop)
                };
                match pin.scope(refreshed).await {
                    Ok(()) => is_failing = false,
                    Err(error) if !std::mem::replace(&mut is_failing, true) => {
                        tracing::warn!(%error, "cannot load the views; retrying")
                    }
                    Err(_) => {}
                }
            }
            modules.is_refreshed.store(true, Ordering::Release);
            inner.refreshes.send_modify(|count| *count += 1);
            tokio::select! {
                () = inner.refresh_now.notified() => {}
                () = sleep(pause) => {}
                () = inner.stop.cancelled() => {}
            }
        }
    }

    /// Reloads the generations, publishes the current ones to readers, and runs tasks for those
    /// that this node should update. Returns whether a view is about to switch to a migration.
    async fn refresh(&self, modules: &Modules) -> Result<bool, StoreError> {
        let mut generations = self.0.catalog.generations().await?;
        for (view, module) in &modules.by_name {
            let known = generations.get(view).map(Vec::as_slice).unwrap_or_default();
            if self.is_missing(modules, module, known) {
                self.insert_own(modules, module, known).await?;
            }
        }
        generations.retain(|view, _| modules.by_name.contains_key(view));
        let before = self.0.live.load_full();
        let without_updater = self.without_updater(before.values()).await;
        let is_updated_here =
            |view: &EntityType| self.0.parts.owners.is_own(view) || without_updater.contains(view);
        let mut is_changed = false;
        for (view, known) in &generations {
            is_changed |= Box::pin(self.maintain(view, known, is_updated_here(view))).await;
        }
        if is_changed {
            generations = self.0.catalog.generations().await?;
            generations.retain(|view, _| modules.by_name.contains_key(view));
        }
        let (mut live, mut unavailable) = (BTreeMap::new(), BTreeMap::new());
        let (mut to_update, mut to_show) = (Vec::new(), Vec::new());
        for (view, generations) in &generations {
            let newest_with = |status| {
                generations.iter().find(|generation: &&Generation| generation.status == status)
            };
            let Some(current) = newest_with(GenerationStatus::Current) else {
                // A failover may also have lost which generation is current.
                if let Some(newest) = newest(generations) {
                    self.0.catalog.make_current(view, newest.number).await?;
                }
                continue;
            };
            // An updater that had not noticed its replacement may have made itself current too.
            let mut earlier = generations.iter().filter(|it| it.number < current.number);
            if earlier.any(|it| it.status != GenerationStatus::Old) {
                self.0.catalog.make_current(view, current.number).await?;
            }
            let building = newest_with(GenerationStatus::Building);
            let prepared = generations.iter().filter(|it| self.prepares(it));
            to_update.extend(prepared.map(|generation| (view.clone(), generation.clone())));
            // A task keeps the schema versions and the definition that it has started with.
            let previous = before.get(view).filter(|it| it.generation == current.number);
            if previous.is_some_and(|it| {
                it.shapes != current.shapes || it.definition != current.definition
            }) {
                self.update_tasks().remove(&(view.clone(), current.number));
            }
            if is_updated_here(view) {
                // If several are being built, only the newest will ever become current. An
                // unfinished copy is written by the task of its original.
                let built = building.filter(|newest| !newest.is_unfinished_copy());
                let is_wanted = |generation: &&Generation| match generation.status {
                    GenerationStatus::Prepared(_) => false,
                    GenerationStatus::Building => built == Some(*generation),
                    GenerationStatus::Current | GenerationStatus::Old => true,
                };
                let wanted = generations.iter().filter(is_wanted).cloned();
                to_update.extend(wanted.map(|generation| (view.clone(), generation)));
            }
            to_show.push((view, self.live_view(view, current, building, before.get(view))));
        }
        while !to_show.is_empty() {
            let (names, shown): (Vec<_>, Vec<_>) =
                to_show.drain(..PREPARED_MAX.min(to_show.len())).unzip();
            for (view, shown) in names.into_iter().zip(join_all(shown).await) {
                match shown {
                    Ok(shown) => _ = live.insert(view.clone(), Arc::new(shown)),
                    Err(error) => _ = unavailable.insert(view.clone(), error.to_string()),
                }
            }
        }
        let is_migrating = generations.values().flatten().any(Generation::is_prepared)
            || live.values().any(|view| self.is_before_migration(view));
        self.0.live.store(Arc::new(live));
        self.0.unavailable.store(Arc::new(unavailable));
        self.run_update_tasks(to_update);
        Ok(is_migrating)
    }

    /// Takes the steps that migrations need. Returns whether that has changed the catalog. A
    /// failure does not keep any view from being served.
    async fn maintain(&self, view: &EntityType, known: &[Generation], is_updated: bool) -> bool {
        let changed = match self.check_leases(view, known).await {
            Ok(false) if is_updated => self.follow_migrations(view, known).await,
            changed => changed,
        };
        changed.unwrap_or_else(|error| {
            tracing::warn!(%view, %error, "cannot bring a view to the active schema; retrying");
            false
        })
    }

    /// Builds the readers' handle to a view. `before` is the previous handle.
    async fn live_view(
        &self,
        view: &EntityType,
        current: &Generation,
        building: Option<&Generation>,
        before: Option<&Arc<LiveView>>,
    ) -> Result<LiveView, SinkError> {
        let is_same = |before: &&Arc<LiveView>| {
            before.generation == current.number && before.definition == current.definition
        };
        let (sink, readiness) = match before.filter(is_same) {
            Some(before) => (before.sink.clone(), before.readiness.clone()),
            None => {
                let sink = self.sink(view, current)?;
                // The timeout keeps a hanging sink from blocking other views.
                let readiness = Readiness::prepare(sink.clone(), REQUEST_MAX).await;
                (sink, readiness)
            }
        };
        Ok(LiveView {
            name: view.clone(),
            generation: current.number,
            definition: current.definition.clone(),
            sink,
            reason: current.reason.clone(),
            building: building.cloned(),
            shapes: current.shapes.clone(),
            readiness,
        })
    }

    /// Starts and stops tasks so that this node updates exactly these generations.
    fn run_update_tasks(&self, to_update: Vec<(EntityType, Generation)>) {
        let mut tasks = self.update_tasks();
        tasks.retain(|(view, number), task| {
            let wanted = to_update.iter().find(|(name, it)| name == view && it.number == *number);
            let Some((_, generation)) = wanted else { return false };
            let is_kept = !task.has_ended();
            task.set_status(generation.status);
            task.reason.send_replace(generation.reason.clone());
            is_kept
        });
        for (view, generation) in to_update {
            tasks
                .entry((view.clone(), generation.number))
                .or_insert_with(|| build::start(self.clone(), view, generation));
        }
    }

    /// The views that their owners do not update, because the owner is down or lacks the code. This
    /// node has the code, so it takes over.
    async fn without_updater(
        &self,
        views: impl Iterator<Item = &Arc<LiveView>>,
    ) -> HashSet<EntityType> {
        let others = views.filter(|view| !self.0.parts.owners.is_own(&view.name));
        let requests = others.map(|view| async {
            let request = view.progress_request(&[], Instant::now());
            let is_updated = timeout(REQUEST_MAX, self.0.parts.owners.ask(&request)).await;
            (view.name.clone(), is_updated.ok().flatten() == Some(true))
        });
        let responses = join_all(requests).await;
        let mut failures = self.0.without_updater.lock();
        let failed = responses.into_iter().filter(|(_, is_updated)| !is_updated);
        let before = std::mem::take(&mut *failures);
        failures
            .extend(failed.map(|(view, _)| (view.clone(), before.get(&view).unwrap_or(&0) + 1)));
        let abandoned = failures.iter().filter(|(_, times)| **times >= UNCONFIRMED_MIN);
        abandoned.map(|(view, _)| view.clone()).collect()
    }

    /// Rebuilds a view alongside its current generation, and returns the number of the new one. A
    /// build in progress is reused, unless it has stopped.
    pub async fn rebuild(&self, view: &LiveView) -> Result<u32, StoreError> {
        let reads_log = |it: &Generation| !it.is_unfinished_copy() && !it.may_keep_rows;
        match &view.building {
            Some(building) if building.reason.is_none() && reads_log(building) => {
                Ok(building.number)
            }
            Some(stopped) => self.replace_generation(&view.name, stopped.number).await,
            None => self.replace_generation(&view.name, view.generation).await,
        }
    }
}
