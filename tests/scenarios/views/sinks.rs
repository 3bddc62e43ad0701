//! Views whose rows are stored outside the database, while servers fail and restart.

use super::served::{command, until, view, with_views};
use crate::support::cluster::Nodes;
use crate::support::quokka::{Server, Setup, client, get, post};
use crate::support::server::{Database, Engine};
use crate::support::sinks::SinkServer;
use crate::support::test_db::{TestDb, alone_on_both};
use quokka_platform::task;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

pub fn module(directory: &Path, name: &str, sink: &str) {
    let text = format!(
        "export default {{ from: ['account'], sink: '{sink}', columns: {{ owner: 'string', balance: 'integer' }}, indexes: [['owner', 'balance']],
           map({{ entity_id, state }}) {{
             // A balance that is a multiple of five has no row.
             if (state.balance % 5 === 0) return {{ key: entity_id, delete: true }};
             return {{ key: entity_id, set: {{ owner: state.owner ?? null, balance: state.balance }} }};
           }} }};"
    );
    std::fs::write(directory.join(format!("{name}.js")), text).unwrap();
}

fn with_sinks(setup: Setup, redis: &SinkServer, search: &SinkServer) -> Setup {
    let setup = setup.set("sinks.cache.kind", "redis").set("sinks.cache.url", &redis.url());
    setup.set("sinks.search.kind", "elasticsearch").set("sinks.search.url", &search.url())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_are_read_from_redis_and_opensearch() {
    let (Some(db), Some(mut redis), Some(search)) =
        (TestDb::sqlite(), SinkServer::redis(), SinkServer::search())
    else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    module(directory.path(), "cached", "cache");
    module(directory.path(), "searched", "search");
    let server = with_sinks(with_views(db.setup(), directory.path()), &redis, &search).start();
    let mut token = Value::Null;
    for (id, amount) in [("a1", 7), ("a2", 12), ("a3", 10)] {
        token = command(
            &server,
            &format!("account/{id}/open"),
            &json!({ "owner": "bob", "amount": amount }),
        )
        .await["token"]
            .clone();
    }
    let min = format!("min={}&wait=30s", token.as_str().unwrap());
    for name in ["cached", "searched"] {
        assert_eq!(
            view(&server, &format!("{name}/a2?{min}")).await["document"],
            json!({ "owner": "bob", "balance": 12 })
        );
        assert_eq!(
            get(&client(), &server.base, &format!("/v1/views/{name}/a3")).await.unwrap().status,
            404
        );
    }
    let found = view(&server, &format!("searched?owner=bob&order=-balance&{min}")).await;
    assert_eq!(
        found["documents"],
        json!([{ "key": "a2", "owner": "bob", "balance": 12 }, { "key": "a1", "owner": "bob", "balance": 7 }])
    );
    let refused = get(&client(), &server.base, "/v1/views/cached?owner=bob").await.unwrap();
    assert!(
        refused.summary() == "400 invalid-query"
            && refused.body.contains("only supports reads by key"),
        "{}",
        refused.body
    );
    let refused = "/v1/views/searched?by=owner&order=-sum.balance";
    let refused = get(&client(), &server.base, refused).await.unwrap();
    assert!(
        refused.summary() == "400 invalid-query"
            && refused.body.contains("order groups only by the columns of by"),
        "{}",
        refused.body
    );

    // While its sink is down, the view stops and reports that. It resumes automatically, and
    // commands are unaffected.
    redis.kill();
    command(&server, "account/a1/deposit", &json!({ "amount": 1 })).await;
    let ready = until(&server, "/health/ready", |ready| !ready["stopped_views"].is_null()).await;
    assert_eq!(
        (&ready["status"], &ready["stopped_views"][0]["view"]),
        (&json!("ready"), &json!("cached"))
    );
    until(&server, "/v1/views/searched/a1", |found| found["document"]["balance"] == 8).await;
    let give_up = Instant::now() + Duration::from_secs(60);
    while !get(&client(), &server.base, "/metrics")
        .await
        .unwrap()
        .body
        .contains("quokka_view_lag_events{view=\"cached\"} 1")
    {
        assert!(Instant::now() < give_up, "the metrics do not show the view's lag");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    redis.restart();
    until(&server, "/v1/views/cached/a1", |found| found["document"]["balance"] == 8).await;
    until(&server, "/health/ready", |ready| ready["stopped_views"].is_null()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_rows_leave_redis_and_opensearch() {
    let (Some(db), Some(redis), Some(search)) =
        (TestDb::sqlite(), SinkServer::redis(), SinkServer::search())
    else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    for sink in ["cache", "search"] {
        let text = format!(
            "export default {{ from: ['account'], sink: '{sink}', replace: true,
               columns: {{ id: 'string' }},
               map: (it) => ({{ key: `${{it.state.balance}}`, set: {{ id: it.entity_id }} }}) }};"
        );
        std::fs::write(directory.path().join(format!("in_{sink}.js")), text).unwrap();
    }
    let server = with_sinks(with_views(db.setup(), directory.path()), &redis, &search).start();
    for (id, expected) in
        [("a", ["a", "", ""]), ("b", ["b", "", ""]), ("b", ["a", "b", ""]), ("b", ["a", "", "b"])]
    {
        let sent = command(&server, &format!("account/{id}/deposit"), &json!({"amount": 1})).await;
        let min = format!("min={}&wait=30s", sent["token"].as_str().unwrap());
        for (balance, holder) in (1..).zip(expected) {
            for name in ["in_cache", "in_search"] {
                let path = format!("/v1/views/{name}/{balance}?{min}");
                let reply = get(&client(), &server.base, &path).await.unwrap();
                match holder {
                    "" => assert_eq!(reply.summary(), "404 not-in-view", "{path}"),
                    id => assert_eq!(reply.json()["document"]["id"], id, "{path}"),
                }
            }
        }
    }
}

/// A row that Redis evicts is written again with the next event of its entity. If Redis is flushed,
/// all rows are written again, however busy the view is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_redis_drops_are_written_again() {
    let (Some(db), Some(redis), Some(search)) =
        (TestDb::sqlite(), SinkServer::redis(), SinkServer::search())
    else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    module(directory.path(), "cached", "cache");
    let server = with_sinks(with_views(db.setup(), directory.path()), &redis, &search)
        .set("storage.shards", "1")
        .start();
    let deposit = async |id: &str| {
        command(&server, &format!("account/{id}/deposit"), &json!({ "amount": 1 })).await
    };
    let holds = async |id: &str, balance: u64| {
        until(&server, &format!("/v1/views/cached/{id}"), |found| {
            found["document"]["balance"] == balance
        })
        .await
    };
    for id in ["a1", "a2"] {
        deposit(id).await;
        holds(id, 1).await;
    }
    redis.run("DEL quokka:{cached}:1:document:a1");
    deposit("a1").await;
    holds("a1", 2).await;
    redis.run("FLUSHALL");
    deposit("a1").await;
    holds("a2", 1).await;
    holds("a1", 3).await;
}

/// Two installations have views with the same names. One of them uses the default prefix.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prefix_keeps_installations_apart() {
    let search = SinkServer::opensearch().or_else(|| SinkServer::search().map(Arc::new));
    let (Some(redis), Some(search)) = (SinkServer::redis(), search) else { return };
    let directory = tempfile::tempdir().unwrap();
    module(directory.path(), "cached", "cache");
    module(directory.path(), "searched", "search");
    let dbs = [(); 2].map(|()| TestDb::sqlite().unwrap());
    let setup =
        |at: usize| with_sinks(with_views(dbs[at].setup(), directory.path()), &redis, &search);
    let refused = setup(1).set("sinks.cache.prefix", "shop*").try_start().err().unwrap();
    assert!(refused.contains("sinks.cache.prefix"), "{refused}");
    let shop = setup(1).set("sinks.cache.prefix", "shop").set("sinks.search.prefix", "shop");
    let servers = [(setup(0).start(), "quokka", 1), (shop.start(), "shop", 2)];
    for (server, _, amount) in &servers {
        let response = command(server, "account/a1/deposit", &json!({ "amount": amount })).await;
        let min = format!("min={}&wait=60s", response["token"].as_str().unwrap());
        assert_eq!(view(server, &format!("cached/a1?{min}")).await["document"]["balance"], *amount);
        assert_eq!(
            view(server, &format!("searched?{min}")).await["documents"][0]["balance"],
            *amount
        );
    }
    let mut other_program = redis::Client::open(redis.url()).unwrap();
    for (_, prefix, amount) in servers {
        let key = format!("{prefix}:{{cached}}:1:document:a1");
        let cached = redis::cmd("HGET").arg(key).arg("balance").query::<i32>(&mut other_program);
        assert_eq!(cached.unwrap(), amount);
        let path = format!("/{prefix}-searched-1/_doc/a1");
        let found = get(&client(), &search.url(), &path).await.unwrap().json();
        assert_eq!(found["_source"]["balance"], amount);
    }
}

