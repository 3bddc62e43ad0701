//! Owners that are paused while they hold forwarded commands, and commands that fail at the owner.

use crate::support::cluster::Nodes;
use crate::support::load::history;
use crate::support::quokka::{client, post, send};
use crate::support::server::Engine;
use crate::support::test_db::TestDb;
use quokka_platform::task;
use rustix::process::Signal;
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;

/// Streams many commands for one entity through a node to the owner, which is paused partway and
/// resumed before the end. The forwarding node handles the commands that the owner held, and none
/// is applied twice.
async fn a_stream(db: TestDb) {
    let nodes = Nodes::elected(&db, 2).await;
    nodes.agree(&nodes.all()).await;
    let owner = nodes.owner("stream", 0).await;
    let here = nodes.bases()[1 - owner].clone();
    let lines = 3000;
    let line = |number: usize| {
        format!(
            "{{\"entity_type\":\"account\",\"entity_id\":\"stream\",\"command\":\"deposit\",\"command_id\":\"k{number}\",\"request\":{{\"amount\":1}}}}\n"
        )
    };
    let (chunks, body) = tokio::sync::mpsc::channel::<Result<String, std::io::Error>>(4);
    let body = futures_util::stream::unfold(body, |mut body| async move {
        body.recv().await.map(|chunk| (chunk, body))
    });
    let request = client()
        .post(format!("{here}/v1/commands"))
        .header("content-type", "application/x-ndjson")
        .body(reqwest::Body::wrap_stream(body));
    let responded = task::run(send(request));
    let handed_back = nodes.metric(1 - owner, "quokka_forward_fallbacks_total").await;
    for number in 0..lines {
        chunks.send(Ok(line(number))).await.unwrap();
        if number == lines / 3 {
            nodes.freeze(owner).await;
        }
        if number == 2 * lines / 3 {
            // Wait for the forwarding node to fall back to local handling before the owner resumes.
            let deadline = Instant::now() + Duration::from_secs(30);
            while nodes.metric(1 - owner, "quokka_forward_fallbacks_total").await == handed_back {
                assert!(Instant::now() < deadline, "no fallback happened:\n{}", nodes.logs());
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            nodes.signal(owner, Signal::CONT);
        }
    }
    drop(chunks);
    let reply = responded.await.unwrap().unwrap();
    assert_eq!(reply.status, 200);
    let responses: Vec<Value> =
        reply.body.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(responses.len(), lines);
    for (number, response) in responses.iter().enumerate() {
        let summary = (
            response["status"].as_u64(),
            response["command_id"].as_str(),
            response["version"].as_u64(),
        );
        assert_eq!(
            summary,
            (Some(200), Some(format!("k{number}").as_str()), Some(number as u64 + 1)),
            "{response}"
        );
    }
    // Once the owner has its shards again and responds, it has finished with the commands it held.
    nodes.agree(&nodes.all()).await;
    let client = client();
    for (number, base) in nodes.bases().iter().enumerate() {
        let last = post(
            &client,
            base,
            "account/stream/deposit",
            &format!("last-{number}"),
            "{\"amount\":1}",
        )
        .await
        .unwrap();
        assert_eq!(
            (last.status, last.json()["version"].as_u64()),
            (200, Some((lines + number) as u64 + 1)),
            "{}",
            last.body
        );
    }
    let events = history(&client, &here, "account/stream").await;
    assert_eq!(events.len(), lines + 2);
    assert!(
        events.iter().zip(1..).all(|(event, version)| event["version"].as_u64() == Some(version))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_is_applied_once_and_in_order_despite_a_paused_owner_mariadb() {
    if let Some(db) = TestDb::on(Engine::MariaDb).await {
        a_stream(db).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_is_applied_once_and_in_order_despite_a_paused_owner_mysql() {
    if let Some(db) = TestDb::on(Engine::MySql).await {
        a_stream(db).await;
    }
}

/// If a command fails at its owner, the client gets that error, and both nodes log it with the
/// request's trace id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failure_at_the_owner_is_returned_and_logged_with_its_trace_id() {
    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(
        directory.path().join("faulty.js"),
        "export const state = { type: \"object\" };\n\
         export const commands = { fail: { creates: \"if-missing\", handle() { throw new TypeError(\"broken by intent\"); } },\n\
         \x20 pass: { creates: \"if-missing\", handle() { return null; } } };\n",
    )
    .unwrap();
    let setup = || db.setup().entities(directory.path()).set("cluster.topology", "elected");
    let nodes = Nodes::start(vec![setup(), setup()]).await;
    nodes.agree(&nodes.all()).await;
    let owner = nodes.owner("patient", 0).await;
    let here = &nodes.bases()[1 - owner];
    let client = client();
    let call = |command: &str| {
        let request = client
            .post(format!("{here}/v1/entities/faulty/patient/{command}"))
            .header("idempotency-key", command);
        send(
            request
                .header("content-type", "application/json")
                .header("traceparent", format!("00-{TRACE}-b7ad6b7169203331-01")),
        )
    };
    let failed = call("fail").await.unwrap();
    assert_eq!(failed.summary(), "500 handler-failed", "{}", failed.body);
    assert_eq!(failed.header("quokka-forwarded"), Some(format!("n{}", 1 - owner).as_str()));
    assert!(!failed.body.contains("broken by intent"), "{}", failed.body);
    let passed = call("pass").await.unwrap();
    assert_eq!(
        (passed.status, passed.json()["version"].as_u64()),
        (200, Some(1)),
        "{}",
        passed.body
    );
    let deadline = Instant::now() + Duration::from_secs(10);
    for node in nodes.all() {
        let lines = || -> Vec<String> {
            nodes
                .server(node)
                .log()
                .lines()
                .filter(|line| line.contains(TRACE) && line.contains("broken by intent"))
                .map(str::to_owned)
                .collect()
        };
        while lines().is_empty() {
            assert!(Instant::now() < deadline, "n{node} did not log the error:\n{}", nodes.logs());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        // Each node logs it once, with the entity and the command id.
        let summary = lines();
        assert!(
            summary.len() == 1
                && summary[0].contains("faulty/patient")
                && summary[0].contains("command_id"),
            "{summary:?}"
        );
    }
}
