//! The tail: one task per node that watches the end of the log for all followers.
//!
//! At every `poll` interval, it reads the heads of all partitions of the followed types. It handles
//! this node's own commits as soon as they are acknowledged. New events of followed partitions are
//! read once and cached in [`Recent`], so followers that keep up add no database load.
//!
//! Invariants:
//! - A head is set only after a barrier that follows its read. This node's own commits need none.
//! - If a connection was lost between the read and the barrier, the poll is repeated, because the
//!   database may have undone what was read.
//! - Heads never pass a gap, and only increase. A rollback of the log clears them all.
//! - A failed poll changes nothing and is retried at the next interval.

use super::recent::Recent;
use super::{Entry, Log, ReadStart, Replica, Sequence, fitting};
use crate::store::StoreError;
use futures_util::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use quokka_core::{EntityType, Head, Partition, ShardId};
use quokka_platform::metrics::TailMetrics;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The maximum number of new events cached from one partition at a time. If there are more, its
/// followers read them from the database.
const ENTRIES_MAX: u64 = 1000;
/// The maximum size of the new events that one poll reads.
const POLL_BYTES_MAX: usize = 16 << 20;
/// The number of partitions read concurrently.
const READS: usize = 4;

/// Settings of a [`Tail`].
#[derive(Debug, Clone)]
pub struct TailOptions {
    /// The size limit of the event cache, in bytes.
    pub memory_max: usize,
    /// The interval at which the database is polled for new events while there are followers.
    pub poll: Duration,
}

/// The state shared by the followers and the polling task.
pub struct Tail {
    log: Log,
    replica: Option<Arc<Replica>>,
    metrics: TailMetrics,
    poll: Mutex<Duration>,
    recent: Mutex<Recent>,
    followed: Mutex<Followed>,
    polls: watch::Sender<Polls>,
    poll_requested: Notify,
}

/// The waiting followers, keyed by what they follow. An entry without receivers has no followers
/// left.
#[derive(Default)]
struct Followed {
    types: HashMap<EntityType, watch::Sender<()>>,
    partitions: HashMap<Partition, watch::Sender<()>>,
}

impl Followed {
    fn is_empty(&self) -> bool {
        self.types.is_empty() && self.partitions.is_empty()
    }
}

/// The number of polls started and finished, and the error of the last one.
#[derive(Clone, Default)]
struct Polls {
    begun: u64,
    ended: u64,
    failed: Option<StoreError>,
}

/// What wakes the task.
enum Wake {
    /// It is time to poll all partitions.
    All,
    /// Commits of this node.
    Own,
}

/// A range of new events in a partition.
struct Change {
    partition: Partition,
    from: u64,
    to: u64,
    is_followed: bool,
}

/// A subscription to changes in some types or in a partition.
pub struct Interest(Vec<watch::Receiver<()>>);

impl Interest {
    /// Waits for a change since the last call, or since the subscription was created.
    pub async fn changed(&mut self) {
        if self.0.is_empty() {
            return std::future::pending().await;
        }
        // The senders live as long as the tail.
        let _ = futures_util::future::select_all(
            self.0.iter_mut().map(|receiver| Box::pin(receiver.changed())),
        )
        .await;
    }
}

impl Tail {
    /// Creates a tail without followers. [`Tail::run`] must run concurrently.
    pub fn new(log: Log, options: &TailOptions) -> Tail {
        Tail::with_replica(log, None, options)
    }

    /// Like [`Tail::new`], with a replica that may serve followers that are behind.
    pub fn with_replica(log: Log, replica: Option<Arc<Replica>>, options: &TailOptions) -> Tail {
        Tail {
            log,
            replica,
            metrics: TailMetrics::new(),
            poll: Mutex::new(options.poll),
            recent: Mutex::new(Recent::new(options.memory_max)),
            followed: Mutex::default(),
            polls: watch::channel(Polls::default()).0,
            poll_requested: Notify::new(),
        }
    }

