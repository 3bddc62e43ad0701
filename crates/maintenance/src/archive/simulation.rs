//! Nodes with stale caches and catalogs run commands while other nodes remove rows. Those runs are
//! frozen, resumed and killed between any two of their statements. A model checks every response.
//!
//! Guards the invariants keys-decide, original-response and dense-log for rows that no longer
//! exist.

use super::{ArchivePolicy, Archiver, Followers, Options, Removal};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use quokka_core::{
    CommandId, CommandName, CommandResponse, EntityId, EntityKey, EntityType, Json, Partition,
    Replay, ShardCount,
};
use quokka_engine::partition::{self, Command, Partitions, WhenFull};
use quokka_handler::native::{Context, Entity, Rejection};
use quokka_handler::{HandlerSet, RandomKey};
use quokka_platform::task;
use quokka_storage::log::archive::Archive;
use quokka_storage::log::archive::directory::Directory;
use quokka_storage::log::{Log, VersionLookup, When};
use quokka_storage::store::{self, Sql, Store};
use quokka_views::Absent;
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus as Rng;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);

fn cart() -> EntityType {
    EntityType::trusted("cart")
}

/// Deletes the entity for 0, and rejects a negative amount.
fn add(amount: i64, state: &mut Value, context: &Context<'_>) -> Result<i64, Rejection> {
    let sum = state["sum"].as_i64().unwrap_or(0) + amount;
    match amount {
        ..0 => return Err(Rejection::new("negative", "negative")),
        0 => context.delete(),
        // Large enough to be stored as patches.
        _ => *state = json!({"pad": "x".repeat(600), "sum": sum}),
    }
    Ok(sum)
}

/// Lets retention drop the events up to this one.
#[derive(Default)]
struct Limit(AtomicU64);

#[async_trait]
impl ArchivePolicy for Limit {
    fn is_owner(&self, _: &Partition) -> bool {
        true
    }

    async fn consumed_up_to(
        &self,
        _: &EntityType,
    ) -> Result<Option<HashMap<Partition, u64>>, String> {
        Ok(None)
    }
}

#[async_trait]
impl Removal for Limit {
    fn compacts(&self) -> bool {
        true
    }

    fn keep_dropped(&self) -> Duration {
        Duration::ZERO
    }

    fn periods(&self) -> BTreeMap<EntityType, Duration> {
        BTreeMap::from_iter((self.0.load(Ordering::Relaxed) > 0).then(|| (cart(), Duration::ZERO)))
    }

    async fn views(&self, _: &EntityType) -> Result<Followers, String> {
        Ok(Followers::default())
    }

    async fn deliveries(&self, _: &EntityType) -> Result<Followers, String> {
        Ok(Followers(vec![("limit".into(), vec![self.0.load(Ordering::Relaxed)])]))
    }

    async fn purge(&self, _: &[Absent], _: Option<i64>) -> Result<bool, String> {
        Ok(true)
    }
}

struct Node {
    store: Arc<dyn Store>,
    partitions: Partitions,
    archiver: Archiver,
}

impl Node {
    async fn start(path: &Path, has_files: bool, after: Duration, limit: &Arc<Limit>) -> Node {
        let options = store::Options {
            url: format!("sqlite:{}/db", path.display()),
            shards: ShardCount::new(1).unwrap(),
            pool: 2,
            statement_timeout: TIMEOUT,
            retry_for: Duration::from_secs(2),
        };
        let store = store::open(&options).await.unwrap();
        store.create_type(&cart()).await.unwrap();
        let files = Directory::new(&format!("file://{}/files", path.display())).unwrap();
        // Some filters fit in memory, and some do not.
        let archive = Archive::new(store.clone(), has_files.then_some(files), 400);
        let archive = Arc::new(archive);
        archive.refresh_all().await.unwrap();
        let log = Log::with_archive(store.clone(), archive.clone());
        let code = Entity::new("cart").creates_if_missing("add", add);
        let code =
            HandlerSet::from([(cart(), code.build(RandomKey::of(store.identity())).unwrap())]);
        let options = partition::Options {
            timeout: TIMEOUT,
            bundle_timeout: TIMEOUT,
            retry_for: TIMEOUT,
            queue_max: 10,
            queue_bytes_max: 1 << 30,
            batch_rows_max: 10,
            batch_bytes_max: 1 << 20,
            row_bytes_max: 1 << 20,
            cache_bytes_max: 1 << 20,
            refuse_reuse: false,
        };
        let partitions = Partitions::on(log.clone(), options, store.clone(), code, None);
        let options = Options { after, every: TIMEOUT };
        let archiver = Archiver::new(archive, log, store.clone(), options, limit.clone());
        Node { store, partitions, archiver: archiver.with_removal(limit.clone()) }
    }

