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
use quokka_platform::clock::now_micros;
use quokka_platform::metrics::node::record_clock_offset;
use quokka_platform::pacing::{STEP_ITEMS_MIN, Throttle};
use quokka_storage::store::tasks::{self, Due, Row, TIMERS};
use quokka_storage::store::{ServerPin, StoreError};
use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// The maximum and minimum interval between polls.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// A poll scans from this many milliseconds before the previous one, because a task becomes visible
/// slightly after its time was set. It skips older index entries, which can linger long after their
/// tasks have fired.
const LOOK_BACK: i64 = 3000;
/// The interval between full scans, which also pick up tasks that other nodes have abandoned.
const SWEEP_EVERY: Duration = Duration::from_secs(15);
/// Any node may run a task that is overdue by this many milliseconds.
const ABANDONED_AFTER: i64 = 60_000;

/// What a poller does with its tasks.
#[async_trait]
pub(super) trait Work: Send + Sync {
    /// The current concurrency limit. Zero pauses the poller.
    async fn concurrency(&self) -> Result<usize, StoreError>;

    /// How many tasks to read for this limit. The excess waits up to a second for a slot.
    fn read_at_once(&self, concurrency: usize) -> usize {
        concurrency
    }

    /// Begins a step of background work, if a backlog of these tasks is paced.
    fn throttle(&self) -> Option<Throttle> {
        None
    }

    /// Removes the time-sorted tasks that must wait until an earlier one has ended.
    fn hold_back(&self, _rows: &mut Vec<Row>) {}

    /// Reorders time-sorted tasks for throughput, if they cannot all start at once.
    fn group(&self, _rows: &mut [Row]) {}

    /// Starts an attempt. The attempts of one poll start in order, and the returned futures run
    /// concurrently. Unless the future fails, the task is then gone or rescheduled.
    async fn begin(&self, row: Row) -> BoxFuture<'static, Result<(), StoreError>>;
}

pub(super) struct TaskPoller {
    tasks: Tasks,
    address: String,
    /// This node's shards at the last poll.
    own: Vec<ShardId>,
    /// None of their tasks is due before this time.
    from: i64,
    swept_at: Instant,
    /// The database server pin of the last poll and of the attempts that it started.
    pin: ServerPin,
    /// Whether other nodes may have abandoned tasks.
    is_helping: bool,
    /// The value of `Alarms::changes` when a poll found no tasks and no other node had shards.
    empty_at: Option<u64>,
    running: JoinSet<Result<(), StoreError>>,
    in_flight: HashMap<TaskKey, Id>,
    /// Whether an attempt could not be recorded, so that its task is still due.
    has_failed: bool,
    /// The concurrency that the pace allowed at the end of the last round of a backlog.
    paced: Option<usize>,
}

/// Counts an attempt as ended when dropped.
struct Counted(Tasks);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.0.ended.fetch_add(1, Ordering::AcqRel);
    }
}

