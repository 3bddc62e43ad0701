//! Polls for the due tasks of one address, and starts an attempt for each while there is capacity.
//!
//! The database's clock decides what is due; between polls, the poller waits by the monotonic
//! clock. It caches no task for longer than a second, except those that are running.
//!
//! Timers for one entity are sent in the order of their times, but they may belong to different
//! nodes. So while there is a backlog, no node gets more than a minute ahead of its oldest timer.

use super::runner::Tasks;
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use quokka_core::ShardId;
use quokka_core::tasks::TaskKey;
use quokka_storage::store::tasks::{self, Due, Row, TIMERS};
use quokka_storage::store::{ServerPin, StoreError};
use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// The longest and the shortest time between two looks.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const LOOK_PAUSE: Duration = Duration::from_millis(10);
/// Looks begin so many milliseconds before the last one, since a commit shows its tasks a little
/// after their time was taken. The entries of fired tasks before that may stay in the index for long.
const LOOK_BACK: i64 = 3000;
/// How often a look begins at the beginning, and takes what other nodes have left.
const SWEEP_EVERY: Duration = Duration::from_secs(15);
/// After how many milliseconds any node takes a task.
const ABANDONED_AFTER: i64 = 60_000;

/// What a poller does with its tasks.
#[async_trait]
pub(super) trait Work: Send + Sync {
    /// How many may be under way now; none while they have to wait.
    async fn places(&self) -> Result<usize, StoreError>;

    /// How many are read at once for so many places. Those beyond wait for a place, a second at most.
    fn read_at_once(&self, places: usize) -> usize {
        places
    }

    /// Puts tasks that are sorted by time into a faster order, if not all can begin at once.
    fn group(&self, _rows: &mut [Row]) {}

    /// Begins a try. Those of one look are begun in their order, and what this returns runs beside
    /// the others. Unless that fails, the task is gone afterwards or due later.
    async fn begin(&self, row: Row) -> BoxFuture<'static, Result<(), StoreError>>;
}

pub(super) struct TaskPoller {
    tasks: Tasks,
    address: String,
    /// The shards of this node at the last look.
    own: Vec<ShardId>,
    /// None of their tasks is due before this time.
    from: i64,
    swept_at: Instant,
    /// The start of the last look, and of the tries that it began.
    pin: ServerPin,
    /// Whether other nodes may have left tasks.
    is_helping: bool,
    /// The news of this node when a look found no task at all, and no other node had shards.
    empty_at: Option<u64>,
    running: JoinSet<Result<(), StoreError>>,
    under_way: HashMap<TaskKey, Id>,
    /// Whether a try could not be noted, so that its task is still due.
    has_failed: bool,
}

/// Counts a try from its beginning to its end.
struct Counted(Tasks);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.0.ended.fetch_add(1, Ordering::AcqRel);
    }
}

impl TaskPoller {
    pub fn new(tasks: Tasks, address: &str) -> TaskPoller {
        TaskPoller {
            tasks,
            address: address.to_owned(),
            own: Vec::new(),
            from: 0,
            swept_at: Instant::now(),
            pin: ServerPin::now(),
            is_helping: false,
            empty_at: None,
            running: JoinSet::new(),
            under_way: HashMap::new(),
            has_failed: false,
        }
    }

    /// Runs for ever.
    pub async fn run(mut self, work: impl Work) {
        let alarm = self.tasks.alarms().of(&self.address);
        loop {
            let began = Instant::now();
            let wait = match self.look(&work).await {
                Ok(wait) => wait.min(LOOK_EVERY),
                Err(error) => {
                    tracing::debug!(%error, "tasks cannot be looked for now");
                    (self.has_failed, self.from) = (true, 0);
                    Duration::ZERO
                }
            };
            if std::mem::take(&mut self.has_failed) {
                sleep(LOOK_EVERY).await;
            }
            tokio::select! {
                () = sleep(wait) => {}
                () = alarm.notified() => {}
                Some(ended) = self.running.join_next_with_id() => self.note(ended),
            }
            sleep_until(began + LOOK_PAUSE).await;
        }
    }

    fn note(&mut self, ended: Result<(Id, Result<(), StoreError>), JoinError>) {
        let (id, has_failed) = match ended {
            Ok((id, noted)) => (id, noted.is_err()),
            Err(panic) => (panic.id(), true),
        };
        self.under_way.retain(|_, running| *running != id);
        if has_failed {
            (self.has_failed, self.from) = (true, 0);
        }
    }

