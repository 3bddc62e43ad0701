//! Archive files and retention after the database is restored from a backup.

use super::*;
use crate::archive::restored::back_up;

#[tokio::test]
async fn a_backup_never_reads_the_merged_file_of_another_history() {
    let (db, code, files) =
        (TestDb::sqlite().unwrap(), Code::new(""), tempfile::tempdir().unwrap());
    let setup = with_archive(code.on(&db), files.path()).set("storage.shards", "1");
    let archived = async |server: &Server, id: &str, euros: u64| {
        let reply = Api::at(&server.base).command("user/a/set", id, json!({"euros": euros})).await;
        has(&reply, 200, "");
        run(server).await;
    };
    let server = setup.start();
    archived(&server, "first", 100).await;
    server.stop();
    let mut histories = Vec::new();
    for (euros, restore) in [1, 90].map(|it| (it, back_up(&db))) {
        restore();
        let server = setup.start();
        archived(&server, "sale", euros).await;
        archived(&server, "third", 0).await;
        histories.push((euros, back_up(&db)));
        archived(&server, "fourth", 0).await;
        let listed = Api::at(&server.base).get("admin/archive/files").await.json();
        assert_eq!(listed["files"].as_array().unwrap().len(), 1, "{listed}");
        server.stop();
    }
    for (euros, restore) in histories {
        restore();
        let server = setup.start();
        let past = Api::at(&server.base).get("entities/user/a?version=2").await.json();
        assert_eq!(past["state"]["euros"], euros, "{past}");
    }
}

#[tokio::test]
async fn an_erasure_that_a_restore_has_lost_finishes_after_events_were_dropped() {
    let (db, code, files) =
        (TestDb::sqlite().unwrap(), users(AT_ONCE), tempfile::tempdir().unwrap());
    let setup = with_archive(on(&code, &db), files.path()).set("storage.shards", "1");
    let server = setup.start();
    let node = Api::at(&server.base);
    node.make_users(1).await;
    until_dropped(&server, 1).await;
    code.export(&format!("{UNIQUE} {QUERY} export const retention = {{ history: '1day' }};"));
    has(&node.reload().await, 200, "");
    node.ok("user/bob/make", json!({"name": "bob", "euros": 1000})).await;
    shows_euros(&node, 1001).await;
    assert_eq!(run(&server).await, 1);
    let restore = back_up(&db);
    node.erase("user/bob").await;
    server.stop();
    restore();

    let server = setup.start();
    let node = Api::at(&server.base);
    node.until("entities/user/bob", |it| it["status"] == 410).await;
    until("the erasure ends", async || rows(&db, "quokka_erasures").await == 0).await;
    shows_euros(&node, 1).await;
}

#[tokio::test]
async fn safe_deletion_files_that_are_dropped_again_get_a_new_period() {
    let (db, code, files) =
        (TestDb::sqlite().unwrap(), Code::new(""), tempfile::tempdir().unwrap());
    let setup = with_archive(on(&code, &db), files.path()).set("storage.shards", "1");
    let server = setup.start();
    Api::at(&server.base).make_users(1).await;
    run(&server).await;
    server.stop();
    let restore = back_up(&db);
    code.export(AT_ONCE);
    let server = setup.start();
    until_dropped(&server, 1).await;
    server.stop();
    let markers = files.path().join("_dropped");
    let age_markers = || {
        let marker = markers.read_dir().unwrap().map(|it| it.unwrap().path()).max().unwrap();
        std::fs::rename(marker, markers.join("user-0-1-1")).unwrap();
    };
    age_markers();
    restore();

    let (server, user) = (setup.start(), files.path().join("entity_type=user"));
    until_dropped(&server, 1).await;
    run(&server).await;
    assert_eq!(stored_files(&user), 1);
    age_markers();
    run(&server).await;
    assert_eq!(stored_files(&user), 0);
}

#[tokio::test]
async fn a_view_that_has_caught_up_starts_without_the_files() {
    let (db, code, files) = (TestDb::sqlite().unwrap(), users(""), tempfile::tempdir().unwrap());
    let setup = with_archive(code.on(&db), files.path()).set("storage.shards", "1");
    let server = setup.start();
    Api::at(&server.base).make_users(2).await;
    let offset = "SELECT COUNT(*) FROM quokka_views_offsets WHERE event_id = 2";
    until("the offsets are saved", async || select(&db, offset).await == "2").await;
    run(&server).await;
    server.stop();
    std::fs::remove_dir_all(files.path().join("entity_type=user")).unwrap();

    let server = setup.start();
    let node = Api::at(&server.base);
    node.ok("user/new/make", json!({"name": "new", "euros": 5})).await;
    shows_euros(&node, 7).await;
}
