//! What the database computes over many rows may outlast the statement timeout, but not its client.

use crate::queries::*;
use crate::store::until;
use crate::support::proxy::{Fault, Proxy};
use crate::support::server::{Database, sessions};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use quokka_storage::store::{Cells, Options, Sql, Store, StoreError, long_reads, open};
use quokka_testing::fixtures::{account, options};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

crate::store::on_both_servers! { database:
    bounded_an_aggregate_takes_its_time_until_its_client_leaves
    bounded_an_aggregate_stops_at_the_scan_timeout
    bounded_a_long_read_fails_on_a_lock
    bounded_a_long_read_fails_if_the_server_is_silent
    bounded_a_long_read_that_cannot_be_watched_fails_alone
    a_long_read_outlasts_a_full_pool
}

/// Unlike SLEEP, this does not notice that its connection is closed.
const ENDLESS: &str = "BENCHMARK(1000000000000, SHA2(`key`, 256))";
const COUNT: &str = "SELECT COUNT(*) FROM `quokka_v1__item`";

/// Stores one item, and prepares its table for [`slow_down`].
async fn one_item(node: &Api, db: &TestDb) -> Conn {
    node.put_items([("a".into(), json!({}))]).await;
    let mut admin = db.servers().await.remove(0);
    let published = "SELECT 1 FROM quokka_documents_item";
    until("the SQL view exists", async || admin.query_drop(published).await.is_ok()).await;
    admin.query_drop("RENAME TABLE quokka_v1__item TO stored_rows").await.unwrap();
    admin
}

/// Makes each read of the type's rows evaluate an expression whose value is 0.
async fn slow_down(admin: &mut Conn, expression: &str) {
    let view = format!(
        "CREATE OR REPLACE VIEW quokka_v1__item AS SELECT * FROM stored_rows WHERE {expression} = 0"
    );
    admin.query_drop(view).await.unwrap();
}

async fn bounded_an_aggregate_takes_its_time_until_its_client_leaves(database: Database) {
    let name = database.name().to_owned();
    let db = TestDb::Server(database);
    let code = items("export const query = {};");
    let server = code.on(&db).set("storage.statement_timeout", "4s").start();
    let node = Api::at(&server.base);
    let mut admin = one_item(&node, &db).await;

    slow_down(&mut admin, "SLEEP(5)").await;
    has(&node.get("entities/item?count").await, 200, r#"{"groups":[{"count":1}],"next":null}"#);

    slow_down(&mut admin, ENDLESS).await;
    let mut client = TcpStream::connect(server.base.trim_start_matches("http://")).await.unwrap();
    client.write_all(b"GET /v1/entities/item?count HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let counting = [("db", name.as_str()), ("Info", COUNT)];
    until("it counts", async || !sessions(&mut admin, &counting).await.is_empty()).await;
    drop(client);
    until("it has stopped", async || sessions(&mut admin, &counting).await.is_empty()).await;
}

async fn bounded_an_aggregate_stops_at_the_scan_timeout(database: Database) {
    let name = database.name().to_owned();
    let db = TestDb::Server(database);
    let code = items("export const query = {};");
    let server = code.on(&db).set("views.scan_timeout", "1s").start();
    let node = Api::at(&server.base);
    let mut admin = one_item(&node, &db).await;
    slow_down(&mut admin, ENDLESS).await;
    has(&node.get("entities/item?count").await, 400, "for more than 1s (views.scan_timeout)");
    let counting = [("db", name.as_str()), ("Info", COUNT)];
    until("it has stopped", async || sessions(&mut admin, &counting).await.is_empty()).await;
}

/// A store whose statements time out after two seconds.
async fn impatient_store(url: &str, pool: usize) -> Arc<dyn Store> {
    let statement_timeout = Duration::from_secs(2);
    open(&Options { statement_timeout, pool, ..options(url) }).await.unwrap()
}

async fn long_read(store: &dyn Store, text: &str) -> Result<Vec<Cells>, StoreError> {
    long_reads::allow(store.select(Sql::plain(text), usize::MAX)).await
}

async fn bounded_a_long_read_fails_on_a_lock(database: Database) {
    // The read takes the only connection.
    let store = impatient_store(database.url(), 1).await;
    store.create_type(&account()).await.unwrap();
    let mut admin = database.admin().await;
    admin.query_drop("LOCK TABLES account WRITE").await.unwrap();
    let locked = long_read(&*store, "SELECT COUNT(*) FROM account").await;
    assert!(matches!(locked, Err(StoreError::Unavailable(_))), "{locked:?}");
    admin.query_drop("UNLOCK TABLES").await.unwrap();
}

async fn bounded_a_long_read_fails_if_the_server_is_silent(database: Database) {
    let mut admin = database.admin().await;
    for pool in [4, 1] {
        let proxy = Proxy::start(database.server().port()).await;
        let store = impatient_store(&database.url_through(proxy.port()), pool).await;
        let sleep = format!("SELECT SLEEP(3600), {pool}");
        let sleeping = [("db", database.name()), ("Info", &sleep)];
        let go_silent = async {
            until("it runs", async || !sessions(&mut admin, &sleeping).await.is_empty()).await;
            proxy.set(Fault::BlackHole);
        };
        let (silent, ()) = tokio::join!(long_read(&*store, &sleep), go_silent);
        assert!(matches!(silent, Err(StoreError::Unavailable(_))), "{silent:?}");
    }
}

async fn bounded_a_long_read_that_cannot_be_watched_fails_alone(database: Database) {
    let proxy = Proxy::start(database.server().port()).await;
    let store = impatient_store(&database.url_through(proxy.port()), 4).await;
    let lost_before = store.connections_lost();
    proxy.set(Fault::Rewrite("SHOW PROCESSLIST", "DO 0            "));
    let unwatched = long_read(&*store, "SELECT SLEEP(3600)").await;
    assert!(matches!(unwatched, Err(StoreError::Unavailable(_))), "{unwatched:?}");
    assert_eq!(store.connections_lost(), lost_before);
}

async fn a_long_read_outlasts_a_full_pool(database: Database) {
    let store = impatient_store(database.url(), 1).await;
    assert_eq!(long_read(&*store, "SELECT SLEEP(4)").await.unwrap(), [[Some("0".to_owned())]]);
}
