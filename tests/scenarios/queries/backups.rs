//! A dump survives the rebuild of a view.

use super::*;
use crate::store::until;
use crate::support::server::Engine;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

const OLD_KEYS: &str = "SELECT `key` FROM quokka_v1__item ORDER BY `key`";

/// Begins a transaction as a dump does, and waits until the server lists it.
pub(super) async fn begin_dump(dump: &mut Conn) {
    let begin = "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ; \
        START TRANSACTION WITH CONSISTENT SNAPSHOT";
    dump.query_drop(begin).await.unwrap();
    let listed = "SELECT 1 FROM information_schema.INNODB_TRX \
        WHERE trx_mysql_thread_id = CONNECTION_ID()";
    until("the snapshot is listed", async || {
        // The list is refreshed only if nobody has read it for 100 ms.
        tokio::time::sleep(Duration::from_millis(150)).await;
        dump.query_first::<u8, _>(listed).await.unwrap().is_some()
    })
    .await;
}

async fn rebuild(node: &Api) {
    has(&node.post("admin/views/_item/rebuild", Value::Null).await, 200, "");
}

async fn until_rebuilt(node: &Api) {
    node.until("views", |it| it["views"][0]["generation"] == 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dump_keeps_its_tables_through_a_rebuild_and_an_erasure() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let TestDb::Server(database) = &db else { unreachable!() };
    let code = items("export const query = {};");
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.put_items(["a", "b"].map(|id| (id.to_owned(), json!({})))).await;

    // The SQL view must not name a table that this dump lacks.
    let mut dump = database.admin().await;
    begin_dump(&mut dump).await;
    rebuild(&node).await;
    server.has_logged("a new generation is published once a backup").await;
    node.ok("item/b/put", json!({"n": 1})).await;
    assert_eq!(ids(&node.pages("entities/item?n=1&min=$now").await), ["b"]);
    assert_eq!(node.get("views").await.json()["views"][0]["generation"], 1);

    // A later dump has the new tables, but needs the old ones too.
    let mut later = database.admin().await;
    begin_dump(&mut later).await;
    dump.query_drop("COMMIT").await.unwrap();
    until_rebuilt(&node).await;
    node.erase("item/a").await;
    assert_eq!(select(&db, OLD_KEYS).await, "");
    assert_eq!(later.query::<String, _>(OLD_KEYS).await.unwrap(), ["a", "b"]);

    later.query_drop("COMMIT").await.unwrap();
    node.erase("item/b").await;
    until("the table is dropped", async || later.query_drop(OLD_KEYS).await.is_err()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_tables_are_emptied_and_kept_for_a_day_if_dumps_cannot_be_seen() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let TestDb::Server(database) = &db else { unreachable!() };
    let revoke = format!("REVOKE PROCESS ON *.* FROM {}@'%'", database.name());
    database.admin().await.query_drop(revoke).await.unwrap();
    let code = items("export const query = {};");
    let server = code.on(&db).start();
    server.has_logged("PROCESS (for rebuilding views during a backup)").await;
    let node = Api::at(&server.base);
    node.put_items((0..1100).map(|number| (format!("i{number}"), json!({})))).await;
    rebuild(&node).await;
    until_rebuilt(&node).await;
    server.has_logged("are kept for up to a day").await;
    assert_eq!(select(&db, OLD_KEYS).await, "");
    server.stop();

    let age = "UPDATE quokka_views_offsets SET event_id = event_id - 86400 \
        WHERE generation = (1 << 29) + 1";
    assert!(execute(&db, age).await);
    let _server = code.on(&db).start();
    let mut admin = database.admin().await;
    until("the table is dropped", async || admin.query_drop(OLD_KEYS).await.is_err()).await;
}
