//! The positions of views in the log, and waiting until a view reaches a position.
//!
//! A token names only the event of a transaction's root. If that event is one of several, the wait
//! also covers the current heads of the view's types.

use super::catalog::{Generation, GenerationStatus};
use super::definition::DATABASE;
use super::owners::{ProgressRequest, ProgressSubject};
use super::readiness::Epoch;
use super::sink::{Sink, SinkError};
use super::update_task::{Progress, UpdateTask};
use super::updating::error::Stopped;
use super::updating::updater::types_of;
use super::views::{LiveView, Views};
use futures_util::future::join_all;
use quokka_core::{EntityType, Event, Partition, Position, ShardId};
use quokka_storage::store::StoreError;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// How often a waiter polls the offsets of a view that another node updates.
const READ_EVERY: Duration = Duration::from_millis(200);
/// How often a waiter checks whether the generation, or the node that updates it, has changed.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long another node or a sink may take to respond, even after the wait has ended.
const RESPONSE_MAX: Duration = Duration::from_millis(500);
/// After a sync view has timed out, commands do not wait for it for this long.
const SLOW_FOR: Duration = Duration::from_secs(5);
/// How long a command waits for sync views.
const SYNC_MAX: Duration = Duration::from_secs(1);
/// The longest that a request from another node is kept waiting.
const PEER_WAIT_MAX: Duration = Duration::from_secs(10);
/// Commands do not wait for a sync view that lags by more events.
const SYNC_EVENTS_MAX: u64 = 10_000;

/// A view has not applied the requested events yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Behind {
    /// How many events are missing.
    pub events: u64,
}

/// The last applied event of each partition.
pub(crate) type Offsets = HashMap<Partition, u64>;

/// How many events are missing up to these positions. An empty partition has no offset.
pub(crate) fn missing_events<'w>(
    wanted: impl IntoIterator<Item = &'w (Partition, u64)>,
    reached: &Offsets,
) -> u64 {
    let missing = |(partition, event_id): &(Partition, u64)| {
        event_id.saturating_sub(reached.get(partition).copied().unwrap_or(0))
    };
    wanted.into_iter().map(missing).sum()
}

impl LiveView {
    /// Whether its rows are in the database of the log.
    pub fn is_in_database(&self) -> bool {
        self.definition.sink == DATABASE
    }

    /// Those of the positions that stand for events of its source types.
    pub(crate) fn wanted_positions(&self, positions: &[(Partition, u64)]) -> Vec<(Partition, u64)> {
        self.own_positions(positions).filter(|(_, event_id)| *event_id > 0).cloned().collect()
    }
}

impl Views {
    /// Call this before a request waits for a view, and [`Views::has_lasted`] after it has read.
    pub fn epoch(&self) -> Epoch {
        Epoch::begin(self.0.parts.tail.log())
    }

    /// Whether the rows of a view were read in this epoch. A read whose connection was lost is
    /// repeated, perhaps on a server that lacks the writes for which the request has waited.
    pub async fn has_lasted(&self, epoch: Epoch, view: &LiveView) -> Result<bool, StoreError> {
        if !view.is_in_database() {
            return Ok(true);
        }
        let tail = &self.0.parts.tail;
        if epoch.may_have_ended(tail.log()) {
            tail.refresh_types(&types_of(&view.definition)).await?;
        }
        Ok(self.is_current(Some(epoch)))
    }

    /// Whether what was found out in this epoch is still valid.
    pub(crate) fn is_current(&self, epoch: Option<Epoch>) -> bool {
        let parts = &self.0.parts;
        epoch.is_some_and(|epoch| epoch.is_current(parts.tail.log(), &*parts.store))
    }

