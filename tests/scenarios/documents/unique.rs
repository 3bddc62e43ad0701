//! Unique constraints (`unique`).

use super::*;
use crate::support::cluster::Nodes;
use crate::support::proxy::{Fault, Proxy};
use crate::support::server::Engine;
use crate::support::test_db::on_each_engine;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use quokka_core::unique::{Claims, UniqueValue};
use quokka_storage::store::unique_builds::{self, Build};
use rand::{RngExt, SeedableRng};
use std::cell::Cell;
use std::collections::BTreeMap;

const NOT_UNIQUE: &str = r#""code":"not-unique","details":{"name":"name"}"#;

fn name(user: &str, name: impl Into<Value>) -> Value {
    line(&format!("user/{user}/set"), "", json!({"name": name.into()}))
}

/// Asserts that no two documents have the same name, and that the index has exactly their names.
async fn check_index(db: &TestDb, node: &Api) {
    let mut expected = BTreeMap::new();
    for one in node.all("user").await {
        if let Some(value) = UniqueValue::new("name", &one["state"]["name"].to_string()) {
            let row = format!("{:032x} {}", value.hash, one["entity_id"].as_str().unwrap());
            assert_eq!(expected.insert(value.hash, row), None, "{one}");
        }
    }
    let rows = "SELECT value, entity_id FROM quokka_unique JOIN quokka_rules USING (generation) ORDER BY value";
    assert_eq!(select(db, rows).await, expected.into_values().collect::<Vec<_>>().join(" "));
}

on_each_engine!(one_holder_of_a_thousand_callers_on_three_nodes, rush);
async fn rush(db: TestDb) {
    let code = Code::new(UNIQUE);
    let cluster = Nodes::start(vec![code.on(&db).set("cluster.topology", "elected"); 3]).await;
    cluster.agree(&cluster.all()).await;
    let nodes: Vec<Api> = cluster.bases().iter().map(|base| Api::at(base)).collect();
    let want = async |number: usize| loop {
        let (node, path, request) =
            (&nodes[number % 3], format!("user/u{number}/make"), json!({"name": "ann"}));
        let reply = match number % 4 {
            0 => node.bundle(&[line(&path, "c", request)]).await,
            _ => node.command(&path, "c", request).await,
        };
        // On a slow machine, an owner may be presumed dead.
        if !reply.body.contains("outcome-unknown") {
            break reply;
        }
    };
    // Stay within the connection limit of a process on any system.
    let replies: Vec<Reply> = stream::iter(0..1000).map(want).buffered(300).collect().await;
    assert_eq!(replies.iter().filter(|reply| reply.status == 200).count(), 1);
    replies
        .iter()
        .filter(|reply| reply.status != 200)
        .for_each(|reply| has(reply, 422, NOT_UNIQUE));
    check_index(&db, &nodes[0]).await;
}

