//! The task of the tail. It polls the database and, concurrently, takes this node's own commits, so
//! that neither waits for the other. Both only raise heads, so they may find the same events.

use super::cuts::{Key, LogCut, Outcome, Poll};
use super::{EventRange, Tail};
use crate::log::published::Untaken;
use crate::log::{Entry, OwnCommit, ReadStart};
use crate::store::StoreError;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quokka_core::{EntityType, Head, Partition};
use quokka_platform::task::BoxFuture;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// A read of several types that takes this long may be waiting for a lock on one of them.
const STALLED_AFTER: Duration = Duration::from_millis(500);
/// How long a poll waits for the acknowledgement of a commit that may be this node's own.
const OWN_WAIT_MAX: Duration = Duration::from_secs(1);
/// The number of attempts of a poll while connections are lost, or the log is rolled back.
const ATTEMPTS_MAX: usize = 5;
/// The maximum number of new events cached from one partition at a time. If there are more, its
/// followers read them from the database.
const ENTRIES_MAX: u64 = 1000;
/// The maximum size of the new events that are cached at a time.
const BYTES_MAX: usize = 16 << 20;

/// A new head of a partition, and as many of the events up to it as were worth reading.
struct Change {
    partition: Partition,
    head: u64,
    entries: Vec<Arc<Entry>>,
    /// A time at which the entries were not erased yet.
    read_at: Instant,
}

