//! Servers beside one that archives: of earlier versions, and with other folders.

use super::erased::erase;
use super::faults::files;
use super::{NOTES, add, archive, rows, run, with_archive};
use crate::store::old_schemas::{ROW_OF_VERSION_2, ROW_OF_VERSION_5};
use crate::support::cluster::Nodes;
use crate::support::place::{Place, on_each_engine};
use crate::support::quokka::{Server, client, post};
use crate::support::server::Engine;
use mysql_async::prelude::Queryable;
use quokka::store::conformance::store;
use quokka::store::{Dialect, Sql, Store};

async fn deposit(server: &Server) {
    let told = post(&client(), &server.base, "account/a1/deposit", "", r#"{"amount":1}"#).await;
    assert_eq!(told.unwrap().status, 200);
}

/// Whether the table takes a row as an earlier version writes it.
async fn takes(store: &dyn Store, row: &str) -> bool {
    let time = if store.dialect() == Dialect::Sqlite { "1" } else { "UTC_TIMESTAMP(6)" };
    store.execute(vec![Sql::plain(row.replace("{time}", time))]).await.is_ok()
}

/// Such a server has had its connections since before, and is refused from the first row on that is
/// lost; those of the format after it never are.
async fn format_2_is_refused_once(place: Place, lose_rows: impl AsyncFn(&Server)) {
    let folder = tempfile::tempdir().unwrap();
    let old = store(&place.url()).await;
    let server = with_archive(place.setup(), folder.path()).start();
    assert_eq!(run(&server).await, 0);
    assert_eq!(erase(&server, "account/nobody").await.status, 404);
    assert!(takes(&*old, ROW_OF_VERSION_2).await);
    deposit(&server).await;
    lose_rows(&server).await;
    assert!(!takes(&*old, &ROW_OF_VERSION_2.replace("(8, 1, 'b'", "(8, 2, 'd'")).await);
    assert!(
        takes(&*old, &ROW_OF_VERSION_5.replace("'0vn4gv9pq00n3rvagu60',2,1", "NULL,NULL,NULL"))
            .await
    );
}

async fn old_servers_are_refused_by_archiving(place: Place) {
    format_2_is_refused_once(place, async |server| _ = run(server).await).await;
}

async fn old_servers_are_refused_by_erasing(place: Place) {
    let erased = async |server: &Server| assert_eq!(erase(server, "account/a1").await.status, 200);
    format_2_is_refused_once(place, erased).await;
}

on_each_engine!(archiving, old_servers_are_refused_by_archiving);
on_each_engine!(erasing, old_servers_are_refused_by_erasing);

/// The table is changed once. A dump that holds it keeps its rows there until then, and no longer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_row_is_deleted_before_old_servers_are_refused() {
    for engine in [Engine::MariaDb, Engine::MySql] {
        let Some(place) = Place::on(engine).await else { continue };
        let Place::Server(database) = &place else { unreachable!() };
        let folder = tempfile::tempdir().unwrap();
        let entities = tempfile::tempdir().unwrap();
        std::fs::write(entities.path().join("note.js"), NOTES).unwrap();
        std::fs::copy("examples/bank/entities/account.js", entities.path().join("account.js"))
            .unwrap();
        let server = with_archive(place.setup().entities(entities.path()), folder.path()).start();
        let mut dump = database.admin().await;
        for expected in [(503, 2), (200, 1)] {
            dump.query_drop("BEGIN; SELECT * FROM account").await.unwrap();
            deposit(&server).await;
            deposit(&server).await;
            let told = archive(&server, "run").await.status;
            assert_eq!((told, rows(&place, "account").await), expected);
            // Other types do not wait.
            for text in ["one", "two"] {
                add(&server, "n1", "", text).await;
            }
            archive(&server, "run").await;
            assert_eq!(rows(&place, "note").await, 1);
            dump.query_drop("COMMIT").await.unwrap();
            run(&server).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_share_no_folder_say_so_at_the_start_and_archive_nothing() {
    let Some(place) = Place::on(Engine::MariaDb).await else { return };
    let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let setup = place.setup().set("cluster.topology", "elected");
    let mut nodes = Nodes::start(vec![with_archive(setup, one.path()); 2]).await;
    for (folder, expected) in [(&other, (503, 0)), (&one, (200, 1))] {
        nodes.stop(1).await;
        nodes.agree(&[0]).await;
        nodes.nodes[1].setup = with_archive(nodes.nodes[1].setup.clone(), folder.path());
        nodes.restart(1).await;
        nodes.agree(&nodes.all()).await;
        if folder.path() == other.path() {
            nodes.server(1).has_logged("the node n0 does not see the files of this one").await;
            deposit(nodes.server(0)).await;
        }
        let told = archive(nodes.server(1), "run").await.status;
        let mut written = files(folder.path());
        written.retain(|file| file.extension().is_some());
        assert_eq!((told, written.len()), expected, "{}", nodes.logs());
    }
}