    /// Completes what a frozen or killed operation has begun, if a command may be waiting for that.
    async fn take_over(&self, was_needed: &mut bool) -> ! {
        loop {
            tokio::time::sleep(Duration::from_millis(30)).await;
            self.archiver.archive.refresh_all().await.unwrap();
            if !self.archiver.forgetting().is_empty() {
                *was_needed = true;
                self.archiver.run_all().await.unwrap();
            }
        }
    }

    async fn rows(&self) -> usize {
        let all = self.store.select_everywhere(Sql::plain("SELECT version FROM cart"), usize::MAX);
        all.await.unwrap().concat().len()
    }
}

/// Every event in order, with the sum that its entity has afterwards.
#[derive(Default)]
struct Model {
    events: Vec<(Arc<CommandResponse>, Option<i64>)>,
    limit: Arc<Limit>,
}

impl Model {
    fn may_be_dropped(&self, event: &CommandResponse) -> bool {
        event.position.event_id <= self.limit.0.load(Ordering::Relaxed)
    }

    fn newest(&self, id: &EntityId) -> Option<&(Arc<CommandResponse>, Option<i64>)> {
        self.events.iter().rfind(|(event, _)| event.entity_id == *id)
    }

    async fn send(
        &mut self,
        [node, owner]: [&Node; 2],
        id: EntityId,
        command_id: CommandId,
        amount: i64,
    ) {
        let command = || Command {
            entity_id: id.clone(),
            command_id: command_id.clone(),
            is_fresh_id: false,
            name: CommandName::trusted("add"),
            request: Json::trusted(amount.to_string()),
            precondition: None,
            caller: None,
        };
        let (event, replay) = loop {
            let pending = node.partitions.submit(&cart(), command(), WhenFull::Wait).await.unwrap();
            let mut was_blocked = false;
            let result = tokio::select! {
                result = pending.answer() => result,
                never = owner.take_over(&mut was_blocked) => never,
            };
            if result.is_ok() || !was_blocked {
                break result.unwrap();
            }
        };
        let mut earlier =
            self.events.iter().map(|it| &it.0).filter(|it| it.command_id == command_id);
        if replay != Replay::First {
            return assert!(earlier.any(|it| *it == event), "{event:?} is not the original");
        }
        assert!(earlier.all(|it| self.may_be_dropped(it)), "{event:?} ran twice");
        assert_eq!(event.position.event_id, self.events.len() as u64 + 1);
        let (version, sum) = match self.newest(&id) {
            Some((last, None)) if self.may_be_dropped(last) && event.version == 1 => (0, None),
            newest => newest.map_or((0, None), |(last, sum)| (last.version, *sum)),
        };
        assert_eq!(event.version, version + 1, "{event:?}");
        let next = sum.unwrap_or(0) + amount;
        assert!(
            amount < 0 || event.response.as_str() == next.to_string(),
            "{event:?} after {sum:?}"
        );
        self.events.push((event, if amount < 0 { sum } else { (amount > 0).then_some(next) }));
    }

    /// Reads the current state of an event's entity, and its state after that event.
    async fn read(&self, node: &Node, at: usize) {
        let (event, sum) = &self.events[at];
        let entity = EntityKey { entity_type: cart(), entity_id: event.entity_id.clone() };
        let read = async |when| match node.partitions.log().entity(&entity, when).await.unwrap() {
            VersionLookup::Event(it) => {
                it.event.state.unwrap().parse::<Value>().unwrap()["sum"].as_i64()
            }
            _ => None,
        };
        assert_eq!(read(When::Now).await, self.newest(&event.entity_id).unwrap().1, "{entity}");
        if !self.may_be_dropped(event) {
            assert_eq!(read(When::Version(event.version)).await, *sum, "{event:?}");
        }
    }
}

