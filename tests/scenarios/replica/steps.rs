//! Reads with a replica that is healthy, lagging, down, diverged, or a copy of another database.

use super::pair::Pair;
use crate::support::quokka::{Reply, Server, Setup, client, get, post, send};
use crate::support::server::Engine;
use crate::support::wire::{Network, Wire};
use reqwest::Client;
use rustix::process::Signal;
use serde_json::json;
use std::time::{Duration, Instant};

const NOT_USED: &str = "the replica is not used";
const ALICE: &str = "/v1/entities/account/alice";
/// A view with one row per event.
const DEPOSITS: &str = r#"export default {
  from: ["account"],
  columns: { balance: "integer" },
  map: ({ entity_id, version, state }) => ({ key: `${entity_id}-${version}`, set: { balance: state.balance } }),
};"#;

pub async fn all(engine: Engine) {
    let Some(pair) = Pair::start(engine).await else { return };
    let wire = Wire::to(pair.replica.port()).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, url_through(&pair.replica, &wire)).unwrap();
    // Without the feed cache, every consumer reads from a database.
    let alone = Setup::on(&pair.primary.url("writer", "bank"))
        .set("storage.shards", "2")
        .set("feed.memory_max", "0");
    let setup = alone.clone().set("storage.replica_url_file", file.path().to_str().unwrap());
    wire.set(Network::Refused);
    let node = Node::start(&setup.clone().set("storage.replica_lag_max", "1h"));
    let plain = Node::start(&alone);

    let token = the_primary_serves_reads_while_the_replica_is_down(&node).await;
    assert!(setup.run(&["check"]).1.contains("warning: the replica cannot be used"));
    wire.set(Network::Connected);
    the_replica_offloads_the_primary_with_equal_results(&pair, &node, &plain, &token).await;
    assert!(setup.run(&["check"]).1.contains("the replica is a copy of this database"));
    let strict = setup.clone().set("storage.replica_lag_max", "2s");
    a_lagging_replica_serves_only_permitted_stale_data(&pair, &node, &strict).await;
    a_view_is_built_from_the_replica(&setup).await;
    a_diverged_replica_is_not_used(&pair, &node, &plain).await;

    pair.on_primary("CREATE DATABASE other").await;
    Setup::on(&pair.primary.url("writer", "other")).set("storage.shards", "2").start().kill();
    std::fs::write(&file, pair.primary.url("reader", "other")).unwrap();
    assert!(setup.run(&["check"]).1.contains("it is a copy of another database"));
    let foreign = Node::start(&setup);
    foreign.server.has_logged("it is a copy of another database").await;
    assert_eq!(foreign.get(&format!("{ALICE}?min=any")).await.body, plain.get(ALICE).await.body);

    // The primary is a valid replica of itself.
    let wire = Wire::to(pair.primary.port()).await;
    std::fs::write(&file, url_through(&pair.primary, &wire)).unwrap();
    foreign.server.signal(Signal::HUP);
    let before = foreign.reads_from_replica(&format!("{ALICE}?min=any")).await;
    wire.set(Network::Silent);
    assert_eq!(foreign.get(&format!("{ALICE}?min=any")).await.body, before.body);
    foreign.server.has_logged("the read timed out").await;
}

fn url_through(server: &crate::support::server::Server, wire: &Wire) -> String {
    let url = server.url("reader", "bank");
    url.replace(&format!(":{}/", server.port()), &format!(":{}/", wire.port()))
}

struct Node {
    server: Server,
    client: Client,
}

impl Node {
    fn start(setup: &Setup) -> Node {
        Node { server: setup.start(), client: client() }
    }

    async fn get(&self, path: &str) -> Reply {
        get(&self.client, &self.server.base, path).await.unwrap()
    }