    /// Begins what is due; how long it is until there may be more, unless a try ends before.
    async fn look(&mut self, work: &impl Work) -> Result<Duration, StoreError> {
        // Before anything is read, so that no row is older than the end of its last try.
        while let Some(ended) = self.running.try_join_next_with_id() {
            self.note(ended);
        }
        let (store, own) = (self.tasks.0.store.clone(), self.tasks.own_shards());
        let has_all = own.len() == usize::from(store.shards().get());
        // A failover brings back tasks whose events it has lost, with their old times.
        let was = std::mem::replace(&mut self.pin, ServerPin::now());
        if own != self.own || self.swept_at.elapsed() > SWEEP_EVERY || store.has_server_changed(was)
        {
            (self.own, self.from, self.swept_at) = (own.clone(), 0, Instant::now());
            (self.is_helping, self.empty_at) = (!has_all, None);
        }
        let news = self.tasks.alarms().news();
        if self.empty_at == Some(news) {
            return Ok(LOOK_EVERY);
        }
        let address = self.address.clone();
        let all = Due { address: &address, shards: None, from: 0 };
        // Only tasks that have been due for so long may begin.
        let mut since = 0;
        if self.is_helping && address == TIMERS {
            let found = tasks::first_due(&*store, all).await?;
            let oldest = found.iter().filter_map(|(now, first)| Some(now - (*first)?)).max();
            since = oldest.map_or(0, |age| age - ABANDONED_AFTER).max(0);
            self.is_helping = since > 0;
        }
        let mut wait = LOOK_EVERY;
        if !own.is_empty() {
            let wanted =
                Due { shards: Some(&own[..]).filter(|_| !has_all), from: self.from, ..all };
            let found = tasks::first_due(&*store, wanted).await?;
            let is_empty = has_all && found.iter().all(|(_, first)| first.is_none());
            self.empty_at = is_empty.then_some(news);
            let begins =
                |(now, first): &(i64, Option<i64>)| first.unwrap_or(*now).min(now - LOOK_BACK);
            self.from = found.iter().map(begins).min().unwrap_or(0);
            match found.iter().filter_map(|(now, first)| Some((*first)? - now)).min() {
                Some(left) if left <= -since => {
                    return Ok(self.begin(work, wanted, since).await?.0);
                }
                Some(left) => wait = Duration::from_millis(left.max(0).unsigned_abs()),
                None => {}
            }
        }
        if self.is_helping {
            let (more, are_any) = self.begin(work, all, since.max(ABANDONED_AFTER)).await?;
            self.is_helping = are_any || since > 0;
            wait = if are_any { wait.min(more) } else { wait };
        }
        Ok(wait)
    }

    /// Begins tasks that have been due for so long. Returns how long to wait, and whether there
    /// may be any.
    async fn begin(
        &mut self,
        work: &impl Work,
        wanted: Due<'_>,
        since: i64,
    ) -> Result<(Duration, bool), StoreError> {
        let places = work.places().await?;
        // Those under way are read again, so it takes some free places to be worth it.
        let free = places.saturating_sub(self.under_way.len());
        if free == 0 || free < places / 4 {
            return Ok((LOOK_EVERY, true));
        }
        let (store, limit) = (self.tasks.store(), work.read_at_once(places));
        let (mut rows, read_at) = (tasks::due(store, wanted, since, limit).await?, Instant::now());
        let are_any = !rows.is_empty();
        rows.retain(|row| !self.under_way.contains_key(&row.task));
        rows.truncate(limit - self.under_way.len());
        if rows.len() > places {
            work.group(&mut rows);
        }
        for row in rows {
            if self.under_way.len() >= places {
                let ended = timeout_at(read_at + LOOK_EVERY, self.running.join_next_with_id());
                let Ok(Some(ended)) = ended.await else { break };
                self.note(ended);
            }
            self.tasks.0.begun.fetch_add(1, Ordering::AcqRel);
            let (task, counted) = (row.task.clone(), Counted(self.tasks.clone()));
            let trying = work.begin(row).await;
            let running = self.running.spawn(self.pin.scope(async move {
                let _counted = counted;
                trying.await
            }));
            self.under_way.insert(task, running.id());
        }
        Ok((Duration::ZERO, are_any))
    }
}