impl Tail {
    /// Runs the polling task. Never returns.
    pub fn run(self: Arc<Tail>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.requests.lock().abandon();
            tokio::join!(self.take_own_forever(), self.poll_forever(), self.schedule_forever());
        })
    }

    fn interval(&self) -> Duration {
        *self.poll.lock()
    }

    /// Requests the periodic polls while there are followers.
    async fn schedule_forever(&self) {
        let mut polled_at = Instant::now();
        loop {
            let due_at = polled_at + self.interval();
            if !self.is_followed() {
                // The next follower starts with a poll.
                self.schedule_changed.notified().await;
                polled_at = Instant::now();
            } else if Instant::now() < due_at {
                tokio::select! {
                    biased;
                    () = self.schedule_changed.notified() => {}
                    () = sleep_until(due_at) => {}
                }
            } else {
                self.poll_due_types().await;
                polled_at = Instant::now();
            }
        }
    }

    /// Polls the types whose turn it is in one statement. If that stalls or fails, each of them is
    /// polled alone until it has been read, so that one table does not hold up the others.
    async fn poll_due_types(&self) {
        let followed = self.followed.lock().all_types();
        let mut due = BTreeSet::from_iter(self.schedule.lock().next(&followed, self.interval()));
        // A rollback makes all heads unknown.
        due.extend(followed.into_iter().filter(|name| !self.recent().knows(name)));
        let (alone, together): (Vec<_>, Vec<_>) =
            due.into_iter().partition(|name| self.schedule.lock().is_isolated(name));
        for entity_type in alone {
            self.request_poll(Key::periodic([entity_type]));
        }
        if together.is_empty() {
            return;
        }
        let response = self.request_poll(Key::periodic(together.clone()));
        if !matches!(timeout(STALLED_AFTER, response.cut()).await, Ok(Ok(_))) {
            self.schedule.lock().isolate(together);
        }
    }

    /// Runs the requested polls concurrently.
    async fn poll_forever(&self) {
        let mut in_flight = FuturesUnordered::new();
        let mut failed = BTreeSet::new();
        loop {
            let polls = self.requests.lock().begin();
            for poll in polls {
                in_flight.push(self.run_poll(poll));
            }
            let next_start = self.requests.lock().next_start();
            tokio::select! {
                biased;
                Some((poll, outcome)) = in_flight.next() => {
                    self.end_round();
                    self.report(&outcome, &poll.key.types, &mut failed);
                    self.requests.lock().end(poll, outcome);
                }
                () = self.poll_requested.notified() => {}
                () = sleep_until(next_start.unwrap_or_else(Instant::now)),
                    if next_start.is_some() => {}
            }
        }
    }

    fn run_poll(&self, poll: Poll) -> BoxFuture<'_, (Poll, Outcome)> {
        Box::pin(async move {
            let outcome = self.poll(&poll.key.types).await;
            (poll, outcome)
        })
    }

    /// Logs the start and the end of an outage. `failed` has the types whose last poll has failed.
    fn report(&self, outcome: &Outcome, types: &[EntityType], failed: &mut BTreeSet<EntityType>) {
        let was_failing = !failed.is_empty();
        if let Err(error) = outcome {
            self.metrics.faults.increment(1);
            if !was_failing {
                tracing::warn!(%error, "the end of the log cannot be read; retrying");
            }
            failed.extend(types.iter().cloned());
            return;
        }
        self.schedule.lock().note_read(types);
        // A poll of nothing succeeds even while the database is unavailable.
        if was_failing && !types.is_empty() {
            let followed = self.followed.lock().all_types();
            failed.retain(|name| followed.contains(name) && !types.contains(name));
            if failed.is_empty() {
                tracing::info!("the end of the log can be read again");
            }
        }
    }

    async fn poll(&self, entity_types: &[EntityType]) -> Outcome {
        for _ in 0..ATTEMPTS_MAX {
            if let Some(cut) = self.poll_once(entity_types).await? {
                return Ok(Arc::new(cut));
            }
        }
        Err(StoreError::Unavailable("the connection was lost repeatedly".into()))
    }

    /// Returns `None` if the database may have undone what was read. The poll is then repeated.
    async fn poll_once(&self, entity_types: &[EntityType]) -> Result<Option<LogCut>, StoreError> {
        let (read_start, published) = (self.log.read_start(), self.log.published());
        let partitions = self.partitions(entity_types);
        let known_before = Vec::from_iter(partitions.iter().map(|it| published.last_id(it)));
        let mut cut = LogCut { heads: self.log.heads_seen(entity_types).await?, read_start };
        cut.heads.sort();
        // An acknowledged commit of this node needs neither a barrier nor a read of its events.
        let _ = timeout(OWN_WAIT_MAX, published.until_acknowledged(&cut.heads)).await;
        self.cache_untaken(read_start);
        let is_connected = self.log.read_start() == read_start;
        // Heads that differ from the known ones mean writes by other nodes, or a rollback.
        let mut others = Vec::new();
        let mut has_shrunk = false;
        for (partition, before) in partitions.into_iter().zip(known_before) {
            let head = cut.head(&partition);
            let known = if is_connected { published.last_id(&partition) } else { before };
            let expected = published.last_own_id(&partition).max(self.recent().head(&partition));
            if head > expected && self.recent().knows(&partition.entity_type) {
                self.schedule.lock().note_found(&partition, head);
            }
            has_shrunk |= head < before;
            others.extend((head < before || head > known).then_some(partition));
        }
        let found = if others.is_empty() { Vec::new() } else { self.log.heads_of(&others).await? };
        let mut heads: HashMap<Partition, u64> = cut.heads.iter().cloned().collect();
        for (partition, head) in others.iter().zip(&found) {
            let head = Head::id_of(head.as_ref());
            has_shrunk |= head < cut.head(partition);
            heads.insert(partition.clone(), head);
        }
        let changes = self.read_changes(heads).await;
        let is_durable = found.is_empty() || self.log.is_durable_since(read_start).await?;
        if has_shrunk || !is_durable || !self.log.no_rollback_since(read_start) {
            return Ok(None);
        }
        for (partition, head) in others.iter().zip(found) {
            if let Some(head) = head {
                published.learn(read_start.beginning, partition, head);
            }
        }
        self.settle(read_start, changes);
        let mut recent = self.recent();
        if !self.log.no_rollback_since(read_start) {
            return Ok(None);
        }
        recent.set_known(entity_types);
        Ok(Some(cut))
    }

    /// Reads one round of own commits at a time, but does not wait for one that has stalled.
    async fn take_own_forever(&self) {
        let mut in_flight: FuturesUnordered<BoxFuture<'_, ()>> = FuturesUnordered::new();
        let mut stalls_at = None;
        loop {
            tokio::select! {
                biased;
                Some(()) = in_flight.next() => stalls_at = None,
                () = self.until_own_commit(stalls_at) => {
                    in_flight.push(self.take_own());
                    stalls_at = Some(Instant::now() + STALLED_AFTER);
                }
            }
        }
    }

    async fn until_own_commit(&self, not_before: Option<Instant>) {
        if let Some(not_before) = not_before {
            sleep_until(not_before).await;
        }
        while !self.is_followed() {
            // The next follower starts with a poll.
            drop(self.log.published().take_all());
            self.follower_added.notified().await;
        }
        self.log.published().changed().await;
    }

    fn take_own(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let read_start = self.log.read_start();
            let heads = {
                let _moving = self.moving_own.lock();
                let Untaken { heads, commits, .. } = self.log.published().take_all();
                for (partition, head) in &heads {
                    self.schedule.lock().note_own(partition, *head);
                }
                self.cache_own(read_start, &commits);
                heads
            };
            let changes = self.read_changes(heads).await;
            self.settle(read_start, changes);
            self.end_round();
        })
    }

    /// The event that follows `after`, if no read is needed for it. The caller of a command can ask
    /// for its event before the polling task has taken it.
    pub fn cached_after(&self, partition: &Partition, after: u64) -> Option<Arc<Entry>> {
        let cached = || self.recent().after(partition, after, 1)?.pop();
        cached().or_else(|| {
            self.cache_untaken(self.log.read_start());
            cached()
        })
    }

    fn cache_untaken(&self, read_start: ReadStart) {
        let _moving = self.moving_own.lock();
        self.cache_own(read_start, &self.log.published().take_commits());
    }

    /// Caches the events that their writers have passed on, where they continue the known ones.
    fn cache_own(&self, read_start: ReadStart, commits: &[OwnCommit]) {
        let mut bytes_left = self.recent().bytes_max().min(BYTES_MAX);
        let (mut changes, mut heads) = (Vec::new(), HashMap::new());
        for commit in commits {
            let (partition, events) = (&commit.partition, &commit.events);
            let head = heads.entry(partition).or_insert_with(|| self.recent().head(partition));
            let follows = events.first().is_some_and(|first| first.event_id == *head + 1);
            if !follows || !self.followed.lock().has(partition) {
                continue;
            }
            *head += events.len() as u64;
            let entries = commit.entries(bytes_left);
            let bytes = entries.as_ref().map(|all| all.iter().map(|entry| entry.weight()).sum());
            // An attempt that failed may have used the whole budget.
            bytes_left = bytes.map_or(0, |bytes| bytes_left.saturating_sub(bytes));
            let (partition, entries) = (partition.clone(), entries.unwrap_or_default());
            changes.push(Change { partition, head: *head, entries, read_at: commit.began });
        }
        self.settle(read_start, changes);
    }

    /// Finds the heads that are new, and reads their events if they have followers. The first poll
    /// of a type reads none, because they are not new to anyone.
    async fn read_changes(&self, heads: HashMap<Partition, u64>) -> Vec<Change> {
        let (mut changes, mut ranges, read_at) = (Vec::new(), Vec::new(), Instant::now());
        let bytes_max = {
            let (followed, recent) = (self.followed.lock(), self.recent());
            for (partition, head) in heads {
                let after = recent.head(&partition);
                if head <= after {
                    continue;
                }
                if followed.has(&partition)
                    && recent.knows(&partition.entity_type)
                    && head - after <= ENTRIES_MAX
                {
                    ranges.push(EventRange { partition: partition.clone(), after, until: head });
                }
                changes.push(Change { partition, head, entries: Vec::new(), read_at });
            }
            recent.bytes_max().min(BYTES_MAX)
        };
        ranges.sort_by(|one, other| one.partition.cmp(&other.partition));
        changes.sort_by(|one, other| one.partition.cmp(&other.partition));
        // Followers read what is missing themselves, and get an error if the failure persists.
        let warn = |error: &dyn std::fmt::Display| {
            self.metrics.faults.increment(1);
            tracing::warn!(%error, "cannot read the newest events");
        };
        let read = self.read_ranges_from(None, ranges, usize::MAX, bytes_max).await;
        let read = read.inspect_err(|error| warn(error)).unwrap_or_default();
        read.corrupt.iter().for_each(|(_, reason)| warn(reason));
        for entries in read.entries.chunk_by(|one, next| one.partition == next.partition) {
            if let Ok(at) = changes.binary_search_by(|it| it.partition.cmp(&entries[0].partition)) {
                changes[at].entries = entries.to_vec();
            }
        }
        changes
    }

    /// Publishes the heads read since `read_start` and wakes their followers. Discards them if the
    /// log was rolled back since.
    fn settle(&self, read_start: ReadStart, changes: Vec<Change>) {
        let mut types = BTreeSet::new();
        for Change { partition, head, entries, read_at } in changes {
            let mut recent = self.recent();
            if !self.log.no_rollback_since(read_start) {
                return;
            }
            recent.advance(&partition, head, entries, read_at);
            drop(recent);
            if let Some(sender) = self.followed.lock().partitions.get(&partition) {
                sender.send_replace(());
            }
            types.insert(partition.entity_type);
        }
        let followed = self.followed.lock();
        for sender in types.iter().filter_map(|entity_type| followed.types.get(entity_type)) {
            sender.send_replace(());
        }
    }

    /// Updates the metrics. After a rollback, wakes all followers, because their positions may no
    /// longer exist.
    fn end_round(&self) {
        self.metrics.memory.set(self.recent().bytes() as f64);
        let beginning = self.log.published().beginning();
        if self.beginning.swap(beginning, Ordering::Relaxed) != beginning {
            let followed = self.followed.lock();
            for sender in followed.types.values().chain(followed.partitions.values()) {
                sender.send_replace(());
            }
        }
    }
}
