//! `min=$now`, and several tokens in `min`.

use super::*;
use crate::support::cluster::Nodes;
use crate::support::server::Engine;

const INDEXED: &str = "export const query = { columns: { n: 'integer' }, indexes: [['n']] };";
const VIEW: &str = "export default { from: ['item'], columns: { n: 'integer' }, indexes: [['n']],
    map: ({ entity_id, state }) => ({ key: entity_id, set: { n: state.n } }) };";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fresh_reads_a_query_with_now_includes_the_writes_of_any_node() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let code = items(INDEXED);
    code.write("views/list.js", VIEW);
    let nodes = Nodes::static_pair(code.on(&db)).await;
    let apis = Vec::from_iter(nodes.bases().iter().map(|base| Api::at(base)));
    for n in 0..if std::env::var("TEST_LONG").is_ok() { 1000 } else { 100 } {
        let (writer, reader, id) = (&apis[n % 2], &apis[n / 2 % 2], format!("i{}", n % 17));
        writer.ok(&format!("item/{id}/put"), json!({"n": n})).await;
        let reply = match n / 4 % 4 {
            0 => reader.get(&format!("entities/item?n={n}&min=$now&wait=1m")).await,
            1 => reader.get(&format!("views/list?n={n}&min=%24now&wait=1m")).await,
            2 => reader.get(&format!("views/list/{id}?min=$now&wait=1m")).await,
            _ => {
                let body = json!({"type": "item", "where": {"n": n}, "min": "$now", "wait": "1m"});
                reader.post("find", body).await
            }
        };
        has(&reply, 200, &format!(r#""n":{n}}}"#));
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
            let path = format!("entities/item?key={id}&min=$now&wait=9s");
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
