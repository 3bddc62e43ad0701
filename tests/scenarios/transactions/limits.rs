//! Errors that cannot be caught, and limits. They record nothing, and affect no other transaction.

use super::*;
use crate::support::quokka::client_builder;
use futures_util::future::join_all;

fn nested(depth: usize) -> Value {
    (0..depth).fold(json!([]), |steps, level| json!([["run", format!("level{level}"), steps]]))
}

#[tokio::test]
async fn a_failed_transaction_records_nothing_and_logs_the_cause() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let server = setup(&db, &code).start();
    let docs = Docs::at(&server.base);
    let large = json!(["run", "b", [["set", "n", 1], ["delete"], ["fill", 1]]]);
    let large =
        json!(["run", "c", [["run", "d", [["fill", 900_000]]], ["run", "d", [["delete"]]], large]]);
    for (step, cause) in [
        (json!(["run", "b", [["throw"]]]), "broken"),
        (json!(["run", "b", [["set", "n", "text"]]]), "doc.any1: the new state is invalid"),
        (json!(["run", "not an id", []]), "invalid id of doc"),
        (json!(["read", 7]), "the entity id must be a string"),
        (json!(["undeclared"]), "which is not in `uses`"),
        (json!(["later", ["run", "b", [["reject", "no"]]]]), "must not use promises"),
        (json!(["repeat", 64, ["read", "b"]]), "at most 64 calls and reads"),
        (nested(9)[0].take(), "at most 8 levels"),
        (json!(["repeat", 12, large]), "states of the transaction exceed"),
    ] {
        let steps = json!([["run", "first", [["add", 1]]], ["try", step]]);
        assert_eq!(docs.run("a", steps).await, "500 handler-failed", "{cause}");
        server.has_logged(cause).await;
    }
    assert_eq!(docs.get("feed?rejected=true").await.json()["events"], json!([]));
    assert_eq!(docs.run("a", json!([["repeat", 64, ["read", "b"]]])).await, json!([]));
    assert!(docs.run("a", nested(8)).await.is_array());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_hangs_fails_alone() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let server = setup(&db, &code).set("handlers.time_limit", "300ms").start();
    let docs = Docs::at(&server.base);
    let run = async |number: usize| {
        let last = match number {
            10 => json!(["spin"]),
            20 => json!(["hang"]),
            _ => json!(["add", 1]),
        };
        let steps = json!([["run", "hot", [["add", 1]]], ["run", format!("c{number}"), [last]]]);
        docs.run(&format!("r{number}"), steps).await
    };
    for (number, result) in join_all((0..30).map(run)).await.into_iter().enumerate() {
        match number {
            10 | 20 => assert_eq!(result, "500 handler-failed"),
            _ => assert_eq!(result[1], json!([1]), "{number}: {result}"),
        }
    }
    assert_eq!(docs.state("hot").await, json!({"n": 28}));
}

#[tokio::test]
async fn bounded_a_transaction_does_not_load_more_than_its_limit() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let server = setup(&db, &code).set("commands.cache_max", "4 MiB");
    let server = server.set("feed.memory_max", "1 MiB").set("commands.timeout", "5m").start();
    // Large states are slow on a busy machine, so this client has no timeout.
    let docs = Docs(client_builder().build().unwrap(), server.base.clone());
    for number in 0..24 {
        let filled =
            docs.send(&format!("d{number}/plain"), "", &json!([["fill", 3_000_000]])).await;
        assert_eq!(filled.status, 200);
    }
    let steps = |count, step: fn(String) -> Value| (0..count).map(move |at| step(format!("d{at}")));
    let (read, run) = (|id| json!(["read", id]), |id| json!(["run", id, [["add", 1]]]));
    for (steps, is_accepted) in [
        (steps(24, read), false),
        (steps(24, run), false),
        (steps(2, read), true),
        (steps(2, run), true),
    ] {
        let before = server.reset_peak();
        let result = docs.run("a", steps.collect()).await;
        let growth = server.peak().saturating_sub(before);
        assert!(growth < 64 << 20, "grew by {growth} bytes");
        assert!(
            if is_accepted { result.is_array() } else { result == "500 handler-failed" },
            "{result}"
        );
    }
    assert_eq!(docs.events("a").await.len(), 2);
}

#[tokio::test]
async fn entities_that_a_transaction_does_not_use_do_not_count() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let server = setup(&db, &code).set("commands.timeout", "5m").start();
    let docs = Docs(client_builder().build().unwrap(), server.base.clone());
    let fill = async |ids: &[&str], bytes: usize| {
        for id in ids {
            let filled = docs.send(&format!("{id}/plain"), "", &json!([["fill", bytes]])).await;
            assert_eq!(filled.status, 200);
        }
    };
    fill(&["small", "x", "y", "z"], 1).await;
    // The server learns to load these in advance.
    let reads = json!([["read", "x"], ["read", "y"], ["read", "z"]]);
    for _ in 0..4 {
        assert_eq!(docs.run("a", reads.clone()).await, json!([0, 0, 0]));
    }
    fill(&["x", "y", "z"], 3_600_000).await;
    // A first run assumes that `small` does not exist.
    assert_eq!(docs.run("a", json!([["unless", "small", reads]])).await, json!([]));
    assert_eq!(docs.run("a", reads).await, "500 handler-failed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_transaction_commits_although_its_entity_is_busy() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let server = setup(&db, &code).set("commands.timeout", "2m").start();
    let (docs, add) = (Docs::at(&server.base), json!([["add", 1]]));
    let busy = async {
        loop {
            assert_eq!(docs.send("hot/plain", "", &add).await.status, 200);
        }
    };
    let slow = docs.run("a", json!([["run", "hot", add], ["run", "b", [["work", 1_000_000]]]]));
    tokio::select! {
        () = busy => {}
        result = slow => assert!(result.is_array(), "{result}"),
    }
}
