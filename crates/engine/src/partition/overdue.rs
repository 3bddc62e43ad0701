//! Deletes an overdue document when a command or a read meets it before its timer has fired.
//!
//! It fires that timer, so the evidence is that of any expiry: the timer's row, two clocks, and the
//! active code. A document without a due timer, such as one whose deletion is held, is left alone.
//! The entity's earlier timers run first, because they may renew it and its deletion ends them.
//! If a timer cannot be fired, the command or the read fails as unavailable.

use super::command::{Command, CommandError, CommandResult};
use super::queue::{self, Request};
use super::registry::Registry;
use super::shared::Shared;
use futures_util::FutureExt;
use quokka_core::expiry::EXPIRED;
use quokka_core::tasks::Cause;
use quokka_core::{CommandName, EntityId, EntityType, Json, LoadedEntity, State};
use quokka_handler::{Handlers, system_commands};
use quokka_platform::clock::now_micros;
use quokka_storage::store::StoreError;
use quokka_storage::store::tasks::{self, Row, expiry};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The maximum number of timers that one statement looks up.
const TIMERS_MAX: usize = 1000;
/// How often a read fires a timer. One that is too early is moved first, by any node.
const FIRINGS_MAX: usize = 3;
/// The interval at which a read checks whether the earlier timers of a document have run.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The expiry timers that are due.
#[derive(Default)]
pub(super) struct DueTimers {
    /// Those that can fire, each with its command.
    pub(super) ready: Vec<(Row, Command)>,
    /// The entities whose earlier timers have yet to run.
    pub(super) waiting: Vec<EntityId>,
}

/// The result of firing the due expiry timers.
pub(super) struct Fired {
    /// The entities whose document or timer has changed.
    pub(super) changed: HashSet<EntityId>,
    /// See [`DueTimers::waiting`].
    pub(super) waiting: Vec<EntityId>,
}

/// The earlier of the database's and this node's time.
fn earlier_clock(timer: &Row) -> i64 {
    timer.now.min(now_micros() / 1000)
}

fn cannot_expire(reason: impl std::fmt::Display) -> StoreError {
    StoreError::Unavailable(format!("cannot delete an expired document: {reason}"))
}

impl Shared {
    /// Sets [`Shared::fire_expiry`].
    pub(super) fn connect_expiry(self: &Arc<Self>, registry: &Arc<Registry>) {
        let shared = Arc::downgrade(self);
        let registry = Arc::downgrade(registry);
        let fire = move |entity_type: EntityType, ids: Vec<EntityId>| {
            let both = shared.upgrade().zip(registry.upgrade());
            async move {
                let Some((shared, registry)) = both else {
                    return Err(cannot_expire(CommandError::ShuttingDown));
                };
                shared.fire_due_timers(&registry, &entity_type, &ids).await.map(drop)
            }
            .boxed()
        };
        let _ = self.fire_expiry.set(Box::new(fire));
    }

    /// The expiry timers of these entities that are due.
    pub(super) async fn due_timers(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
    ) -> Result<DueTimers, StoreError> {
        let mut due = DueTimers::default();
        let Some(filters) = &self.job_filters else { return Ok(due) };
        for ids in ids.chunks(TIMERS_MAX) {
            let now = now_micros() / 1000;
            let mut rows = expiry::tasks_until(&*filters.store, entity_type, ids, now).await?;
            rows.retain(|row| row.planned_at <= earlier_clock(row));
            let waiting = expiry::take_waiting(&mut rows);
            due.waiting.extend(waiting.into_iter().map(|timer| timer.task.entity.entity_id));
            for timer in rows.into_iter().filter(expiry::is_timer) {
                let id = timer.task.entity.entity_id.clone();
                let command_id = timer.firing(Cause::Due).command_id();
                let name = CommandName::trusted(EXPIRED);
                due.ready.push((timer, Command::new(id, command_id, name, Json::null())));
            }
        }
        Ok(due)
    }