on_each_engine!(one_holder_in_batches_and_bundles, in_order, on_vitess);
async fn in_order(db: TestDb) {
    let code = Code::new(UNIQUE);
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("user/a/make", json!({"name": 1})).await;
    node.ok("user/b/make", json!({"name": 2, "large": "x".repeat(100_000)})).await;
    let first = node.command("user/b/set", "once", json!({"name": 1})).await;
    has(&first, 422, NOT_UNIQUE);
    // The value cannot be taken temporarily either, even if the batch ends with another name.
    let wanted = || [3, 1, 4, 3, 1, 1, 2].into_iter().cycle().take(28);
    for (response, wanted) in
        node.stream(wanted().map(|wanted| name("b", wanted))).await.iter().zip(wanted())
    {
        assert_eq!(response["status"], if wanted == 1 { 422 } else { 200 }, "{response}");
    }
    has(&node.bundle(&[name("c", 5), name("d", 5)]).await, 422, r#""index":1"#);
    has(&node.bundle(&[name("a", 2), name("b", 1)]).await, 422, NOT_UNIQUE);
    has(
        &node
            .bundle(&[name("a", ()), name("c", ()), name("b", 1), name("a", 2), name("d", "1")])
            .await,
        200,
        "",
    );
    let again = node.command("user/b/set", "once", json!({"name": 1})).await;
    assert_eq!((again.status, &again.json()["version"]), (422, &first.json()["version"]));
    node.ok("user/b/remove", json!(null)).await;
    node.erase("user/a").await;
    has(&node.bundle(&[name("e", 1), name("b", 2)]).await, 200, "");
    check_index(&db, &node).await;
}

on_each_engine!(one_holder_from_the_moment_of_activation, under_load, on_vitess);
async fn under_load(db: TestDb) {
    let codes = [Code::new(""), Code::new("")];
    let servers = codes.each_ref().map(|code| code.on(&db).start());
    let nodes = servers.each_ref().map(|server| Api::at(&server.base));
    nodes[0].make_users(1100).await;
    codes[0].export(UNIQUE);
    let is_active = Cell::new(false);
    let caller = async |seed: usize| {
        let (node, mut dice) = (&nodes[seed % 2], rand::rngs::StdRng::seed_from_u64(seed as u64));
        for turn in (0..).take_while(|_| !is_active.get()) {
            node.ok(
                &format!("user/u{}/set", dice.random_range(0..2000)),
                json!({"name": [seed, turn]}),
            )
            .await;
        }
        for turn in 0..20 {
            let mut any =
                || name(&format!("u{}", dice.random_range(0..8)), dice.random_range(0..12));
            let responses = match turn % 2 {
                0 => vec![node.bundle(&[any(), any()]).await.json()],
                _ => node.stream([any(), any(), any()].into_iter()).await,
            };
            for response in responses {
                assert!(
                    response["code"].is_null() || response.to_string().contains(NOT_UNIQUE),
                    "{response}"
                );
            }
        }
    };
    tokio::join!(join_all((0..4).map(caller)), async {
        has(&nodes[0].reload().await, 200, "");
        is_active.set(true);
    });
    check_index(&db, &nodes[1]).await;
}

#[tokio::test]
async fn rules_change_only_intentionally() {
    let (db, old, new) = (TestDb::sqlite().unwrap(), Code::new(""), Code::new(UNIQUE));
    old.on(&db).start().kill();
    let server = new.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("user/a/make", json!({"name": "Ann"})).await;
    // Neither starting nor reloading a node with old files drops the constraints.
    let behind = old.on(&db).set("cluster.topology", "elected").start();
    let other = Api::at(&behind.base);
    has(&other.reload().await, 200, "code is not active");
    has(&other.bundle(&[name("b", "Ann")]).await, 422, NOT_UNIQUE);
    let with_helper = |body| {
        format!(
            "const plain = (name) => {body}; export const unique = {{ name: (state) => plain(state.name) }};"
        )
    };
    new.export(&with_helper("name.toLowerCase()"));
    has(&node.reload().await, 200, "");
    has(&other.bundle(&[name("b", "ANN")]).await, 422, NOT_UNIQUE);
    new.export(&with_helper("name.toUpperCase()"));
    has(&node.reload().await, 200, "");
    has(&other.bundle(&[name("b", "ann")]).await, 422, NOT_UNIQUE);
    // A node died while it held the lock on the type.
    assert!(execute(&db, "UPDATE quokka_rules SET held_by = 7").await);
    assert!(execute(&db, "UPDATE quokka_log SET edition = 7").await);
    node.ok("user/b/make", json!({"name": "bob"})).await;
    assert_eq!(select(&db, "SELECT held_by FROM quokka_rules").await, "0");
    // The database was rolled back to a time without rules.
    behind.kill();
    assert!(execute(&db, "DELETE FROM quokka_rules").await);
    assert!(execute(&db, "DELETE FROM quokka_unique").await);
    assert!(execute(&db, "UPDATE quokka_log SET edition = 0").await);
    has(&node.command("user/c/make", "", json!({"name": "BOB"})).await, 422, NOT_UNIQUE);
    new.export("");
    has(&node.reload().await, 200, "");
    node.ok("user/c/make", json!({"name": "bob"})).await;
    let since = Instant::now();
    while !select(&db, "SELECT 1 FROM quokka_unique LIMIT 1").await.is_empty() {
        assert!(since.elapsed() < Duration::from_secs(90), "old indexes were not removed");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn a_changed_helper_indexes_all_documents_again() {
    let exports = |body: &str, comment: &str| {
        format!(
            "const key = (name) => {body}; /* {comment} */ \
             export const unique = {{ name: (state) => key(String(state.name)) }};"
        )
    };
    let (db, code) = (TestDb::sqlite().unwrap(), Code::new(&exports("name", "")));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("user/old/make", json!({"name": "Ann"})).await;
    node.make_users(1100).await;
    let index = async || select(&db, "SELECT generation FROM quokka_rules").await;
    let before = index().await;
    code.export(&exports("name", "another version"));
    has(&node.reload().await, 200, "");
    assert_eq!(index().await, before);
    code.export(&exports("name.toLowerCase()", ""));
    has(&node.reload().await, 200, "");
    assert_ne!(index().await, before);
    has(&node.command("user/new/make", "", json!({"name": "Ann"})).await, 422, NOT_UNIQUE);
}

#[tokio::test]
async fn a_restart_never_drops_a_constraint() {
    let (db, code) = (TestDb::sqlite().unwrap(), Code::new(""));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("user/a/make", json!({"name": "Ann"})).await;
    code.export(UNIQUE);
    has(&node.reload().await, 200, "");
    server.stop();
    for outdated in ["", "// never served"] {
        code.export(outdated);
        let server = code.on(&db).start();
        has(&Api::at(&server.base).bundle(&[name("b", "Ann")]).await, 422, NOT_UNIQUE);
        server.stop();
    }
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    code.export("// on purpose");
    has(&node.reload().await, 200, "drops unique.name");
    node.ok("user/b/make", json!({"name": "Ann"})).await;
}

#[tokio::test]
async fn a_misspelled_field_is_refused_and_a_new_one_is_not() {
    let (db, code) = (TestDb::sqlite().unwrap(), Code::new(""));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("user/a/make", json!({"name": "Ann"})).await;
    let closed = "export const state = { additionalProperties: false, properties: { name: {} } };";
    for function in ["unique = { name: (state) => state.nmae }", "expires = ({ nmae }) => nmae"] {
        code.export(&format!("export const {function};"));
        has(&node.reload().await, 422, "did you mean `name`?");
        code.export(&format!("{closed} export const {function};"));
        has(&node.reload().await, 422, "the state schema forbids");
        let (is_valid, printed) = code.on(&db).run(&["check"]);
        assert!(!is_valid && printed.contains("the state schema forbids"), "{printed}");
    }
    assert!(code.on(&db).try_start().err().unwrap().contains("the state schema forbids"));
    code.export(
        "export const state = { properties: { name2: {} } };
         export const unique = { a: (state) => state.name2, b: (state) => state.phone };",
    );
    has(&node.reload().await, 200, "");
}

#[tokio::test]
async fn unique_values_are_computed_from_the_stored_state() {
    let code = Code::new("export const unique = { name: (state) => Object.keys(state) };");
    let db = TestDb::sqlite().unwrap();
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("user/a/make", json!({"ann": 1, "bob": 1})).await;
    node.ok("user/b/make", json!({"bob": 1})).await;
    has(&node.command("user/b/set", "", json!({"ann": 1})).await, 422, NOT_UNIQUE);
}

#[tokio::test]
async fn an_old_document_that_fails_migration_is_not_indexed() {
    let (db, code) = (TestDb::sqlite().unwrap(), Code::new(""));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("user/odd/make", json!({"name": "odd"})).await;
    node.make_users(1500).await;
    code.export(&format!("{UNIQUE} export const reshape = [() => {{}}]; export const state = {{ required: ['euros'] }};"));
    has(&node.reload().await, 422, "user/odd");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_build_shows_its_progress_and_resumes() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let (mut url, code) = (reqwest::Url::parse(&db.url()).unwrap(), Code::new(""));
    let proxy = Proxy::start(url.port().unwrap()).await;
    url.set_port(Some(proxy.port())).unwrap();
    let server = Setup { storage: url.into(), ..code.on(&db) }.start();
    let node = Api::at(&server.base);
    let make = |n: usize| line(&format!("user/u{n}/make"), "", json!({"name": n}));
    node.stream((1000..3500).map(make)).await;
    node.ok("user/u1500/set", json!({"name": 1000})).await;
    // The third page of ids cannot be read.
    proxy.set(Fault::Rewrite("entity_id > 'u2999'", "entity_no > 'u2999'"));
    code.export(UNIQUE);
    has(&node.reload().await, 503, "");
    has(&node.get("admin/releases").await, 200, r#"[{"entity_type":"user","documents":2000}]"#);
    // The duplicate is resolved by the other document, and values move between both parts.
    for (user, value) in [("u1000", 1), ("u1001", 3001), ("u3001", 1001), ("u3002", 2)] {
        node.ok(&format!("user/{user}/set"), json!({"name": value})).await;
    }
    node.erase("user/u1002").await;
    // The first round fails. After it, no ids are read again.
    proxy.set(Fault::Rewrite("DELETE quokka_unique FROM", "DELETE quokka_absent FROM"));
    let statements = proxy.record(async { has(&node.reload().await, 503, "") }).await;
    assert!(!statements.iter().any(|statement| statement.contains("entity_id > ''")));
    node.ok("user/v/make", json!({"name": "v"})).await;
    proxy.set(Fault::Rewrite("entity_id > 'u", "entity_no > 'u"));
    has(&node.reload().await, 200, "");
    has(&node.get("admin/releases").await, 200, r#""building_unique":[]"#);
    proxy.set(Fault::PassThrough);
    check_index(&db, &node).await;

    // A build does not need the table of its progress.
    proxy.set(Fault::Rewrite("FROM quokka_unique_builds", "FROM quokka_absent_builds"));
    code.export("export const unique = { name: (state) => state.name ?? null };");
    let statements = proxy.record(async { has(&node.reload().await, 200, "") }).await;
    assert!(statements.iter().any(|statement| statement.contains("entity_id > ''")));
    assert!(!statements.iter().any(|it| it.contains("UPDATE quokka_unique_builds")));
    check_index(&db, &node).await;
}

on_each_engine!(one_holder_of_a_build_whose_earlier_owner_writes_late, taken_over, on_vitess);
async fn taken_over(db: TestDb) {
    let _server = Code::new("").on(&db).start();
    let (store, user) = (&*open(&db).await, quokka_core::EntityType::trusted("user"));
    let index = store::unique::begin(store, &user, 0).await.unwrap();
    let take = async |owner| {
        let before = unique_builds::of(store, &user).await.unwrap();
        let build = Build { owner, index: index.clone(), ..before.clone() };
        assert!(build.replace(store, &before).await.unwrap());
        assert!(!Build { owner: 9, ..build.clone() }.replace(store, &before).await.unwrap());
        build
    };
    let claim = |id: &str| Claims {
        taken: vec![(id.len() as u128, quokka_core::EntityId::trusted(id))],
        ..Claims::release(&index, &[])
    };
    let (first, second) = (take(1).await, take(2).await);
    assert!(first.change(store, &claim("late")).await.is_err() && !first.end(store).await.unwrap());
    second.change(store, &claim("ann")).await.unwrap();
    assert!(second.end(store).await.unwrap());
    assert!(second.change(store, &claim("ended")).await.is_err());
    assert_eq!(select(&db, "SELECT entity_id FROM quokka_unique").await, "ann");
}

/// The database may or may not commit and its reply is lost, while another node claims the same
/// names.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_holder_when_outcomes_are_unknown() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let mut url = reqwest::Url::parse(&db.url()).unwrap();
    let proxy = Proxy::start(url.port().unwrap()).await;
    url.set_port(Some(proxy.port())).unwrap();
    let code = Code::new(UNIQUE);
    let servers = [Setup { storage: url.into(), ..code.on(&db) }.start(), code.on(&db).start()];
    let [cut_off, other] = servers.each_ref().map(|server| Api::at(&server.base));
    let claim = "INSERT INTO quokka_unique";
    for turn in 0..4 {
        let (lands, cuts) = (turn % 2 == 0, proxy.cuts());
        proxy.set(if lands { Fault::CutReply(claim) } else { Fault::CutBeforeRequest(claim) });
        let first = async {
            let wish = [name(&format!("a{turn}"), turn)];
            if turn < 2 {
                cut_off.bundle(&wish).await.json()
            } else {
                cut_off.stream(wish.into_iter()).await.remove(0)
            }
        };
        let (first, second) = tokio::join!(first, async {
            let since = Instant::now();
            while proxy.cuts() == cuts {
                assert!(since.elapsed() < Duration::from_secs(90), "no connection was cut");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            let second = other.bundle(&[name(&format!("b{turn}"), turn)]).await.json();
            proxy.set(Fault::PassThrough);
            second
        });
        let (winner, loser) = if lands { (first, second) } else { (second, first) };
        assert!(winner["code"].is_null(), "{turn}: {winner}");
        // The bundle could still commit later, once the name is free again.
        let summary = if turn == 1 { "outcome-unknown" } else { NOT_UNIQUE };
        assert!(loser.to_string().contains(summary), "{turn}: {loser}");
    }
    check_index(&db, &other).await;
}

on_each_engine!(a_value_is_free_for_the_next_bundle_on_a_hot_entity, handed_on);
async fn handed_on(db: TestDb) {
    let code = Code::new(UNIQUE);
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    // In any order of arrival, each bundle finds the name held by one of the two entities.
    let hand_on = async |turn: usize| {
        let (from, to) = if turn.is_multiple_of(2) { ("a", "b") } else { ("b", "a") };
        has(&node.bundle(&[name(from, Value::Null), name(to, "ann")]).await, 200, "");
    };
    stream::iter(0..300).for_each_concurrent(30, hand_on).await;
    check_index(&db, &node).await;
}
