//! Queries include every acknowledged command or are refused, unless `min` asks for less.

use super::*;
use crate::access::new_token;
use crate::store::until;
use crate::support::cluster::Nodes;
use crate::support::proxy::{Fault, Proxy};
use crate::support::quokka::client_builder;
use crate::support::server::{Engine, lock_waits};
use mysql_async::prelude::Queryable;

const INDEXED: &str = "export const query = { columns: { n: 'integer' }, indexes: [['n']] };";
const VIEW: &str = "export default { from: ['item'], columns: { n: 'integer' }, indexes: [['n']],
    map: ({ entity_id, state }) => ({ key: entity_id, set: { n: state.n } }) };";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fresh_reads_a_query_includes_the_writes_of_any_node() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let code = items(INDEXED);
    code.write("views/list.js", VIEW);
    let nodes = Nodes::static_pair(code.on(&db)).await;
    let apis = Vec::from_iter(nodes.bases().iter().map(|base| Api::at(base)));
    for n in 0..if std::env::var("TEST_LONG").is_ok() { 1000 } else { 100 } {
        let (writer, reader, id) = (&apis[n % 2], &apis[n / 2 % 2], format!("i{}", n % 17));
        writer.ok(&format!("item/{id}/put"), json!({"n": n})).await;
        let reply = match n / 4 % 4 {
            0 => reader.get(&format!("entities/item?n={n}&wait=1m")).await,
            1 => reader.get(&format!("views/list?n={n}&min=%24now&wait=1m")).await,
            2 => reader.get(&format!("views/list/{id}?wait=1m")).await,
            _ => {
                let body = json!({"type": "item", "where": {"n": n}, "wait": "1m"});
                reader.post("find", body).await
            }
        };
        has(&reply, 200, &format!(r#""n":{n}}}"#));
    }
}

/// The proxy changes the identity of the server behind open connections. Nodes poll so rarely that
/// a query arrives before they notice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fresh_reads_after_a_failover_that_loses_only_writes_of_a_view() {
    const SERVER_ID: &str = "@@server_id";
    const LOSE_ROWS: &str = "DELETE FROM quokka_v1_list";
    // Deleting the offsets instead would race with their next save.
    const LOSE_OFFSETS: &str = "CREATE TRIGGER lose BEFORE INSERT ON quokka_views_offsets \
        FOR EACH ROW SET NEW.generation = 0";
    let Some(database) = Engine::MariaDb.database().await else { return };
    let code = items("");
    code.write("views/list.js", VIEW);
    let proxy = Proxy::start(database.server().port()).await;
    // A query must outlast the lock below.
    proxy.set(Fault::Rewrite(", lock_wait_timeout = 5", ",lock_wait_timeout= 600"));
    let setup = Setup::on(&database.url_through(proxy.port()))
        .entities(&code.0.path().join("entities"))
        .set("views.path", code.0.path().join("views").to_str().unwrap())
        .set("commands.timeout", "25s")
        .set("storage.statement_timeout", "2m");
    let nodes = Nodes::static_pair(setup.set("feed.poll", "1m").set("views.poll", "1m")).await;
    let apis = Vec::from_iter(nodes.bases().iter().map(|base| Api::at(base)));
    has(&apis[0].get("views/list?n=1&wait=1m").await, 200, "");
    let mut admin = database.admin().await;
    admin.query_drop(LOSE_OFFSETS).await.unwrap();
    let token = apis[0].ok("item/a/put", json!({"n": 1})).await["token"].take();
    let path = format!("views/list?n=1&wait=1m&min={}", token.as_str().unwrap());
    let query = async |node: &Api| has(&node.get(&path).await, 200, r#""key":"a""#);

    // The failover comes between the wait of a query and its read.
    query(&apis[0]).await;
    let mut observer = database.admin().await;
    admin.query_drop("LOCK TABLES quokka_v1_list WRITE").await.unwrap();
    let fail_over = async {
        until("the query waits for the lock", async || lock_waits(&mut observer).await >= 1).await;
        admin.query_drop(LOSE_ROWS).await.unwrap();
        proxy.set(Fault::Rewrite(SERVER_ID, "10000000001"));
        // This reads the heads, so that the node notices.
        apis[0].get("feed?types=item&since=now").await;
        nodes.server(0).has_logged("the database server has changed").await;
        admin.query_drop("UNLOCK TABLES").await.unwrap();
    };
    tokio::join!(query(&apis[0]), fail_over);

    // It comes before a query. One of the nodes updates the view, and the other asks it.
    for (node, server_id) in apis.iter().zip(["10000000002", "10000000003"]) {
        query(node).await;
        admin.query_drop(LOSE_ROWS).await.unwrap();
        proxy.set(Fault::Rewrite(SERVER_ID, server_id));
        query(node).await;
    }
}

/// The wait is shorter than the time for which an owner can keep another node waiting.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_stops_waiting_for_a_generation_that_is_replaced() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let code = items(INDEXED);
    let nodes = Nodes::static_pair(code.on(&db)).await;
    let apis = Vec::from_iter(nodes.bases().iter().map(|base| Api::at(base)));
    apis[0].put_items([("a".into(), json!({}))]).await;
    has(&apis[0].post("admin/views/_item/rebuild", Value::Null).await, 200, "");
    let query = async |node: &Api, id: &str| {
        for n in 0.. {
            node.ok(&format!("item/{id}/put"), json!({"n": n})).await;
            let path = format!("entities/item?key={id}&wait=9s");
            has(&node.get(&path).await, 200, &format!(r#""n":{n}}}"#));
            if node.get("views").await.json()["views"][0]["generation"] == 2 {
                break;
            }
        }
    };
    tokio::join!(query(&apis[0], "a"), query(&apis[1], "b"));
}

#[tokio::test]
async fn min_takes_several_tokens_and_waits_for_each() {
    let (db, code) = (TestDb::sqlite().unwrap(), items(INDEXED));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    let put = async |id: &str, n| {
        let response = node.ok(&format!("item/{id}/put"), json!({"n": n})).await;
        response["token"].as_str().unwrap().to_owned()
    };
    let first = put("a", 1).await;
    node.caught_up().await;
    let stop = "CREATE TRIGGER stop BEFORE INSERT ON quokka_v1__item \
        BEGIN SELECT RAISE(FAIL, 'stopped'); END";
    assert!(execute(&db, stop).await);
    let second = put("b", 2).await;
    let lists = [format!("{first},{second}"), format!("{second}&min={first}"), "$now".into()];
    has(&node.get(&format!("entities/item?count&wait=0s&min={first}")).await, 200, "1");
    for min in &lists {
        has(&node.get(&format!("entities/item?count&wait=0s&min={min}")).await, 504, "view-behind");
        // These do not depend on the view.
        has(&node.get(&format!("entities/item?min={min}")).await, 200, r#""entity_id":"b""#);
        has(&node.get(&format!("entities/item/b?min={min}")).await, 200, r#""n":2"#);
    }
    assert!(execute(&db, "DROP TRIGGER stop").await);
    for min in &lists {
        let path = format!("entities/item?count&min=n&wait=1m&min={min}");
        has(&node.get(&path).await, 200, r#"{"count":2,"min":{"n":1}}"#);
    }
    for (path, expected) in [
        ("item?count&min=".to_owned(), "in a shell"),
        ("item/a?min=".to_owned(), "in a shell"),
        ("item/a?min=now".to_owned(), "must be $now"),
        (format!("item?count&min={first},s_x"), "invalid-token"),
        (format!("item?count&min={}", [&*first; 101].join(",")), "at most 100 tokens"),
    ] {
        has(&node.get(&format!("entities/{path}")).await, 400, expected);
    }
}

#[tokio::test]
async fn fresh_reads_every_route_refuses_a_stopped_view_unless_it_accepts_any_result() {
    let (db, code) = (TestDb::sqlite().unwrap(), items(INDEXED));
    code.write("views/list.js", VIEW);
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.put_items(["a", "b"].map(|id| (id.to_owned(), json!({"n": 1})))).await;
    let first = node.get("entities/item?order=key&limit=1").await.json();
    let next = format!("entities/item?order=key&cursor={}", first["next"].as_str().unwrap());
    for table in ["quokka_v1__item", "quokka_v1_list"] {
        let stop = format!(
            "CREATE TRIGGER stop_{table} BEFORE INSERT ON {table} \
             BEGIN SELECT RAISE(FAIL, 'disk full'); END"
        );
        assert!(execute(&db, &stop).await);
    }
    node.ok("item/c/put", json!({"n": 1})).await;

    for path in ["entities/item?n=1", "views/list?n=1", "views/list/a?", next.as_str()] {
        let (fresh, any) = (format!("{path}&wait=0s"), format!("{path}&min=$any"));
        let refused = node.until(&fresh, |it| it.to_string().contains("has stopped")).await;
        assert!(refused["code"] == "view-behind" && refused["lag_events"].is_u64(), "{refused}");
        has(&node.get(&any).await, 200, r#""n":1"#);
        let live = send(node.accepting("text/event-stream", &fresh)).await.unwrap();
        has(&live, 504, "add min=$any");
    }
    has(&node.csv("entities/item?n=1&wait=0s").await, 504, "view-behind");
    has(&node.post("find", json!({"type": "item", "wait": "0s"})).await, 504, "view-behind");
    let stale = node.find(json!({"type": "item", "count": true, "min": "$any"})).await;
    assert_eq!(stale["groups"][0]["count"], 2);
    let watch = node.post("watch", json!({"paths": ["/v1/views/list?n=1&wait=0s"]})).await;
    has(&watch, 200, "view-behind");
    has(&node.get("entities/item?count&wait=0s&min=$any,$now").await, 504, "view-behind");
    for min in ["$any", "any"] {
        has(&node.get(&format!("entities/item?count&min={min}")).await, 200, r#"{"count":2}"#);
        has(&node.get(&format!("entities/item?min={min}")).await, 200, r#""entity_id":"c""#);
        has(&node.get(&format!("entities/item/c?min={min}")).await, 200, r#""n":1"#);
    }
}

#[tokio::test]
async fn an_unfinished_first_index_does_not_suggest_a_stale_result() {
    let (db, code) = (TestDb::sqlite().unwrap(), items(""));
    // With a view, the table of offsets exists.
    code.write("views/list.js", VIEW);
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.put_items([("a".into(), json!({"n": 1}))]).await;
    let stop = "CREATE TRIGGER stop BEFORE INSERT ON quokka_views_offsets WHEN new.view = '_item' \
        BEGIN SELECT RAISE(FAIL, 'stopped'); END";
    assert!(execute(&db, stop).await);
    code.write("entities/item.js", &collection(INDEXED));
    has(&node.reload().await, 200, "");
    for min in ["$now", "$any"] {
        let path = format!("entities/item?count&wait=0s&min={min}");
        let refused = node.until(&path, |it| it.to_string().contains("has stopped")).await;
        assert_eq!(refused["code"], "view-behind");
        assert!(!refused["detail"].as_str().unwrap().contains("$any"), "{refused}");
    }
    assert!(execute(&db, "DROP TRIGGER stop").await);
    has(&node.get("entities/item?count&wait=1m").await, 200, r#"{"count":1}"#);
}

/// One of the two nodes does not update the view.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fresh_reads_every_node_refuses_a_view_with_a_dead_letter_until_it_is_skipped() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let code = items("");
    code.write("views/list.js", &VIEW.replace("state.n", "state.inner.n"));
    let nodes = Nodes::static_pair(code.on(&db)).await;
    let apis = Vec::from_iter(nodes.bases().iter().map(|base| Api::at(base)));
    apis[0].ok("item/a/put", json!({"inner": {"n": 1}})).await;
    for node in &apis {
        has(&node.get("views/list/a?wait=25s").await, 200, r#""n":1"#);
    }
    apis[0].ok("item/a/put", json!({})).await;
    let token = apis[1].ok("item/a/put", json!({"inner": {"n": 3}})).await["token"].take();
    for node in &apis {
        for min in [String::new(), format!("&min={}", token.as_str().unwrap())] {
            let reply = node.get(&format!("views/list?n=1&wait=25s{min}")).await;
            has(&reply, 409, "view-incomplete");
            has(&reply, 409, "version 2 of item/a");
        }
        has(&node.get("views/list/a?min=$any").await, 200, r#""n":1"#);
    }
    has(&apis[0].post("admin/views/list/dead-letters/skip", Value::Null).await, 200, "");
    for node in &apis {
        has(&node.get("views/list/a?wait=25s").await, 200, r#""n":3"#);
    }
}

#[tokio::test]
async fn a_dead_letter_ends_a_live_query_unless_it_accepts_any_result() {
    let (db, code) = (TestDb::sqlite().unwrap(), items(""));
    code.write("views/list.js", &VIEW.replace("state.n", "state.inner.n"));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    let paths = json!({"paths": ["/v1/views/list?n=1", "/v1/views/list/b"]});
    let mut complete = Stream::of(node.0.post(format!("{}/v1/watch", node.1)).json(&paths)).await;
    let mut any = Stream::of(node.0.get(format!("{}/v1/views/list?n=1&min=$any", node.1))).await;
    for _ in 0..2 {
        assert_eq!(complete.event().await.unwrap().1["code"], Value::Null);
    }
    assert_eq!(next_result(&mut any).await["documents"], json!([]));

    node.ok("item/a/put", json!({})).await;
    for _ in 0..2 {
        let (_, problem) = complete.event().await.unwrap();
        assert_eq!(problem["code"], "view-incomplete", "{problem}");
        assert!(!problem.to_string().contains("item/a"), "{problem}");
    }
    node.ok("item/b/put", json!({"inner": {"n": 1}})).await;
    assert_eq!(next_result(&mut any).await["documents"][0]["key"], "b");
}

#[tokio::test]
async fn a_caller_who_is_bound_to_ids_learns_nothing_about_the_dead_letters_of_others() {
    let (db, code) = (TestDb::sqlite().unwrap(), items(INDEXED));
    code.write("views/list.js", VIEW);
    let role = "[auth.roles.tenant]\nrules = ['read:item', 'view:list']\nentity = '{sub}-*'\n";
    let callers = [("root", "admin"), ("ann", "tenant"), ("bob", "tenant")];
    let [root, ann, bob] = callers.map(|(name, role)| new_token(name, role));
    code.write("quokka.toml", &[role, &root.1, &ann.1, &bob.1].concat());
    let setup = Setup { config: Some(code.0.path().join("quokka.toml")), ..code.on(&db) };
    let with_token = |base: &str, token: &str| {
        let header = (reqwest::header::AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
        let client = client_builder().default_headers([header].into_iter().collect());
        Api(client.build().unwrap(), base.into())
    };
    let server = setup.start();
    let items = ["ann-1", "bob-1"].map(|id| (id.to_owned(), json!({"n": 1})));
    with_token(&server.base, &root.0).put_items(items).await;
    server.stop();
    let failed = "INSERT INTO quokka_views_dead_letters (view, generation, entity_type, \
        entity_id, version, reason) VALUES ('_item', 1, 'item', 'bob-1', 1, 'secret'), \
        ('list', 1, 'item', 'bob-1', 1, 'secret')";
    assert!(execute(&db, failed).await);

    let server = setup.start();
    let [root, ann, bob] = [root, ann, bob].map(|it| with_token(&server.base, &it.0));
    has(&ann.get("entities/item?n=1").await, 200, "ann-1");
    has(&root.get("entities/item?n=1").await, 409, "item/bob-1 (secret)");
    has(&bob.get("entities/item?n=1").await, 409, "apply version 1 of item/bob-1;");
    // Any entity may contribute to her rows of a view.
    has(&ann.get("views/list/ann-1").await, 409, "apply an event;");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_table_holds_up_no_query_view_or_feed_of_another_type() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let code = items(INDEXED);
    code.write("entities/busy.js", &collection(INDEXED));
    let server = code.on(&db).set("storage.statement_timeout", "2m").start();
    // It has no views, so the first node finds its commits only by polling.
    let plain = items("");
    plain.write("entities/busy.js", &collection(""));
    let writer = plain.on(&db).start();
    let (node, writer) = (Api::at(&server.base), Api::at(&writer.base));
    node.put_items([("a".into(), json!({"n": 1}))]).await;
    let (mut locker, mut admin) = (db.servers().await.remove(0), db.servers().await.remove(0));
    locker.query_drop("LOCK TABLES busy WRITE").await.unwrap();
    until("a poll waits for the lock", async || lock_waits(&mut admin).await >= 1).await;

    writer.ok("item/b/put", json!({"n": 2})).await;
    node.until("entities/item?n=2&min=$any", |it| it["entities"][0]["entity_id"] == "b").await;
    writer.ok("item/c/put", json!({"n": 3})).await;
    has(&node.get("entities/item?n=3").await, 200, r#""entity_id":"c""#);
    has(&node.get("feed?types=item").await, 200, r#""entity_id":"c""#);
    locker.query_drop("UNLOCK TABLES").await.unwrap();
    has(&node.get("entities/busy?count").await, 200, r#"{"count":0}"#);
}
