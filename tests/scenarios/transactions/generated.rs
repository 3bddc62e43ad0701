//! Generated programs, with unique values, large states and ids that depend on states.

use super::*;
use crate::handlers::small_and_large;
use async_trait::async_trait;
use futures_util::future::join_all;
use quokka_core::patch::Draft;
use quokka_core::transaction::{Fetched, Finished, Limits, Root, Setup as States, Wanted};
use quokka_core::{
    Change, CommandId, CommandName, EntityId, EntityKey, EntityType, Invocation, Json,
    LoadedEntity, Outcome,
};
use quokka_handler::js::{Options, load};
use quokka_handler::transactions::{self, Sequence, Source};
use quokka_handler::uses_graph;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;
use std::time::Duration;

const DOCS: usize = 6;

fn program(rng: &mut StdRng, depth: usize) -> Value {
    let step = |rng: &mut StdRng| {
        let id = format!("d{}", rng.random_range(0..DOCS));
        match rng.random_range(0..18) {
            0..4 if depth < 2 => json!(["try", ["run", id, program(rng, depth + 1)]]),
            4 if depth < 2 => json!(["run", id, program(rng, depth + 1), "old"]),
            5 | 6 if depth < 2 => json!(["try", ["next", DOCS, program(rng, depth + 1)]]),
            7 => json!(["try", ["read", id]]),
            8 if depth > 0 => json!(["reject", "no"]),
            9..12 => json!(["set", "name", rng.random_range(0..DOCS)]),
            12 => json!(["fill", rng.random_range(0..2) * 9000]),
            13 if depth > 0 => json!(["delete"]),
            14 => json!(["log", rng.random_range(0..9)]),
            15 => json!(["define"]),
            _ => json!(["add", rng.random_range(1..5)]),
        }
    };
    (0..rng.random_range(1..4) + usize::from(depth == 0)).map(|_| step(rng)).collect()
}

/// Replaces patches with whole states.
fn expand(results: &mut [Finished]) {
    let mut states = std::collections::HashMap::new();
    for Finished { writes, used: received, .. } in results {
        for write in writes {
            let Outcome::Accepted { state, .. } = &mut write.outcome else { continue };
            let text =
                states.entry(received[write.entity].clone()).or_insert_with(Json::empty_object);
            *text = match &*state {
                Change::Deleted => Json::empty_object(),
                Change::Whole(full) => full.clone(),
                Change::Patch { patch, .. } => {
                    let mut draft = Draft::new(text).unwrap();
                    draft.apply(patch).unwrap();
                    draft.text()
                }
            };
            if *state != Change::Deleted {
                *state = text.clone().into();
            }
        }
    }
}

/// Has no entities.
struct Empty;

#[async_trait]
impl Source for Empty {
    async fn fetch(&self, wanted: Wanted) -> Option<Fetched> {
        Some(Fetched::Entity(LoadedEntity::new(wanted.key.entity_id)))
    }
}

fn sequence(handlers: &quokka_handler::HandlerSet, seed: u64) -> Sequence {
    let (doc, mut rng) = (EntityType::trusted("doc"), StdRng::seed_from_u64(seed));
    let id = |number: usize| EntityId::trusted(&format!("d{number}"));
    let root = |number: usize| Root {
        entity: EntityKey { entity_type: doc.clone(), entity_id: id(number % 3) },
        invocation: Invocation::new(
            CommandId::trusted(&number.to_string()),
            CommandName::trusted("any0"),
            Json::trusted(program(&mut rng, 0).to_string()),
        ),
        keeps_writes: false,
    };
    let setup = States {
        interfaces: [(doc.clone(), uses_graph::interface(&*handlers[&doc]))].into(),
        entities: (0..3).map(|at| (doc.clone(), LoadedEntity::new(id(at)))).collect(),
        holders: Default::default(),
        limits: Limits { row_bytes_max: 1 << 20, transaction_bytes_max: 8 << 20 },
    };
    Sequence { setup, roots: (0..12).map(root).collect(), bytes_max: 8 << 20, slow: None }
}

#[tokio::test]
async fn results_depend_neither_on_the_place_of_the_driver_nor_on_resident_states() {
    let (code, mut all, mut compared) = (code(), Vec::new(), 0);
    for options in small_and_large() {
        let options = Options { time_limit: Duration::from_secs(10), ..options };
        all.push(load(code.path(), &options).await.unwrap());
    }
    // A sequence stops at the end of its time slice, so a busy machine needs more of them.
    for seed in 0.. {
        let ran = [
            transactions::run(&all[0], sequence(&all[0], seed), Arc::new(Empty)).await,
            transactions::run(&all[1], sequence(&all[1], seed), Arc::new(Empty)).await,
            transactions::run_in_server(&all[0], sequence(&all[0], seed), Arc::new(Empty)).await,
        ];
        let mut results =
            ran.map(|ran| Vec::from_iter(ran.unwrap().finished.into_iter().map(|it| it.0)));
        results.iter_mut().for_each(|results| expand(results));
        let count = results.iter().map(Vec::len).min().unwrap();
        for other in &results[1..] {
            assert_eq!(other[..count], results[0][..count], "seed {seed}");
        }
        compared += count;
        if compared >= 300 {
            break;
        }
    }
}

on_each_engine!(keys_decide_concurrent_transactions_equal_serial_ones, serial, on_vitess);
/// Two servers that do not know of each other run transactions concurrently. Each ends with a call
/// of one counter, whose value therefore gives a serial order.
async fn serial(db: TestDb) {
    let (code, mut rng) = (code(), StdRng::seed_from_u64(1));
    let servers = [setup(&db, &code).start(), setup(&db, &code).start()];
    let nodes = [0, 1].map(|node| Docs::at(&servers[node].base));
    let transaction = |_| {
        let root = format!("d{}", rng.random_range(0..DOCS));
        json!([["try", ["run", root, program(&mut rng, 0)]], ["run", "clock", [["add", 1]]]])
    };
    let all: Vec<Value> = (0..160).map(transaction).collect();
    let client = async |(number, transactions): (usize, &[Value])| {
        let mut results = Vec::new();
        for (key, steps) in transactions.iter().enumerate() {
            let reply = loop {
                let path = format!("client{number}/any0");
                let reply = nodes[number % 2].send(&path, &key.to_string(), steps).await;
                if ![503, 504].contains(&reply.status) {
                    break reply;
                }
            };
            assert_eq!(reply.status, 200, "{steps}: {}", reply.body);
            results.push((result(&reply), steps.clone()));
        }
        results
    };
    let mut results = join_all(all.chunks(10).enumerate().map(client)).await.concat();
    results.sort_by_key(|(response, _)| response[1][0].as_u64());
    assert!(results.iter().any(|(response, _)| response.to_string().contains("not-unique")));

    let other = TestDb::sqlite().unwrap();
    let server = setup(&other, &code).start();
    let serial = Docs::at(&server.base);
    for (response, steps) in results {
        assert_eq!(serial.run("client", steps.clone()).await, response, "{steps}");
    }
    for id in (0..DOCS).map(|number| format!("d{number}")) {
        assert_eq!(nodes[0].state(&id).await, serial.state(&id).await);
    }
    let (is_fine, printed) = setup(&db, &code).run(&["verify"]);
    assert!(is_fine, "{printed}");
}