    /// Shortens the interval between polls to `poll`, if it is longer.
    pub fn poll_within(&self, poll: Duration) {
        let mut interval = self.poll.lock();
        if poll < *interval {
            *interval = poll;
            self.poll_requested.notify_one();
        }
    }

    fn interval(&self) -> Duration {
        *self.poll.lock()
    }

    /// The log that it follows.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The replica that serves followers that are behind.
    pub fn replica(&self) -> Option<&Arc<Replica>> {
        self.replica.as_ref()
    }

    /// Locks the cached end of the log. Do not hold the guard across an await.
    pub fn recent(&self) -> MutexGuard<'_, Recent> {
        let mut recent = self.recent.lock();
        recent.keep_only(self.log.published().beginning());
        recent
    }

    /// Reads the entries of a partition that follow `after`, up to `head`, from the cache or else
    /// from the database.
    pub async fn read(
        &self,
        partition: &Partition,
        (after, head): (u64, u64),
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Arc<Entry>>, StoreError> {
        let limit = limit.min(usize::try_from(head.saturating_sub(after)).unwrap_or(usize::MAX));
        let kept = self.recent().after(partition, after, limit);
        match kept {
            Some(entries) => Ok(fitting(entries, bytes_max)),
            None => {
                self.catch_up(&Sequence::Partition(partition), (after, head), limit, bytes_max)
                    .await
            }
        }
    }

    /// As [`Log::entries_after`], but reads from the replica if it has the same events.
    pub async fn catch_up(
        &self,
        sequence: &Sequence<'_>,
        (after, head): (u64, u64),
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Arc<Entry>>, StoreError> {
        let limit = limit.min(usize::try_from(head.saturating_sub(after)).unwrap_or(usize::MAX));
        // Boxed so that it does not enlarge the future of every follower.
        if let Some(replica) = &self.replica
            && let Some(events) = Box::pin(replica.page(sequence, after, limit, bytes_max)).await
        {
            return Ok(self.log.entries(sequence, events));
        }
        self.log.entries_after(sequence, after, head, limit, bytes_max).await
    }

    /// Follows all partitions of some types.
    pub fn follow_types(&self, entity_types: &[EntityType]) -> Interest {
        let mut followed = self.followed.lock();
        let is_first = followed.is_empty();
        let interest = entity_types.iter().map(|entity_type| {
            followed
                .types
                .entry(entity_type.clone())
                .or_insert_with(|| watch::channel(()).0)
                .subscribe()
        });
        let interest = Interest(interest.collect());
        drop(followed);
        self.wake(is_first);
        interest
    }

    /// Follows one partition.
    pub fn follow_partition(&self, partition: &Partition) -> Interest {
        let mut followed = self.followed.lock();
        let is_first = followed.is_empty();
        let interest = Interest(vec![
            followed
                .partitions
                .entry(partition.clone())
                .or_insert_with(|| watch::channel(()).0)
                .subscribe(),
        ]);
        drop(followed);
        self.wake(is_first);
        interest
    }

    /// The first follower starts the polling; later ones find it running.
    fn wake(&self, is_first: bool) {
        if is_first {
            self.poll_requested.notify_one();
        }
    }

    /// Returns after a poll of all followed partitions that began after the call, so that
    /// everything committed there before the call is known.
    pub async fn refresh(&self) -> Result<(), StoreError> {
        let mut polls = self.polls.subscribe();
        let begun = polls.borrow().begun;
        self.poll_requested.notify_one();
        match polls.wait_for(|polls| polls.ended > begun).await {
            Ok(polls) => polls.failed.clone().map_or(Ok(()), Err),
            Err(_) => Err(StoreError::Unavailable("the node is shutting down".into())),
        }
    }

    /// Runs the polling task. Never returns.
    pub async fn run(self: Arc<Tail>) {
        let mut next_poll = Instant::now();
        let (mut is_requested, mut is_failing) = (false, false);
        let published = self.log.published();
        let mut beginning = published.beginning();
        loop {
            let is_followed = self.is_followed();
            if std::mem::replace(&mut beginning, published.beginning()) != published.beginning() {
                self.wake_all();
            }
            let wake = tokio::select! {
                biased;
                () = self.poll_requested.notified(), if !is_requested => {
                    is_requested = true;
                    // The next poll serves both new followers and callers of `refresh`.
                    continue;
                }
                () = tokio::time::sleep_until(next_poll), if is_followed && !is_requested => Wake::All,
                () = std::future::ready(()), if is_requested => Wake::All,
                () = published.changed(), if is_followed => Wake::Own,
            };
            let read_start = self.log.read_start();
            let own = published.take();
            // Other rounds succeed without a query, even while the database is unavailable.
            let is_proof = is_followed && matches!(wake, Wake::All);
            let outcome = match wake {
                Wake::All => {
                    is_requested = false;
                    self.polls.send_modify(|polls| polls.begun += 1);
                    let outcome = self.poll_all().await;
                    next_poll = Instant::now() + self.interval();
                    let failed = outcome.as_ref().err().cloned();
                    self.polls
                        .send_modify(|polls| (polls.ended, polls.failed) = (polls.begun, failed));
                    outcome
                }
                Wake::Own => {
                    let changes = self.changes(own);
                    let read = self.read_all(&changes).await;
                    self.settle(read_start, changes, read);
                    Ok(())
                }
            };
            match outcome {
                Ok(()) => {
                    if is_proof && std::mem::take(&mut is_failing) {
                        tracing::info!("the end of the log can be read again");
                    }
                }
                Err(error) => {
                    self.metrics.faults.increment(1);
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(%error, "the end of the log cannot be read; retrying");
                    }
                    tokio::time::sleep(self.interval()).await;
                }
            }
            self.metrics.memory.set(self.recent().bytes() as f64);
        }
    }

    /// Drops types and partitions without followers, and returns whether any remain.
    fn is_followed(&self) -> bool {
        let mut followed = self.followed.lock();
        followed.types.retain(|_, sender| sender.receiver_count() > 0);
        followed.partitions.retain(|_, sender| sender.receiver_count() > 0);
        !followed.is_empty()
    }

    /// The followed types, including those of followed partitions.
    fn followed_types(&self) -> Vec<EntityType> {
        let followed = self.followed.lock();
        let types: BTreeSet<&EntityType> = followed
            .types
            .keys()
            .chain(followed.partitions.keys().map(|partition| &partition.entity_type))
            .collect();
        types.into_iter().cloned().collect()
    }

    async fn poll_all(&self) -> Result<(), StoreError> {
        while !self.poll_once().await? {}
        Ok(())
    }

    /// Returns `false` if the log was rolled back, in which case the poll must be repeated.
    async fn poll_once(&self) -> Result<bool, StoreError> {
        let read_start = self.log.read_start();
        let entity_types = self.followed_types();
        let published = self.log.published();
        let mut heads: HashMap<Partition, u64> =
            self.log.heads_seen(&entity_types).await?.into_iter().collect();
        // Heads that differ from the known ones mean writes by other nodes, or a rollback.
        let is_others = |partition: &Partition| {
            heads.get(partition).copied().unwrap_or(0)
                != Head::id_of(published.last(partition).as_ref())
        };
        let others: Vec<Partition> = self.partitions_of(&entity_types).filter(is_others).collect();
        let found = if others.is_empty() { Vec::new() } else { self.log.heads_of(&others).await? };
        heads.extend(
            others.iter().cloned().zip(found.iter().map(|head| Head::id_of(head.as_ref()))),
        );
        let changes = self.changes(heads);
        let read = self.read_all(&changes).await;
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
        self.settle(read_start, changes, read);
        let mut recent = self.recent();
        if self.log.no_rollback_since(read_start) {
            recent.set_known(&entity_types);
        }
        Ok(true)
    }

    fn partitions_of<'t>(
        &self,
        entity_types: &'t [EntityType],
    ) -> impl Iterator<Item = Partition> + 't {
        let shards = self.log.shards().get();
        entity_types.iter().flat_map(move |entity_type| {
            (0..shards)
                .map(|shard| Partition { entity_type: entity_type.clone(), shard: ShardId(shard) })
        })
    }

    fn changes(&self, heads: impl IntoIterator<Item = (Partition, u64)>) -> Vec<Change> {
        let followed = self.followed.lock();
        let recent = self.recent();
        let change = |(partition, to): (Partition, u64)| {
            let is_followed = followed
                .types
                .get(&partition.entity_type)
                .is_some_and(|sender| sender.receiver_count() > 0)
                || followed
                    .partitions
                    .get(&partition)
                    .is_some_and(|sender| sender.receiver_count() > 0);
            let from = recent.head(&partition);
            (to > from).then_some(Change { partition, from, to, is_followed })
        };
        heads.into_iter().filter_map(change).collect()
    }

    /// Reads the new events. An entry is `None` if its partition is not worth caching or fails.
    async fn read_all(&self, changes: &[Change]) -> Vec<Option<Vec<Arc<Entry>>>> {
        let mut bytes_left = self.recent().bytes_max().min(POLL_BYTES_MAX);
        let mut read = Vec::with_capacity(changes.len());
        for changes in changes.chunks(READS) {
            let share = bytes_left / changes.len();
            let found = join_all(changes.iter().map(|change| self.read_one(change, share))).await;
            let bytes = found.iter().flatten().flatten().map(|entry| entry.weight()).sum();
            bytes_left = bytes_left.saturating_sub(bytes);
            read.extend(found);
        }
        read
    }

    async fn read_one(
        &self,
        Change { partition, from, to, is_followed }: &Change,
        bytes_max: usize,
    ) -> Option<Vec<Arc<Entry>>> {
        if !is_followed || to - from > ENTRIES_MAX || bytes_max == 0 {
            return None;
        }
        match self
            .log
            .entries_after(
                &Sequence::Partition(partition),
                *from,
                *to,
                ENTRIES_MAX as usize,
                bytes_max,
            )
            .await
        {
            Ok(entries) => Some(entries),
            Err(error) => {
                // Followers will read the partition themselves, and get an error if the failure
                // persists.
                self.metrics.faults.increment(1);
                tracing::warn!(%partition, %error, "cannot read the newest events");
                None
            }
        }
    }

    /// Publishes the heads read since `read_start` and wakes their followers. Discards them if the
    /// log was rolled back since.
    fn settle(
        &self,
        read_start: ReadStart,
        changes: Vec<Change>,
        read: Vec<Option<Vec<Arc<Entry>>>>,
    ) {
        let mut types = BTreeSet::new();
        for (change, entries) in changes.into_iter().zip(read) {
            let mut recent = self.recent();
            if !self.log.no_rollback_since(read_start) {
                return;
            }
            match entries {
                // Only a prefix of the events may have been read, if they are too large to cache.
                Some(entries)
                    if entries.last().is_some_and(|last| last.event().event_id == change.to) =>
                {
                    recent.extend(&change.partition, entries)
                }
                Some(_) | None => recent.jump(&change.partition, change.to),
            }
            drop(recent);
            if let Some(sender) = self.followed.lock().partitions.get(&change.partition) {
                sender.send_replace(());
            }
            types.insert(change.partition.entity_type);
        }
        let followed = self.followed.lock();
        for sender in types.iter().filter_map(|entity_type| followed.types.get(entity_type)) {
            sender.send_replace(());
        }
    }

    /// Wakes all followers, because their positions may no longer exist.
    fn wake_all(&self) {
        let followed = self.followed.lock();
        for sender in followed.types.values().chain(followed.partitions.values()) {
            sender.send_replace(());
        }
    }
}
