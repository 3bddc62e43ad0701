//! What live queries may hold, and how they end.

use super::served::command;
use super::watch::{Watch, request};
use crate::access::new_token;
use crate::store::until;
use crate::support::quokka::{Server, Setup, client, get, send};
use crate::support::server::{Engine, lock_waits};
use crate::support::test_db::TestDb;
use mysql_async::prelude::Queryable;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const INDEXED: &str = "{ columns: { name: 'string' }, indexes: [['name']] }";

fn declare(directory: &Path, entity_type: &str, query: &str) {
    let text = format!(
        "import {{ documents }} from 'quokka:documents';
         export const commands = documents();
         export const query = {query};"
    );
    std::fs::write(directory.join(format!("{entity_type}.js")), text).unwrap();
}

/// A server with the collection `item`, and the tokens of two callers who may read it.
fn with_callers(db: &TestDb, directory: &Path) -> (Setup, [String; 2]) {
    declare(directory, "item", INDEXED);
    let [(one, first), (other, second)] = ["one", "other"].map(|name| new_token(name, "viewer"));
    let (file, role) =
        (directory.join("quokka.toml"), "[auth.roles.viewer]\nrules = ['read:item', 'feed:item']");
    std::fs::write(&file, format!("{role}\n{first}{second}")).unwrap();
    (Setup { config: Some(file), ..db.setup().entities(directory) }, [one, other])
}

/// Watches these paths. Returns the stream, and the problem of each path that was refused.
async fn start(server: &Server, token: &str, paths: &[String]) -> (Watch, Vec<Value>) {
    let mut watch = Watch::of(request(server, json!({"paths": paths})).bearer_auth(token)).await;
    for index in 0..paths.len() {
        watch.until(index, |_| true).await;
    }
    let problems = watch.newest.values().filter(|event| event["status"].is_u64()).cloned();
    let problems = problems.collect();
    (watch, problems)
}

#[tokio::test]
async fn bounded_followers_of_one_caller_leave_slots_for_others() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let (setup, [one, other]) = with_callers(&db, directory.path());
    let server = setup.set("feed.followers_max", "100").start();
    let feed = async |token: &str| {
        let request = client().get(format!("{}/v1/feed", server.base)).bearer_auth(token);
        send(request).await.unwrap().summary()
    };
    let paths = vec!["/v1/entities/item/a".to_owned(); 100];
    let (held, problems) = start(&server, &one, &paths).await;
    assert_eq!(Vec::from_iter(problems.iter().map(|it| &it["code"])), ["overloaded"; 10]);
    assert_eq!([feed(&one).await, feed(&other).await], ["503 overloaded", "200"]);
    assert_eq!(start(&server, &other, &paths[..9]).await.1, [Value::Null; 0]);
    drop(held);
    until("the caller has slots again", async || feed(&one).await == "200").await;
}

#[tokio::test]
async fn bounded_paths_of_one_caller_leave_memory_for_others() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let (setup, [one, other]) = with_callers(&db, directory.path());
    let server = setup.set("limits.unread_max", "16 MiB").start();
    let list =
        |number, values| format!("/v1/entities/item?name[in]={number}{}", ",".repeat(values));
    let too_long = start(&server, &one, &[list(0, 20_000)]).await.1;
    assert_eq!(too_long[0]["code"], "uri-too-long");
    let paths = Vec::from_iter((0..20).map(|number| list(number, 9000)));
    let (_held, problems) = start(&server, &one, &paths).await;
    let is_over_share = |problem: &Value| problem["detail"].to_string().contains("its share");
    let refused = problems.iter().filter(|problem| is_over_share(problem)).count();
    assert!((1..20).contains(&refused), "{problems:?}");
    let (_, problems) = start(&server, &other, &[list(20, 9000)]).await;
    assert!(problems.iter().all(|problem| problem["code"] != "overloaded"), "{problems:?}");
}

/// A client that has only closed its sending side still accepts heartbeats, so the response ends
/// only if the server detects that.
#[tokio::test]
async fn a_watch_ends_when_its_client_closes_the_connection() {
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().set("feed.followers_max", "1").start();
    let body = r#"{"paths":["/v1/entities/account/a"]}"#;
    let request = format!(
        "POST /v1/watch HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(("127.0.0.1", server.port())).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut received = Vec::new();
    while !String::from_utf8_lossy(&received).contains("entity-not-found") {
        assert!(stream.read_buf(&mut received).await.unwrap() > 0);
    }
    let feed = async || get(&client(), &server.base, "/v1/feed").await.unwrap().status;
    assert_eq!(feed().await, 503);
    stream.shutdown().await.unwrap();
    until("the slot is free", async || feed().await == 200).await;
}

#[tokio::test]
async fn a_live_query_ends_with_its_own_error() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    declare(directory.path(), "item", INDEXED);
    let server = db.setup().entities(directory.path()).start();
    let paths = ["/v1/entities/item?name=a&wait=60s"];
    let mut watch = Watch::of(request(&server, json!({"paths": paths}))).await;
    watch.until(0, |event| event["entities"].is_array()).await;
    declare(directory.path(), "item", "{}");
    let reload = client().post(format!("{}/v1/admin/handlers/reload", server.base));
    assert_eq!(send(reload).await.unwrap().status, 200);
    watch.until(0, |event| event["status"].is_u64()).await;
    let problem = &watch.newest[&0];
    assert_eq!(problem["code"], "invalid-query", "{problem}");
    assert!(problem["detail"].to_string().contains("query.indexes"), "{problem}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_totals_are_updated_while_other_queries_hold_all_slots() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let directory = tempfile::tempdir().unwrap();
    declare(directory.path(), "item", INDEXED);
    declare(
        directory.path(),
        "sale",
        "{ columns: { shop: 'string' }, totals: [{ by: ['shop'] }] }",
    );
    let setup = db.setup().entities(directory.path());
    let server = setup.set("storage.statement_timeout", "2m").start();
    let ready = get(&client(), &server.base, "/v1/entities/item?count&wait=60s").await.unwrap();
    assert_eq!(ready.status, 200);
    let paths =
        ["count", "order=-count"].map(|it| format!("/v1/entities/sale?by=shop&wait=60s&{it}"));
    let mut watch = Watch::of(request(&server, json!({"paths": paths}))).await;
    for index in [0, 1] {
        watch.until(index, |event| event["groups"] == json!([])).await;
    }

    let (mut locker, mut admin) = (db.servers().await.remove(0), db.servers().await.remove(0));
    locker.query_drop("LOCK TABLES quokka_v1__item WRITE").await.unwrap();
    let mut blocked = tokio::task::JoinSet::new();
    for query in ["other=1", "name=a"].repeat(4) {
        let url = format!("{}/v1/entities/item?{query}", server.base);
        blocked.spawn(async move {
            while send(client().get(&url).timeout(Duration::from_secs(120))).await.is_ok() {}
        });
    }
    until("all query slots are taken", async || lock_waits(&mut admin).await >= 4).await;
    command(&server, "sale/a/put", &json!({"shop": "north"})).await;
    for index in [0, 1] {
        watch.until(index, |event| event["groups"][0]["count"] == 1).await;
    }
}
