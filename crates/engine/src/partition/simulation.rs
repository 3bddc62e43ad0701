//! Two nodes on one simulated database that loses, delays and rejects appends, and crashes. The log
//! must stay correct throughout.
//!
//! Guards the invariants keys-decide, durable-before-response, original-response, dense-log,
//! rollback-safe, no-trace and bounded. Time is simulated, so a run takes milliseconds. A panic
//! names the failing seed, which can be run alone.

use super::{Command, CommandError, CommandResult, Options, Partitions, Pending, WhenFull};
use async_trait::async_trait;
use quokka_core::execute::{Call, Decision, HandlerFault, HandlerFaultKind, SchemaError};
use quokka_core::{
    Change, CommandId, CommandName, CommandResponse, Creates, EntityId, EntityKey, EntityType,
    Event, Failure, HandlerVersion, Json, Outcome, Precondition, Replay, Work,
};
use quokka_handler::{Description, HandlerSet, Handlers, HandlersUnavailable, Ran};
use quokka_platform::task;
use quokka_storage::log::Log;
use quokka_storage::store::EventStore;
use quokka_testing::memory::{Fault, Faults, MANY_FAULTS, MemoryStore, NO_FAULTS};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// `add N` adds to the state and rejects a negative sum, `open` creates, `break` fails.
pub(super) struct Counter {
    description: Description,
    runs: AtomicUsize,
}

impl Counter {
    pub(super) fn set() -> HandlerSet {
        let commands = [
            ("add", Creates::IfMissing),
            ("open", Creates::Always),
            ("break", Creates::IfMissing),
            ("top_up", Creates::Never),
        ];
        let commands = commands
            .into_iter()
            .map(|(name, creates)| (CommandName::trusted(name), creates))
            .collect();
        let counter = Counter {
            description: Description {
                commands,
                entity_id_max: 20,
                ..Description::new(account(), HandlerVersion("test".into()))
            },
            runs: AtomicUsize::new(0),
        };
        BTreeMap::from([(account(), Arc::new(counter) as Arc<dyn Handlers>)])
    }
}

struct Run<'a>(&'a Counter);

impl quokka_core::execute::Execute for Run<'_> {
    fn creates(&self, command: &CommandName) -> Option<Creates> {
        self.0.description.commands.get(command).copied()
    }

    fn execute(&mut self, call: Call<'_>) -> Result<Decision, Failure> {
        if call.command.as_str() == "break" {
            return Err(Failure::HandlerFailed(HandlerFault::new(
                HandlerFaultKind::Exception,
                "broken",
            )));
        }
        let amount: i64 = call.request.parse().map_err(|_| {
            Failure::InvalidRequest(vec![SchemaError {
                pointer: String::new(),
                message: "not a number".into(),
            }])
        })?;
        let sum = call.state.text().map_or(0, sum_of) + amount;
        if sum < 0 {
            return Ok(Decision::Reject {
                rejection: Json::trusted(format!("{{\"code\":\"low\",\"message\":\"{sum}\"}}")),
            });
        }
        // Large enough to be stored as patches.
        let state = Json::trusted(format!("{{\"pad\":{:?},\"sum\":{sum}}}", "x".repeat(500)));
        Ok(Decision::Accept {
            unique: None,
            tasks: None,
            response: Json::trusted(sum.to_string()),
            state: state.into(),
        })
    }
}

#[async_trait]
impl Handlers for Counter {
    fn description(&self) -> &Description {
        &self.description
    }

    /// Quarantine must not affect results, so every fifth command is suspect.
    fn is_suspect(&self, _: &EntityId, _: &CommandName) -> bool {
        self.runs.fetch_add(1, Ordering::Relaxed) % 5 == 4
    }

    async fn run(&self, work: Work) -> Result<Ran, HandlersUnavailable> {
        tokio::time::sleep(Duration::from_millis(1)).await;
        let existed: Vec<bool> =
            work.tasks.iter().map(|task| work.entities[task.entity].state.is_some()).collect();
        let mut ran = Ran::whole(work, &mut Run(self));
        // Return some states as patches.
        for (outcome, _) in ran.outcomes.iter_mut().zip(existed).filter(|(_, existed)| *existed) {
            if let Outcome::Accepted { state, .. } = outcome
                && let Change::Whole(text) = state
                && text.len() % 2 == 0
            {
                let patch = Json::trusted(format!(
                    "[{{\"op\":\"replace\",\"path\":\"\",\"value\":{text}}}]"
                ));
                *state = Change::Patch { patch, len: text.len() };
            }
        }
        Ok(ran)
    }
}

