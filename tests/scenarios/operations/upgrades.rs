//! Upgrades: this binary with the tables of each stored format.

use super::{assert_output, deposit, notes, read};
use crate::archive::{execute, rows, run, with_archive};
use crate::store::{on_both_servers, until};
use crate::support::front::Front;
use crate::support::port;
use crate::support::quokka::{Server, Setup, client, post};
use crate::support::server::Database;
use crate::support::test_db::TestDb;
use mysql_async::prelude::Queryable;
use quokka_platform::task;
use quokka_storage::log::archive::Archive;
use serde_json::json;

on_both_servers! { database:
    an_upgrade_waits_for_a_dump_without_blocking_writes
}

#[tokio::test]
async fn format_5_opens_intact_and_keeps_its_hashes() {
    let db = TestDb::sqlite().unwrap();
    let file = rusqlite::Connection::open(&db.url()["sqlite:".len()..]).unwrap();
    file.execute_batch(include_str!("../../samples/schema-5.sql")).unwrap();
    let (setup, against) = (notes(&db), ["verify", "--against", "tests/samples/schema-5.txt"]);
    assert_output(setup.run(&against), true, &["read 6 events", "is a prefix"]);
    assert_output(setup.run(&["check"]), true, &["to schema 6: note"]);

    let server = setup.start();
    server.has_logged("1 (raise table format)").await;
    server.has_logged("2 (add event columns)").await;
    let state = read(&server, "/v1/entities/note/a").await.json();
    assert_eq!(state["state"]["lines"], json!(["one", "zwei ü", "three", "four"]));
    let again = post(&client(), &server.base, "note/a/add", "c1", "\"one\"").await.unwrap();
    assert_eq!(again.header("idempotency-replayed"), Some("true"));
    post(&client(), &server.base, "note/a/add", "new", "5").await.unwrap();
    assert_output(setup.run(&against), true, &["read 7 events", "is a prefix"]);
    let noted = "SELECT oldest_program FROM quokka_formats WHERE format = 7";
    let noted: String = file.query_row(noted, [], |row| row.get(0)).unwrap();
    assert_eq!(noted, "0.30.0");

    // Only `quokka_meta` decides whether a later format opens.
    execute(&db, "INSERT INTO quokka_formats VALUES (10, 'later', 'this')").await;
    for (oldest, opens) in [(9, true), (10, false)] {
        execute(&db, &format!("UPDATE quokka_meta SET schema_version = {oldest}")).await;
        assert_eq!(setup.try_start().is_ok(), opens);
    }
}

#[tokio::test]
async fn format_6_accepts_a_release_and_keeps_its_hashes() {
    let db = TestDb::sqlite().unwrap();
    let file = rusqlite::Connection::open(&db.url()["sqlite:".len()..]).unwrap();
    file.execute_batch(include_str!("../../samples/schema-6.sql")).unwrap();
    let setup = notes(&db).set("handlers.deploy", "true");
    let server = setup.start();
    assert_output(setup.run(&["deploy", "--url", &server.base]), true, &["release 1 is active"]);
    let again = post(&client(), &server.base, "note/a/add", "c1", "\"one\"").await.unwrap();
    assert_eq!(again.header("idempotency-replayed"), Some("true"));
    let added = post(&client(), &server.base, "note/a/add", "new", "5").await.unwrap();
    assert_eq!(added.json()["response"], 5);
    let against = ["verify", "--against", "tests/samples/schema-6.txt"];
    assert_output(setup.run(&against), true, &["read 7 events", "is a prefix"]);
}

#[tokio::test]
async fn format_7_is_compacted_and_keeps_its_hashes() {
    let (db, files) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let file = rusqlite::Connection::open(&db.url()["sqlite:".len()..]).unwrap();
    file.execute_batch(include_str!("../../samples/schema-7.sql")).unwrap();
    let name = "SELECT name FROM quokka_archive_files WHERE entity_type = 'note'";
    let path = files.path().join(file.query_row(name, [], |row| row.get::<_, String>(0)).unwrap());
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::copy("tests/samples/schema-7.jsonl.zst", path).unwrap();
    let setup = with_archive(notes(&db), files.path());
    let server = setup.start();
    run(&server).await;
    assert_eq!(rows(&db, "note").await, 1);
    for (path, id, version) in [("gone", "c1", 1), ("gone", "new", 3), ("a", "new", 4)] {
        let reply = post(&client(), &server.base, &format!("note/{path}/add"), id, "1").await;
        assert_eq!(reply.unwrap().json()["version"], version);
    }
    let against = ["verify", "--against", "tests/samples/schema-7.txt"];
    assert_output(setup.run(&against), true, &["read 7 events", "is a prefix"]);
}

