//! What the database computes over many rows may outlast the statement timeout, but not its client.

use crate::queries::*;
use crate::store::until;
use crate::support::server::{Database, sessions};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

crate::store::on_both_servers! { database:
    bounded_an_aggregate_takes_its_time_until_its_client_leaves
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
    node.put_items([("a".into(), json!({}))]).await;
    let mut admin = db.servers().await.remove(0);
    let published = "SELECT 1 FROM quokka_documents_item";
    until("the SQL view exists", async || admin.query_drop(published).await.is_ok()).await;
    admin.query_drop("RENAME TABLE quokka_v1__item TO stored_rows").await.unwrap();

    slow_down(&mut admin, "SLEEP(5)").await;
    has(&node.get("entities/item?count").await, 200, r#"{"groups":[{"count":1}],"next":null}"#);

    // Unlike SLEEP, this does not notice that its connection is closed.
    slow_down(&mut admin, "BENCHMARK(1000000000000, SHA2(`key`, 256))").await;
    let mut client = TcpStream::connect(server.base.trim_start_matches("http://")).await.unwrap();
    client.write_all(b"GET /v1/entities/item?count HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let counting = [("db", name.as_str()), ("Info", "SELECT COUNT(*) FROM `quokka_v1__item`")];
    until("it counts", async || !sessions(&mut admin, &counting).await.is_empty()).await;
    drop(client);
    until("it has stopped", async || sessions(&mut admin, &counting).await.is_empty()).await;
}
