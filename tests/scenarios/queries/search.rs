//! The search indexes of earlier versions, and clusters that still have such a node.

use super::*;
use crate::store::until;
use quokka_platform::task;
use quokka_views::ProgressRequest;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

const VIEW: &str = "export default { from: ['item'], columns: { name: 'string' }, \
    search: ['name'], map: ({ entity_id, state }) => ({ key: entity_id, set: state }) };";

/// A database of version 0.28.3, and its code.
fn sample() -> (TestDb, Code) {
    let db = TestDb::sqlite().unwrap();
    let file = rusqlite::Connection::open(&db.url()["sqlite:".len()..]).unwrap();
    file.execute_batch(include_str!("../../samples/search-0.28.sql")).unwrap();
    let code = items("export const query = { search: ['name'] };");
    code.write("views/names.js", VIEW);
    (db, code)
}

/// What a search finds in the type and in the view.
async fn found(node: &Api, words: &str) -> [String; 2] {
    let keys = async |path: &str, name: &str| {
        let rows = node.pages(&format!("{path}?q={words}")).await;
        String::from_iter(rows.iter().map(|row| row[name].as_str().unwrap()))
    };
    [keys("entities/item", "entity_id").await, keys("views/names", "key").await]
}

/// Waits until both have this generation. Meanwhile, searches must find what they did before.
async fn until_generation(node: &Api, number: u32) {
    until("the indexes are rebuilt", async || {
        assert_eq!(found(node, "L’hôtel+Straße").await, ["a", "a"]);
        let status = node.get("views").await.json();
        status["views"].as_array().unwrap().iter().all(|view| view["generation"] == number)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn indexes_of_the_previous_version_are_rebuilt() {
    let (db, code) = sample();
    let server = code.on(&db).set("storage.shards", "1").start();
    let node = Api::at(&server.base);
    until_generation(&node, 2).await;
    assert_eq!(found(&node, "hôtel+strasse").await, ["a", "a"]);
    assert_eq!(found(&node, "東京都").await, ["c", "c"]);
    has(&node.get(&format!("views/names?q={}", "あ".repeat(102))).await, 400, "at most 100");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn indexes_have_the_tokens_that_all_nodes_know() {
    let (is_upgraded, probes) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let state = (is_upgraded.clone(), probes.clone());
    // The other node updates no view.
    let respond = move |body: String| {
        let request: ProgressRequest = serde_json::from_str(&body).unwrap();
        let is_probe = request.generation == ProgressRequest::HAS_UNICODE;
        state.1.fetch_add(is_probe.into(), SeqCst);
        std::future::ready((is_probe && state.0.load(SeqCst)).to_string())
    };
    let peer = axum::Router::new().route("/v1/cluster/view", axum::routing::post(respond));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (other, own) = (listener.local_addr().unwrap(), crate::support::port::free());
    task::run(axum::serve(listener, peer).into_future());
    let listed =
        format!(r#"[{{id="a",url="http://127.0.0.1:{own}"}},{{id="b",url="http://{other}"}}]"#);
    let (db, code) = sample();
    let setup = Setup { listen: format!("127.0.0.1:{own}"), ..code.on(&db) };
    let setup = setup.set("cluster.topology", "static").set("cluster.node", "a");
    let server = setup.set("cluster.nodes", &listed).set("storage.shards", "1").start();
    let node = Api::at(&server.base);

    node.put_items([("d".to_owned(), json!({"name": "Große Brücke"}))]).await;
    until("the other node was asked again", async || probes.load(SeqCst) > 1).await;
    assert_eq!(select(&db, "SELECT MAX(generation) FROM quokka_views").await, "1");
    assert_eq!(found(&node, "große").await, ["d", "d"]);
    assert_eq!(found(&node, "grosse").await, ["", ""]);

    is_upgraded.store(true, SeqCst);
    until_generation(&node, 2).await;
    assert_eq!(found(&node, "grosse").await, ["d", "d"]);

    is_upgraded.store(false, SeqCst);
    until_generation(&node, 3).await;
    assert_eq!(found(&node, "grosse").await, ["", ""]);

    // New code does not get ahead of the other node either.
    code.write("views/later.js", VIEW);
    has(&node.reload().await, 200, "");
    node.until("views/later?q=große", |page| page["documents"][0]["key"] == "d").await;
    let first = "SELECT definition FROM quokka_views WHERE view = 'later' AND generation = 1";
    assert!(select(&db, first).await.ends_with(r#""scans":false}"#));
}
