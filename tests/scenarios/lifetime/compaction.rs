//! Deleted entities whose events are all archived, and merged files.

use super::*;
use crate::archive::{archive, execute};
use futures_util::future::join_all;

const FORMAT_MARKER: &str = "quokka_archive_files WHERE entity_type = 'quokka_needs_version_0_25'";

on_each_engine!(a_deleted_entity_leaves_no_row_and_loses_nothing, no_row, on_vitess);
async fn no_row(db: TestDb) {
    let (code, files) = (users(""), tempfile::tempdir().unwrap());
    let setup = with_archive(code.on(&db), files.path());
    let server = setup.start();
    let node = Api::at(&server.base);
    node.make_users(300).await;
    let added = node.command("user/u20/add", "once", Value::Null).await;
    node.ok("user/u0/set", json!({"large": "x".repeat(5000)})).await;
    to_each(&node, "remove", 10..300).await;
    to_each(&node, "add", 0..10).await;
    shows_euros(&node, 20).await;
    let read = async || {
        let mut all = vec![feed(&server, "entity=user/u20").await.len().to_string()];
        for path in ["/u20/events?include=state", "/u20?version=2", "/u20/commands/once", "/u0", ""]
        {
            all.push(node.get(&format!("entities/user{path}")).await.body);
        }
        all
    };
    let before = read().await;
    // Each shard keeps its newest row.
    shrinks_to(&server, &db, 10 + 6).await;
    assert_small(&db, 100).await;
    assert_eq!(select(&db, "SELECT version FROM user WHERE entity_id IN ('u0', 'u20')").await, "3");
    assert_eq!(read().await, before);
    assert_eq!(node.command("user/u20/add", "once", Value::Null).await.body, added.body);
    has(&node.command("user/u20/add", "", Value::Null).await, 404, "entity-not-found");

    assert_eq!(node.ok("user/u20/make", json!({"name": 20, "euros": 5})).await["version"], 4);
    let again = |it| line(&format!("user/u{it}/make"), "", json!({"name": it, "euros": 5}));
    has(&node.bundle(&[again(21), again(22)]).await, 200, r#""version":3"#);
    node.erase("user/u23").await;
    has(&node.get("entities/user/u23?version=1").await, 410, "");
    shows_euros(&node, 35).await;
    let url = ["--url", &server.base];
    assert_output(setup.run(&[&["archive", "list"][..], &url].concat()), true, &["user", "602"]);
    assert_output(setup.run(&["verify"]), true, &["read 606 events"]);
    assert_output(setup.run(&[&["view", "rebuild", "names"][..], &url].concat()), true, &[]);
    shows_euros(&node, 35).await;
    assert_eq!(rows(&copied(&code, &setup), "user").await, 606);

    // A restore brings back every row, and the format stays.
    server.stop();
    assert_eq!(rows(&db, FORMAT_MARKER).await, 1);
    let server = setup.set("archive.after", "100years").start();
    has(&archive(&server, "restore").await, 200, "");
    let files = "quokka_archive_files WHERE entity_type = 'user'";
    assert_eq!((rows(&db, "user").await, rows(&db, files).await), (606, 0));
    assert_eq!(rows(&db, FORMAT_MARKER).await, 1);
    let node = Api::at(&server.base);
    assert_eq!(node.command("user/u20/add", "once", Value::Null).await.body, added.body);
    assert_eq!(node.ok("user/u24/make", json!({"name": 24, "euros": 5})).await["version"], 3);
}

#[tokio::test]
async fn small_files_are_merged_under_a_stale_reader() {
    let (db, code, files) =
        (TestDb::sqlite().unwrap(), Code::new(""), tempfile::tempdir().unwrap());
    let setup = with_archive(code.on(&db), files.path()).set("archive.filters_max", "100");
    let (server, other) = (setup.start(), setup.start());
    let (node, reader) = (Api::at(&server.base), Api::at(&other.base));
    for round in 1..=32 {
        has(&node.command("user/a/set", &format!("c{round}"), json!({"n": round})).await, 200, "");
        run(&server).await;
        if round % 3 == 0 {
            assert_eq!(feed(&other, "types=user").await.len(), round);
            has(&reader.command("user/a/set", "c1", json!({"n": 1})).await, 200, r#""version":1,"#);
        }
    }
    let listed =
        node.get("admin/archive").await.json()["entity_types"][0]["files"].as_u64().unwrap();
    assert!(listed <= 6, "{listed}");
    assert_eq!(stored_files(files.path()), listed);
    assert_eq!(archive(&server, "verify").await.json()["events"], 32);
}

#[tokio::test]
async fn without_compaction_the_format_stays() {
    let (db, code, files) =
        (TestDb::sqlite().unwrap(), Code::new(""), tempfile::tempdir().unwrap());
    let server = with_archive(code.on(&db), files.path()).set("archive.compact", "false").start();
    let node = Api::at(&server.base);
    node.make_users(30).await;
    to_each(&node, "remove", 0..30).await;
    assert_eq!((run(&server).await, rows(&db, "user").await), (60, 30));
    assert_eq!(rows(&db, FORMAT_MARKER).await, 0);
}

#[tokio::test]
async fn a_deleted_entity_whose_file_is_missing_is_not_new_and_blocks_no_other() {
    let (db, code, files) =
        (TestDb::sqlite().unwrap(), Code::new(""), tempfile::tempdir().unwrap());
    let setup = with_archive(code.on(&db), files.path()).set("storage.shards", "1");
    let server = setup.start();
    let node = Api::at(&server.base);
    node.make_users(3).await;
    to_each(&node, "remove", 0..1).await;
    to_each(&node, "add", 1..3).await;
    shrinks_to(&server, &db, 2).await;
    server.stop();
    std::fs::remove_dir_all(files.path().join("entity_type=user")).unwrap();
    let server = setup.start();
    let node = Api::at(&server.base);
    let set = |ids: [&str; 2]| ids.map(|id| line(&format!("user/{id}/set"), "", json!({})));
    let (blocked, free) = (set(["u0", "u1"]), set(["u2", "new"]));
    let results = node.stream(blocked.iter().cloned()).await;
    assert_eq!((&results[0]["status"], &results[1]["status"]), (&json!(503), &json!(200)));
    let retries = async {
        loop {
            has(&node.bundle(&blocked).await, 503, "");
        }
    };
    let others = async {
        for _ in 0..20 {
            has(&node.bundle(&free).await, 200, "");
        }
    };
    tokio::select! { () = retries => {}, () = others => {} }
}

/// A batch confirms its failures while the next one reads the archive. Both need the catalog.
#[tokio::test]
async fn failures_and_deleted_entities_share_a_changing_catalog() {
    let (db, code, files) =
        (TestDb::sqlite().unwrap(), Code::new(""), tempfile::tempdir().unwrap());
    let setup = with_archive(code.on(&db), files.path()).set("storage.shards", "1");
    let server = setup.start();
    let node = Api::at(&server.base);
    node.make_users(101).await;
    to_each(&node, "remove", 0..100).await;
    to_each(&node, "add", 100..101).await;
    shrinks_to(&server, &db, 1).await;
    server.stop();

    let server = setup.start();
    let node = &Api::at(&server.base);
    let client = async |first: usize| {
        for number in (first..100).step_by(4) {
            // Unlike a new fence, this lets the appends in flight commit.
            execute(&db, "UPDATE quokka_log SET erased = erased + 1").await;
            // JavaScript cannot add to this value.
            let request = json!({"euros": {"toString": null}});
            let command = |name| line(&format!("user/u{number}/{name}"), "", request.clone());
            let results = node.stream(["set", "add"].map(command).into_iter()).await;
            assert_eq!(results[0]["version"], 3, "{results:?}");
            assert_eq!(results[1]["code"], "handler-failed", "{results:?}");
        }
    };
    join_all((0..4).map(client)).await;
}
