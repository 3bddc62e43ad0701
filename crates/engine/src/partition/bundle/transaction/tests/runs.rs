//! How often the handler of a transaction runs, when, and where.

use crate::partition::simulation::{account, command, node_with, to_string};
use crate::partition::{Command, CommandError, Partitions, WhenFull};
use futures_util::future::join_all;
use quokka_core::{EntityId, EntityKey};
use quokka_handler::native::{Context, Entity, Rejection};
use quokka_handler::{HandlerSet, RandomKey};
use quokka_platform::xid;
use quokka_storage::store::EventStore;
use quokka_testing::memory::{MemoryStore, NO_FAULTS};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// The entities `e0` to `e99`, each of which holds the number of the next, and a counter.
struct Fixture {
    store: Arc<MemoryStore>,
    runs: Arc<AtomicUsize>,
}

type Outcome = Result<u32, Rejection>;

fn read(context: &Context<'_>, number: u32) -> Outcome {
    Ok(context.read("account", &format!("e{number}"))?.unwrap_or(0))
}

impl Fixture {
    async fn new() -> Fixture {
        Fixture::on(MemoryStore::holding(Vec::new())).await
    }

    async fn on(store: Arc<MemoryStore>) -> Fixture {
        let fixture = Fixture { store, runs: Arc::default() };
        let lines = (0..100).map(|at| (format!("e{at}"), format!("set {}", at + 1)));
        fixture.run_all(&fixture.node(), lines.chain([("counter".into(), "set 0".into())])).await;
        fixture
    }

    /// A node with an empty cache.
    fn node(&self) -> Partitions {
        self.node_with(Duration::from_secs(600), 1000)
    }

    fn node_with(&self, timeout: Duration, queue_max: usize) -> Partitions {
        type Handler = fn(u32, &Context<'_>) -> Outcome;
        let transactions: [(&str, Handler); 7] = [
            ("get", |at, context| read(context, at)),
            ("probe", |at, context| read(context, at)),
            ("sum", |count, context| (0..count).map(|at| read(context, at)).sum()),
            ("chain", |count, context| (0..count).try_fold(0, |at, _| read(context, at))),
            ("count", |_, context| context.run("account", "counter", "take", &())),
            ("next", |_, context| read(context, context.run("account", "counter", "take", &())?)),
            ("slow", |millis, _| {
                std::thread::sleep(Duration::from_millis(millis.into()));
                Ok(0)
            }),
        ];
        let mut entity = Entity::new("account")
            .creates_if_missing("set", |value: u32, state: &mut u32| {
                Outcome::Ok(std::mem::replace(state, value))
            })
            .command("take", |(): (), state: &mut u32| {
                Outcome::Ok(std::mem::replace(state, *state + 1))
            });
        for (name, handler) in transactions {
            let runs = self.runs.clone();
            let counted = move |count: u32, _: &mut u32, context: &Context<'_>| {
                runs.fetch_add(1, Relaxed);
                handler(count, context)
            };
            entity =
                entity.creates_if_missing(name, counted).uses(name, ["account", "account.take"]);
        }
        let runs = self.runs.clone();
        let meet = move |count: usize, _: &mut u32| {
            runs.fetch_add(1, Relaxed);
            let has_met = |_| {
                std::thread::sleep(Duration::from_millis(1));
                runs.load(Relaxed) >= count
            };
            Ok::<_, Rejection>((0..10_000).any(has_met))
        };
        let entity = entity.reads("meet", meet).uses("meet", ["account"]);
        let code = entity.build(RandomKey::of(self.store.identity())).unwrap();
        node_with(&self.store, HandlerSet::from([(account(), code)]), |options| {
            options.timeout = timeout;
            options.queue_max = queue_max;
        })
    }

    /// Queues a command. The returned future has its response.
    async fn submit(
        &self,
        node: &Partitions,
        entity: &str,
        line: &str,
    ) -> impl Future<Output = String> + use<> {
        let command = command(entity, &xid::new().to_string(), line);
        let pending = node.submit(&account(), command, WhenFull::Wait).await.unwrap();
        async { to_string(pending.answer().await) }
    }

    /// Queues all commands before any runs. Returns their responses, and the number of runs.
    async fn run_all(
        &self,
        node: &Partitions,
        lines: impl IntoIterator<Item = (String, String)>,
    ) -> (Vec<String>, usize) {
        let mut pending = Vec::new();
        for (entity, line) in lines {
            pending.push(self.submit(node, &entity, &line).await);
        }
        (join_all(pending).await, self.runs.swap(0, Relaxed))
    }

    async fn run(&self, node: &Partitions, root: &str, line: &str) -> (String, usize) {
        let (mut responses, runs) = self.run_all(node, [(root.into(), line.into())]).await;
        (responses.remove(0), runs)
    }
}