impl TaskPoller {
    pub(super) fn new(tasks: Tasks, address: &str) -> TaskPoller {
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
            in_flight: HashMap::new(),
            has_failed: false,
            paced: None,
        }
    }

    /// Never returns.
    pub(super) async fn run(mut self, work: impl Work) {
        let alarm = self.tasks.alarms().of(&self.address);
        loop {
            let began = Instant::now();
            let wait = match self.poll(&work).await {
                Ok(wait) => wait.min(POLL_INTERVAL),
                Err(error) => {
                    tracing::debug!(%error, "cannot poll for tasks");
                    (self.has_failed, self.from) = (true, 0);
                    Duration::ZERO
                }
            };
            if std::mem::take(&mut self.has_failed) {
                sleep(POLL_INTERVAL).await;
            }
            tokio::select! {
                () = sleep(wait) => {}
                () = alarm.notified() => {}
                Some(ended) = self.running.join_next_with_id() => self.note(ended),
            }
            sleep_until(began + POLL_INTERVAL_MIN).await;
        }
    }

    fn note(&mut self, ended: Result<(Id, Result<(), StoreError>), JoinError>) {
        let (id, has_failed) = match ended {
            Ok((id, noted)) => (id, noted.is_err()),
            Err(panic) => (panic.id(), true),
        };
        self.in_flight.retain(|_, running| *running != id);
        if has_failed {
            (self.has_failed, self.from) = (true, 0);
        }
    }

    /// Starts the due tasks. Returns how long to wait for more, unless an attempt ends sooner.
    async fn poll(&mut self, work: &impl Work) -> Result<Duration, StoreError> {
        // Reap before reading, so that no row predates the end of its last attempt.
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
        let changes = self.tasks.alarms().news();
        if self.empty_at == Some(changes) {
            return Ok(POLL_INTERVAL);
        }
        let address = self.address.clone();
        let all = Due { address: &address, shards: None, from: 0 };
        // Only tasks that are overdue by at least this much may start.
        let mut since = 0;
        if self.is_helping && address == TIMERS {
            let found = tasks::first_due(&*store, all).await?;
            // By the earlier clock, or an expiry that waits for it would hold up all timers.
            let here = now_micros() / 1000;
            let oldest =
                found.iter().filter_map(|(now, first)| Some(here.min(*now) - (*first)?)).max();
            since = oldest.map_or(0, |age| age - ABANDONED_AFTER).max(0);
            self.is_helping = since > 0;
        }
        let mut wait = POLL_INTERVAL;
        if !own.is_empty() {
            let wanted =
                Due { shards: Some(&own[..]).filter(|_| !has_all), from: self.from, ..all };
            let before = now_micros() / 1000;
            let found = tasks::first_due(&*store, wanted).await?;
            let there = found.iter().map(|(now, _)| *now).max().unwrap_or(before);
            // The round trip does not count as an offset.
            let ahead = there.max(before).min(now_micros() / 1000) - there;
            if address == TIMERS {
                record_clock_offset(ahead as f64 / 1e3);
            }
            let is_empty = has_all && found.iter().all(|(_, first)| first.is_none());
            self.empty_at = is_empty.then_some(changes);
            let begins =
                |(now, first): &(i64, Option<i64>)| first.unwrap_or(*now).min(now - LOOK_BACK);
            self.from = found.iter().map(begins).min().unwrap_or(0);
            match found.iter().filter_map(|(now, first)| Some((*first)? - now)).min() {
                Some(left) if left <= -since => {
                    // If there are none, the first is an expiry that waits for this node's clock.
                    let (more, are_any) = self.begin(work, wanted, since).await?;
                    let behind = Duration::from_millis(ahead.min(0).unsigned_abs());
                    return Ok(if are_any { more } else { behind });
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

    /// Starts the tasks that are overdue by `since`. Returns how long to wait, and whether there
    /// may be any such tasks.
    async fn begin(
        &mut self,
        work: &impl Work,
        wanted: Due<'_>,
        since: i64,
    ) -> Result<(Duration, bool), StoreError> {
        let concurrency = work.concurrency().await?.min(self.paced.unwrap_or(usize::MAX));
        // Tasks in flight are read again, so a query pays off only with enough free slots.
        let free = concurrency.saturating_sub(self.in_flight.len());
        if free == 0 || free < concurrency / 4 {
            return Ok((POLL_INTERVAL, true));
        }
        let (store, limit) = (self.tasks.store(), work.read_at_once(concurrency));
        let (mut rows, read_at) = (tasks::due(store, wanted, since, limit).await?, Instant::now());
        let are_any = !rows.is_empty();
        // Tasks that are on time are not background work.
        let throttle = (rows.len() == limit).then(|| work.throttle()).flatten();
        work.hold_back(&mut rows);
        rows.retain(|row| !self.in_flight.contains_key(&row.task));
        rows.truncate(limit - self.in_flight.len());
        if rows.len() > concurrency {
            work.group(&mut rows);
        }
        let mut started = 0;
        for row in rows {
            if self.in_flight.len() >= concurrency {
                let ended = timeout_at(read_at + POLL_INTERVAL, self.running.join_next_with_id());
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
            self.in_flight.insert(task, running.id());
            started += 1;
        }
        self.paced =
            throttle.as_ref().map(|it| it.next_size(concurrency, started).max(STEP_ITEMS_MIN));
        if let Some(throttle) = throttle {
            throttle.pause().await;
        }
        Ok((Duration::ZERO, are_any))
    }
}
