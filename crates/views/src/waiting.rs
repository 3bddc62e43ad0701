//! The positions of views in the log, and waiting until a view reaches a position.
//!
//! A token names only the event of a transaction's root. If that event is one of several, the wait
//! also covers the current heads of the view's types.

use super::catalog::{Generation, GenerationStatus};
use super::owners::ProgressRequest;
use super::sink::{Sink, SinkError};
use super::update_task::{Progress, UpdateTask};
use super::updating::updater::{known_heads, types_of};
use super::views::{LiveView, Views};
use futures_util::future::join_all;
use quokka_core::{EntityType, Event, Partition, Position, ShardId};
use quokka_storage::store::StoreError;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// How often a waiter polls the offsets of a view that another node updates.
const READ_EVERY: Duration = Duration::from_millis(200);
/// How often a waiter checks whether the current generation has been replaced.
const CHECK_EVERY: Duration = Duration::from_secs(1);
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
type Offsets = HashMap<Partition, u64>;

/// How many events are missing up to these positions. An empty partition has no offset.
fn missing_events<'w>(
    wanted: impl IntoIterator<Item = &'w (Partition, u64)>,
    reached: &Offsets,
) -> u64 {
    let missing = |(partition, event_id): &(Partition, u64)| {
        event_id.saturating_sub(reached.get(partition).copied().unwrap_or(0))
    };
    wanted.into_iter().map(missing).sum()
}

impl Views {
    /// The offsets of a generation, if this node updates it and knows them.
    fn reached_here(&self, view: &EntityType, generation: u32) -> Option<Arc<Offsets>> {
        self.update_tasks().get(&(view.clone(), generation))?.progress().borrow().reached.clone()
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
            let missing = |reached: &Offsets| missing_events(shown.own_positions(wanted), reached);
            if missing(&Offsets::new()) == 0 {
                return Ok(Some(shown));
            }
            let key = (view.clone(), shown.generation);
            let waited = match self.wait_here(&key, wanted, missing, until, CHECK_EVERY).await {
                Some(waited) => waited,
                None => self.wait_for_owner(&shown, wanted, until).await,
            };
            match waited {
                Ok(()) => return Ok(Some(shown)),
                Err(behind) if Instant::now() >= until => return Err(behind),
                Err(_) => {}
            }
        }
    }

    /// Waits for at most `wait_max` until no events are `missing` in a generation, or until it is
    /// replaced. Returns `None` if this node does not update it.
    async fn wait_here(
        &self,
        generation: &(EntityType, u32),
        wanted: &[(Partition, u64)],
        missing: impl Fn(&Offsets) -> u64,
        until: Instant,
        wait_max: Duration,
    ) -> Option<Result<(), Behind>> {
        let is_there = |it: &Progress| it.reached.as_ref().is_some_and(|it| missing(it) == 0);
        let subscribe =
            |task: &UpdateTask| (task.awaited_progress(is_there), task.status.subscribe());
        let (mut progress, mut status) = self.update_tasks().get(generation).map(subscribe)?;
        self.refresh_log(wanted, until).await;
        let until = until.min(Instant::now() + wait_max);
        tokio::select! {
            biased;
            reached = progress.wait_for(is_there) => if reached.is_ok() {
                return Some(Ok(()));
            },
            _ = status.wait_for(|status| *status == GenerationStatus::Old) => {}
            () = sleep_until(until) => {}
        }
        let events = missing(progress.borrow().reached.as_deref().unwrap_or(&Offsets::new()));
        Some(Err(Behind { events }))
    }

    /// Asks the owner once. Unless it confirms, checks the stored offsets, and pauses if they are
    /// behind.
    async fn wait_for_owner(
        &self,
        view: &LiveView,
        wanted: &[(Partition, u64)],
        until: Instant,
    ) -> Result<(), Behind> {
        let request = view.progress_request(wanted, until);
        if let Ok(Some(true)) = timeout_at(until, self.0.parts.owners.ask(&request)).await {
            return Ok(());
        }
        let read = timeout_at(until, self.reached(&view.name, view.generation, &*view.sink)).await;
        let reached = read.ok().and_then(Result::ok).unwrap_or_default();
        let events = missing_events(view.own_positions(wanted), &reached);
        if events == 0 {
            return Ok(());
        }
        // The owner may have switched to the next generation.
        if view.building.is_some() {
            self.0.refresh_now.notify_one();
        }
        sleep(READ_EVERY).await;
        Err(Behind { events })
    }

    /// Waits until a generated view has copied the existing documents. Its first generation is live
    /// before that, but its results would be arbitrarily incomplete. Returns false on timeout.
    pub async fn wait_until_filled(
        &self,
        view: &LiveView,
        until: Instant,
    ) -> Result<bool, SinkError> {
        let sink = Arc::downgrade(&view.sink);
        if self.0.filled.lock().get(&view.name).is_some_and(|known| known.ptr_eq(&sink)) {
            return Ok(true);
        }
        let types = types_of(&view.definition);
        loop {
            let reached = self.reached(&view.name, view.generation, &*view.sink).await?;
            if reached.values().any(|event_id| *event_id > 0)
                || self.0.parts.tail.log().heads_seen(&types).await?.is_empty()
            {
                self.0.filled.lock().insert(view.name.clone(), sink);
                return Ok(true);
            }
            if Instant::now() >= until {
                return Ok(false);
            }
            sleep(READ_EVERY / 4).await;
        }
    }

    /// Responds to another node's [`ProgressRequest`] about a view that this node updates.
    pub async fn confirm_progress(&self, request: &ProgressRequest) -> bool {
        if request.generation == ProgressRequest::IN_USE {
            return self.is_in_use(&request.view).await;
        } else if request.generation == ProgressRequest::HAS_UNICODE {
            return true;
        }
        let key = (request.view.clone(), request.generation);
        let position = |(entity_type, shard, event_id): &(EntityType, u16, u64)| {
            (Partition { entity_type: entity_type.clone(), shard: ShardId(*shard) }, *event_id)
        };
        let positions = Vec::from_iter(request.places.iter().map(position));
        let until = Instant::now() + Duration::from_millis(request.wait_ms).min(PEER_WAIT_MAX);
        let missing = |reached: &Offsets| missing_events(&positions, reached);
        self.wait_here(&key, &positions, missing, until, PEER_WAIT_MAX).await == Some(Ok(()))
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
        let cached = tail.recent().after(partition, after, 1);
        if let Some(entry) = cached.unwrap_or_default().first() {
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
    pub async fn current_heads(
        &self,
        types: &[EntityType],
        until: Instant,
    ) -> Result<Vec<Position>, StoreError> {
        if types.is_empty() {
            return Ok(Vec::new());
        }
        let tail = &self.0.parts.tail;
        let _followed = tail.follow_types(types);
        let silent = |_| Err(StoreError::Unavailable("the database does not respond".into()));
        let read = async {
            loop {
                let read_start = tail.log().read_start();
                tail.refresh_types(types).await?;
                // Nodes before 0.14.0 would wait for the offset of an empty partition.
                let heads = known_heads(tail, types);
                // A rollback clears the heads, even after the poll.
                if tail.log().no_rollback_since(read_start) {
                    return Ok(heads);
                }
            }
        };
        let heads = timeout_at(until.max(Instant::now() + SYNC_MAX), read).await;
        let heads = heads.unwrap_or_else(silent)?.into_iter();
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
