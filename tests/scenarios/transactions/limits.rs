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
    for (step, cause) in [
        (json!(["run", "b", [["throw"]]]), "broken"),
        (json!(["run", "b", [["set", "n", "text"]]]), "doc.any1: the new state is invalid"),
        (json!(["run", "not an id", []]), "invalid id of doc"),
        (json!(["read", 7]), "the entity id must be a string"),
        (json!(["undeclared"]), "which is not in `uses`"),
        (json!(["later", ["run", "b", [["reject", "no"]]]]), "must not use promises"),
        (json!(["retry", ["run", "b", [["throw"]]]]), "broken"),
    ] {
        let steps = json!([["run", "first", [["add", 1]]], ["try", step]]);
        assert_eq!(docs.run("a", steps).await, "500 handler-failed", "{cause}");
        server.has_logged(cause).await;
    }
    assert_eq!(docs.get("feed?rejected=true").await.json()["events"], json!([]));
}

/// Whether large states are resident, cached or neither makes no difference.
#[tokio::test]
async fn an_exceeded_limit_is_named_whatever_is_cached() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let setup = setup(&db, &code).set("commands.timeout", "5m").set("handlers.time_limit", "20s");
    let fills = |count| {
        Value::from_iter(
            (0..count).map(|at| json!(["run", format!("f{at}"), [["fill", 1_000_000]]])),
        )
    };
    let repeat = |count, step| json!([["repeat", count, step]]);
    let add = json!(["run", "large", [["add", 1]]]);
    for cache in ["128 MiB", "1 KiB"] {
        let server = setup.clone().set("commands.cache_max", cache).start();
        let docs = Docs(client_builder().build().unwrap(), server.base.clone());
        assert_eq!(docs.send("large/plain", "", &json!([["fill", 320_000]])).await.status, 200);
        for (within, beyond, limit) in [
            (repeat(1000, json!(["read", "b"])), repeat(1001, json!(["read", "b"])), "1000 calls"),
            (nested(8), nested(9), "8 levels"),
            (fills(2), fills(9), "8388608 bytes of requests, results and new states"),
            (repeat(40, add.clone()), repeat(27, json!(["read", "large"])), "8388608 bytes of"),
            // This turns recording off for the next runs of that command.
            (json!([["run", "large", [["define"]]], ["repeat", 40, add]]), nested(9), "8 levels"),
        ] {
            assert!(docs.run("a", within.clone()).await.is_array(), "{within}");
            let reply = docs.send("a/any0", "", &beyond).await;
            let detail = format!("the transaction exceeded a limit: {limit}");
            assert!(reply.status == 500 && reply.body.contains(&detail), "{}", reply.body);
        }
    }
}

#[tokio::test]
async fn a_thousand_callees_commit_together() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let server =
        setup(&db, &code).set("commands.timeout", "5m").set("handlers.time_limit", "20s").start();
    let docs = Docs(client_builder().build().unwrap(), server.base.clone());
    let steps =
        Value::from_iter((0..1000).map(|at| json!(["run", format!("c{at}"), [["add", 1]]])));
    for round in 1..=2 {
        assert_eq!(docs.run("a", steps.clone()).await, json!(vec![[round]; 1000]));
    }
}

#[tokio::test]
async fn each_nested_command_has_its_own_stack_and_memory() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let server =
        setup(&db, &code).set("commands.timeout", "5m").set("handlers.time_limit", "20s").start();
    let docs = Docs(client_builder().build().unwrap(), server.base.clone());
    let innermost = json!([["strain", ["repeat", 0, []]]]);
    let steps = (0..8)
        .fold(innermost, |steps, level| json!([["strain", ["run", format!("l{level}"), steps]]]));
    let result = docs.run("a", steps).await;
    let levels: Vec<[u64; 2]> = match result[0].as_array() {
        Some(all) => all.chunks(2).map(|it| [0, 1].map(|at| it[at].as_u64().unwrap())).collect(),
        None => panic!("{result}: {}", server.log()),
    };
    assert_eq!(levels, [levels[0]; 9]);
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
    // Their size counts only if they are used.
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
