//! Another client's locks take only a few of a node's connections.

use super::*;
use crate::store::until;
use crate::support::server::{Database, lock_waits};
use futures_util::future::join_all;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

crate::store::on_both_servers! { database:
    an_open_report_takes_one_connection
    an_open_report_delays_no_query_or_erasure_after_a_restart
    appends_to_a_locked_table_leave_connections_for_other_types
    reads_of_a_locked_table_leave_connections_for_other_types
}

const TYPES: [&str; 4] = ["a", "b", "c", "d"];

/// Gives each of the types a schema with these fields.
fn write_types(code: &Code, properties: &str) {
    let query = "{ columns: { m: 'integer', text: 'string' }, totals: [{ sum: ['m'] }], \
        search: ['text'] }";
    let exports = format!(
        "export const state = {{ properties: {properties} }}; export const query = {query};"
    );
    for name in TYPES {
        code.write(&format!("entities/{name}.js"), &collection(&exports));
    }
}

/// Waits until the SQL view of each type has this column.
async fn until_published(admin: &mut Conn, column: &str) {
    for name in TYPES {
        let select = format!("SELECT `{column}` FROM quokka_documents_{name}");
        until(&select, async || admin.query_drop(&select).await.is_ok()).await;
    }
}

/// A transaction that has read the SQL view of each type.
async fn open_report(db: &TestDb) -> Conn {
    let mut report = db.servers().await.remove(0);
    until_published(&mut report, "key").await;
    report.query_drop("BEGIN").await.unwrap();
    until_published(&mut report, "key").await;
    report
}

async fn an_open_report_takes_one_connection(database: Database) {
    let db = TestDb::Server(database);
    let code = items("");
    write_types(&code, "{}");
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    let mut admin = db.servers().await.remove(0);
    let mut report = open_report(&db).await;

    write_types(&code, "{ n: { type: 'integer' } }");
    has(&node.reload().await, 200, "");
    until("each view was tried", async || {
        assert!(lock_waits(&mut admin).await <= 1);
        node.ok("item/x/put", json!({})).await;
        server.log().matches("cannot update the columns").count() == TYPES.len()
    })
    .await;

    report.query_drop("COMMIT").await.unwrap();
    until_published(&mut admin, "n").await;
}

async fn an_open_report_delays_no_query_or_erasure_after_a_restart(database: Database) {
    let db = TestDb::Server(database);
    let code = items("");
    write_types(&code, "{ n: { type: 'integer' } }");
    let server = code.on(&db).start();
    let _report = open_report(&db).await;
    server.stop();

    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    for name in TYPES {
        node.ok(&format!("{name}/x/put"), json!({"n": 1})).await;
        has(&node.get(&format!("entities/{name}?count")).await, 200, r#""count":1"#);
    }
    node.erase("a/x").await;
    // A node that stops waits for a replacement that it has begun, and logs its failure.
    server.signal(rustix::process::Signal::TERM);
    let (_, log) = server.ended().await;
    assert!(!log.contains("publisher"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_does_not_change_the_schema_of_sqlite() {
    let db = TestDb::sqlite().unwrap();
    let code = items("export const query = {};");
    let mut versions = Vec::new();
    for _ in 0..2 {
        let server = code.on(&db).start();
        let node = Api::at(&server.base);
        node.ok("item/x/put", json!({})).await;
        has(&node.get("entities/item?count").await, 200, r#""count":1"#);
        until("the SQL view exists", async || {
            select(&db, "SELECT name FROM sqlite_master").await.contains("quokka_documents_item")
        })
        .await;
        server.stop();
        versions.push(select(&db, "SELECT schema_version FROM pragma_schema_version").await);
    }
    assert_eq!(versions[0], versions[1]);
}

async fn appends_to_a_locked_table_leave_connections_for_other_types(database: Database) {
    /// Of the 12 connections for writing.
    const SHARE: usize = 9;
    let db = TestDb::Server(database);
    let code = items("");
    code.write("entities/busy.js", &collection(""));
    let server = code.on(&db).set("storage.shards", "64").set("storage.pool", "16").start();
    let node = Api::at(&server.base);
    let mut admin = db.servers().await.remove(0);
    let mut locker = db.servers().await.remove(0);
    locker.query_drop("LOCK TABLES busy READ").await.unwrap();

    let keep_sending = async |client: usize| {
        loop {
            node.command(&format!("busy/c{client}/put"), "", json!({})).await;
        }
    };
    let check = async {
        until("the appends wait", async || lock_waits(&mut admin).await >= SHARE).await;
        for _ in 0..20 {
            node.ok("item/x/put", json!({})).await;
            assert!(lock_waits(&mut admin).await <= SHARE);
        }
    };
    tokio::select! {
        _ = join_all((0..32).map(keep_sending)) => unreachable!(),
        () = check => {}
    }
    locker.query_drop("UNLOCK TABLES").await.unwrap();
    node.ok("busy/last/put", json!({})).await;
}

async fn reads_of_a_locked_table_leave_connections_for_other_types(database: Database) {
    /// Of the 16 connections.
    const SHARE: usize = 12;
    let db = TestDb::Server(database);
    let code = items("");
    code.write("entities/busy.js", &collection(""));
    let server = code.on(&db).set("storage.pool", "16").start();
    let node = Api::at(&server.base);
    let mut admin = db.servers().await.remove(0);
    let mut locker = db.servers().await.remove(0);
    locker.query_drop("LOCK TABLES busy WRITE").await.unwrap();

    let keep_reading = async |client: usize| {
        loop {
            node.get(&format!("entities/busy/c{client}/events")).await;
        }
    };
    let check = async {
        until("the reads wait", async || lock_waits(&mut admin).await >= SHARE).await;
        for _ in 0..20 {
            node.ok("item/x/put", json!({})).await;
            assert!(lock_waits(&mut admin).await < 16);
        }
    };
    tokio::select! {
        _ = join_all((0..32).map(keep_reading)) => unreachable!(),
        () = check => {}
    }
}
