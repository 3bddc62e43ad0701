//! What this node knows to be durable at the ends of partitions, and what readers of the log are
//! told of it.
//!
//! A node knows it of events that it has committed itself, and of those that it has read and passed
//! a barrier after. Databases make commits durable in their order, so one that is vouches for all
//! before it in its partition. A reader that misses what is told here loses nothing, since readers
//! poll the database as well. Nothing grows beyond the number of partitions.
//!
//! A database that failed over may lack what was durable. Then all that is remembered here counts
//! no more, at one moment: [`Published::begin_anew`]. What was learned before that moment and comes
//! later is not taken, since whoever tells something says at which [`Published::beginning`] it
//! began.

use parking_lot::Mutex;
use quokka_core::{Head, Partition, ShardId};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Events that were learned of within this time before the newest one may have been committed after
/// it.
const LATELY: Duration = Duration::from_secs(5);

/// The heads that this node knows.
#[derive(Default)]
pub struct Published {
    heads: Mutex<Heads>,
    beginning: AtomicU64,
    is_new: Notify,
    commits: AtomicU64,
}

#[derive(Default)]
struct Heads {
    /// The last event of each partition that is known to be durable.
    durable: HashMap<Partition, Known>,
    /// Those that this node has committed and no reader has taken yet.
    untaken: HashMap<Partition, u64>,
}

struct Known {
    head: Head,
    since: Instant,
    /// Whether it was the last one of its partition when it was learned.
    was_last: bool,
    /// It was committed after this moment.
    committed_after: Option<Instant>,
}

impl Published {
    /// Tells that this node has committed events up to this one.
    pub fn publish(&self, beginning: u64, partition: &Partition, head: Head) {
        let mut heads = self.heads.lock();
        if beginning != self.beginning() {
            return;
        }
        heads
            .untaken
            .entry(partition.clone())
            .and_modify(|known| *known = head.event_id.max(*known))
            .or_insert(head.event_id);
        heads.raise(partition, head, true).committed_after = Some(Instant::now());
        drop(heads);
        self.commits.fetch_add(1, Ordering::Relaxed);
        self.is_new.notify_one();
    }

    /// Notes that events up to this one, the last of its partition, were found to be durable.
    pub fn learn(&self, beginning: u64, partition: &Partition, head: Head) {
        self.note(beginning, partition, head, true);
    }

    /// Notes that an event was found to be durable that others may follow.
    pub fn find(&self, beginning: u64, partition: &Partition, found: Head) {
        self.note(beginning, partition, found, false);
    }

    fn note(&self, beginning: u64, partition: &Partition, head: Head, was_last: bool) {
        let mut heads = self.heads.lock();
        if beginning == self.beginning() {
            heads.raise(partition, head, was_last);
        }
    }

    /// How often this node has committed something.
    pub fn commits(&self) -> u64 {
        self.commits.load(Ordering::Relaxed)
    }

    /// Whether all events of the partition up to this id are known to be durable.
    pub fn is_durable(&self, partition: &Partition, event_id: u64) -> bool {
        event_id == 0
            || self
                .heads
                .lock()
                .durable
                .get(partition)
                .is_some_and(|known| known.head.event_id >= event_id)
    }

    /// The last event of a partition that is known to be durable.
    pub fn last(&self, partition: &Partition) -> Option<Head> {
        self.heads.lock().durable.get(partition).map(|known| known.head.clone())
    }

    /// Partitions of which one lacks an event that is known here where the log does: it loses its
    /// newest events first, so none that was known long before another one was committed.
    pub fn newest(&self) -> Vec<Partition> {
        self.newest_of_each(|_| 0)
    }

    /// The same where shards are on several servers, each of which loses its own newest events.
    pub fn newest_of_each(&self, server_of: impl Fn(ShardId) -> usize) -> Vec<Partition> {
        let heads = self.heads.lock();
        let mut newest: HashMap<usize, Option<Instant>> = HashMap::new();
        for (partition, known) in &heads.durable {
            let newest = newest.entry(server_of(partition.shard)).or_default();
            *newest = known.committed_after.max(*newest);
        }
        let may_be_newest = |(partition, known): &(&Partition, &Known)| {
            let newest = newest.get(&server_of(partition.shard)).copied().flatten();
            newest.is_none_or(|newest| known.since + LATELY >= newest)
        };
        heads.durable.iter().filter(may_be_newest).map(|(partition, _)| partition.clone()).collect()
    }

    /// Whether a partition has new events since then, as far as this node knows.
    pub fn has_grown_within(&self, partition: &Partition, time: Duration) -> bool {
        self.heads.lock().durable.get(partition).is_some_and(|known| known.since.elapsed() < time)
    }