/// Lets an operation wait this many times. Returns whether it has ended.
async fn advance(job: &mut BoxFuture<'_, ()>, mut waits: u32) -> bool {
    std::future::poll_fn(|context| match job.as_mut().poll(context) {
        Poll::Pending if waits > 0 => {
            waits -= 1;
            Poll::Pending
        }
        poll => Poll::Ready(poll.is_ready()),
    })
    .await
}

async fn simulate(seed: u64, has_files: bool, has_retention: bool) {
    let (directory, mut model) = (tempfile::tempdir().unwrap(), Model::default());
    let (mut rng, mut nodes) = (Rng::seed_from_u64(seed), Vec::new());
    for after in [0, 0, 0, 0, 0, 1 << 20].map(Duration::from_secs) {
        nodes.push(Node::start(directory.path(), has_files, after, &model.limit).await);
    }
    let mut jobs: [Option<BoxFuture<'_, ()>>; 2] = [None, None];
    for step in 0..600 {
        // The third writer and the second operation are frozen for most of the time.
        let node = &nodes[[0, 0, 0, 0, 0, 0, 0, 1, 1, 1, 2][rng.random_range(0..11)]];
        let job = usize::from(rng.random_ratio(1, 5));
        let earlier = rng.random_range(0..model.events.len().max(1));
        match if step == 0 { 0 } else { rng.random_range(0..100) } {
            0..30 => {
                let among = rng.random_range(1..24);
                let id = EntityId::trusted(&format!("c{}", rng.random_range(0..among)));
                let amount = [-1, 0, 0, 1, 2, 3][rng.random_range(0..6)];
                model
                    .send([node, &nodes[5]], id, CommandId::trusted(&step.to_string()), amount)
                    .await;
            }
            30..42 => {
                let event = model.events[earlier].0.clone();
                let amount = event.request.parse().unwrap();
                model
                    .send(
                        [node, &nodes[5]],
                        event.entity_id.clone(),
                        event.command_id.clone(),
                        amount,
                    )
                    .await;
            }
            42..52 => model.read(node, earlier).await,
            52..55 if has_retention => {
                let limit = model.events.len().saturating_sub(rng.random_range(0..20));
                model.limit.0.fetch_max(limit as u64, Ordering::Relaxed);
            }
            55 => jobs[job] = None,
            _ => {
                let archiver = &nodes[3 + job].archiver;
                // An operation that another has overtaken may fail.
                let run = || Box::pin(async { drop(archiver.run_all().await) }) as _;
                if advance(jobs[job].get_or_insert_with(run), rng.random_range(0..24)).await {
                    jobs[job] = None;
                }
            }
        }
    }
    drop(jobs);
    if !has_files {
        model.limit.0.store(model.events.len() as u64, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for node in &nodes[3..5] {
        node.archiver.run_all().await.unwrap();
    }
    let sums = BTreeMap::from_iter(model.events.iter().map(|(it, sum)| (&it.entity_id, sum)));
    let live = sums.values().filter(|sum| sum.is_some()).count();
    let rows = nodes[0].rows().await;
    // The newest event and the last dropped one keep their rows, even if they are deletions.
    assert!(
        (live..=live + 1 + usize::from(has_files && has_retention)).contains(&rows),
        "{rows} rows of {live} entities"
    );
    for restores in [has_files, false] {
        for at in 0..model.events.len() {
            model.read(&nodes[at % 3], at).await;
        }
        if restores {
            assert_eq!(nodes[4].archiver.verify().await.unwrap().damaged, [""; 0]);
            nodes[5].archiver.restore().await.unwrap();
            assert!(has_retention || nodes[0].rows().await == model.events.len());
        }
    }
}

/// `SEEDS` sets the number of seeds.
async fn with_each_seed(has_files: bool, has_retention: bool) {
    for seed in 0..std::env::var("SEEDS").map_or(3, |it| it.parse().unwrap()) {
        let run = task::run(simulate(seed, has_files, has_retention));
        assert!(run.await.is_ok(), "seed {seed}");
    }
}

#[tokio::test]
async fn keys_decide_when_rows_are_compacted() {
    with_each_seed(true, false).await;
}

#[tokio::test]
async fn keys_decide_when_rows_are_dropped() {
    with_each_seed(false, true).await;
}

#[tokio::test]
async fn keys_decide_when_files_are_dropped() {
    with_each_seed(true, true).await;
}