fn sum_of(state: &Json) -> i64 {
    state.parse::<serde_json::Value>().unwrap()["sum"].as_i64().unwrap_or(0)
}

pub(super) fn account() -> EntityType {
    EntityType::trusted("account")
}

pub(super) fn node(store: &Arc<MemoryStore>) -> Partitions {
    node_with(store, Counter::set(), |_| {})
}

pub(super) fn node_with(
    store: &Arc<MemoryStore>,
    handlers: HandlerSet,
    change: impl FnOnce(&mut Options),
) -> Partitions {
    let mut options = Options {
        timeout: Duration::from_secs(2),
        queue_max: 100,
        queue_bytes_max: 1 << 30,
        batch_rows_max: 16,
        batch_bytes_max: 4000,
        row_bytes_max: 1 << 20,
        refuse_reuse: false,
        cache_bytes_max: 1 << 20,
        bundle_timeout: Duration::from_secs(2),
        retry_for: Duration::from_millis(200),
    };
    change(&mut options);
    Partitions::on(Log::new(store.clone()), options, store.clone(), handlers, None)
}

pub(super) fn command(entity: &str, id: &str, line: &str) -> Command {
    let (name, request) = line.split_once(' ').unwrap_or((line, "null"));
    Command {
        entity_id: EntityId::trusted(entity),
        command_id: CommandId::trusted(id),
        is_fresh_id: false,
        name: CommandName::trusted(name),
        request: Json::trusted(request.to_owned()),
        precondition: None,
        caller: None,
    }
}

async fn run(node: &Partitions, command: Command) -> CommandResult {
    node.submit(&account(), command, WhenFull::Refuse).await?.answer().await
}

pub(super) async fn run_to_string(node: &Partitions, entity: &str, id: &str, line: &str) -> String {
    to_string(run(node, command(entity, id, line)).await)
}

/// Formats a result for assertions.
pub(super) fn to_string(result: CommandResult) -> String {
    match result {
        Ok((recorded, replay)) => {
            format!("v{} {} {:?}", recorded.version, recorded.response, replay)
        }
        Err(CommandError::Failed(failure)) => {
            format!("{failure:?}").split([' ', '(']).next().unwrap().to_owned()
        }
        Err(error) => error.to_string(),
    }
}

