//! Two nodes that disagree about who owns an entity. The unique keys keep the result correct.

use super::load::{Clients, judge};
use crate::support::cluster::Nodes;
use crate::support::load::{check, history};
use crate::support::quokka::{Setup, client, get, post};
use crate::support::server::Engine;
use crate::support::test_db::{TestDb, on_each_engine, on_sqlite};
use quokka_core::{EntityId, ShardCount};
use quokka_platform::task;
use rustix::process::Signal;
use serde_json::Value;
use std::time::Duration;

/// Formats a node list for an environment variable.
fn list(nodes: &[(usize, &String)]) -> String {
    let entries: Vec<String> = nodes
        .iter()
        .map(|(number, url)| format!("{{ id = \"n{number}\", url = \"{url}\" }}"))
        .collect();
    format!("[{}]", entries.join(", "))
}

/// Two nodes that each claim all shards.
async fn two_that_claim_all(db: &TestDb) -> Nodes {
    two_owners(db.setup()).await
}

pub async fn two_owners(setup: Setup) -> Nodes {
    let setups = vec![setup.set("cluster.topology", "static"); 2];
    Nodes::start_knowing(setups, |number, setup, urls| {
        setup.set("cluster.nodes", &list(&[(number, &urls[number])]))
    })
    .await
}

/// Two nodes that know each other under different names, so that each considers the other the owner
/// of every second shard.
async fn two_that_point_at_each_other(db: &TestDb) -> Nodes {
    let setups = vec![
        db.setup().set("cluster.topology", "static"),
        db.setup().set("cluster.topology", "static"),
    ];
    Nodes::start_knowing(setups, |number, setup, urls| {
        // Shards are assigned in name order, and the second node knows the first one as n2.
        setup.set(
            "cluster.nodes",
            &list(&[(number, &urls[number]), (number + 1, &urls[1 - number])]),
        )
    })
    .await
}

/// Returns an entity id in an odd-numbered shard.
fn in_an_odd_shard() -> String {
    let shards = ShardCount::new(64).unwrap();
    let is_odd = |name: &String| shards.shard_of(&EntityId::new(name, 64).unwrap()).0 % 2 == 1;
    (0..).map(|number| format!("contested-{number}")).find(is_odd).unwrap()
}

/// Runs 64 clients on one entity through both nodes. Every command gets its own version, and no
/// client sees an error.
async fn one_entity(nodes: &Nodes, entity: &str) {
    let path = format!("account/{entity}");
    let each = if std::env::var_os("TEST_LONG").is_some() { 1000 } else { 60 };
    let client = client();
    let clients: Vec<_> = (0..64)
        .map(|number| {
            let (client, bases, path) = (client.clone(), nodes.bases(), format!("{path}/deposit"));
            task::run(async move {
                for step in 0..each {
                    let base = &bases[(number + step) % 2];
                    let reply =
                        post(&client, base, &path, &format!("{number}-{step}"), "{\"amount\":1}")
                            .await
                            .unwrap();
                    assert_eq!(reply.status, 200, "{number}-{step}: {}", reply.body);
                }
            })
        })
        .collect();
    for client in clients {
        client.await.unwrap();
    }
    for base in nodes.bases() {
        let entity = get(&client, &base, &format!("/v1/entities/{path}")).await.unwrap().json();
        assert_eq!(
            (entity["version"].as_u64(), entity["state"]["balance"].as_u64()),
            (Some(64 * each as u64), Some(64 * each as u64))
        );
    }
    let events = history(&client, &nodes.bases()[0], &path).await;
    assert!(
        events.iter().zip(1..).all(|(event, version)| event["version"].as_u64() == Some(version))
    );
}

async fn each_forwards_to_the_other(db: TestDb) {
    let nodes = two_that_point_at_each_other(&db).await;
    one_entity(&nodes, &in_an_odd_shard()).await;
    assert!(
        nodes.metric(0, "quokka_forwarded_total").await > 0.0
            && nodes.metric(1, "quokka_forwarded_total").await > 0.0
    );
}

on_sqlite!(forward_once_when_each_node_considers_the_other_the_owner, each_forwards_to_the_other);

async fn each_claims_ownership(db: TestDb) {
    let nodes = two_that_claim_all(&db).await;
    one_entity(&nodes, "contested").await;
    assert_eq!(nodes.metric(0, "quokka_forwarded_total").await, 0.0);
}

on_each_engine!(keys_decide_when_both_nodes_claim_ownership, each_claims_ownership);

/// Consecutive requests through a round-robin load balancer never expose a conflict.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quick_requests_through_a_balancer_see_no_conflict() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let nodes = two_that_claim_all(&db).await;
    let client = client();
    for pair in 0..200_u64 {
        for half in 0..2 {
            let base = &nodes.bases()[half as usize];
            let reply = post(
                &client,
                base,
                "account/pair/deposit",
                &format!("{pair}-{half}"),
                "{\"amount\":1}",
            )
            .await
            .unwrap();
            assert_eq!(
                (reply.status, reply.json()["version"].as_u64()),
                (200, Some(2 * pair + half + 1)),
                "{}",
                reply.body
            );
        }
    }
}