    /// Whether something was learned lately.
    pub fn is_growing(&self) -> bool {
        self.heads.lock().durable.values().any(|known| known.since.elapsed() < LATELY)
    }

    /// How often all that was known had to be forgotten. Whoever remembers anything of the log
    /// remembers this with it.
    pub fn beginning(&self) -> u64 {
        self.beginning.load(Ordering::Acquire)
    }

    /// Forgets all that is known, unless somebody has done so since this beginning; whether it did.
    /// Then `before` runs first.
    pub fn begin_anew(&self, beginning: u64, before: impl FnOnce()) -> bool {
        let mut heads = self.heads.lock();
        if beginning != self.beginning() {
            return false;
        }
        before();
        *heads = Heads::default();
        self.beginning.store(beginning + 1, Ordering::Release);
        true
    }

    /// Returns once something was published since the last [`Published::take`]. For one listener.
    pub async fn changed(&self) {
        self.is_new.notified().await;
    }

    /// The heads that were published since the last call.
    pub fn take(&self) -> HashMap<Partition, u64> {
        std::mem::take(&mut self.heads.lock().untaken)
    }
}

impl Heads {
    fn raise(&mut self, partition: &Partition, head: Head, was_last: bool) -> &mut Known {
        let now = Known { head, since: Instant::now(), was_last, committed_after: None };
        let known = match self.durable.entry(partition.clone()) {
            Entry::Vacant(place) => return place.insert(now),
            Entry::Occupied(known) => known.into_mut(),
        };
        if known.head.event_id < now.head.event_id {
            let committed_after = known.committed_after.max(known.was_last.then_some(known.since));
            *known = Known { committed_after, ..now };
        }
        known
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::conformance::{event, partition};

    fn head(event_id: u64) -> Head {
        Head::from(&event(event_id, "a", event_id, "k"))
    }

    #[tokio::test(start_paused = true)]
    async fn the_highest_head_of_each_partition_is_told_once() {
        let published = Published::default();
        for (shard, event_id) in [(1, 5), (2, 1), (1, 9), (1, 7)] {
            published.publish(0, &partition(shard), head(event_id));
        }
        published.changed().await;
        assert_eq!(published.commits(), 4);
        assert_eq!(published.take(), HashMap::from([(partition(1), 9), (partition(2), 1)]));
        assert_eq!(published.take(), HashMap::new());
        assert!(futures_util::poll!(Box::pin(published.changed())).is_pending());
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_committed_is_known_to_be_durable_until_the_log_went_back() {
        let published = Published::default();
        assert!(published.is_durable(&partition(1), 0) && !published.is_durable(&partition(1), 1));
        published.publish(0, &partition(1), head(5));
        assert!(published.is_durable(&partition(1), 5) && !published.is_durable(&partition(1), 6));
        assert!(published.begin_anew(0, || ()) && !published.begin_anew(0, || ()));
        // What was under way then comes too late.
        published.publish(0, &partition(1), head(6));
        published.learn(0, &partition(1), head(6));
        assert_eq!(
            (published.last(&partition(1)), published.take(), published.beginning()),
            (None, HashMap::new(), 1)
        );
        published.learn(1, &partition(1), head(4));
        assert_eq!(published.last(&partition(1)), Some(head(4)));
    }

    #[tokio::test(start_paused = true)]
    async fn the_newest_are_those_of_the_last_seconds_of_work() {
        let published = Published::default();
        for shard in 1..=3 {
            tokio::time::advance(Duration::from_secs(4)).await;
            published.publish(0, &partition(shard), head(1));
        }
        tokio::time::advance(Duration::from_secs(3600)).await;
        let mut newest = published.newest();
        newest.sort();
        assert_eq!(newest, [partition(2), partition(3)]);
        let of_two_servers = published.newest_of_each(|shard| usize::from(shard.0 == 1));
        assert_eq!(of_two_servers.len(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_event_that_is_found_late_is_not_taken_for_the_newest() {
        let published = Published::default();
        published.publish(0, &partition(1), head(9));
        tokio::time::advance(Duration::from_secs(60)).await;
        published.find(0, &partition(2), head(3));
        published.learn(0, &partition(3), head(1));
        assert_eq!(published.newest().len(), 3);
        tokio::time::advance(Duration::from_secs(60)).await;
        // It came since the partition was last read, and what was known then is older.
        published.learn(0, &partition(3), head(2));
        let mut newest = published.newest();
        newest.sort();
        assert_eq!(newest, [partition(2), partition(3)]);
    }
}
