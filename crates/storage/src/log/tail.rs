//! The tail: the one task of a node that watches the end of the log for all followers.
//!
//! Every `poll` it looks at the heads of all partitions of the types that are followed; at this
//! node's own commits it looks as soon as they are acknowledged. What is new in partitions that are
//! followed it reads once, and keeps in [`Recent`]. So followers cost the database nothing of their
//! own as long as they keep up.
//!
//! Invariants: a head is set only after a barrier that came after the look at it (this node's own
//! commits need none); where the connection was lost between the two, the whole look is made again,
//! since the database may have taken back what was seen. Heads never pass a hole, and only grow,
//! until the log goes back: then all that is known of its end is forgotten. A look that fails
//! changes nothing and is made again at the next turn.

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

/// The most new events of one partition that are kept at once; where more came, its followers read
/// them by themselves.
const ENTRIES_MAX: u64 = 1000;
/// The most bytes of new events that one look reads.
const LOOK_BYTES_MAX: usize = 16 << 20;
/// How many partitions are read at once.
const READS: usize = 4;

/// Settings of a [`Tail`].
#[derive(Debug, Clone)]
pub struct TailOptions {
    /// The most bytes of newest events that are kept.
    pub memory_max: usize,
    /// The interval at which the database is polled for new events while there are followers.
    pub poll: Duration,
}

/// What followers and the task share.
pub struct Tail {
    log: Log,
    replica: Option<Arc<Replica>>,
    metrics: TailMetrics,
    poll: Duration,
    recent: Mutex<Recent>,
    followed: Mutex<Followed>,
    looks: watch::Sender<Looks>,
    asked: Notify,
}

/// The followers that wait, by what they wait for. An entry whose receivers are all dropped has no
/// follower any more.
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

/// The polls of the database so far: how many began, how many ended, and how the last one ended.
#[derive(Clone, Default)]
struct Looks {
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

/// Something that is new in a partition.
struct Change {
    partition: Partition,
    from: u64,
    to: u64,
    is_followed: bool,
}

/// Tells that something changed in what it was made for.
pub struct Interest(Vec<watch::Receiver<()>>);

impl Interest {
    /// Returns after a change since the last call, or since it was made.
    pub async fn changed(&mut self) {
        if self.0.is_empty() {
            return std::future::pending().await;
        }
        // The other ends live as long as the tail.
        let _ = futures_util::future::select_all(
            self.0.iter_mut().map(|receiver| Box::pin(receiver.changed())),
        )
        .await;
    }
}

impl Tail {
    /// Follows nothing yet; [`Tail::run`] has to run beside it.
    pub fn new(log: Log, options: &TailOptions) -> Tail {
        Tail::with_replica(log, None, options)
    }

    /// The same, where followers who are behind may be served by a replica.
    pub fn with_replica(log: Log, replica: Option<Arc<Replica>>, options: &TailOptions) -> Tail {
        Tail {
            log,
            replica,
            metrics: TailMetrics::new(),
            poll: options.poll,
            recent: Mutex::new(Recent::new(options.memory_max)),
            followed: Mutex::default(),
            looks: watch::channel(Looks::default()).0,
            asked: Notify::new(),
        }
    }

    /// The log that it follows.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The replica that serves those who are behind.
    pub fn replica(&self) -> Option<&Arc<Replica>> {
        self.replica.as_ref()
    }

    /// What is known of the end of the log; not to be held across an await.
    pub fn recent(&self) -> MutexGuard<'_, Recent> {
        let mut recent = self.recent.lock();
        recent.keep_only(self.log.published().beginning());
        recent
    }

    /// The entries of a partition right after one and up to a head: from memory, or else from the
    /// database.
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

    /// As [`Log::entries_after`]; from the replica, where that has the same.
    pub async fn catch_up(
        &self,
        sequence: &Sequence<'_>,
        (after, head): (u64, u64),
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Arc<Entry>>, StoreError> {
        let limit = limit.min(usize::try_from(head.saturating_sub(after)).unwrap_or(usize::MAX));
        // Boxed, or every follower would have room for it.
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
            self.asked.notify_one();
        }
    }