#[tokio::test]
async fn format_8_opens_with_compacted_and_dropped_events_and_keeps_its_hashes() {
    let db = TestDb::sqlite().unwrap();
    let file = rusqlite::Connection::open(&db.url()["sqlite:".len()..]).unwrap();
    let sample = |name| std::fs::read_to_string(format!("tests/samples/{name}")).unwrap();
    file.execute_batch(&sample("schema-8.sql")).unwrap();
    let files = tempfile::tempdir().unwrap();
    let name = "SELECT name FROM quokka_archive_files WHERE entity_type = 'memo'";
    let path = files.path().join(file.query_row(name, [], |row| row.get::<_, String>(0)).unwrap());
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::copy("tests/samples/schema-8.jsonl.zst", path).unwrap();
    let code = tempfile::tempdir().unwrap();
    for name in ["memo.js", "draft.js"] {
        std::fs::copy("tests/samples/code/memo.js", code.path().join(name)).unwrap();
    }
    let setup = with_archive(notes(&db).entities(code.path()), files.path());
    let setup = setup.set("archive.after", "100years");
    let against = ["verify", "--against", "tests/samples/schema-8.txt"];
    assert_output(setup.run(&against), true, &["is a prefix"]);

    let archive = Archive::new(crate::documents::open(&db).await, None, u64::MAX);
    let server = setup.start();
    let add = async |entity: &str, id: &str| {
        post(&client(), &server.base, &format!("{entity}/add"), id, "\"two\"").await.unwrap()
    };
    // This command is only in the archive file, and so is all of the deleted entity.
    let again = add("memo/a", "c2").await;
    assert_eq!(again.header("idempotency-replayed"), Some("true"));
    let original = sample("schema-8.response.json");
    assert_eq!(again.body.trim_end(), original.trim_end());
    assert_eq!(read(&server, "/v1/entities/memo/gone").await.status, 404);
    assert_eq!(add("memo/gone", "c1").await.json()["version"], 1);
    assert_eq!(add("memo/gone", "new").await.json()["version"], 3);
    assert_eq!(add("memo/a", "new").await.json()["response"], 4);
    archive.list.begin_lean_format().await.unwrap();
    assert!(archive.refresh().await.unwrap().is_compact);
    // Retention has dropped the first events of this entity, and kept its state.
    assert_eq!(read(&server, "/v1/entities/draft/d?version=1").await.status, 410);
    assert_eq!(add("draft/d", "new").await.json()["response"], 4);
    assert_output(setup.run(&against), true, &["is a prefix"]);
    let format = file.query_row("SELECT schema_version FROM quokka_meta", [], |row| row.get(0));
    assert_eq!(format, Ok(9));
}

async fn an_upgrade_waits_for_a_dump_without_blocking_writes(database: Database) {
    let setup = Setup::on(database.url()).set("storage.retry_for", "0s");
    deposit(&setup.start(), "1").await;
    let (mut dump, mut running) = (database.admin().await, database.admin().await);
    dump.query_drop("ALTER TABLE account DROP COLUMN tasks").await.unwrap();
    dump.query_drop("START TRANSACTION; SELECT * FROM account").await.unwrap();
    assert_output(setup.run(&["verify"]), true, &["read 1 events"]);
    let starting = task::run_blocking(move || setup.start());
    let state = "Waiting for table metadata lock";
    let waits = [("db", database.name()), ("Info", "ALTER"), ("State", state)];
    for _ in 0..2 {
        until("ALTER waits", async || {
            !crate::support::server::sessions(&mut running, &waits).await.is_empty()
        })
        .await;
        running.query_drop("UPDATE account SET handled_at = handled_at + 1").await.unwrap();
    }
    assert!(!starting.is_finished());
    dump.query_drop("COMMIT").await.unwrap();
    let server = starting.await.unwrap();
    server.has_logged("a backup or a long transaction is locking the table").await;
    deposit(&server, "2").await;
}

/// Starts a leader whose heartbeat responses are replaced with `response`, and a second node.
async fn behind_leader(db: &TestDb, response: (u16, &'static str)) -> (Front, Server, Server) {
    let listen = format!("127.0.0.1:{}", port::free());
    let front = Front::before(format!("http://{listen}"), move |_, body| {
        body.starts_with(br#"{"heartbeat""#).then(|| (response.0, response.1.to_owned()))
    })
    .await;
    let node = |name| {
        db.setup()
            .set("cluster.topology", "elected")
            .set("cluster.node", name)
            .set("cluster.heartbeat", "2s")
    };
    let leader = Setup { listen, ..node("a").set("cluster.advertise", &front.url) }.start();
    leader.has_logged("this node is now the cluster leader").await;
    (front, leader, node("b").start())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_rejected_by_a_newer_leader_reports_it() {
    let db = TestDb::sqlite().unwrap();
    let (_front, _leader, other) = behind_leader(&db, (200, r#"{"Err":"TooOld"}"#)).await;
    other.has_logged("TooOld").await;
    until("it warns", async || {
        read(&other, "/health/ready").await.json()["warnings"][0]["code"] == "no-shards"
    })
    .await;
    until("its map ages", async || {
        !read(&other, "/metrics").await.body.contains("quokka_map_age_seconds 0\n")
    })
    .await;
    deposit(&other, "1").await;
}

#[test]
fn check_reports_broken_handlers_and_accepts_schema_annotations() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    std::fs::create_dir(directory.path().join("lib")).unwrap();
    std::fs::write(
        directory.path().join("lib/add.js"),
        "\nexport function add(s, r) { return r.a + 1 }",
    )
    .unwrap();
    let module = r#"import { add } from "./lib/add.js";
const a = { format: "int64", example: 5, examples: { five: 5 }, deprecated: "use b" };
const request = { properties: { a, title: a }, externalDocs: { url: "x" } };
export const commands = {
  five: { request, handle(state, request) { return request.title === 5 } },
  add: { request, handle: add },
  wait: { async handle() {} },
};"#;
    std::fs::write(directory.path().join("thing.js"), module).unwrap();
    let refused = ["thing.js:5:52: five: `request.title === 5`"];
    assert_output(db.setup().entities(directory.path()).run(&["check"]), false, &refused);
    std::fs::write(directory.path().join("thing.js"), module.replace("=== 5", "=== 5n")).unwrap();
    let expected = ["lib/add.js:2:36: add: `r.a + 1`", "thing.js:7:11: wait: `async`"];
    assert_output(db.setup().entities(directory.path()).run(&["check"]), true, &expected);
    assert!(!assert_output(db.setup().run(&["check"]), true, &[]).contains("warning"));
}
