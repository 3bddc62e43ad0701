//! The tail: one task per node that watches the end of the log for all followers.
//!
//! It [polls](polling) the heads of the followed types for the commits of other nodes. This node's
//! own commits arrive as soon as they are acknowledged, usually with their events. New events of
//! followed partitions are cached in [`Recent`], so followers that keep up add no database load.
//!
//! Invariants:
//! - A head is set only after a barrier that follows its read. This node's own commits need none.
//! - If a connection was lost between the read and the barrier, the poll is repeated, because the
//!   database may have undone what was read.
//! - Heads never pass a gap, and only increase. A rollback of the log clears them all.
//! - A failed poll changes nothing and is retried at the next interval.
//! - A requested poll reads only its own types, and waits for no poll of others. A locked table
//!   therefore delays only the callers that need its type.

mod cuts;
mod polling;
mod ranges;
mod schedule;
#[cfg(test)]
mod tests;

pub use cuts::LogCut;
pub use ranges::{EventRange, RangeEntries};

use super::recent::Recent;
use super::{Entry, Log, Replica, Sequence, fitting};
use crate::store::StoreError;
use cuts::{Key, Requests};
use parking_lot::{Mutex, MutexGuard};
use quokka_core::{CollectTree, EntityType, Partition};
use quokka_platform::metrics::TailMetrics;
use quokka_platform::task::BoxFuture;
use schedule::Schedule;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::{Notify, watch};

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
    schedule: Mutex<Schedule>,
    requests: Mutex<Requests>,
    /// Held while own commits move to `recent`, so that nobody finds one in neither place.
    moving_own: Mutex<()>,
    poll_requested: Notify,
    /// Notified when a type gets a follower, or the interval changes.
    schedule_changed: Notify,
    follower_added: Notify,
    /// The [`beginning`](super::Published::beginning) that the followers were last woken for.
    beginning: AtomicU64,
}

/// The waiting followers, keyed by what they follow. An entry without receivers has no followers
/// left.
#[derive(Default)]
struct Followed {
    types: HashMap<EntityType, watch::Sender<()>>,
    partitions: HashMap<Partition, watch::Sender<()>>,
}

impl Followed {
    /// The followed types, including those of followed partitions.
    fn all_types(&self) -> BTreeSet<EntityType> {
        let of_partitions = self.partitions.keys().map(|partition| &partition.entity_type);
        self.types.keys().chain(of_partitions).cloned().collect_tree()
    }

    fn has(&self, partition: &Partition) -> bool {
        let senders = [self.types.get(&partition.entity_type), self.partitions.get(partition)];
        senders.into_iter().flatten().any(|sender| sender.receiver_count() > 0)
    }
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
    /// Creates a tail without followers. [`Tail::run`] must run concurrently. The replica may serve
    /// followers that are behind.
    pub fn new(log: Log, replica: Option<Arc<Replica>>, options: &TailOptions) -> Tail {
        Tail {
            beginning: AtomicU64::new(log.published().beginning()),
            log,
            replica,
            metrics: TailMetrics::new(),
            poll: Mutex::new(options.poll),
            recent: Mutex::new(Recent::new(options.memory_max)),
            followed: Mutex::default(),
            schedule: Mutex::default(),
            requests: Mutex::default(),
            moving_own: Mutex::default(),
            poll_requested: Notify::new(),
            schedule_changed: Notify::new(),
            follower_added: Notify::new(),
        }
    }

    /// Shortens the interval between polls to `poll`, if it is longer.
    pub fn poll_within(&self, poll: Duration) {
        let mut interval = self.poll.lock();
        if poll < *interval {
            *interval = poll;
            self.schedule_changed.notify_one();
        }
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
        self.catch_up_from(self.replica.as_deref(), sequence, (after, head), limit, bytes_max).await
    }

    fn catch_up_from<'a>(
        &'a self,
        replica: Option<&'a Replica>,
        sequence: &'a Sequence<'a>,
        (after, head): (u64, u64),
        limit: usize,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Vec<Arc<Entry>>, StoreError>> {
        Box::pin(async move {
            let limit =
                limit.min(usize::try_from(head.saturating_sub(after)).unwrap_or(usize::MAX));
            // Boxed so that it does not enlarge the future of every follower.
            if let Some(replica) = replica
                && let Some(events) =
                    Box::pin(replica.page(sequence, after, limit, bytes_max)).await
            {
                return Ok(self.log.entries(sequence, events));
            }
            self.log.entries_after(sequence, after, head, limit, bytes_max).await
        })
    }

    /// Follows all partitions of some types.
    pub fn follow_types(&self, entity_types: &[EntityType]) -> Interest {
        self.follow(|followed| &mut followed.types, entity_types)
    }

    /// Follows one partition.
    pub fn follow_partition(&self, partition: &Partition) -> Interest {
        self.follow(|followed| &mut followed.partitions, std::slice::from_ref(partition))
    }

    /// Subscribes to types or partitions. A type that had no followers is polled immediately.
    fn follow<K: Clone + Eq + std::hash::Hash>(
        &self,
        senders: impl Fn(&mut Followed) -> &mut HashMap<K, watch::Sender<()>>,
        keys: &[K],
    ) -> Interest {
        let followed = &mut *self.followed.lock();
        let is_new = keys.iter().any(|key| !senders(followed).contains_key(key));
        let before = is_new.then(|| followed.all_types());
        let subscribe = |key: &K| senders(followed).entry(key.clone()).or_default().subscribe();
        let interest = Interest(keys.iter().map(subscribe).collect());
        let added = before.map(|before| &followed.all_types() - &before).unwrap_or_default();
        if !added.is_empty() {
            self.request_poll(Key::requested(added));
            self.want_events(followed);
            self.schedule_changed.notify_one();
            self.follower_added.notify_one();
        }
        interest
    }

    /// Tells the writers which events to pass on.
    fn want_events(&self, followed: &Followed) {
        if self.recent().bytes_max() > 0 {
            self.log.published().set_wanted(followed.all_types());
        }
    }

    /// Drops types and partitions without followers, and returns whether any remain.
    fn is_followed(&self) -> bool {
        let followed = &mut *self.followed.lock();
        let count = |followed: &Followed| followed.types.len() + followed.partitions.len();
        let before = count(followed);
        followed.types.retain(|_, sender| sender.receiver_count() > 0);
        followed.partitions.retain(|_, sender| sender.receiver_count() > 0);
        if count(followed) < before {
            self.want_events(followed);
        }
        count(followed) > 0
    }
}