/// An owner resumes after a pause during which another node wrote. Its reads and commands see the
/// current state, never a stale one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_owner_reads_and_writes_the_current_state() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let nodes = Nodes::elected(&db, 2).await;
    nodes.agree(&nodes.all()).await;
    let client = client();
    let owner = nodes.owner("sleepy", 0).await;
    let (sleeper, other) = (&nodes.bases()[owner], &nodes.bases()[1 - owner]);
    let deposit = |base: String, id: String| {
        let client = client.clone();
        async move {
            post(&client, &base, "account/sleepy/deposit", &id, "{\"amount\":1}").await.unwrap()
        }
    };
    for number in 0..5 {
        assert_eq!(deposit(sleeper.clone(), format!("before-{number}")).await.status, 200);
    }
    nodes.freeze(owner).await;
    for number in 0..5 {
        assert_eq!(deposit(other.clone(), format!("meanwhile-{number}")).await.status, 200);
    }
    nodes.signal(owner, Signal::CONT);
    let read = get(&client, sleeper, "/v1/entities/account/sleepy").await.unwrap();
    assert_eq!((read.status, read.json()["version"].as_u64()), (200, Some(10)), "{}", read.body);
    let written = deposit(sleeper.clone(), "after".into()).await;
    assert_eq!(
        (
            written.status,
            written.json()["version"].as_u64(),
            written.json()["response"]["balance"].as_u64()
        ),
        (200, Some(11), Some(11))
    );
    let replayed = deposit(sleeper.clone(), "meanwhile-2".into()).await;
    assert_eq!(
        (replayed.header("idempotency-replayed"), replayed.json()["version"].as_u64()),
        (Some("true"), Some(8))
    );
}

/// Ownership moves back and forth while clients send many commands to a few entities. No command is
/// lost, duplicated or reordered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_that_move_under_load_lose_nothing() {
    let Some(db) = TestDb::on(Engine::MySql).await else { return };
    let mut nodes = Nodes::elected(&db, 2).await;
    nodes.agree(&nodes.all()).await;
    let clients = Clients::start("move", &nodes.bases()[..1], 12, 4);
    for _ in 0..3 {
        clients.more(60).await;
        assert!(nodes.stop(1).await.0.success());
        nodes.agree(&[0]).await;
        clients.more(60).await;
        nodes.restart(1).await;
        nodes.agree(&[0, 1]).await;
    }
    let (deposits, calls) = clients.finish().await;
    judge(&calls, &[]);
    check(&nodes.nodes[1].base, &deposits).await;
}

/// A node with newer handlers writes a field that the older handlers' closed schema does not allow.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_that_older_handlers_do_not_allow_fails_only_its_entity() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let handlers = |state: &str, assign: &str| {
        let directory = tempfile::tempdir().unwrap();
        let module = format!(
            "export const state = {{ type: \"object\", properties: {{ n: {{ type: \"integer\" }}{state} }}, additionalProperties: false }};\n\
             export const commands = {{ add: {{ creates: \"if-missing\", handle(state) {{ state.n = (state.n ?? 0) + 1; {assign} return {{ n: state.n }}; }} }} }};\n"
        );
        std::fs::write(directory.path().join("counter.js"), module).unwrap();
        directory
    };
    let (older, newer) =
        (handlers("", ""), handlers(", extra: { type: \"string\" }", "state.extra = \"new\";"));
    let setup = |directory: &tempfile::TempDir| {
        db.setup().entities(directory.path()).set("cluster.topology", "static")
    };
    let mut nodes =
        Nodes::start_knowing(vec![setup(&older), setup(&newer)], |number, setup, urls| {
            setup.set("cluster.nodes", &list(&[(number, &urls[number])]))
        })
        .await;
    let client = client();
    let add = |node: usize, entity: &str, id: &str| {
        let (client, base, path, id) = (
            client.clone(),
            nodes.nodes[node].base.clone(),
            format!("counter/{entity}/add"),
            id.to_owned(),
        );
        async move { post(&client, &base, &path, &id, "").await.unwrap() }
    };
    assert_eq!(add(1, "shared", "1").await.status, 200);
    let clash = add(0, "shared", "2").await;
    assert_eq!(clash.summary(), "500 state-invalid", "{}", clash.body);
    assert_eq!(
        (clash.json()["entity_id"].as_str(), clash.json()["entity_type"].as_str()),
        (Some("shared"), Some("counter"))
    );
    assert_eq!(add(0, "other", "1").await.status, 200);
    assert_eq!(add(1, "shared", "2").await.json()["version"], Value::from(2));
    // With only the older version running, that entity still fails and the others work. The newer
    // version later finds it intact.
    nodes.kill(1);
    assert_eq!(add_again(&client, &nodes.bases()[0], "shared", "3").await, "500 state-invalid");
    assert_eq!(add_again(&client, &nodes.bases()[0], "other", "2").await, "200");
    nodes.restart(1).await;
    let entity =
        get(&client, &nodes.bases()[1], "/v1/entities/counter/shared").await.unwrap().json();
    assert_eq!(
        (entity["state"]["extra"].as_str(), entity["state"]["n"].as_u64()),
        (Some("new"), Some(2))
    );
    tokio::time::timeout(Duration::from_secs(10), async {
        assert_eq!(add_again(&client, &nodes.bases()[1], "shared", "3").await, "200")
    })
    .await
    .unwrap();
}

async fn add_again(client: &reqwest::Client, base: &str, entity: &str, id: &str) -> String {
    post(client, base, &format!("counter/{entity}/add"), id, "").await.unwrap().summary()
}
