//! A node under more load than its handlers can take, in simulated time.

use crate::partition::simulation::{Counter, account, command, node_with};
use crate::partition::{CommandError, Options, Overload, Partitions, Pending, WhenFull};
use async_trait::async_trait;
use futures_util::future::join_all;
use quokka_core::{Outcome, Work};
use quokka_handler::{Description, HandlerSet, Handlers, HandlersUnavailable, Ran};
use quokka_platform::task;
use quokka_testing::memory::{MemoryStore, NO_FAULTS};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

const SECOND: Duration = Duration::from_secs(1);
/// The time of one command, and how many fit in a second.
const EACH: Duration = Duration::from_millis(20);
const CAPACITY: usize = 50;

/// Handlers in one process.
struct Slow {
    counter: Arc<dyn Handlers>,
    process: Mutex<()>,
    runs: AtomicUsize,
}

#[async_trait]
impl Handlers for Slow {
    fn description(&self) -> &Description {
        self.counter.description()
    }

    fn time_per_command(&self) -> Duration {
        if self.runs.load(Relaxed) == 0 { Duration::ZERO } else { EACH }
    }

    async fn run(&self, mut work: Work) -> Result<Ran, HandlersUnavailable> {
        let all = work.tasks.len();
        work.tasks.truncate(work.time_max.unwrap().div_duration_f64(EACH) as usize);
        let process = self.process.lock().await;
        sleep(EACH * work.tasks.len() as u32).await;
        drop(process);
        self.runs.fetch_add(work.tasks.len(), Relaxed);
        let mut ran = self.counter.run(work).await?;
        ran.outcomes.resize(all, Outcome::NoRoom);
        Ok(ran)
    }
}

struct Node {
    partitions: Partitions,
    store: Arc<MemoryStore>,
    handlers: Arc<Slow>,
    sent: AtomicUsize,
}

/// What became of one command.
struct Attempt {
    ended: Instant,
    latency: Duration,
    error: Option<CommandError>,
}

impl Node {
    fn new(timeout: Duration) -> Node {
        Node::with(64, |options| options.timeout = timeout)
    }

    fn with(shards: u16, change: impl FnOnce(&mut Options)) -> Node {
        let store = MemoryStore::simulated(1, shards, NO_FAULTS);
        let counter = Counter::set()[&account()].clone();
        let handlers = Arc::new(Slow { counter, process: Mutex::new(()), runs: 0.into() });
        let set = HandlerSet::from([(account(), handlers.clone() as _)]);
        let partitions = node_with(&store, set, |options| {
            options.queue_max = 10_000;
            options.batch_rows_max = 1000;
            options.batch_bytes_max = 1 << 20;
            change(options);
        });
        Node { partitions, store, handlers, sent: 0.into() }
    }

    async fn submit(&self, entity: &str, when_full: WhenFull) -> Result<Pending, CommandError> {
        let id = format!("{:06}", self.sent.fetch_add(1, Relaxed));
        self.partitions.submit(&account(), command(entity, &id, "add 1"), when_full).await
    }

    /// Sends commands at a fixed interval, without waiting for responses.
    async fn send(&self, count: usize, interval: Duration, entities: usize) -> Sent {
        let began = Instant::now();
        let mut attempts = Vec::new();
        for number in 0..count {
            if !interval.is_zero() {
                sleep_until(began + interval * number as u32).await;
            }
            let sent = Instant::now();
            let submitted = self.submit(&format!("e{}", number % entities), WhenFull::Refuse).await;
            attempts.push(task::run(async move {
                let error = async { submitted?.answer().await }.await.err();
                Attempt { ended: Instant::now(), latency: sent.elapsed(), error }
            }));
        }
        Sent(attempts)
    }
}

struct Sent(Vec<task::Task<Attempt>>);

impl Sent {
    async fn attempts(self) -> Vec<Attempt> {
        join_all(self.0).await.into_iter().map(Result::unwrap).collect()
    }
}

fn succeeded(attempts: &[Attempt]) -> impl Iterator<Item = &Attempt> {
    attempts.iter().filter(|attempt| attempt.error.is_none())
}