    /// The offsets of an updater, unless they are unknown or no longer valid.
    fn valid_offsets<'p>(&self, progress: &'p Progress) -> Option<&'p Offsets> {
        progress.reached.as_deref().filter(|_| self.is_current(progress.epoch))
    }

    /// The progress of a view's current generation, if this node updates it.
    fn progress_here(&self, view: &LiveView) -> Option<Progress> {
        let key = (view.name.clone(), view.generation);
        let progress = self.update_tasks().get(&key).map(UpdateTask::progress)?;
        Some(Progress::clone(&progress.borrow()))
    }

    /// Whether this node's updater has reached these positions without a dead letter.
    pub(crate) fn is_complete_here(&self, view: &LiveView, wanted: &[(Partition, u64)]) -> bool {
        let Some(progress) = self.progress_here(view) else { return false };
        let reached = self.valid_offsets(&progress);
        progress.is_complete && reached.is_some_and(|it| missing_events(wanted, it) == 0)
    }

    /// Why the updates of a view's current generation have stopped, if they have.
    pub(crate) fn stop_reason(&self, view: &LiveView) -> Option<String> {
        let here = self.progress_here(view).and_then(|progress| progress.stopped);
        here.or_else(|| view.reason.clone())
    }

    /// The offsets of a generation, if this node updates it and knows that they are valid.
    fn reached_here(&self, view: &EntityType, generation: u32) -> Option<Arc<Offsets>> {
        let key = (view.clone(), generation);
        let progress = self.update_tasks().get(&key).map(UpdateTask::progress)?;
        let Progress { reached, epoch, .. } = Progress::clone(&progress.borrow());
        reached.filter(|_| self.is_current(epoch))
    }

    /// The last applied event of each partition: from the updater if it runs on this node, and
    /// otherwise from the stored offsets.
    pub(crate) async fn reached(
        &self,
        view: &EntityType,
        generation: u32,
        sink: &dyn Sink,
    ) -> Result<Offsets, SinkError> {
        if let Some(reached) = self.reached_here(view, generation) {
            return Ok(HashMap::clone(&reached));
        }
        let offsets = sink.offsets().await?.into_iter();
        Ok(offsets.map(|(partition, offset)| (partition, offset.event_id)).collect())
    }

    /// For each partition of a type, the last event that all views of that type have consumed.
    /// Returns `None` if there is no such view. An error names a view whose position is unknown.
    pub async fn consumed_up_to(
        &self,
        entity_type: &EntityType,
    ) -> Result<Option<Offsets>, String> {
        let unknown = |view: &EntityType, reason: &dyn std::fmt::Display| {
            format!("the position of the view {view} is unknown: {reason}")
        };
        if let Some((view, reason)) = self.0.unavailable.load().iter().next() {
            return Err(unknown(view, reason));
        }
        let mut least: Option<Offsets> = None;
        for view in self.live().values() {
            let current = Generation {
                number: view.generation,
                version: String::new(),
                status: GenerationStatus::Current,
                definition: view.definition.clone(),
                reason: view.reason.clone(),
                shapes: view.shapes.clone(),
                may_keep_rows: false,
            };
            for generation in std::iter::once(&current).chain(&view.building) {
                if !generation.definition.is_from(entity_type) || generation.needs_history() {
                    continue;
                }
                let failed = |error: SinkError| unknown(&view.name, &error);
                let sink = self.sink(&view.name, generation).map_err(failed)?;
                let reached = self.reached(&view.name, generation.number, &*sink).await;
                let mut reached = reached.map_err(failed)?;
                if let Some(least) = &least {
                    reached.retain(|partition, _| least.contains_key(partition));
                    reached
                        .iter_mut()
                        .for_each(|(of, event_id)| *event_id = least[of].min(*event_id));
                }
                least = Some(reached);
            }
        }
        Ok(least)
    }

    /// The last applied event of each partition.
    pub async fn position(&self, view: &LiveView) -> Result<Vec<Position>, SinkError> {
        let reached = self.reached(&view.name, view.generation, &*view.sink).await?;
        Ok(reached
            .into_iter()
            .map(|(partition, event_id)| Position { partition, event_id })
            .collect())
    }

    /// Waits until a view has applied the log up to these positions. Returns the view as of then.
    pub async fn wait(
        &self,
        view: &EntityType,
        wanted: &[(Partition, u64)],
        until: Instant,
    ) -> Result<Option<Arc<LiveView>>, Behind> {
        loop {
            let Some(shown) = self.live().get(view).cloned() else { return Ok(None) };
            match self.wait_once(&shown, &shown.wanted_positions(wanted), until).await {
                Ok(()) => return Ok(Some(shown)),
                Err(behind) if Instant::now() >= until => return Err(behind),
                Err(_) => {}
            }
        }
    }

    /// Waits for these [`LiveView::wanted_positions`] for about [`CHECK_EVERY`] at most. It fails
    /// at once only if the generation was replaced, so that callers can repeat it.
    pub(crate) async fn wait_once(
        &self,
        view: &LiveView,
        wanted: &[(Partition, u64)],
        until: Instant,
    ) -> Result<(), Behind> {
        if wanted.is_empty() {
            return Ok(());
        }
        let began = Instant::now();
        let round_end = until.min(began + CHECK_EVERY);
        let key = (view.name.clone(), view.generation);
        let waited = match self.wait_here(&key, wanted, round_end).await {
            Some(waited) => waited,
            None => self.wait_for_owner(view, wanted, round_end, until).await,
        };
        let is_live = || self.live().get(&view.name).is_some_and(|it| it.is_same_generation(view));
        if waited.is_err() && is_live() {
            sleep_until(until.min(began + READ_EVERY)).await;
        }
        waited
    }

    /// Waits until a generation has reached these positions, or is replaced. Returns `None` if this
    /// node does not update it, or if its updater has stopped without valid offsets.
    async fn wait_here(
        &self,
        generation: &(EntityType, u32),
        wanted: &[(Partition, u64)],
        until: Instant,
    ) -> Option<Result<(), Behind>> {
        let missing = |it: &Progress| self.valid_offsets(it).map(|it| missing_events(wanted, it));
        // Without positions, another node asks whether this one updates the view at all.
        let is_there =
            |it: &Progress| (wanted.is_empty() && it.reached.is_some()) || missing(it) == Some(0);
        let is_unknown = |it: &Progress| it.stopped.is_some() && missing(it).is_none();
        let subscribe =
            |task: &UpdateTask| (task.progress(), task.status.subscribe(), task.awaited.clone());
        let (mut progress, mut status, awaited) =
            self.update_tasks().get(generation).map(subscribe)?;
        if is_there(&progress.borrow()) {
            return Some(Ok(()));
        }
        let _waiter = awaited.join();
        self.refresh_log(wanted, until).await;
        tokio::select! {
            biased;
            _ = progress.wait_for(|it| is_there(it) || is_unknown(it)) => {}
            _ = status.wait_for(|status| *status == GenerationStatus::Old) => {}
            () = sleep_until(until) => {}
        }
        let last = Progress::clone(&progress.borrow());
        if is_there(&last) {
            return Some(Ok(()));
        }
        let events = missing(&last).unwrap_or_else(|| missing_events(wanted, &Offsets::new()));
        (!is_unknown(&last)).then_some(Err(Behind { events }))
    }

    /// Asks the owner to wait until `round_end`. Unless it confirms, checks the stored offsets.
    async fn wait_for_owner(
        &self,
        view: &LiveView,
        wanted: &[(Partition, u64)],
        round_end: Instant,
        until: Instant,
    ) -> Result<(), Behind> {
        let server_id = self.0.parts.store.server_id();
        let request = ProgressRequest { server_id, ..view.progress_request(wanted, round_end) };
        let response = timeout_at(round_end + RESPONSE_MAX, self.0.parts.owners.ask(&request));
        if let Ok(Some(true)) = response.await {
            return Ok(());
        }
        // Only the offsets in the database are rolled back together with the log.
        let stopped = self.stop_reason(view).map(|reason| Stopped::from_reason(&reason));
        let are_valid = stopped.is_none_or(|it| view.is_in_database() && !it.needs_rebuild());
        let mut reached = Offsets::new();
        if are_valid {
            let until = until.max(Instant::now() + RESPONSE_MAX);
            let read = timeout_at(until, view.sink.offsets()).await;
            let stored = read.ok().and_then(Result::ok).unwrap_or_default().into_iter();
            reached.extend(stored.map(|(partition, offset)| (partition, offset.event_id)));
        }
        let events = missing_events(wanted, &reached);
        if events == 0 {
            return Ok(());
        }
        // The owner may have switched to the next generation.
        if view.building.is_some() {
            self.0.refresh_now.notify_one();
        }
        Err(Behind { events })
    }

    /// Responds to another node's [`ProgressRequest`] about a view that this node updates.
    pub async fn confirm_progress(&self, request: &ProgressRequest) -> bool {
        let key = match request.subject {
            ProgressSubject::InUse => return self.is_in_use(&request.view).await,
            ProgressSubject::Generation(number) => (request.view.clone(), number),
        };
        let position = |(entity_type, shard, event_id): &(EntityType, u16, u64)| {
            (Partition { entity_type: entity_type.clone(), shard: ShardId(*shard) }, *event_id)
        };
        let positions = Vec::from_iter(request.places.iter().map(position));
        let until = Instant::now() + Duration::from_millis(request.wait_ms).min(PEER_WAIT_MAX);
        // The sender may have seen a failover first. A read of the heads reveals it to this node.
        if request.server_id.is_some_and(|id| Some(id) != self.0.parts.store.server_id()) {
            let types = Vec::from_iter(request.places.iter().map(|(name, ..)| name.clone()));
            if self.current_heads(&types, until).await.is_err() {
                return false;
            }
        }
        self.wait_here(&key, &positions, until).await == Some(Ok(()))
    }

    /// Polls the log immediately if another node may have committed the events, instead of waiting
    /// for the next regular poll.
    async fn refresh_log(&self, positions: &[(Partition, u64)], until: Instant) {
        let tail = &self.0.parts.tail;
        // This node's own commits reach the tail without polling.
        let unknown = positions.iter().filter(|(partition, event_id)| {
            tail.recent().head(partition) < *event_id
                && tail.log().published().last_own_id(partition) < *event_id
        });
        let types = Vec::from_iter(unknown.map(|(partition, _)| partition.entity_type.clone()));
        if !types.is_empty() {
            let _ = timeout_at(until, tail.refresh_types(&types)).await;
        }
    }

    /// Positions that include the events of a view's types that were committed together with the
    /// event of a token. The stored event decides, because the code may have changed since.
    pub async fn committed_with(
        &self,
        view: &LiveView,
        event: &Position,
        until: Instant,
    ) -> Result<Vec<Position>, StoreError> {
        let read = timeout_at(until.max(Instant::now() + SYNC_MAX), self.is_alone(event)).await;
        if matches!(read, Ok(Ok(true))) {
            return Ok(Vec::new());
        }
        self.heads_of(view, until).await
    }

    /// Positions that include every event of a view's types that was acknowledged before the call.
    pub async fn heads_of(
        &self,
        view: &LiveView,
        until: Instant,
    ) -> Result<Vec<Position>, StoreError> {
        self.current_heads(&types_of(&view.definition), until).await
    }

    /// Whether an event is known to be the only one of its command.
    async fn is_alone(&self, position: &Position) -> Result<bool, StoreError> {
        let (tail, Position { partition, event_id }) = (&self.0.parts.tail, position);
        let Some(after) = event_id.checked_sub(1) else { return Ok(true) };
        let is_alone = |event: &Event| {
            !event.is_erased() && event.bundle.as_ref().is_none_or(|part| part.size == 1)
        };
        if let Some(entry) = tail.cached_after(partition, after) {
            return Ok(is_alone(entry.event()));
        }
        let stored = match tail.log().rows_seen(partition, after, 1, 1).await {
            Err(error) if error.is_dropped() => return Ok(false),
            stored => stored?,
        };
        Ok(stored.first().is_some_and(|stored| is_alone(&stored.event)))
    }

    /// The current end of each partition of these types. The response to a transaction names only
    /// the event of its root, but the others cannot be after these positions. Concurrent calls
    /// share their reads.
    async fn current_heads(
        &self,
        types: &[EntityType],
        until: Instant,
    ) -> Result<Vec<Position>, StoreError> {
        if types.is_empty() {
            return Ok(Vec::new());
        }
        let read = self.0.parts.tail.read_cut(types);
        let silent = |_| Err(StoreError::Unavailable("the database does not respond".into()));
        let cut = timeout_at(until.max(Instant::now() + SYNC_MAX), read).await;
        let cut = cut.unwrap_or_else(silent)?;
        let heads = cut.heads.iter().cloned();
        Ok(heads.map(|(partition, event_id)| Position { partition, event_id }).collect())
    }

    /// Like [`Views::wait_for_sync_views`], for a transaction that may have changed these types.
    pub async fn wait_for_sync_views_of(&self, root: &Position, types: &[EntityType]) {
        let shown = self.live();
        let is_synced = |name: &&EntityType| {
            shown.values().any(|view| view.definition.sync && view.definition.is_from(name))
        };
        let types: Vec<EntityType> = types.iter().filter(is_synced).cloned().collect();
        let mut positions = self.current_heads(&types, Instant::now()).await.unwrap_or_default();
        positions.push(root.clone());
        self.wait_for_sync_views(&positions).await;
    }

    /// Waits until the sync views have applied these events. The wait is short and never fails,
    /// because the commands are already committed.
    pub async fn wait_for_sync_views(&self, positions: &[Position]) {
        let shown = self.0.live.load();
        let are_only_read = positions.iter().all(|position| position.event_id == 0);
        if are_only_read || shown.values().all(|view| !view.definition.sync) {
            return;
        }
        let wanted: Vec<(Partition, u64)> = positions
            .iter()
            .map(|position| (position.partition.clone(), position.event_id))
            .collect();
        let until = Instant::now() + SYNC_MAX;
        let is_near = |view: &Arc<LiveView>| {
            let Some(reached) = self.reached_here(&view.name, view.generation) else {
                return true;
            };
            view.own_positions(&wanted).all(|it| missing_events([it], &reached) < SYNC_EVENTS_MAX)
        };
        let is_slow = |view: &Arc<LiveView>| {
            self.0.slow.lock().get(&view.name).is_some_and(|until| Instant::now() < *until)
        };
        let waited_for = shown.values().filter(|view| {
            view.definition.sync && view.reason.is_none() && is_near(view) && !is_slow(view)
        });
        let waits = waited_for.map(|view| async {
            if self.wait(&view.name, &wanted, until).await.is_err() {
                self.0.slow.lock().insert(view.name.clone(), Instant::now() + SLOW_FOR);
            }
        });
        join_all(waits).await;
    }
}