#[tokio::test]
async fn a_handler_runs_once_if_its_entities_are_cached_and_twice_if_not() {
    let fixture = Fixture::new().await;
    let node = fixture.node();
    assert_eq!(fixture.run(&node, "a", "sum 100").await, ("v1 5050 First".into(), 2));
    assert_eq!(fixture.run(&node, "b", "sum 100").await, ("v1 5050 First".into(), 1));
}

#[tokio::test]
async fn a_handler_runs_once_if_its_cold_entities_follow_from_its_request() {
    let fixture = Fixture::new().await;
    let (node, mut runs) = (fixture.node(), Vec::new());
    for at in [10, 20, 30, 40, 100] {
        let (response, count) = fixture.run(&node, &format!("a{at}"), &format!("get {at}")).await;
        assert_eq!(response, format!("v1 {} First", (at + 1) % 101));
        runs.push(count);
    }
    // The last one does not exist, so it is not cached.
    assert_eq!(runs, [2, 2, 1, 1, 2]);
}

#[tokio::test]
async fn erased_callees_are_not_learned() {
    let fixture = Fixture::new().await;
    let (node, mut runs) = (fixture.node(), Vec::new());
    for id in ["e10", "e20"] {
        let entity = EntityKey { entity_type: account(), entity_id: EntityId::trusted(id) };
        node.close(&entity).await.unwrap().unwrap();
    }
    for at in [10, 20, 30, 40, 50] {
        runs.push(fixture.run(&node, &format!("a{at}"), &format!("get {at}")).await.1);
    }
    assert_eq!(runs[2..], [2, 2, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_prefetch_changes_no_result_and_the_next_one_works() {
    let fixture = Fixture::new().await;
    let node = fixture.node();
    for at in [10, 20] {
        fixture.run(&node, "a", &format!("get {at}")).await;
    }
    *fixture.store.away_until.lock() = Some(Instant::now() + Duration::from_millis(50));
    let (response, runs) = fixture.run(&node, "a", "get 30").await;
    assert_eq!(response, "v3 31 First");
    assert!(runs > 1, "the prefetch has not failed");
    assert_eq!(fixture.run(&node, "a", "get 40").await, ("v4 41 First".into(), 1));
}

/// The node has not measured the command, so all its transactions form one group.
#[tokio::test(start_paused = true)]
async fn one_conflict_gathers_a_family_only_if_its_transactions_overlap() {
    #[derive(Debug, Clone, Copy)]
    enum Conflict {
        None,
        /// The append loses its event id.
        EventId,
        /// The validation before the append finds that the counter has changed.
        StaleState,
    }
    for (conflict, roots, is_gathered) in [
        (Conflict::None, 8, false),
        (Conflict::EventId, 1, false),
        (Conflict::EventId, 8, true),
        (Conflict::StaleState, 1, false),
        (Conflict::StaleState, 8, true),
    ] {
        let fixture = Fixture::on(MemoryStore::simulated(1, 8, NO_FAULTS)).await;
        let node = fixture.node();
        fixture.run(&node, "counter", "take").await;
        match conflict {
            Conflict::None => {}
            Conflict::EventId => fixture.store.rivals.store(1, Relaxed),
            Conflict::StaleState => drop(fixture.run(&fixture.node(), "counter", "take").await),
        }
        let lines = (0..8).map(|at| (format!("a{}", at % roots), "count 0".into()));
        fixture.run_all(&node, lines).await;
        let of_counter = fixture.store.shards().shard_of(&EntityId::trusted("counter"));
        let (gathered, _) = node.gathering().route(account()).await;
        assert_eq!(gathered, is_gathered.then_some(of_counter), "{conflict:?}, {roots} roots");
    }
}

#[tokio::test]
async fn each_command_learns_whether_its_callees_are_new() {
    let fixture = Fixture::new().await;
    let (node, mut runs) = (fixture.node(), Vec::new());
    // Most cold entities of the type exist.
    fixture.run(&node, "a", "sum 10").await;
    for (at, value) in [(200, 0), (300, 0), (400, 0), (50, 51), (50, 51), (500, 0)] {
        let (response, count) = fixture.run(&node, "b", &format!("probe {at}")).await;
        assert_eq!(response, format!("v{} {value} First", runs.len() + 1));
        runs.push(count);
    }
    assert_eq!(runs, [2, 2, 1, 2, 1, 1]);
}

#[tokio::test]
async fn a_long_chain_of_cold_reads_needs_few_runs() {
    let fixture = Fixture::new().await;
    let (response, runs) = fixture.run(&fixture.node(), "a", "chain 100").await;
    assert_eq!(response, "v1 100 First");
    assert!(runs <= 9, "{runs}");
}

#[tokio::test]
async fn cold_entities_behind_a_counter_are_found_together() {
    let fixture = Fixture::new().await;
    let lines = (0..32).map(|at| (format!("a{at}"), "next 0".to_owned()));
    let (mut responses, runs) = fixture.run_all(&fixture.node(), lines).await;
    let mut expected = Vec::from_iter((1..=32).map(|number| format!("v1 {number} First")));
    responses.sort();
    expected.sort();
    assert_eq!(responses, expected);
    assert!(runs <= 6 * 32, "{runs}");
}

#[tokio::test]
async fn a_transaction_overtakes_a_backlog_of_slow_ones() {
    let fixture = Fixture::new().await;
    let slow = (0..40).map(|at| (format!("slow{at}"), "slow 30".to_owned()));
    let (_, runs) =
        fixture.run_all(&fixture.node(), slow.chain([("a".into(), "sum 0".into())])).await;
    let rows = fixture.store.rows();
    let overtaken =
        rows.iter().rev().take_while(|row| row.event.command.as_str() == "slow").count();
    assert!(overtaken >= 20, "{overtaken}");
    assert_eq!(runs, 41);
}

#[tokio::test(start_paused = true)]
async fn bulk_transactions_wait_for_as_long_as_their_queue_moves() {
    const TIMEOUT: Duration = Duration::from_secs(1);
    let fixture = Fixture::new().await;
    let node = fixture.node_with(TIMEOUT, 10_000);
    *fixture.store.append_takes.lock() = TIMEOUT * 2 / 5;
    let began = Instant::now();
    let lines = |count| (0..count).map(|_| ("a".to_owned(), "count 0".to_owned()));
    let (responses, _) = fixture.run_all(&node, lines(5000)).await;
    assert_eq!(responses.iter().find(|it| !it.starts_with('v')), None);
    assert!(began.elapsed() > TIMEOUT * 3 / 2, "{:?}", began.elapsed());

    *fixture.store.append_takes.lock() = TIMEOUT * 60;
    let began = Instant::now();
    let (responses, _) = fixture.run_all(&node, lines(10)).await;
    assert_eq!(responses.iter().find(|it| it.starts_with('v')), None);
    assert!(began.elapsed() < TIMEOUT * 3, "{:?}", began.elapsed());
}

/// The second group waits for the first commit, and each of its four rounds runs one transaction.
#[tokio::test(start_paused = true)]
async fn bulk_transactions_that_a_group_leaves_out_lose_no_time() {
    const TIMEOUT: Duration = Duration::from_secs(1);
    let fixture = Fixture::new().await;
    let node = fixture.node_with(TIMEOUT, 1000);
    *fixture.store.append_takes.lock() = TIMEOUT * 47 / 100;
    let first = fixture.submit(&node, "a", "sum 0").await;
    tokio::time::sleep(TIMEOUT / 100).await;
    let lines = (0..5).map(|_| ("a".to_owned(), "slow 60".to_owned()));
    let (mut responses, _) = fixture.run_all(&node, lines).await;
    responses.push(first.await);
    assert_eq!(responses.iter().find(|it| !it.starts_with('v')), None);
}

/// Each group has one transaction, and starts while the previous one commits.
#[tokio::test(start_paused = true)]
async fn a_lone_transaction_keeps_its_place_behind_a_slow_commit() {
    const TIMEOUT: Duration = Duration::from_secs(1);
    let fixture = Fixture::new().await;
    let node = fixture.node_with(TIMEOUT, 1000);
    *fixture.store.append_takes.lock() = TIMEOUT * 47 / 100;
    let lines = (0..20).map(|_| ("a".to_owned(), "slow 100".to_owned()));
    let (responses, _) = fixture.run_all(&node, lines).await;
    assert_eq!(responses.iter().find(|it| !it.starts_with('v')), None);
}

/// The clock stands still while a handler runs, so no timeout can start the second group.
#[tokio::test(start_paused = true)]
async fn read_only_transactions_run_concurrently() {
    let fixture = Fixture::new().await;
    let node = fixture.node();
    let later = async {
        while fixture.runs.load(Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
        fixture.submit(&node, "e1", "meet 2").await.await
    };
    let responses = tokio::join!(fixture.submit(&node, "e0", "meet 2").await, later);
    for response in [responses.0, responses.1] {
        assert!(response.starts_with("v1 true"), "{response}");
    }
}

#[tokio::test(start_paused = true)]
async fn in_an_outage_every_caller_learns_in_time_that_its_transaction_had_no_effect() {
    let fixture = Fixture::new().await;
    let node = fixture.node();
    *fixture.store.away_until.lock() = Some(Instant::now() + Duration::from_secs(3600));
    let send = async |number: u64| {
        tokio::time::sleep(Duration::from_millis(130 * number)).await;
        let command = Command { is_fresh_id: true, ..command("a", &format!("k{number}"), "get 1") };
        let result = node.submit(&account(), command, WhenFull::Wait).await.unwrap().answer().await;
        assert!(matches!(result, Err(CommandError::Unavailable(_))), "{number}: {result:?}");
    };
    join_all((0..40).map(send)).await;
}