#[tokio::test(start_paused = true)]
async fn bounded_an_overloaded_node_works_at_its_capacity_and_recovers_at_once() {
    for (timeout, seconds) in [(2, 8), (10, 14)] {
        for (factor, entities) in [2, 5, 10].into_iter().flat_map(|it| [(it, 1), (it, 1000)]) {
            let case = format!("{factor} times the capacity on {entities}, timeout {timeout}");
            let node = Node::new(SECOND * timeout);
            let began = Instant::now();
            let sent = node.send(CAPACITY * factor * seconds, EACH / factor as u32, entities).await;
            sleep(SECOND * 2).await;
            let later = node.send(1, Duration::ZERO, 1).await.attempts().await;
            assert!(later[0].error.is_none() && later[0].latency < EACH * 2, "{case}");

            let attempts = sent.attempts().await;
            for from in (0..seconds as u32).step_by(2) {
                let period = began + SECOND * from..began + SECOND * (from + 2);
                let count = succeeded(&attempts).filter(|it| period.contains(&it.ended)).count();
                assert!(count >= 2 * CAPACITY * 8 / 10, "{case}: {count} from second {from}");
            }
            let refused = attempts.iter().filter(|attempt| attempt.error.is_some());
            let (at_once, late): (Vec<_>, Vec<_>) = refused.partition(|it| it.latency.is_zero());
            assert!(factor == 2 || at_once.len() > late.len(), "{case}: {} late", late.len());
            let unknown =
                late.iter().filter(|it| !matches!(it.error, Some(CommandError::Overloaded(_))));
            let unrecorded = node.store.rows().len() - succeeded(&attempts).count() - later.len();
            assert!(unrecorded <= unknown.count(), "{case}: a refused command has an event");
            assert_eq!(node.partitions.queue_bytes(), 0, "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_that_can_finish_in_time_is_not_shed() {
    let count = CAPACITY * 8;
    for (interval, entities) in
        [Duration::ZERO, EACH / 4].into_iter().flat_map(|it| [(it, 1), (it, 1000)])
    {
        let attempts =
            Node::new(SECOND * 10).send(count, interval, entities).await.attempts().await;
        assert_eq!(succeeded(&attempts).count(), count, "every {interval:?} on {entities}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stall_of_the_database_sheds_nothing() {
    let node = Node::new(SECOND * 10);
    *node.store.append_takes.lock() = SECOND * 4;
    let recover = async {
        sleep(SECOND).await;
        *node.store.append_takes.lock() = Duration::ZERO;
    };
    let (sent, ()) = tokio::join!(node.send(300, EACH * 2, 1), recover);
    assert_eq!(succeeded(&sent.attempts().await).count(), 300);
}

#[tokio::test(start_paused = true)]
async fn a_hot_entity_causes_no_refusal_in_another_partition() {
    let node = Node::new(SECOND * 2);
    let shard = |id| node.partitions.log().shards().shard_of(&command(id, "c", "add").entity_id);
    assert_ne!(shard("e0"), shard("calm"));
    let calm = async {
        for _ in 0..40 {
            sleep(EACH * 5).await;
            node.submit("calm", WhenFull::Refuse).await.unwrap().answer().await.unwrap();
        }
    };
    let (hot, ()) = tokio::join!(node.send(CAPACITY * 30, EACH / 5, 1), calm);
    assert!(succeeded(&hot.attempts().await).count() < CAPACITY * 10);
}

#[tokio::test(start_paused = true)]
async fn bulk_lines_wait_in_order_for_as_long_as_their_queue_moves() {
    let node = Node::with(1, |options| options.queue_max = 200);
    let mut lines = Vec::new();
    for _ in 0..CAPACITY * 10 {
        lines.push(node.submit("a", WhenFull::Wait).await.unwrap().answer());
    }
    for (version, result) in (1..).zip(join_all(lines).await) {
        assert_eq!(result.unwrap().0.version, version);
    }

    *node.store.append_takes.lock() = SECOND * 60;
    let began = Instant::now();
    let stalled = node.submit("a", WhenFull::Wait).await.unwrap().answer().await;
    assert!(matches!(stalled, Err(CommandError::OutcomeUnknown)) && began.elapsed() < SECOND * 3);
}

#[tokio::test(start_paused = true)]
async fn bounded_the_queues_share_the_memory_of_the_node() {
    const BYTES_MAX: usize = 200 << 10;
    let node = Node::with(64, |options| options.queue_bytes_max = BYTES_MAX);
    let mut held = Vec::new();
    // One partition gets half of it, and one type three quarters.
    for (entities, expected) in [(1, BYTES_MAX / 2), (1000, BYTES_MAX * 3 / 4)] {
        for number in 0..100 {
            match node.submit(&format!("e{}", number % entities), WhenFull::Refuse).await {
                Ok(pending) => held.push(pending.answer()),
                Err(error) => {
                    assert!(matches!(error, CommandError::Overloaded(Overload::NoMemory)))
                }
            }
        }
        assert!(node.partitions.queue_bytes().abs_diff(expected) < 3 << 10);
    }
    let line = node.submit("a", WhenFull::Wait).await.unwrap();
    assert!(line.answer().await.is_ok());
    assert!(join_all(held).await.iter().all(Result::is_ok));
    assert_eq!(node.partitions.queue_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_command_discards_only_the_work_on_its_own_entity() {
    let node = Node::with(1, |_| {});
    *node.store.append_takes.lock() = SECOND / 2;
    let mut pending = Vec::new();
    for entity in ["first", "a", "b", "a", "c", "b"] {
        pending.push(node.submit(entity, WhenFull::Refuse).await.unwrap());
        sleep(EACH * 2).await;
    }
    assert_eq!(node.handlers.runs.load(Relaxed), 6);
    drop(pending.remove(1));
    let results = join_all(pending.into_iter().map(Pending::answer)).await;
    let versions = Vec::from_iter(results.into_iter().map(|result| result.unwrap().0.version));
    assert_eq!(versions, [1, 1, 1, 1, 2]);
    assert_eq!(node.handlers.runs.load(Relaxed), 7);
}
