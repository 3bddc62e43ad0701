//! Commands whose route changes because their owner stops responding, dies or returns. The commands
//! of one connection keep their order, and a slow client does not delay others.

use crate::support::cluster::Nodes;
use crate::support::load::history;
use crate::support::quokka::{client, post};
use crate::support::server::Engine;
use crate::support::test_db::TestDb;
use quokka_platform::task;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// Waits until the client that streams an entity's commands is blocked, which shows as probe
/// commands getting consecutive versions. Returns the entity's version at that point.
async fn stuck(base: &str, entity: &str) -> u64 {
    let (client, deadline) = (client(), Instant::now() + Duration::from_secs(60));
    let (mut version, mut alone) = (0, 0);
    for number in 1.. {
        let reply = post(&client, base, &format!("{entity}/pad"), &format!("probe-{number}"), "")
            .await
            .unwrap();
        assert!(Instant::now() < deadline, "{entity} keeps changing: {:.300}", reply.body);
        if ["503 overloaded", "504 outcome-unknown"].contains(&reply.summary().as_str()) {
            // On a slow machine, too many of the other client's commands are queued ahead.
            continue;
        }
        assert_eq!(reply.status, 200, "{:.300}", reply.body);
        let now = reply.json()["version"].as_u64().unwrap();
        let has_begun = now > number;
        alone = if has_begun && now == version + 1 { alone + 1 } else { 0 };
        version = now;
        if alone == 50 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    version
}

/// A client sends many lines without reading the results, and the entity's owner dies. Other
/// clients' commands for that entity are rerouted immediately. They wait for earlier commands, but
/// not for the first client to read its results.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_does_not_read_blocks_no_others_when_an_owner_dies() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(
        directory.path().join("pad.js"),
        "export const state = { type: \"object\" };\n\
         export const commands = { pad: { creates: \"if-missing\", handle(state) { state.n = (state.n ?? 0) + 1; return \"x\".repeat(6000); } } };\n",
    )
    .unwrap();
    let setup = || {
        db.setup()
            .entities(directory.path())
            .set("cluster.topology", "elected")
            .set("commands.timeout", "20s")
    };
    let mut nodes = Nodes::start(vec![setup(), setup()]).await;
    nodes.agree(&nodes.all()).await;
    let owner = nodes.owner("slow", 0).await;
    let here = nodes.bases()[1 - owner].clone();
    // More than the server's limit of 4096 pending results.
    let lines = 8000;
    let stream = TcpStream::connect(here.trim_start_matches("http://")).await.unwrap();
    let (_unread, mut writer) = stream.into_split();
    let body: String =
        (0..lines).map(|number| format!("{{\"entity_type\":\"pad\",\"entity_id\":\"slow\",\"command\":\"pad\",\"command_id\":\"k{number}\"}}\n")).collect();
    let head = format!(
        "POST /v1/commands HTTP/1.1\r\nHost: quokka\r\nContent-Type: application/x-ndjson\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n",
        body.len()
    );
    // The server stops reading a chunked body while its results are unread. With Content-Length, it
    // would buffer the results instead.
    let sending = task::run(async move {
        writer.write_all(head.as_bytes()).await.unwrap();
        let _ = writer.write_all(body.as_bytes()).await;
        std::future::pending::<()>().await;
    });
    let before = stuck(&here, "pad/slow").await;
    assert!(before < lines, "the unread results must not fit into the socket buffers");
    nodes.kill(owner);
    let client = client();
    for number in 0..3 {
        let reply =
            post(&client, &here, "pad/slow/pad", &format!("other-{number}"), "").await.unwrap();
        assert_eq!(
            (reply.status, reply.json()["version"].as_u64()),
            (200, Some(before + 1 + number)),
            "{:.300}",
            reply.body
        );
    }
    assert_eq!(history(&client, &here, "pad/slow").await.len() as u64, before + 3);
    sending.abort();
}