    /// Sends a command to an account and returns its token.
    async fn send(&self, path: &str) -> String {
        let path = format!("account/{path}");
        let reply = post(&self.client, &self.server.base, &path, "", r#"{"amount":10}"#).await;
        let reply = reply.unwrap();
        reply.json()["token"].as_str().expect(&reply.body).to_owned()
    }

    /// Counts the replica-eligible reads that were served by `from`: the replica or the primary.
    async fn reads_served_by(&self, from: &str) -> u64 {
        let (metrics, label) = (self.get("/metrics").await.body, format!("from=\"{from}\"}} "));
        let lines = metrics.lines().filter(|line| line.starts_with("quokka_replica_reads_total"));
        lines.filter_map(|line| line.split_once(&label)?.1.parse::<u64>().ok()).sum()
    }

    /// Repeats a read until it is served by the replica alone.
    async fn reads_from_replica(&self, path: &str) -> Reply {
        let give_up = Instant::now() + Duration::from_secs(60);
        loop {
            let before =
                (self.reads_served_by("replica").await, self.reads_served_by("primary").await);
            let reply = self.get(path).await;
            if self.reads_served_by("replica").await > before.0
                && self.reads_served_by("primary").await == before.1
            {
                return reply;
            }
            assert!(Instant::now() < give_up, "{path}: {}\n{}", reply.body, self.server.log());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

async fn the_primary_serves_reads_while_the_replica_is_down(node: &Node) -> String {
    node.server.has_logged(NOT_USED).await;
    node.send("carol/open").await;
    node.send("carol/deposit").await;
    let mut token = node.send("alice/open").await;
    for _ in 0..11 {
        token = node.send("alice/deposit").await;
    }
    assert_eq!(node.get(&format!("{ALICE}?min={token}")).await.json()["version"], 12);
    assert_eq!(node.get(&format!("{ALICE}?min=s_nothing")).await.summary(), "400 invalid-token");
    assert_eq!(
        (node.reads_served_by("replica").await, node.reads_served_by("primary").await),
        (0, 1)
    );
    assert_eq!(node.server.log().matches(NOT_USED).count(), 1);
    token
}

async fn the_replica_offloads_the_primary_with_equal_results(
    pair: &Pair,
    node: &Node,
    plain: &Node,
    token: &str,
) {
    let feed = plain.get("/v1/feed?types=account").await.json();
    let of_feed = feed["next_batch"].as_str().unwrap();
    let paths = [
        format!("{ALICE}?min={token}"),
        format!("{ALICE}?min={of_feed}"),
        format!("{ALICE}?min=any&version=3"),
        format!("{ALICE}/events?min={token}&include=state&order=desc"),
        format!("/v1/entities/account?min={token}&include=state"),
        "/v1/feed?types=account".to_owned(),
    ];
    for path in paths.iter().chain([&"/v1/feed?entity=account/alice".to_owned()]) {
        let (reply, expected) = (node.reads_from_replica(path).await, plain.get(path).await);
        assert_eq!((reply.status, reply.body), (200, expected.body), "{path}");
    }
    let read_all = async {
        for path in &paths {
            node.get(path).await;
        }
        let request = node.client.post(format!("{}/v1/reads?min={token}", node.server.base));
        let body = json!({"entities": ["account/alice"]}).to_string();
        let reply = send(request.header("content-type", "application/json").body(body)).await;
        assert_eq!(reply.unwrap().json()["entities"][0]["version"], 12);
    };
    // The nodes keep polling the heads of the log, but those statements read no state.
    let states = |statements: Vec<String>| {
        statements.iter().filter(|statement| statement.contains("state")).count()
    };
    let fallbacks = node.reads_served_by("primary").await;
    let read = states(pair.statements_during(read_all).await);
    // On a busy machine, the replica may time out.
    assert!(read == 0 || node.reads_served_by("primary").await > fallbacks, "{read} statements");
    let without_min = async { drop(node.get(ALICE).await) };
    // The primary is asked, even if the state is cached.
    assert!(pair.statements_during(without_min).await.iter().any(|it| it.contains("'alice'")));
}

async fn a_lagging_replica_serves_only_permitted_stale_data(
    pair: &Pair,
    node: &Node,
    strict: &Setup,
) {
    let (any, strict) = (format!("{ALICE}?min=any"), Node::start(strict));
    strict.reads_from_replica(&any).await;
    pair.on_replica("STOP REPLICA SQL_THREAD").await;
    let token = node.send("alice/deposit").await;
    assert_eq!(node.reads_from_replica(&any).await.json()["version"], 12);
    assert_eq!(node.get(ALICE).await.json()["version"], 13);
    assert_eq!(node.get(&format!("{ALICE}?min={token}")).await.json()["version"], 13);
    for path in [&format!("{ALICE}/events?min={token}"), "/v1/feed?entity=account/alice"] {
        assert_eq!(node.get(path).await.json()["events"].as_array().unwrap().len(), 13, "{path}");
    }

    let carol = "/v1/entities/account/carol";
    let erased = send(node.client.delete(format!("{}{carol}", node.server.base))).await.unwrap();
    assert_eq!(erased.status, 200, "{}", erased.body);
    for path in [format!("{carol}?min=any"), format!("{carol}/events?min=any")] {
        assert_eq!(node.get(&path).await.summary(), "410 erased");
    }
    let feed = node.get("/v1/feed?entity=account/carol&limit=2").await;
    assert!(!feed.body.contains("balance"), "{}", feed.body);

    strict.server.has_logged("its lag exceeds storage.replica_lag_max").await;
    assert_eq!(strict.get(&any).await.json()["version"], 13);
    pair.on_replica("START REPLICA SQL_THREAD").await;
    assert_eq!(strict.reads_from_replica(&any).await.json()["version"], 13);
}

async fn a_view_is_built_from_the_replica(setup: &Setup) {
    let views = tempfile::tempdir().unwrap();
    std::fs::write(views.path().join("deposits.js"), DEPOSITS).unwrap();
    let node = Node::start(&setup.clone().set("views.path", views.path().to_str().unwrap()));
    node.reads_from_replica(&format!("{ALICE}?min=any")).await;
    let before = node.reads_served_by("replica").await;
    let rebuild = node.client.post(format!("{}/v1/admin/views/deposits/rebuild", node.server.base));
    assert!(send(rebuild).await.unwrap().status < 300);
    let give_up = Instant::now() + Duration::from_secs(60);
    loop {
        let shown = node.get("/v1/views").await;
        if shown.json()["views"][0]["generation"] == 2 {
            break;
        }
        assert!(Instant::now() < give_up, "{}\n{}", shown.body, node.server.log());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(node.reads_served_by("replica").await > before, "{}", node.server.log());
    let found = node.get("/v1/views/deposits").await;
    assert_eq!(found.json()["documents"].as_array().expect(&found.body).len(), 13);
}

async fn a_diverged_replica_is_not_used(pair: &Pair, node: &Node, plain: &Node) {
    node.reads_from_replica(&format!("{ALICE}?min=any")).await;
    pair.on_replica(
        "UPDATE bank.account SET handled_at = handled_at + 1, state = '{}' WHERE version = 13",
    )
    .await;
    let feed = "/v1/feed?entity=account/alice";
    assert_eq!(node.get(feed).await.body, plain.get(feed).await.body);
    node.server.has_logged("it holds events that the primary does not have").await;
    assert_eq!(node.get(&format!("{ALICE}?min=any")).await.body, plain.get(ALICE).await.body);
    assert!(!["damaged", "corrupt"].iter().any(|word| node.server.log().contains(word)));
}
