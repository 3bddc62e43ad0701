//! Commands of one entity take effect in the order in which they were submitted.

use super::shared::RECORDED_BYTES_MAX;
use super::simulation::{account, command, node, run_to_string, to_string};
use super::{Partitions, Pending, WhenFull};
use futures_util::future::join_all;
use quokka_core::Event;
use quokka_storage::store::memory::{Faults, MANY_FAULTS, MemoryStore, NO_FAULTS};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Commands that arrive during a commit run ahead on states that may never commit. That must not
/// affect their order.
#[tokio::test(start_paused = true)]
async fn commands_of_one_entity_run_in_submission_order() {
    for seed in 0..90 {
        let store =
            MemoryStore::simulated(seed, 1, if seed % 3 == 0 { NO_FAULTS } else { MANY_FAULTS });
        store.repeats_appends.store(seed % 3 == 2, Ordering::Relaxed);
        let node = node(&store);
        let mut rng = StdRng::seed_from_u64(seed);
        let mut pending = Vec::new();
        for number in 0..300 {
            // `top_up` fails on a new entity, but would succeed after a later `add`.
            let line = match rng.random_range(0..20) {
                0 => "break".to_owned(),
                1..6 => "top_up 1".to_owned(),
                _ => format!("add {}", rng.random_range(-2..5)),
            };
            let entity = &["a".to_owned(), format!("b{}", number / 10)][rng.random_range(0..2)];
            let submitted = node
                .submit(&account(), command(entity, &format!("{number:03}"), &line), WhenFull::Wait)
                .await
                .unwrap();
            // Some callers disconnect, before or after their command has started.
            if rng.random_range(0..20) > 0 {
                pending.push(submitted);
            }
            tokio::time::sleep(Duration::from_micros(rng.random_range(0..300))).await;
        }
        join_all(pending.into_iter().map(Pending::answer)).await;
        node.shut_down().await;
        let mut rows: Vec<Event> = store.rows().into_iter().map(|row| row.event).collect();
        rows.sort_by(|a, b| (&a.entity_id, a.version).cmp(&(&b.entity_id, b.version)));
        for pair in rows.windows(2).filter(|pair| pair[0].entity_id == pair[1].entity_id) {
            assert!(
                pair[0].command_id.as_str() < pair[1].command_id.as_str(),
                "seed {seed}: {:?} before {:?}",
                pair[0],
                pair[1]
            );
        }
    }
}

/// A retry with a different request than the failed attempt runs itself, ahead of later commands.
#[tokio::test(start_paused = true)]
async fn a_retry_that_must_run_keeps_its_position() {
    for seed in 0..30 {
        let node = node(&MemoryStore::simulated(seed, 1, NO_FAULTS));
        let mut pending = Vec::new();
        for (id, line) in [("first", "add 1"), ("same", "break"), ("same", "add 1")] {
            pending.push(
                node.submit(&account(), command("a", id, line), WhenFull::Refuse).await.unwrap(),
            );
        }
        // By now they are being run or committed.
        tokio::time::sleep(Duration::from_micros(500 + 100 * seed)).await;
        pending.push(
            node.submit(&account(), command("a", "younger", "add 1"), WhenFull::Refuse)
                .await
                .unwrap(),
        );
        let answers = join_all(pending.into_iter().map(Pending::answer)).await;
        let versions: Vec<u64> =
            answers.into_iter().flatten().map(|(answer, _)| answer.version).collect();
        assert_eq!(versions, [1, 2, 3], "seed {seed}");
    }
}

/// Submits commands (entity, id, line) as one batch, and formats their results.
async fn run_batch(node: &Partitions, commands: &[(&str, &str, &str)]) -> Vec<String> {
    let mut pending = Vec::new();
    for (entity, id, line) in commands {
        let command = command(entity, id, line);
        pending.push(node.submit(&account(), command, WhenFull::Refuse).await.unwrap());
    }
    join_all(pending.into_iter().map(Pending::answer)).await.into_iter().map(to_string).collect()
}

/// The first command fails, but would succeed if it ran again.
const TOO_EARLY: [(&str, &str, &str); 2] = [("new", "1", "top_up 1"), ("new", "2", "open 5")];

#[tokio::test(start_paused = true)]
async fn a_failure_stands_if_the_append_of_its_batch_conflicts_with_itself() {
    for seed in 0..20 {
        let store = MemoryStore::simulated(seed, 1, Faults { lost_after: 400, ..NO_FAULTS });
        let results = run_batch(&node(&store), &TOO_EARLY).await;
        assert_eq!(results, ["EntityNotFound", "v1 5 First"], "seed {seed}");
    }
    let store = MemoryStore::simulated(1, 1, NO_FAULTS);
    store.repeats_appends.store(true, Ordering::Relaxed);
    assert_eq!(run_batch(&node(&store), &TOO_EARLY).await, ["EntityNotFound", "v1 5 Again"]);
}

#[tokio::test(start_paused = true)]
async fn a_command_may_run_after_a_later_replay() {
    for is_repeated in [false, true] {
        let store = MemoryStore::simulated(1, 1, NO_FAULTS);
        store.repeats_appends.store(is_repeated, Ordering::Relaxed);
        run_to_string(&node(&store), "a", "old", "add 1").await;
        let commands = [("a", "1", "break"), ("a", "2", "add 1"), ("a", "old", "add 1")];
        let results = run_batch(&node(&store), &commands).await;
        let second = if is_repeated { "v2 2 Again" } else { "v2 2 First" };
        assert_eq!(results, ["HandlerFailed", second, "v1 1 Again"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_not_deferred_past_later_commands_by_a_large_lookup() {
    let store = MemoryStore::simulated(1, 1, NO_FAULTS);
    let ids: Vec<String> = (0..14).map(|id| id.to_string()).collect();
    let (first, large) = (node(&store), format!("add {}1", " ".repeat(RECORDED_BYTES_MAX / 13)));
    for id in &ids {
        assert!(run_to_string(&first, "old", id, &large).await.ends_with("First"));
    }
    let mut commands = Vec::from_iter(ids.iter().map(|id| ("old", id.as_str(), "break")));
    commands.splice(12..12, TOO_EARLY);
    let mut results = run_batch(&node(&store), &commands).await;
    assert_eq!(Vec::from_iter(results.drain(12..14)), ["outcome unknown", "v1 5 First"]);
    assert!(results.iter().all(|result| result.ends_with("Mismatch")), "{results:?}");
}