alone_on_both! { every_row_matches_its_events_whatever_is_killed: kill_everything; }

/// Two nodes each believe that they own every view, while one of them, Redis and the database are
/// killed repeatedly. In the end, every row matches the events.
async fn kill_everything(database: Database) {
    let (Some(mut redis), Some(search)) = (SinkServer::redis(), SinkServer::search()) else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    for (name, sink) in [("cached", "cache"), ("searched", "search"), ("kept", "database")] {
        module(directory.path(), name, sink);
    }
    let setup =
        with_sinks(with_views(Setup::on(database.url()), directory.path()), &redis, &search);
    let mut nodes: Vec<Server> = vec![setup.start(), setup.start()];
    let is_over = Arc::new(AtomicBool::new(false));
    let load = |base: String, round: u64| {
        let is_over = is_over.clone();
        task::run(async move {
            let client = client();
            for number in 0.. {
                // The responses during a database outage do not matter.
                let path = format!("account/a{}/deposit", number % 20);
                if post(&client, &base, &path, &format!("{round}-{number}"), r#"{"amount":1}"#)
                    .await
                    .is_err()
                    || is_over.load(Ordering::Relaxed)
                {
                    return;
                }
            }
        })
    };
    let mut loads = vec![load(nodes[0].base.clone(), 100), load(nodes[1].base.clone(), 101)];
    for round in 0..4 {
        tokio::time::sleep(Duration::from_millis(800)).await;
        redis.kill();
        tokio::time::sleep(Duration::from_millis(300)).await;
        let node = nodes.remove(0);
        node.kill();
        if round % 2 == 1 {
            database.server().kill();
            database.server().start().await;
        }
        redis.restart();
        nodes.push(setup.start());
        loads.push(load(nodes[1].base.clone(), round));
    }
    is_over.store(true, Ordering::Relaxed);
    for load in loads {
        load.await.unwrap();
    }
    let mut count = 0;
    for number in 0..20 {
        let entity =
            until(&nodes[0], &format!("/v1/entities/account/a{number}"), |found| !found.is_null())
                .await;
        let balance = entity["state"]["balance"].as_u64().unwrap();
        count += balance;
        for name in ["cached", "searched", "kept"] {
            // A missing row returns 404, which `until` shows as null.
            let expected = if balance.is_multiple_of(5) { Value::Null } else { json!(balance) };
            until(&nodes[0], &format!("/v1/views/{name}/a{number}"), |found| {
                found["document"]["balance"] == expected
            })
            .await;
        }
    }
    assert!(count > 100, "{count}");
}

/// A node that does not update a view queries the node that does, so that commands need not wait
/// for offsets to be written.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_serves_every_view() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let directory = tempfile::tempdir().unwrap();
    module(directory.path(), "kept", "database");
    let text = std::fs::read_to_string(directory.path().join("kept.js")).unwrap();
    std::fs::write(directory.path().join("at_once.js"), text.replace("from:", "sync: true, from:"))
        .unwrap();
    let setup = || with_views(db.setup(), directory.path()).set("cluster.topology", "elected");
    let nodes = Nodes::start(vec![setup(), setup(), setup()]).await;
    nodes.agree(&nodes.all()).await;
    let bases = nodes.bases();
    for number in 1..=30 {
        let base = &bases[number % bases.len()];
        let response =
            post(&client(), base, "account/a1/deposit", &format!("k{number}"), r#"{"amount":1}"#)
                .await
                .unwrap();
        assert_eq!(response.status, 200, "{}", response.body);
        let token = response.json()["token"].as_str().unwrap().to_owned();
        for base in &bases {
            let found = get(&client(), base, &format!("/v1/views/kept/a1?min={token}&wait=30s"))
                .await
                .unwrap();
            let expected = if number.is_multiple_of(5) { Value::Null } else { json!(number) };
            assert_eq!(found.json()["document"]["balance"], expected, "{}", found.body);
        }
    }
}

/// During a rolling deployment, the node that owns a view may not have its code yet, so another
/// node updates it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn views_that_their_owner_lacks_are_updated() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let (old, new) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    module(old.path(), "kept", "database");
    let names = ["kept", "v1", "v2", "v3", "v4", "v5"];
    for name in names {
        module(new.path(), name, "database");
    }
    let setup =
        |directory: &Path| with_views(db.setup(), directory).set("cluster.topology", "elected");
    let nodes = Nodes::start(vec![setup(old.path()), setup(new.path())]).await;
    nodes.agree(&nodes.all()).await;
    let response =
        post(&client(), &nodes.bases()[0], "account/a1/deposit", "k1", r#"{"amount":3}"#)
            .await
            .unwrap();
    let token = response.json()["token"].as_str().unwrap().to_owned();
    for name in names {
        let found =
            get(&client(), &nodes.bases()[1], &format!("/v1/views/{name}/a1?min={token}&wait=29s"))
                .await
                .unwrap();
        assert_eq!(found.json()["document"]["balance"], 3, "{name}: {}", found.body);
    }
}

/// The database is restored to an older state, and new events take the positions of those that the
/// view has already applied, so the view is rebuilt.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_that_is_ahead_of_a_restored_database_is_rebuilt() {
    let (Some(TestDb::Sqlite(data)), Some(redis), Some(search)) =
        (TestDb::sqlite(), SinkServer::redis(), SinkServer::search())
    else {
        return;
    };
    let (directory, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    module(directory.path(), "cached", "cache");
    let db = TestDb::Sqlite(data);
    let setup = with_sinks(with_views(db.setup(), directory.path()), &redis, &search);
    let TestDb::Sqlite(data) = &db else { unreachable!() };
    let copy = |from: &Path, to: &Path| {
        for file in std::fs::read_dir(from).unwrap().flatten() {
            std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
        }
    };
    let deposit = async |server: &Server, amount: u64| {
        let response = command(server, "account/a1/deposit", &json!({ "amount": amount })).await;
        let path = format!("cached/a1?wait=30s&min={}", response["token"].as_str().unwrap());
        view(server, &path).await["document"]["balance"].clone()
    };
    let server = setup.start();
    assert_eq!(deposit(&server, 1).await, 1);
    server.stop();
    copy(data.path(), backup.path());
    let server = setup.start();
    assert_eq!(deposit(&server, 1).await, 2);
    assert_eq!(deposit(&server, 1).await, 3);
    server.stop();
    for file in std::fs::read_dir(data.path()).unwrap().flatten() {
        std::fs::remove_file(file.path()).unwrap();
    }
    copy(backup.path(), data.path());
    let server = setup.start();
    until(&server, "/v1/views/cached/a1", |found| found["document"]["balance"] == 1).await;
    assert_eq!(deposit(&server, 10).await, 11);
    assert_eq!(deposit(&server, 10).await, 21);
}
