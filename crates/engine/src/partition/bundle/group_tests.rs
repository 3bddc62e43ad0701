//! Bundles that wait at one moment, on a simulated database: they go together, and each is told
//! what it would be told alone.

use super::tests::{Slow, bundled, told};
use crate::partition::simulation::node_with;
use crate::partition::{
    BundleError, BundleResult, Bundled, CommandError, Partitions, Reference, Refusal,
};
use futures_util::future::join_all;
use quokka_core::{EntityId, StoredEvent};
use quokka_storage::store::memory::{Faults, MANY_FAULTS, MemoryStore, NO_FAULTS};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A bundle in a line: entities with what is added to each, such as `a+5 b-1`, or with the command
/// whose answer is added, such as `a+5 b=0`.
fn parse(text: &str, id: &str) -> Vec<Bundled> {
    let command = |(number, word): (usize, &str)| {
        if let Some((entity, command)) = word.split_once('=') {
            let from = Reference {
                to: String::new(),
                command: command.parse().unwrap(),
                at: String::new(),
            };
            return Bundled {
                from: vec![from],
                ..bundled(entity, &format!("{id}-{number}"), "add null")
            };
        }
        let at = word.find(['+', '-']).unwrap();
        bundled(
            &word[..at],
            &format!("{id}-{number}"),
            &format!("add {}", word[at..].trim_start_matches('+')),
        )
    };
    text.split(' ').enumerate().map(command).collect()
}

/// Sends bundles so that all but the first wait at one moment, and go together.
async fn send(node: &Partitions, bundles: &[&str]) -> Vec<BundleResult> {
    join_all(
        bundles
            .iter()
            .enumerate()
            .map(|(number, text)| node.run_bundle(parse(text, &format!("b{number}")))),
    )
    .await
}

