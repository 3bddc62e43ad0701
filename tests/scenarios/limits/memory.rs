//! Single requests that refer to a lot of data. The server's memory grows only a little.

use crate::support::quokka::{Reply, Server, client_builder, get, send};
use crate::support::test_db::{TestDb, on_each_engine};
use serde_json::{Value, json};
use std::time::Duration;

const MODULE: &str = r#"
export const state = { type: "object" };
export const commands = {
  fill: { creates: "if-missing", handle(state, request) { state.n = 0; state.text = "x".repeat(request.bytes); return null; } },
  count: { handle(state) { state.n += 1; return state.n; } },
  refuse: { handle() { throw reject("no", "never"); } },
};"#;

const GROWTH_MAX: u64 = 64 << 20;
/// The size of a document. Together, the documents exceed the memory allowed for one request.
const BYTES: usize = 900_000;
const DOCUMENTS: usize = 100;
/// The number of documents that get a second command.
const AGAIN: usize = 40;
/// The number of small events of one large document. As full states, they would take several times
/// the memory allowed for one request.
const EVENTS: usize = 1300;

fn command(id: &str, name: &str, request: Value) -> Value {
    json!({ "entity_type": "doc", "entity_id": id, "command": name, "request": request })
}

/// A client with a long timeout, because large responses are slow on a busy machine.
fn slow_client() -> reqwest::Client {
    client_builder().timeout(Duration::from_secs(300)).build().unwrap()
}

async fn lines(server: &Server, commands: impl Iterator<Item = Value>) -> Vec<Value> {
    let body: String = commands.map(|command| command.to_string() + "\n").collect();
    let response = send(
        slow_client()
            .post(format!("{}/v1/commands", server.base))
            .header("content-type", "application/x-ndjson")
            .body(body),
    )
    .await
    .unwrap();
    response.body.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

async fn send_bundle(server: &Server, body: String) -> Reply {
    send(
        slow_client()
            .post(format!("{}/v1/bundles", server.base))
            .header("content-type", "application/json")
            .body(body),
    )
    .await
    .unwrap()
}

/// Runs a future, and asserts that the server's peak memory grows by less than `GROWTH_MAX`.
async fn growth<T>(server: &Server, what: &str, run: impl Future<Output = T>) -> T {
    let before = server.reset_peak();
    let ended = run.await;
    let grown = server.peak().saturating_sub(before);
    println!("{what}: {} KiB", grown / 1024);
    assert!(grown < GROWTH_MAX, "{what}: grew from {before} bytes by {grown}");
    ended
}

async fn requests_for_much_data(db: TestDb) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("doc.js"), MODULE).unwrap();
    let server = db
        .setup()
        .entities(directory.path())
        .set("commands.cache_max", "4 MiB")
        .set("feed.memory_max", "1 MiB")
        .set("storage.shards", "4")
        .set("commands.timeout", "5m")
        .set("commands.bundle_timeout", "5m")
        .start();
    // The documents are still small when this bundle commits.
    let small = (0..30)
        .map(|number| json!({ "entity_type": "doc", "entity_id": format!("d{number}"), "command": "fill", "command_id": "first", "request": { "bytes": 1 } }));
    let bundle = json!({ "commands": small.collect::<Vec<_>>() }).to_string();
    let first = send_bundle(&server, bundle.clone()).await;
    assert_eq!(first.status, 200, "{}", first.body);
    let fill = |id: &str| command(id, "fill", json!({ "bytes": BYTES }));
    assert!(
        lines(&server, [fill("big")].into_iter())
            .await
            .iter()
            .all(|response| response["status"] == 200)
    );
    let events = (0..EVENTS).map(|number| {
        command("big", if number % 3 == 0 { "count" } else { "refuse" }, Value::Null)
    });
    assert_eq!(lines(&server, events).await.len(), EVENTS);
    for number in 0..DOCUMENTS {
        assert_eq!(
            lines(&server, [fill(&format!("d{number}"))].into_iter()).await[0]["status"],
            200
        );
    }
    let base = server.base.clone();
    for path in [
        "/v1/feed?limit=1000&rejected=true",
        "/v1/feed?limit=1000&rejected=true&order=desc",
        "/v1/feed?limit=1000&rejected=true&entity=doc/big",
        "/v1/entities/doc/big/events?limit=1000&include=state",
        "/v1/entities/doc/big/events?limit=1000&include=state&order=desc",
    ] {
        let page =
            growth(&server, path, async { get(&slow_client(), &base, path).await.unwrap() }).await;
        assert!(
            page.status == 200 && page.body.len() > 8_000_000,
            "{path}: {} {}",
            page.status,
            page.body.len()
        );
    }
    let counts: Vec<Value> =
        (0..DOCUMENTS).map(|number| command(&format!("d{number}"), "count", Value::Null)).collect();
    let refused = growth(
        &server,
        "a bundle",
        send_bundle(&server, json!({ "commands": counts }).to_string()),
    )
    .await;
    assert_eq!(refused.summary(), "413 request-too-large", "{}", refused.body);
    // A recorded bundle is replayed, however large its entities have become.
    let again = send_bundle(&server, bundle).await;
    assert_eq!(
        (again.status, again.header("idempotency-replayed"), &again.body),
        (200, Some("true"), &first.body)
    );
    // Far more data than one run holds. Each entity's commands stay in order.
    let responses = growth(
        &server,
        "many commands",
        lines(&server, counts.iter().chain(&counts[..AGAIN]).cloned()),
    )
    .await;
    let counted: Vec<Option<u64>> =
        responses.iter().map(|response| response["response"].as_u64()).collect();
    assert_eq!(counted, [vec![Some(1); DOCUMENTS], vec![Some(2); AGAIN]].concat(), "{responses:?}");
}

on_each_engine!(bounded_requests_for_much_data, requests_for_much_data);
