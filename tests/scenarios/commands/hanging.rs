//! Handlers that hang, concurrently with healthy commands of the same partition.

use crate::support::quokka::{client, get, post};
use crate::support::test_db::TestDb;
use quokka_platform::task;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

const MODULE: &str = "export const commands = {
  spin: { creates: 'if-missing', handle() { for (;;); } },
  add: { creates: 'if-missing', handle(state) { state.n = (state.n ?? 0) + 1; return state.n; } },
};";
const HANGING: usize = 8;

/// Counts the hanging commands that time out while a healthy one waits. All entities share one
/// partition, so in arrival order a healthy command would wait for most of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hanging_commands_do_not_block_their_partition() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    std::fs::write(directory.path().join("thing.js"), MODULE).unwrap();
    let server = db
        .setup()
        .entities(directory.path())
        .set("storage.shards", "1")
        .set("handlers.processes", "2")
        .set("handlers.time_limit", "100ms");
    let server = Arc::new(server.start());
    let (failures, entities, stop) = (
        Arc::new(AtomicUsize::new(0)),
        Arc::new(AtomicUsize::new(0)),
        Arc::new(AtomicBool::new(false)),
    );
    let hang = |number: usize| {
        let (server, failures, entities, stop) =
            (server.clone(), failures.clone(), entities.clone(), stop.clone());
        task::run(async move {
            for round in 0.. {
                let reply = post(
                    &client(),
                    &server.base,
                    &format!("thing/bad{number}/spin"),
                    &round.to_string(),
                    "",
                )
                .await
                .unwrap();
                assert!([500, 503].contains(&reply.status), "{}", reply.body);
                failures.fetch_add(1, SeqCst);
                entities.fetch_add(usize::from(round == 0), SeqCst);
                if stop.load(SeqCst) {
                    return;
                }
            }
        })
    };
    let hanging: Vec<_> = (0..HANGING).map(hang).collect();
    while entities.load(SeqCst) < HANGING {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    let mut waits = Vec::new();
    let client = client();
    // Connect first, so that the time for it is not measured.
    assert_eq!(
        post(&client, &server.base, "thing/first/add", "first", "").await.unwrap().status,
        200
    );
    for number in 0..40 {
        let before = failures.load(SeqCst);
        let reply = post(
            &client,
            &server.base,
            &format!("thing/good{}/add", number % 4),
            &number.to_string(),
            "",
        )
        .await
        .unwrap();
        assert_eq!(reply.status, 200, "{}", reply.body);
        waits.push(failures.load(SeqCst) - before);
    }
    stop.store(true, SeqCst);
    for hanging in hanging {
        hanging.await.unwrap();
    }
    assert!(waits.iter().all(|count| *count <= 3), "{waits:?}");
    for number in 0..4 {
        assert_eq!(
            get(&client, &server.base, &format!("/v1/entities/thing/good{number}"))
                .await
                .unwrap()
                .json()["state"]["n"],
            10
        );
    }
    assert_eq!(
        get(&client, &server.base, "/v1/entities/thing/bad0").await.unwrap().status,
        404,
        "a hanging command must have no effect"
    );
}
