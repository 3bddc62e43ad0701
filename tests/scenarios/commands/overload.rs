//! A node sheds what it cannot handle, and paces background work by the clients of all nodes.

use crate::documents::{Api, Code, line};
use crate::store::until;
use crate::support::cluster::Nodes;
use crate::support::quokka::get;
use crate::support::test_db::{TestDb, on_sqlite};
use futures_util::future::join_all;
use serde_json::json;
use std::cell::Cell;

const SLOW: &str = "export const commands = { work: { creates: 'if-missing', handle(state) {
    let sum = 0;
    for (let step = 0; step < 1e6; step++) sum += step;
    state.sum = sum;
} } };";

async fn a_shed_command_gets_503_and_has_no_effect(db: TestDb) {
    let code = Code::new("");
    code.write("entities/slow.js", SLOW);
    let setup = code.on(&db).set("commands.timeout", "2s").set("handlers.time_limit", "10s");
    let server = setup.start();
    let node = Api::at(&server.base);
    let (accepted, unknown, shed) = (Cell::new(0), Cell::new(0), Cell::new(0));
    let client = async |_| {
        while shed.get() == 0 {
            let reply = node.command("slow/hot/work", "", json!({})).await;
            match &*reply.summary() {
                "200" => accepted.set(accepted.get() + 1),
                "504 outcome-unknown" => unknown.set(unknown.get() + 1),
                summary => {
                    assert_eq!(summary, "503 overloaded");
                    assert_eq!(reply.header("retry-after"), Some("1"));
                    shed.set(shed.get() + usize::from(reply.body.contains("arrive faster")));
                }
            }
        }
    };
    let clients = join_all((0..400).map(client));
    tokio::time::timeout(std::time::Duration::from_secs(120), clients).await.unwrap();
    let metrics = async || get(&node.0, &server.base, "/metrics").await.unwrap().body;
    until("the queue is empty", async || metrics().await.contains("\nquokka_queue_bytes 0\n"))
        .await;
    let counted =
        format!("quokka_commands_shed_total{{type=\"slow\",reason=\"wait\"}} {}\n", shed.get());
    assert!(metrics().await.contains(&counted), "{counted}");
    let version = node.get("entities/slow/hot").await.json()["version"].as_u64().unwrap();
    assert!((accepted.get()..=accepted.get() + unknown.get()).contains(&version), "{version}");
}

async fn a_bulk_request_is_paced_by_the_clients_of_another_node(db: TestDb) {
    const STEP: &str = "quokka_background_step_seconds";
    let code = Code::new("");
    let nodes = Nodes::static_pair(code.on(&db)).await;
    let [loader, reader] = [0, 1].map(|number| Api::at(&nodes.server(number).base));
    let load = async || {
        let make = |number| line(&format!("user/u{number}/make"), "", json!({"name": number}));
        loader.stream((0..200).map(make)).await;
    };
    load().await;
    assert_eq!(nodes.metric(0, STEP).await, 1.0);
    until("the steps are shorter", async || {
        reader.get("entities/user/u0").await;
        load().await;
        nodes.metric(0, STEP).await < 1.0
    })
    .await;
    until("the full pace is back", async || nodes.metric(0, STEP).await == 1.0).await;
}

on_sqlite!(shedding, a_shed_command_gets_503_and_has_no_effect);
on_sqlite!(pacing, a_bulk_request_is_paced_by_the_clients_of_another_node);