#[tokio::test(start_paused = true)]
async fn original_response_every_retry_gets_it_whatever_its_request() {
    let store = MemoryStore::simulated(1, 1, NO_FAULTS);
    let first = node(&store);
    let other = node(&store);
    for (node, id, line, expected) in [
        (&first, "1", "open 5", "v1 5 First"),
        (&first, "1", "open 5", "v1 5 Again"),
        (&other, "1", "open 5", "v1 5 Again"),
        (&other, "2", "open 5", "EntityExists"),
        (&first, "3", "add -9", "v2 {\"code\":\"low\",\"message\":\"-4\"} First"),
        (&other, "4", "add 10", "v3 15 First"),
        (&other, "3", "add -9", "v2 {\"code\":\"low\",\"message\":\"-4\"} Again"),
        (&first, "5", "add -9", "v4 6 First"),
        (&first, "1", "add 7", "v1 5 Mismatch"),
        (&first, "1", "break", "v1 5 Mismatch"),
        (&other, "1", "nothing", "v1 5 Mismatch"),
        (&first, "6", "nothing", "UnknownCommand"),
        (&first, "6", "break", "HandlerFailed"),
        (&first, "6", "add x", "InvalidRequest"),
        (&first, "6", "add 1", "v5 7 First"),
    ] {
        assert_eq!(run_to_string(node, "a", id, line).await, expected, "{id} {line}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_trace_a_stale_state_never_decides_a_failure() {
    let store = MemoryStore::simulated(2, 1, NO_FAULTS);
    let (first, other) = (node(&store), node(&store));
    assert_eq!(run_to_string(&first, "a", "1", "open 5").await, "v1 5 First");
    assert_eq!(run_to_string(&other, "a", "2", "add 1").await, "v2 6 First");
    let mut demanding = command("a", "3", "add 1");
    demanding.precondition = Some(Precondition::Version(2));
    let response = run(&first, demanding).await.unwrap();
    assert_eq!((response.0.version, response.1), (3, Replay::First));
}

#[tokio::test(start_paused = true)]
async fn concurrent_duplicates_share_one_response() {
    let store = MemoryStore::simulated(3, 1, NO_FAULTS);
    let node = node(&store);
    let mut tries = Vec::new();
    for number in 0..50 {
        let line = if number == 20 { "add 2" } else { "add 1" };
        tries.push(
            node.submit(&account(), command("a", "same", line), WhenFull::Refuse).await.unwrap(),
        );
    }
    let responses = futures_util::future::join_all(tries.into_iter().map(Pending::answer)).await;
    let replays: Vec<Replay> =
        responses.iter().map(|response| response.as_ref().unwrap().1).collect();
    assert_eq!(replays.iter().filter(|replay| **replay == Replay::First).count(), 1);
    assert_eq!(replays[20], Replay::Mismatch);
    assert_eq!(store.rows().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_retry_of_a_failed_command_runs_if_its_request_differs() {
    let node = node(&MemoryStore::simulated(4, 1, NO_FAULTS));
    let mut tries = Vec::new();
    for line in ["break", "break", "add 3", "add 3"] {
        tries.push(
            node.submit(&account(), command("a", "same", line), WhenFull::Refuse).await.unwrap(),
        );
    }
    let responses = futures_util::future::join_all(tries.into_iter().map(Pending::answer)).await;
    let observed: Vec<String> = responses
        .iter()
        .map(|recorded| {
            recorded.as_ref().map_or("failed".into(), |(recorded, replay)| {
                format!("{} {replay:?}", recorded.response)
            })
        })
        .collect();
    assert_eq!(observed, ["failed", "failed", "3 First", "3 Again"]);
}

#[tokio::test(start_paused = true)]
async fn bounded_a_full_queue_refuses_and_an_abandoned_command_never_runs() {
    let store = MemoryStore::simulated(5, 1, NO_FAULTS);
    let node = node(&store);
    let mut waiting = Vec::new();
    let refused = loop {
        match node
            .submit(&account(), command("a", &waiting.len().to_string(), "add 1"), WhenFull::Refuse)
            .await
        {
            Ok(pending) => waiting.push(pending),
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, CommandError::Overloaded(_)), "{refused}");
    assert_eq!(waiting.len(), 100);
    waiting.truncate(40);
    for pending in waiting {
        pending.answer().await.unwrap();
    }
    node.shut_down().await;
    assert_eq!(store.rows().len(), 40);
    assert!(matches!(
        run(&node, command("a", "late", "add 1")).await,
        Err(CommandError::ShuttingDown)
    ));
}

#[tokio::test(start_paused = true)]
async fn a_lookup_waits_for_earlier_commands() {
    let node = node(&MemoryStore::simulated(6, 1, NO_FAULTS));
    let key = EntityKey { entity_type: account(), entity_id: EntityId::trusted("a") };
    assert!(node.look_up(&key, &CommandId::trusted("1")).await.unwrap().is_none());
    let pending =
        node.submit(&account(), command("a", "1", "add 1"), WhenFull::Refuse).await.unwrap();
    let found = node.look_up(&key, &CommandId::trusted("1")).await.unwrap();
    assert_eq!(found.map(|response| response.version), Some(1));
    pending.answer().await.unwrap();
}

/// The results that a client observed.
#[derive(Default)]
pub(super) struct Observed {
    pub(crate) responses: Vec<Arc<CommandResponse>>,
    /// Commands that definitely failed and were not retried.
    pub(crate) refused: Vec<(EntityId, CommandId)>,
}

/// One client. It sends commands in sequence, each attempt to a random node, until it gets a
/// response. Sometimes it stops after a definite failure.
pub(super) async fn client(number: u32, seed: u64, nodes: Arc<[Partitions; 2]>) -> Observed {
    let mut rng = StdRng::seed_from_u64(seed ^ u64::from(number) << 32);
    let mut observed = Observed::default();
    for step in 0..25 {
        let entity = ["a", "b", "c"][rng.random_range(0..3)];
        let id = if rng.random_range(0..10) == 0 {
            "shared".to_owned()
        } else {
            format!("{number}-{step}")
        };
        let amount = rng.random_range(-3..5).to_string();
        let line = match (id.as_str(), rng.random_range(0..12)) {
            ("shared", _) => "add 1".to_owned(),
            (_, 0 | 1) => "break".to_owned(),
            _ => format!("add {amount}"),
        };
        // A new entity is not cached, so a batch that runs ahead must read it.
        let entity = if line == "break" && rng.random() { &id } else { entity };
        let mut is_doubtful = id == "shared";
        loop {
            match run(&nodes[rng.random_range(0..2)], command(entity, &id, &line)).await {
                Ok((response, _)) => {
                    observed.responses.push(response);
                    break;
                }
                Err(CommandError::Failed(Failure::HandlerFailed(_))) if line == "break" => break,
                Err(CommandError::Overloaded(_) | CommandError::Unavailable(_))
                    if !is_doubtful && rng.random_range(0..3) == 0 =>
                {
                    observed.refused.push((EntityId::trusted(entity), CommandId::trusted(&id)));
                    break;
                }
                Err(
                    error @ (CommandError::Overloaded(_)
                    | CommandError::Unavailable(_)
                    | CommandError::OutcomeUnknown),
                ) => {
                    // A later definite failure applies only to its own attempt.
                    is_doubtful |= matches!(error, CommandError::OutcomeUnknown);
                    tokio::time::sleep(Duration::from_millis(rng.random_range(1..50))).await;
                }
                Err(error) => panic!("seed {seed}: {error}"),
            }
        }
    }
    observed
}

/// Checks the log's invariants once all clients have their responses.
pub(super) fn check_log(seed: u64, store: &MemoryStore, all: &Observed) {
    let suspensions = store.suspensions.load(Ordering::Relaxed);
    assert_eq!(suspensions, 0, "seed {seed}: database operations are polled until they end");
    let rows = store.rows();
    let mut events: Vec<&Event> = rows.iter().map(|row| &row.event).collect();
    events.sort_by_key(|event| event.event_id);
    let mut entities: HashMap<&EntityId, (u64, i64)> = HashMap::new();
    let mut heads = HashMap::new();
    for event in &events {
        let head = heads.entry(store.shards().shard_of(&event.entity_id)).or_insert(0);
        *head += 1;
        assert_eq!(event.event_id, *head, "seed {seed}: event ids are dense");
        let (version, sum) = entities.entry(&event.entity_id).or_default();
        *version += 1;
        assert_eq!(
            event.version, *version,
            "seed {seed}: versions of {} are dense and rise with event ids",
            event.entity_id
        );
        let wanted = *sum + event.request.parse::<i64>().unwrap();
        *sum = if wanted < 0 { *sum } else { wanted };
        assert_eq!(
            event.state.as_ref().map_or(0, sum_of),
            *sum,
            "seed {seed}: {} v{version} follows from its predecessors",
            event.entity_id
        );
    }
    let recorded: HashMap<_, _> =
        events.iter().map(|event| ((&event.entity_id, &event.command_id), *event)).collect();
    let mut observed = HashSet::new();
    for response in &all.responses {
        let event = recorded
            .get(&(&response.entity_id, &response.command_id))
            .unwrap_or_else(|| panic!("seed {seed}: {response:?} was returned but not recorded"));
        assert_eq!(
            **response,
            CommandResponse::of(&response.position.partition, event),
            "seed {seed}: the response matches the recorded event"
        );
        observed.insert((response.entity_id.clone(), response.command_id.clone()));
    }
    assert_eq!(observed.len(), events.len(), "seed {seed}: every event has a response");
    for (entity, command) in &all.refused {
        assert!(
            !recorded.contains_key(&(entity, command)),
            "seed {seed}: {command} on {entity} is recorded but was reported as failed"
        );
    }
}

pub(super) async fn simulate(seed: u64, faults: Faults) {
    let store = MemoryStore::simulated(seed, 1 + (seed % 3) as u16, faults);
    store.repeats_appends.store(seed % 4 == 3, Ordering::Relaxed);
    let nodes = Arc::new([node(&store), node(&store)]);
    let clients: Vec<_> =
        (0..8).map(|number| task::run(client(number, seed, nodes.clone()))).collect();
    let mut all = Observed::default();
    for client in clients {
        let observed = client.await.unwrap();
        all.responses.extend(observed.responses);
        all.refused.extend(observed.refused);
    }
    for node in nodes.iter() {
        node.shut_down().await;
    }
    // Let delayed appends arrive, which must be harmless too.
    tokio::time::sleep(Duration::from_secs(1)).await;
    check_log(seed, &store, &all);
}

/// Checks the log after the database lost acknowledged events: a retry gets the response that the
/// log holds now.
async fn check_after_losses(
    seed: u64,
    store: &MemoryStore,
    nodes: &[Partitions; 2],
    all: &Observed,
) {
    // A node that is still connected notices within a second that the server was replaced.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let mut replies = Vec::new();
    for (number, observed) in all.responses.iter().enumerate() {
        let again = Command {
            entity_id: observed.entity_id.clone(),
            command_id: observed.command_id.clone(),
            ..command("a", "-", "add 1")
        };
        replies.push(loop {
            match run(&nodes[number % 2], again.clone()).await {
                Ok((response, _)) => break response,
                Err(
                    CommandError::Overloaded(_)
                    | CommandError::Unavailable(_)
                    | CommandError::OutcomeUnknown,
                ) => {}
                Err(error) => panic!("seed {seed}: {error}"),
            }
        });
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    check_log(seed, store, &Observed { responses: replies, refused: Vec::new() });
}

/// The database repeatedly fails over to a server that lacks the newest events, while the nodes
/// keep running.
#[tokio::test(start_paused = true)]
async fn rollback_safe_the_log_continues_from_the_surviving_events() {
    for seed in 0..60 {
        let store = MemoryStore::simulated(
            seed,
            1 + (seed % 3) as u16,
            if seed % 4 < 2 { NO_FAULTS } else { MANY_FAULTS },
        );
        let nodes = Arc::new([node(&store), node(&store)]);
        let clients: Vec<_> =
            (0..8).map(|number| task::run(client(number, seed, nodes.clone()))).collect();
        let mut rng = StdRng::seed_from_u64(seed);
        for _ in 0..5 {
            tokio::time::sleep(Duration::from_millis(rng.random_range(1..60))).await;
            store.fail_over(rng.random_range(1..20), seed % 2 == 0);
        }
        let mut all = Observed::default();
        for client in clients {
            all.responses.extend(client.await.unwrap().responses);
        }
        check_after_losses(seed, &store, &nodes, &all).await;
    }
}

#[tokio::test(start_paused = true)]
async fn keys_decide_two_owners_on_a_reliable_database() {
    for seed in 0..20 {
        simulate(seed, NO_FAULTS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn keys_decide_two_owners_on_a_faulty_database() {
    for seed in 0..60 {
        simulate(seed, MANY_FAULTS).await;
    }
}

/// Two nodes both act as the owner of a hot entity. Losing one race must not make a node lose the
/// following ones.
#[tokio::test(start_paused = true)]
async fn two_owners_both_get_their_commands_through() {
    let counts: [AtomicUsize; 2] = Default::default();
    let counts = Arc::new(counts);
    for seed in 0..20 {
        let store = MemoryStore::simulated(seed, 1, NO_FAULTS);
        let nodes = [node(&store), node(&store)];
        let until = Instant::now() + Duration::from_secs(3);
        let clients = (0..8).map(|number| {
            let (node, counts) = (nodes[number % 2].clone(), counts.clone());
            task::run(async move {
                for step in 0.. {
                    run(&node, command("hot", &format!("{number}-{step}"), "add 1")).await.unwrap();
                    if Instant::now() > until {
                        return;
                    }
                    counts[number % 2].fetch_add(1, Ordering::Relaxed);
                }
            })
        });
        for client in clients.collect::<Vec<_>>() {
            client.await.unwrap();
        }
    }
    let [one, other] = [0, 1].map(|node| counts[node].load(Ordering::Relaxed));
    assert!(one.min(other) * 3 > one + other, "{one} and {other} commands");
}

/// A command that has only run ahead has no effect, however long the previous batch is in doubt.
/// With a client-chosen id, an earlier attempt may still be recorded.
#[tokio::test(start_paused = true)]
async fn a_command_that_only_ran_ahead_has_no_effect() {
    for is_fresh_id in [true, false] {
        let node = node(&MemoryStore::simulated(1, 1, &[(Fault::LostBefore, 1000)]));
        let sent =
            node.submit(&account(), command("a", "1", "add 1"), WhenFull::Refuse).await.unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
        let ahead = Command { is_fresh_id, ..command("a", "2", "add 1") };
        let ahead = node.submit(&account(), ahead, WhenFull::Refuse).await.unwrap();
        let (sent, ahead) = tokio::join!(sent.answer(), ahead.answer());
        assert!(matches!(sent, Err(CommandError::OutcomeUnknown)), "{sent:?}");
        assert!(
            matches!(
                (&ahead, is_fresh_id),
                (Err(CommandError::Unavailable(_)), true)
                    | (Err(CommandError::OutcomeUnknown), false)
            ),
            "{ahead:?}"
        );
    }
}

/// A retry during a database outage gets no definite failure, because the first attempt may be
/// recorded.
#[tokio::test(start_paused = true)]
async fn a_recorded_command_is_never_reported_as_failed() {
    let store = MemoryStore::simulated(7, 1, NO_FAULTS);
    assert_eq!(run_to_string(&node(&store), "a", "pay", "add 1").await, "v1 1 First");
    let restarted = node(&store);
    *store.away_until.lock() = Some(Instant::now() + Duration::from_secs(60));
    assert_eq!(run_to_string(&restarted, "a", "pay", "add 1").await, "outcome unknown");
    let fresh = Command { is_fresh_id: true, ..command("a", "new", "add 1") };
    assert!(matches!(run(&restarted, fresh).await, Err(CommandError::Unavailable(_))));
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(run_to_string(&restarted, "a", "pay", "add 1").await, "v1 1 Again");
}
