//! The task of the tail. It polls the database and, concurrently, takes this node's own commits, so
//! that neither waits for the other. Both only raise heads, so they may find the same events.

use super::{EventRange, Tail};
use crate::log::published::Untaken;
use crate::log::{Entry, ReadStart};
use crate::store::StoreError;
use quokka_core::{EntityType, Head, Partition, shard};
use quokka_platform::task::BoxFuture;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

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
            // After a panic, later polls would not cover the types of the interrupted one.
            self.polls.send_modify(|polls| {
                let error = StoreError::Unavailable("a poll of the log was interrupted".into());
                (polls.ended, polls.failed) = (polls.begun, Some((polls.begun, error)));
            });
            tokio::join!(self.poll_forever(), self.take_own_forever());
        })
    }

    fn interval(&self) -> Duration {
        *self.poll.lock()
    }

    async fn poll_forever(&self) {
        let (mut polled_at, mut failed) = (Instant::now(), BTreeSet::new());
        loop {
            let is_followed = self.is_followed();
            let due_at = polled_at + self.interval();
            let is_due = is_followed && Instant::now() >= due_at;
            if !is_due && self.polls.borrow().requested.is_none() {
                tokio::select! {
                    () = self.poll_requested.notified() => {}
                    () = sleep_until(due_at), if is_followed => {}
                }
                continue;
            }
            let (mut types, followed) = (BTreeSet::new(), self.followed.lock().all_types());
            self.polls.send_modify(|polls| {
                polls.begun += 1;
                types = polls.requested.take().unwrap_or_default();
            });
            if is_due {
                types.extend(self.schedule.lock().next(&followed, self.interval()));
                // A rollback makes all heads unknown.
                let recent = self.recent();
                types.extend(followed.iter().filter(|name| !recent.knows(name)).cloned());
            }
            let outcome = self.poll(&Vec::from_iter(types.iter().cloned())).await;
            if is_due || followed.is_subset(&types) {
                polled_at = Instant::now();
            }
            self.polls.send_modify(|polls| {
                polls.ended = polls.begun;
                if let Err(error) = &outcome {
                    polls.failed = Some((polls.ended, error.clone()));
                }
            });
            self.end_round();
            self.report(outcome, types, &mut failed).await;
        }
    }

    /// Logs the start and the end of an outage. `failed` has the types whose last poll has failed.
    async fn report(
        &self,
        outcome: Result<(), StoreError>,
        types: BTreeSet<EntityType>,
        failed: &mut BTreeSet<EntityType>,
    ) {
        let was_failing = !failed.is_empty();
        if let Err(error) = outcome {
            self.metrics.faults.increment(1);
            if !was_failing {
                tracing::warn!(%error, "the end of the log cannot be read; retrying");
            }
            failed.extend(types);
            return sleep(self.interval()).await;
        }
        // A poll of nothing succeeds even while the database is unavailable.
        if was_failing && !types.is_empty() {
            let followed = self.followed.lock().all_types();
            failed.retain(|name| followed.contains(name) && !types.contains(name));
            if failed.is_empty() {
                tracing::info!("the end of the log can be read again");
            }
        }
    }

    async fn poll(&self, entity_types: &[EntityType]) -> Result<(), StoreError> {
        while !self.poll_once(entity_types).await? {}
        Ok(())
    }

    /// Returns `false` if the log was rolled back, in which case the poll must be repeated.
    async fn poll_once(&self, entity_types: &[EntityType]) -> Result<bool, StoreError> {
        let (read_start, published) = (self.log.read_start(), self.log.published());
        let mut heads: HashMap<Partition, u64> =
            self.log.heads_seen(entity_types).await?.into_iter().collect();
        // Heads that differ from the known ones mean writes by other nodes, or a rollback.
        let mut others = Vec::new();
        for partition in entity_types.iter().flat_map(|it| shard::partitions(it, self.log.shards()))
        {
            let head = heads.get(&partition).copied().unwrap_or(0);
            let known = published.last_id(&partition);
            let expected = published.last_own_id(&partition).max(self.recent().head(&partition));
            if head > expected && self.recent().knows(&partition.entity_type) {
                self.schedule.lock().note_found(&partition, head);
            }
            others.extend((head != known).then_some(partition));
        }
        let found = if others.is_empty() { Vec::new() } else { self.log.heads_of(&others).await? };
        heads.extend(
            others.iter().cloned().zip(found.iter().map(|head| Head::id_of(head.as_ref()))),
        );
        let changes = self.read_changes(heads).await;
        let is_durable = found.is_empty() || self.log.is_durable_since(read_start).await?;
        if !self.log.no_rollback_since(read_start) {
            return Ok(false);
        }
        if !is_durable {
            return Err(StoreError::Unavailable(
                "the connection was lost between a read of the log and its barrier".into(),
            ));
        }
        for (partition, head) in others.iter().zip(found) {
            if let Some(head) = head {
                published.learn(read_start.beginning, partition, head);
            }
        }
        self.settle(read_start, changes);
        let mut recent = self.recent();
        if self.log.no_rollback_since(read_start) {
            recent.set_known(entity_types);
        }
        Ok(true)
    }

    async fn take_own_forever(&self) {
        let published = self.log.published();
        loop {
            if !self.is_followed() {
                // The next follower starts with a poll.
                drop(published.take_all());
                self.follower_added.notified().await;
                continue;
            }
            published.changed().await;
            let read_start = self.log.read_start();
            let own = published.take_all();
            for (partition, head) in &own.heads {
                self.schedule.lock().note_own(partition, *head);
            }
            self.cache_own(read_start, &own);
            let changes = self.read_changes(own.heads).await;
            self.settle(read_start, changes);
            self.end_round();
        }
    }

    /// Caches the events that their writers have passed on, where they continue the known ones.
    fn cache_own(&self, read_start: ReadStart, own: &Untaken) {
        let mut bytes_left = self.recent().bytes_max().min(BYTES_MAX);
        let (mut changes, mut heads) = (Vec::new(), HashMap::new());
        for commit in &own.commits {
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
