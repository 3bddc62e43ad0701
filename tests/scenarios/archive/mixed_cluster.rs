//! Archiving alongside servers of earlier versions, and servers with a different archive directory.

use super::faults::files;
use super::{NOTES, add, archive, rows, run, with_archive};
use crate::erasure::entities::erase;
use crate::store::old_schemas::{ROW_OF_VERSION_2, ROW_OF_VERSION_5};
use crate::support::cluster::Nodes;
use crate::support::quokka::{Server, client, post};
use crate::support::server::Engine;
use crate::support::test_db::{TestDb, on_each_engine};
use mysql_async::prelude::Queryable;
use quokka_storage::store::conformance::store;
use quokka_storage::store::{Dialect, Sql, Store};

async fn deposit(server: &Server) {
    let summary = post(&client(), &server.base, "account/a1/deposit", "", r#"{"amount":1}"#).await;
    assert_eq!(summary.unwrap().status, 200);
}

/// Whether the table accepts a row as an earlier version writes it.
async fn accepts(store: &dyn Store, row: &str) -> bool {
    let time = if store.dialect() == Dialect::Sqlite { "1" } else { "UTC_TIMESTAMP(6)" };
    store.execute(vec![Sql::plain(row.replace("{time}", time))]).await.is_ok()
}

/// A server of table format 2 that is already connected is blocked as soon as the first row is
/// removed. Servers of the next format are never blocked.
async fn format_2_is_blocked_after(db: TestDb, lose_rows: impl AsyncFn(&Server)) {
    let directory = tempfile::tempdir().unwrap();
    let old = store(&db.url()).await;
    let server = with_archive(db.setup(), directory.path()).start();
    assert_eq!(run(&server).await, 0);
    assert_eq!(erase(&server, "account/nobody").await.status, 404);
    assert!(accepts(&*old, ROW_OF_VERSION_2).await);
    deposit(&server).await;
    lose_rows(&server).await;
    assert!(!accepts(&*old, &ROW_OF_VERSION_2.replace("(8, 1, 'b'", "(8, 2, 'd'")).await);
    assert!(
        accepts(&*old, &ROW_OF_VERSION_5.replace("'0vn4gv9pq00n3rvagu60',2,1", "NULL,NULL,NULL"))
            .await
    );
}

async fn archiving_blocks_old_servers(db: TestDb) {
    format_2_is_blocked_after(db, async |server| _ = run(server).await).await;
}

async fn erasure_blocks_old_servers(db: TestDb) {
    let erased = async |server: &Server| assert_eq!(erase(server, "account/a1").await.status, 200);
    format_2_is_blocked_after(db, erased).await;
}

on_each_engine!(archiving, archiving_blocks_old_servers);
on_each_engine!(erasing, erasure_blocks_old_servers);

/// Blocking them alters the table once. A dump that locks the table delays the deletion of rows
/// only until that change is made.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_row_is_deleted_before_old_servers_are_blocked() {
    for engine in [Engine::MariaDb, Engine::MySql] {
        let Some(db) = TestDb::on(engine).await else { continue };
        let TestDb::Server(database) = &db else { unreachable!() };
        let directory = tempfile::tempdir().unwrap();
        let entities = tempfile::tempdir().unwrap();
        std::fs::write(entities.path().join("note.js"), NOTES).unwrap();
        std::fs::copy("examples/bank/entities/account.js", entities.path().join("account.js"))
            .unwrap();
        let server = with_archive(db.setup().entities(entities.path()), directory.path()).start();
        let mut dump = database.admin().await;
        for expected in [(503, 2), (200, 1)] {
            dump.query_drop("BEGIN; SELECT * FROM account").await.unwrap();
            deposit(&server).await;
            deposit(&server).await;
            let summary = archive(&server, "run").await.status;
            assert_eq!((summary, rows(&db, "account").await), expected);
            // Other types do not wait.
            for text in ["one", "two"] {
                add(&server, "n1", "", text).await;
            }
            archive(&server, "run").await;
            assert_eq!(rows(&db, "note").await, 1);
            dump.query_drop("COMMIT").await.unwrap();
            run(&server).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_without_a_shared_directory_log_it_at_startup_and_archive_nothing() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let setup = db.setup().set("cluster.topology", "elected");
    let mut nodes = Nodes::start(vec![with_archive(setup, one.path()); 2]).await;
    for (directory, expected) in [(&other, (503, 0)), (&one, (200, 1))] {
        nodes.stop(1).await;
        nodes.agree(&[0]).await;
        nodes.nodes[1].setup = with_archive(nodes.nodes[1].setup.clone(), directory.path());
        nodes.restart(1).await;
        nodes.agree(&nodes.all()).await;
        if directory.path() == other.path() {
            nodes.server(1).has_logged("node n0 cannot see the files written by this node").await;
            deposit(nodes.server(0)).await;
        }
        let summary = archive(nodes.server(1), "run").await.status;
        let mut written = files(directory.path());
        written.retain(|file| file.extension().is_some());
        assert_eq!((summary, written.len()), expected, "{}", nodes.logs());
    }
}