    /// Returns after a poll of all followed partitions that began after the call, so that
    /// everything committed there before the call is known.
    pub async fn refresh(&self) -> Result<(), StoreError> {
        let mut looks = self.looks.subscribe();
        let begun = looks.borrow().begun;
        self.asked.notify_one();
        match looks.wait_for(|looks| looks.ended > begun).await {
            Ok(looks) => looks.failed.clone().map_or(Ok(()), Err),
            Err(_) => Err(StoreError::Unavailable("the node is stopping".into())),
        }
    }

    /// Runs for ever.
    pub async fn run(self: Arc<Tail>) {
        let mut next_look = Instant::now();
        let (mut is_asked, mut is_failing) = (false, false);
        let published = self.log.published();
        let mut beginning = published.beginning();
        loop {
            let is_followed = self.is_followed();
            if std::mem::replace(&mut beginning, published.beginning()) != published.beginning() {
                self.tell_all();
            }
            let wake = tokio::select! {
                biased;
                () = self.asked.notified(), if !is_asked => {
                    is_asked = true;
                    // Those who begin to follow are served by the next look; those who asked for
                    // one wait for it.
                    continue;
                }
                () = tokio::time::sleep_until(next_look), if is_followed && !is_asked => Wake::All,
                () = std::future::ready(()), if is_asked => Wake::All,
                () = published.changed(), if is_followed => Wake::Own,
            };
            let read_start = self.log.read_start();
            let own = published.take();
            // Other rounds succeed without asking the database, also while it is away.
            let is_proof = is_followed && matches!(wake, Wake::All);
            let outcome = match wake {
                Wake::All => {
                    is_asked = false;
                    self.looks.send_modify(|looks| looks.begun += 1);
                    let outcome = self.look_at_all().await;
                    next_look = Instant::now() + self.poll;
                    let failed = outcome.as_ref().err().cloned();
                    self.looks
                        .send_modify(|looks| (looks.ended, looks.failed) = (looks.begun, failed));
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
                    tokio::time::sleep(self.poll).await;
                }
            }
            self.metrics.memory.set(self.recent().bytes() as f64);
        }
    }

    /// Whether there are followers; drops partitions that have none any more.
    fn is_followed(&self) -> bool {
        let mut followed = self.followed.lock();
        followed.types.retain(|_, sender| sender.receiver_count() > 0);
        followed.partitions.retain(|_, sender| sender.receiver_count() > 0);
        !followed.is_empty()
    }

    /// The types of all that is followed.
    fn followed_types(&self) -> Vec<EntityType> {
        let followed = self.followed.lock();
        let types: BTreeSet<&EntityType> = followed
            .types
            .keys()
            .chain(followed.partitions.keys().map(|partition| &partition.entity_type))
            .collect();
        types.into_iter().cloned().collect()
    }

    async fn look_at_all(&self) -> Result<(), StoreError> {
        while !self.look_once().await? {}
        Ok(())
    }

    /// False where the log was found to have gone back, so that all of it has to be looked at anew.
    async fn look_once(&self) -> Result<bool, StoreError> {
        let read_start = self.log.read_start();
        let entity_types = self.followed_types();
        let published = self.log.published();
        let mut heads: HashMap<Partition, u64> =
            self.log.heads_seen(&entity_types).await?.into_iter().collect();
        // What others have written: it goes on from what is known here, or the log went back.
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
                "the connection was lost between a look at the log and its barrier".into(),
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

    /// Reads what is new; none for partitions that are not worth it, or cannot be read.
    async fn read_all(&self, changes: &[Change]) -> Vec<Option<Vec<Arc<Entry>>>> {
        let mut bytes_left = self.recent().bytes_max().min(LOOK_BYTES_MAX);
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
                // Its followers read the partition by themselves, and get an error where the fault
                // lasts.
                self.metrics.faults.increment(1);
                tracing::warn!(%partition, %error, "newest events could not be read");
                None
            }
        }
    }

    /// Makes heads known that were read since the start of a read, and wakes those who wait for them. Nothing
    /// of it counts where the log went back since.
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
                // Fewer events were read than there are, because together they are too large to be
                // kept.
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

    /// Wakes all who wait: what they wait behind may be gone.
    fn tell_all(&self) {
        let followed = self.followed.lock();
        for sender in followed.types.values().chain(followed.partitions.values()) {
            sender.send_replace(());
        }
    }
}