fn sums(store: &MemoryStore) -> BTreeMap<EntityId, String> {
    store
        .rows()
        .into_iter()
        .filter_map(|stored| Some((stored.event.entity_id, stored.event.state?.to_string())))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn each_bundle_of_a_group_is_told_what_it_would_be_told_alone() {
    for (bundles, expected, left) in [
        // One after another on a shared entity, each with an entity of its own.
        (
            &["a+5", "a+1 b+1", "a+1 c+1", "a+1 d+1"][..],
            &["First 5", "First 6 1", "First 7 1", "First 8 1"][..],
            "a8 b1 c1 d1",
        ),
        // Refused first, last, and on its own entity: the others run as if it had not been there.
        (
            &["a+5", "a-9 b+1", "a-3 c+1", "a-3 d+1", "a-2 e+1"],
            &["First 5", "0 Rejected", "First 2 1", "0 Rejected", "First 0 1"],
            "a0 c1 e1",
        ),
        (&["a+5", "a+1 b-1", "a+1 c+1"], &["First 5", "1 Rejected", "First 6 1"], "a6 c1"),
        // Refused after it has changed what others share: it is decided by itself.
        (
            &["a+5 z+1", "a+1 z-9", "a+1 z+1", "a+1 z+1"],
            &["First 5 1", "1 Rejected", "First 6 2", "First 7 3"],
            "a7 z3",
        ),
        (&["a+5", "a+x b+1", "a+1 c+1"], &["First 5", "0 Failed", "First 6 1"], "a6 c1"),
        // What an earlier command has answered, also where that is shared and others come in
        // between.
        (
            &["a+5", "a+1 b=0 c=1", "a+1 a=0 d=1", "a+1 e=0 f+1"],
            &["First 5", "First 6 6 6", "First 7 14 14", "First 15 15 1"],
            "a15 b6 c6 d14 e15 f1",
        ),
        // All of them.
        (&["a+5", "a-9 b+1", "a-8 c+1"], &["First 5", "0 Rejected", "0 Rejected"], "a5"),
    ] {
        let store = MemoryStore::simulated(1, 2, NO_FAULTS);
        let node = node_with(&store, Slow::with(&Arc::default(), Duration::ZERO), |_| {});
        let results = send(&node, bundles).await;
        assert_eq!(results.iter().map(told).collect::<Vec<_>>(), expected, "{bundles:?}");
        let sums: Vec<String> =
            sums(&store).into_iter().map(|(id, sum)| format!("{id}{sum}")).collect();
        assert_eq!(sums.join(" "), left, "{bundles:?}");
    }
}

/// The event holds what the command was given, and whoever sends it again hears the same, by
/// reference or not.
#[tokio::test(start_paused = true)]
async fn original_response_a_bundle_with_references_is_known_again() {
    let store = MemoryStore::simulated(1, 2, NO_FAULTS);
    let node = node_with(&store, Slow::with(&Arc::default(), Duration::ZERO), |_| {});
    for (text, expected) in [
        ("a+5 b=0 b+1", "First 5 5 6"),
        ("a+5 b=0 b+1", "Again 5 5 6"),
        ("a+5 b+5 b+1", "Again 5 5 6"),
        ("a+5 b+4 b+1", "Mismatch 5 5 6"),
    ] {
        assert_eq!(told(&node.run_bundle(parse(text, "k")).await), expected, "{text}");
    }
    assert!(
        store
            .rows()
            .iter()
            .any(|row| row.event.entity_id.as_str() == "b" && row.event.request.as_str() == "5")
    );
}

#[tokio::test(start_paused = true)]
async fn a_bundle_that_is_sent_twice_at_once_happens_once() {
    let store = MemoryStore::simulated(1, 2, NO_FAULTS);
    let node = node_with(&store, Slow::with(&Arc::default(), Duration::ZERO), |_| {});
    let results =
        join_all(["x", "y", "y", "z", "y"].map(|id| node.run_bundle(parse("a+1 b+1", id)))).await;
    let mut told: Vec<String> = results.iter().map(told).collect();
    told.sort();
    assert_eq!(told, ["Again 2 2", "Again 2 2", "First 1 1", "First 2 2", "First 3 3"]);
}

/// A thousand callers at once, all with the same entity, on a database that takes long for each
/// commit.
#[tokio::test(start_paused = true)]
async fn a_rush_goes_together() {
    let store = MemoryStore::simulated(1, 4, NO_FAULTS);
    let node = node_with(&store, Slow::with(&Arc::default(), Duration::ZERO), |options| {
        options.queue_max = 10_000
    });
    *store.append_takes.lock() = Duration::from_millis(20);
    let started = Instant::now();
    let results = join_all((0..1000).map(|number| {
        node.run_bundle(parse(&format!("hot+1 new{number}+1"), &format!("k{number}")))
    }))
    .await;
    assert!(results.iter().all(Result::is_ok));
    assert_eq!(store.rows().len(), 2000);
    assert!(started.elapsed() < Duration::from_secs(1), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn what_has_no_room_in_the_line_is_told_at_once() {
    let store = MemoryStore::simulated(1, 1, NO_FAULTS);
    let node = node_with(&store, Slow::with(&Arc::default(), Duration::ZERO), |options| {
        options.queue_max = 20
    });
    *store.append_takes.lock() = Duration::from_millis(500);
    let started = Instant::now();
    let sent =
        (0..40).map(|number| {
            let node = &node;
            async move {
                (node.run_bundle(parse("a+1 b+1", &number.to_string())).await, started.elapsed())
            }
        });
    let (refused, done): (Vec<_>, Vec<_>) =
        join_all(sent).await.into_iter().partition(|(result, _)| result.is_err());
    assert!(refused.iter().all(|(result, after)| matches!(
        result,
        Err(BundleError::Whole(CommandError::Overloaded { .. }))
    ) && after.is_zero()));
    assert!((10..=12).contains(&done.len()), "{}", done.len());
}

/// A refused bundle, and how many rows there were when it was sent and when it was answered.
type Refused = (Vec<Bundled>, usize, usize);

async fn client(
    number: u32,
    seed: u64,
    store: Arc<MemoryStore>,
    nodes: Arc<[Partitions; 2]>,
) -> Vec<Refused> {
    let mut rng = StdRng::seed_from_u64(seed ^ u64::from(number) << 32);
    let mut refused = Vec::new();
    for step in 0..10 {
        let mut names = ["a", "b", "c", "d"].to_vec();
        let (first, second) =
            (names.swap_remove(rng.random_range(0..4)), names.swap_remove(rng.random_range(0..3)));
        let commands = parse(
            &format!("{first}{:+} {second}{:+}", rng.random_range(-4..5), rng.random_range(-4..5)),
            &format!("b{number}-{step}"),
        );
        loop {
            let from = store.rows().len();
            match nodes[rng.random_range(0..2)].run_bundle(commands.clone()).await {
                Err(BundleError::Refused { reason: Refusal::Rejected(_), .. }) => {
                    refused.push((commands, from, store.rows().len()))
                }
                Ok(_) => {}
                Err(BundleError::Whole(_) | BundleError::TimedOut { .. }) => continue,
                Err(error) => panic!("seed {seed}: {error}"),
            }
            break;
        }
    }
    refused
}

/// The states of all entities at one moment.
type Moment = HashMap<EntityId, i64>;

/// The moments of each commit: between its bundles, in their order, and after the last one.
fn moments(store: &MemoryStore) -> Vec<(usize, Vec<Moment>)> {
    let (rows, mut firsts) = (store.rows(), store.commits());
    firsts.push(rows.len());
    let (mut now, mut all) = (Moment::new(), vec![(0, vec![Moment::new()])]);
    for ends in firsts.windows(2) {
        // Ids of bundles rise in the order in which they came, and so they are run.
        let mut bundles: BTreeMap<&str, Vec<&StoredEvent>> = BTreeMap::new();
        for stored in &rows[ends[0]..ends[1]] {
            bundles
                .entry(stored.event.bundle.as_ref().unwrap().id.0.as_str())
                .or_default()
                .push(stored);
        }
        let mut of_commit = Vec::new();
        for events in bundles.values() {
            for stored in events {
                *now.entry(stored.event.entity_id.clone()).or_default() +=
                    stored.event.request.parse::<i64>().unwrap();
            }
            of_commit.push(now.clone());
        }
        all.push((ends[1], of_commit));
    }
    all
}

fn is_refused(commands: &[Bundled], at: &Moment) -> bool {
    let mut at = at.clone();
    commands.iter().any(|Bundled { command, .. }| {
        let sum = at.entry(command.entity_id.clone()).or_default();
        *sum += command.request.parse::<i64>().unwrap();
        *sum < 0
    })
}

/// Whoever is refused could have been refused alone, at some moment between its question and its
/// answer.
#[tokio::test(start_paused = true)]
async fn every_refusal_has_its_moment() {
    let mut count = 0;
    for seed in 0..60 {
        // What a crash takes back would take the moment with it.
        let store = MemoryStore::simulated(
            seed,
            1 + (seed % 3) as u16,
            Faults { crashed: 0, ..MANY_FAULTS },
        );
        let nodes = Arc::new([
            node_with(&store, Slow::with(&Arc::default(), Duration::ZERO), |_| {}),
            node_with(&store, Slow::with(&Arc::default(), Duration::ZERO), |_| {}),
        ]);
        let clients: Vec<_> = (0..16)
            .map(|number| tokio::spawn(client(number, seed, store.clone(), nodes.clone())))
            .collect();
        let refused: Vec<Refused> =
            join_all(clients).await.into_iter().flat_map(Result::unwrap).collect();
        let moments = moments(&store);
        for (commands, from, to) in &refused {
            // The last moment of the commit before the question counts, and all of those up to the
            // answer.
            let begins = moments.iter().rposition(|(rows, _)| rows <= from).unwrap();
            let last = moments[begins].1.last().into_iter();
            let mut between = last.chain(
                moments[begins + 1..]
                    .iter()
                    .take_while(|(rows, _)| rows <= to)
                    .flat_map(|(_, of_commit)| of_commit),
            );
            assert!(
                between.any(|moment| is_refused(commands, moment)),
                "seed {seed}: {commands:?} was refused between rows {from} and {to}"
            );
        }
        count += refused.len();
    }
    assert!(count > 1000, "{count}");
}

/// More than one append takes: those behind it wait no longer than it takes to find out which one
/// it is.
#[tokio::test(start_paused = true)]
async fn a_bundle_that_is_too_large_holds_up_nobody() {
    let store = MemoryStore::simulated(4, 2, NO_FAULTS);
    let node = node_with(&store, Slow::with(&Arc::default(), Duration::ZERO), |options| {
        options.queue_max = 1000
    });
    let started = Instant::now();
    let number = format!("add 1{}", " ".repeat(1 << 19));
    let large: Vec<Bundled> = (0..20)
        .map(|index| bundled(&format!("large{index}"), &index.to_string(), &number))
        .collect();
    let small = |count: usize| {
        join_all(
            (0..count)
                .map(|number| node.run_bundle(parse("a+1 b+1", &format!("{count}-{number}")))),
        )
    };
    let (first, large, others) = tokio::join!(small(1), node.run_bundle(large), small(100));
    assert!(matches!(large, Err(BundleError::TooLarge)), "{}", told(&large));
    assert!(first.iter().chain(&others).all(Result::is_ok));
    assert!(started.elapsed() < Duration::from_millis(500), "{:?}", started.elapsed());
}

/// A server that has just started does not know the bundle, and finds more in it now than fits:
/// that is no reason to say that it did not happen.
#[tokio::test(start_paused = true)]
async fn original_response_a_recorded_bundle_is_never_too_large() {
    let store = MemoryStore::simulated(5, 2, NO_FAULTS);
    let bundle = |line: &str| {
        (0..20)
            .map(|index| bundled(&format!("e{index}"), &index.to_string(), line))
            .collect::<Vec<_>>()
    };
    let new_node = || node_with(&store, Slow::with(&Arc::default(), Duration::ZERO), |_| {});
    assert!(new_node().run_bundle(bundle("add 1")).await.is_ok());
    let again = new_node().run_bundle(bundle(&format!("add 2{}", " ".repeat(1 << 19)))).await;
    assert!(told(&again).starts_with("Mismatch 1 1"), "{}", told(&again));
}

/// A bundle that hangs, or waits for a database that is away, is one of many; what is behind it
/// goes on.
#[tokio::test(start_paused = true)]
async fn a_slow_bundle_holds_up_nobody_for_long() {
    let store = MemoryStore::simulated(3, 4, NO_FAULTS);
    let node = node_with(&store, Slow::with(&Arc::default(), Duration::ZERO), |options| {
        options.queue_max = 10_000
    });
    let started = Instant::now();
    let long: Vec<Bundled> = (0..1000)
        .map(|number| bundled(&format!("long{}", number % 50), &number.to_string(), "add 1"))
        .collect();
    let (long, others) = tokio::join!(node.run_bundle(long), async {
        let others =
            join_all((0..40).map(|number| node.run_bundle(parse("a+1 b+1", &number.to_string()))))
                .await;
        (others, started.elapsed())
    });
    assert_eq!(long.unwrap().0.len(), 1000);
    assert!(others.0.iter().all(Result::is_ok), "{:?}", others.0);
    assert!(others.1 < Duration::from_millis(500), "{:?}", others.1);
}