    /// Takes the result of a timer's command. Returns whether the document or its timer has
    /// changed. If not, the document is not to be deleted now.
    pub(super) async fn settle_timer(
        &self,
        timer: &Row,
        result: CommandResult,
    ) -> Result<bool, StoreError> {
        let response = match result {
            Ok((response, _)) if !response.is_recorded() => response,
            Ok(_) | Err(CommandError::TaskIsGone) => return Ok(true),
            Err(CommandError::Failed(_)) => return Ok(false),
            Err(error) => return Err(cannot_expire(error)),
        };
        // A timer that was set under other code may be too early to be evidence of this time.
        let time = response.response.parse::<i64>().ok();
        let time = time.filter(|time| timer.planned_at < *time && *time <= earlier_clock(timer));
        let (Some(time), Some(filters)) = (time, &self.job_filters) else { return Ok(false) };
        tasks::move_on(&*filters.store, timer, time).await?;
        Ok(true)
    }

    /// Fires the due expiry timers of these entities on this node. A worker must not call it,
    /// because it waits for workers.
    pub(super) async fn fire_due_timers(
        &self,
        registry: &Registry,
        entity_type: &EntityType,
        ids: &[EntityId],
    ) -> Result<Fired, StoreError> {
        let deadline = Instant::now() + self.options.timeout;
        let mut fired = Vec::new();
        let DueTimers { ready, waiting } = self.due_timers(entity_type, ids).await?;
        for (timer, command) in ready {
            let shard = self.log.shards().shard_of(&command.entity_id);
            let target = registry.queue(entity_type, shard).map_err(cannot_expire)?;
            let permit = timeout_at(deadline, target.requests.reserve()).await;
            let permit = permit.map_err(cannot_expire)?.map_err(cannot_expire)?;
            let waits = target.waits_for_storage.clone();
            let (envelope, pending) = queue::command(command, deadline.into(), waits, None);
            target.send(self, permit, Request::Command(envelope));
            fired.push((timer, pending));
        }
        let mut changed = HashSet::new();
        for (timer, pending) in fired {
            let result = pending.answer().await;
            if self.settle_timer(&timer, result).await? {
                changed.insert(timer.task.entity.entity_id);
            }
        }
        Ok(Fired { changed, waiting })
    }

    /// The ids of the documents whose time has passed. `expires` runs once for each state.
    async fn find_overdue(
        &self,
        code: &dyn Handlers,
        documents: Vec<LoadedEntity>,
    ) -> Result<Vec<EntityId>, StoreError> {
        let cache = &self.expiry_times;
        let now = now_micros() / 1000;
        let mut overdue = Vec::new();
        let mut unknown = Vec::new();
        let mut keys = Vec::new();
        for document in documents {
            let Some(state) = document.state.as_ref().and_then(State::text) else { continue };
            // A migration also receives the id.
            let inputs = (code.entity_type(), code.version(), &document.id, document.shape, state);
            let key = cache.key(inputs);
            match cache.get(key) {
                Some(Some(time)) if time <= now => overdue.push(document.id),
                Some(_) => {}
                None => {
                    unknown.push(document);
                    keys.push(key);
                }
            }
        }
        if unknown.is_empty() {
            return Ok(overdue);
        }
        let times = system_commands::expiry_times_of(code, &unknown).await;
        let times = times.map_err(|error| StoreError::Unavailable(error.to_string()))?;
        for ((document, key), time) in unknown.into_iter().zip(keys).zip(times) {
            // A failure is not cached, because it may be a timeout.
            let Ok(time) = time else { continue };
            cache.insert(key, time);
            if time.is_some_and(|time| time <= now) {
                overdue.push(document.id);
            }
        }
        Ok(overdue)
    }

    /// See [`super::Partitions::expire_overdue`].
    pub(super) async fn expire_overdue(
        &self,
        registry: &Registry,
        code: &dyn Handlers,
        documents: Vec<LoadedEntity>,
    ) -> Result<Vec<EntityId>, StoreError> {
        let overdue = self.find_overdue(code, documents).await?;
        let deadline = Instant::now() + self.options.timeout;
        let mut left = overdue.clone();
        let mut firings = 0;
        while !left.is_empty() && firings < FIRINGS_MAX {
            let fired = self.fire_due_timers(registry, code.entity_type(), &left).await?;
            if fired.waiting.is_empty() {
                firings += 1;
            } else if Instant::now() < deadline {
                sleep(POLL_INTERVAL).await;
            } else {
                return Err(cannot_expire("its earlier timers have not run yet"));
            }
            left = fired.changed.into_iter().chain(fired.waiting).collect();
        }
        Ok(overdue)
    }
}
