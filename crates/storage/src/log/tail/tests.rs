use super::*;
use crate::log::OwnCommit;
use crate::store::{EventStore, Timing};
use crate::testing::fixtures::{account, event, partition};
use crate::testing::memory::{MemoryStore, NO_FAULTS};
use futures_util::future::join_all;
use quokka_core::{EntityId, Event, Head, Json, StatePatch, StoredEvent};
use quokka_platform::task;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::atomic::Ordering;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

const POLL: Duration = Duration::from_secs(60);
/// The time that is reported for every commit.
const COMMITTED_AT: i64 = 77;

struct Fixture {
    store: Arc<MemoryStore>,
    tail: Arc<Tail>,
    _task: AbortOnDropHandle<()>,
}

fn fixture() -> Fixture {
    let store = MemoryStore::simulated(1, 8, NO_FAULTS);
    let options = TailOptions { memory_max: 1 << 20, poll: POLL };
    let tail = Arc::new(Tail::new(Log::new(store.clone()), None, &options));
    Fixture { store, _task: AbortOnDropHandle::new(task::spawn(tail.clone().run())), tail }
}

/// The events of one entity in each shard. Every fourth has a whole state, and the others a patch.
fn events(shard: u16, ids: std::ops::RangeInclusive<u64>) -> Vec<Event> {
    let event = |id: u64| {
        let whole = event(id, &format!("e{shard}"), id, &format!("k{id}"));
        let patch =
            Json::trusted(format!(r#"[{{"op":"replace","path":"/version","value":{id}}}]"#));
        match id - (id - 1) % 4 {
            base if base == id => whole,
            base => Event { state: None, patch: Some(StatePatch { base, patch }), ..whole },
        }
    };
    ids.map(event).collect()
}

fn stored(entries: &[Arc<Entry>]) -> Vec<StoredEvent> {
    entries.iter().map(|entry| entry.stored.clone()).collect()
}

impl Fixture {
    async fn append(&self, shard: u16, ids: std::ops::RangeInclusive<u64>) -> Vec<Event> {
        let events = events(shard, ids);
        self.store.append(&partition(shard), &events, Timing::Untimed).await.unwrap();
        events
    }

    async fn read(&self, EventRange { partition, after, until }: &EventRange) -> Vec<StoredEvent> {
        let (log, sequence) = (self.tail.log(), Sequence::Partition(partition));
        stored(&log.entries_after(&sequence, *after, *until, 1000, usize::MAX).await.unwrap())
    }

    /// Commits events as a worker does. Returns what publishes them.
    async fn commit(&self, ids: std::ops::RangeInclusive<u64>) -> impl FnOnce() {
        let (began, before) = (Instant::now(), ids.start() - 1);
        let events = self.append(0, ids).await;
        let head = Head::from(events.last().unwrap());
        let base = Json::trusted(format!(r#"{{"version":{before}}}"#));
        let commit = OwnCommit {
            partition: partition(0),
            events: Arc::new(events),
            bases: vec![(EntityId::trusted("e0"), base)],
            committed_at: COMMITTED_AT,
            began,
        };
        move || self.tail.log().published().publish_with(0, &partition(0), head, Some(commit))
    }

    /// The cached events of shard 0, once the tail is idle.
    async fn cached(&self, after: u64) -> Option<Vec<StoredEvent>> {
        sleep(Duration::from_secs(1)).await;
        self.tail.recent().after(&partition(0), after, 1000).as_deref().map(stored)
    }
}

fn range(shard: u16, after: u64, until: u64) -> EventRange {
    EventRange { partition: partition(shard), after, until }
}

#[tokio::test(start_paused = true)]
async fn own_commits_are_cached_as_a_read_returns_them_without_one() {
    let fixture = fixture();
    let _interest = fixture.tail.follow_types(&[account()]);
    fixture.tail.refresh_types(&[account()]).await.unwrap();
    assert!(fixture.tail.log().published().wants(&account()));
    let publishers = [fixture.commit(1..=2).await, fixture.commit(3..=7).await];
    let mut expected = fixture.read(&range(0, 0, 7)).await;
    expected.iter_mut().for_each(|stored| stored.committed_at = COMMITTED_AT);
    *fixture.store.away_until.lock() = Some(Instant::now() + POLL);
    publishers.into_iter().for_each(|publish| publish());
    assert_eq!(fixture.cached(0).await, Some(expected));
}

#[tokio::test(start_paused = true)]
async fn an_own_commit_is_found_before_the_polling_task_has_run() {
    let fixture = fixture();
    let _interest = fixture.tail.follow_types(&[account()]);
    fixture.tail.refresh_types(&[account()]).await.unwrap();
    let publish = fixture.commit(1..=2).await;
    publish();
    let found = |after| fixture.tail.cached_after(&partition(0), after);
    assert_eq!(found(1).map(|entry| entry.event().event_id), Some(2));
    assert!(found(2).is_none());
    assert_eq!(fixture.cached(0).await.map(|events| events.len()), Some(2));
}

#[tokio::test(start_paused = true)]
async fn own_commits_never_hide_those_of_others_or_come_twice() {
    let fixture = fixture();
    let _interest = fixture.tail.follow_types(&[account()]);
    fixture.tail.refresh_types(&[account()]).await.unwrap();
    fixture.append(0, 1..=2).await;
    let (late, early) = (fixture.commit(3..=4).await, fixture.commit(5..=6).await);
    let expected = Some(fixture.read(&range(0, 0, 6)).await);
    early();
    assert_eq!(fixture.cached(0).await, expected);
    late();
    assert_eq!(fixture.cached(0).await, expected);
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_is_acknowledged_after_an_erasure_is_not_cached() {
    let fixture = fixture();
    let _interest = fixture.tail.follow_types(&[account()]);
    let publish = fixture.commit(1..=2).await;
    fixture.tail.recent().forget();
    publish();
    assert_eq!((fixture.cached(0).await, fixture.tail.recent().head(&partition(0))), (None, 2));
}

#[tokio::test(start_paused = true)]
async fn a_refresh_polls_only_its_types_and_the_interval_all() {
    let (fixture, other) = (fixture(), EntityType::trusted("other"));
    let _interest = fixture.tail.follow_types(&[account(), other.clone()]);
    fixture.tail.refresh_types(&[account(), other.clone()]).await.unwrap();
    fixture.append(0, 1..=2).await;
    fixture.tail.refresh_types(&[other]).await.unwrap();
    assert_eq!(fixture.tail.recent().head(&partition(0)), 0);
    fixture.tail.refresh_types(&[account()]).await.unwrap();
    assert_eq!(fixture.tail.recent().head(&partition(0)), 2);
    fixture.append(0, 3..=3).await;
    sleep(POLL).await;
    assert_eq!(fixture.cached(0).await.map(|cached| cached.len()), Some(3));
}

#[tokio::test(start_paused = true)]
async fn a_cut_is_read_after_its_request_and_is_shared() {
    let (fixture, types) = (fixture(), [account()]);
    *fixture.store.read_takes.lock() = Duration::from_secs(1);
    let late = async {
        sleep(Duration::from_millis(500)).await;
        tokio::join!(fixture.tail.read_cut(&types), fixture.tail.read_cut(&types))
    };
    let (first, (second, third)) = tokio::join!(fixture.tail.read_cut(&types), late);
    let [first, second, third] = [first, second, third].map(Result::unwrap);
    assert!(!Arc::ptr_eq(&first, &second) && Arc::ptr_eq(&second, &third));
}

#[tokio::test(start_paused = true)]
async fn only_after_a_slow_poll_with_many_callers_the_next_one_waits_for_more() {
    let (fixture, types) = (fixture(), [account()]);
    // A database that is always slow, as a distant one is, causes no pause.
    for (millis, callers, is_shared) in
        [(10, 3, false), (10, 3, false), (20, 1, false), (20, 3, true), (20, 2, false)]
    {
        *fixture.store.read_takes.lock() = Duration::from_millis(millis);
        let cuts = join_all((0..callers).map(|_| fixture.tail.read_cut(&types))).await;
        assert!(cuts.iter().all(Result::is_ok));
        let late = async {
            sleep(Duration::from_millis(2)).await;
            fixture.tail.read_cut(&types).await
        };
        let (first, second) = tokio::join!(fixture.tail.read_cut(&types), late);
        assert_eq!(Arc::ptr_eq(&first.unwrap(), &second.unwrap()), is_shared, "{millis} {callers}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_reads_a_cut_only_if_nobody_has_read_one_with_its_next_events() {
    let (fixture, types) = (fixture(), [account()]);
    let _interest = fixture.tail.follow_types(&types);
    fixture.append(0, 1..=2).await;
    let read = fixture.tail.read_cut(&types).await.unwrap();
    assert_eq!(read.heads, [(partition(0), 2)]);
    let shared = fixture.tail.cut_beyond(&types, |_| 1).await.unwrap().unwrap();
    assert!(Arc::ptr_eq(&read, &shared));
    assert!(fixture.tail.cut_beyond(&types, |_| 2).await.unwrap().is_none());

    fixture.append(1, 1..=3).await;
    let publish = fixture.commit(3..=4).await;
    publish();
    assert!(fixture.cached(2).await.is_some());
    let next = fixture.tail.cut_beyond(&types, |_| 2).await.unwrap().unwrap();
    assert_eq!(next.heads, [(partition(0), 4), (partition(1), 3)]);
}

#[tokio::test(start_paused = true)]
async fn a_cut_with_an_own_commit_in_flight_needs_no_barrier_and_no_read_of_events() {
    let (fixture, types) = (fixture(), [account()]);
    let _interest = fixture.tail.follow_types(&types);
    fixture.tail.refresh_types(&types).await.unwrap();
    let appending = fixture.tail.log().published().begin_append(vec![partition(0)]);
    let publish = fixture.commit(1..=2).await;
    let acknowledge = async move {
        sleep(Duration::from_millis(500)).await;
        publish();
        drop(appending);
    };
    let (cut, ()) = tokio::join!(fixture.tail.read_cut(&types), acknowledge);
    assert_eq!(cut.unwrap().heads, [(partition(0), 2)]);
    assert_eq!(fixture.store.barriers.load(Ordering::Relaxed), 0);
    assert_eq!(fixture.cached(0).await.unwrap()[1].committed_at, COMMITTED_AT);
}

#[tokio::test(start_paused = true)]
async fn a_cut_has_no_event_that_a_crash_before_its_barrier_has_undone() {
    let fixture = fixture();
    fixture.append(0, 1..=2).await;
    fixture.store.barriers_crash.store(1, Ordering::Relaxed);
    let cut = fixture.tail.read_cut(&[account()]).await.unwrap();
    assert_eq!(cut.heads, [(partition(0), 1)]);
}

#[tokio::test(start_paused = true)]
async fn ranges_are_prefixes_of_single_reads_within_their_limits() {
    let (fixture, mut random) = (fixture(), StdRng::seed_from_u64(1));
    for shard in 0..8 {
        fixture.append(shard, 1..=40).await;
    }
    let _interests = [2, 5].map(|shard| fixture.tail.follow_partition(&partition(shard)));
    fixture.tail.refresh_types(&[account()]).await.unwrap();
    for shard in 0..8 {
        fixture.append(shard, 41..=60).await;
    }
    fixture.tail.refresh_types(&[account()]).await.unwrap();
    for round in 0..200 {
        let mut ranges = Vec::from_iter((0..8).map(|shard| {
            let after = random.random_range(0..60);
            range(shard, after, random.random_range(after..=60))
        }));
        ranges.rotate_left(round % 8);
        let limit = [1, 10, 50, 1000][random.random_range(0..4)];
        let bytes_max = [1, 5000, usize::MAX][random.random_range(0..3)];
        let read = fixture.tail.read_ranges(ranges.clone(), limit, bytes_max).await.unwrap();
        let (mut rest, mut total) = (&read.entries[..], 0);
        for range in &ranges {
            let count = rest.iter().take_while(|entry| entry.partition == range.partition).count();
            let expected = fixture.read(range).await;
            assert_eq!(stored(&rest[..count]), expected[..count], "round {round}");
            (rest, total) = (&rest[count..], total + expected.len());
        }
        assert!(rest.is_empty() && read.corrupt.is_empty(), "round {round}");
        let (count, bytes) = (read.entries.len(), read.entries.iter().map(|it| it.weight()));
        let (bytes, wanted) = (bytes.sum::<usize>(), total.min(limit));
        assert!(count == wanted || (count < wanted && bytes >= bytes_max), "round {round}");
        assert!(bytes <= bytes_max.saturating_mul(4).saturating_add(4000), "round {round}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_gap_blocks_only_its_partition_and_uses_none_of_the_limit() {
    let fixture = fixture();
    for (shard, ids) in [(0, 1..=4), (1, 1..=1), (1, 5..=6), (2, 1..=4)] {
        fixture.append(shard, ids).await;
    }
    let ranges = vec![range(0, 0, 4), range(1, 0, 6), range(2, 0, 4)];
    let read = fixture.tail.read_ranges(ranges, 7, usize::MAX).await.unwrap();
    let shards = Vec::from_iter(read.entries.iter().map(|entry| entry.partition.shard.0));
    assert_eq!(shards, [0, 0, 0, 0, 2, 2, 2]);
    assert!(matches!(&read.corrupt[..], [(corrupt, _)] if *corrupt == partition(1)));
}
