//! Operations: idle memory, graceful shutdown, readiness and startup checks.

use crate::support::quokka::{Setup, client, get, post};
use crate::support::server::Engine;
use crate::support::test_db::{TestDb, on_each_engine, on_sqlite};
use quokka_platform::task;

/// The anonymous memory of an idle server and its handler processes together. The pages of the
/// binary are left out: they measure the size of unoptimised code, which users do not run.
const IDLE_MEMORY_MAX: u64 = 10_000_000;

async fn idle_memory(db: TestDb) {
    // Each thread has its own stack and heap, so the result would depend on the number of cores.
    let server = db.setup().env("TOKIO_WORKER_THREADS", "2").start();
    let client = client();
    assert_eq!(post(&client, &server.base, "account/a/open", "o", "").await.unwrap().status, 200);
    let memory = server.anonymous_memory();
    assert!((1_000_000..IDLE_MEMORY_MAX).contains(&memory), "{memory} bytes");
}

on_each_engine!(bounded_an_idle_server_is_small, idle_memory);

async fn not_optimized(db: TestDb) {
    let setup = db.setup();
    let server = setup.start();
    let is_development = cfg!(debug_assertions);
    server.has_logged("quokka is ready").await;
    assert_eq!(server.log().contains("this build is not optimized"), is_development);
    let index = get(&client(), &server.base, "/").await.unwrap().json();
    assert_eq!(index["optimized"], !is_development);
    let (passed, report) = setup.run(&["bench", "--url", &server.base, "--duration", "100ms"]);
    let says_so = report.contains("not optimized: the server and the load generator");
    assert!(passed && says_so == is_development, "{report}");
}

on_sqlite!(a_development_build_says_so_at_startup_and_in_a_load_test, not_optimized);

async fn another_shard_count(db: TestDb) {
    drop(db.setup().start());
    let log = db.setup().set("storage.shards", "32").try_start().err().unwrap();
    assert!(log.contains("storage.shards is 32") && log.contains("64"), "{log}");
}

on_each_engine!(a_server_that_disagrees_on_the_shards_refuses_to_start, another_shard_count);

/// Shuts the server down while fifty clients send commands. Every acknowledged command is stored,
/// and the server exits with 0.
async fn stop_under_load(db: TestDb) {
    let server = db.setup().start();
    let base = server.base.clone();
    let targets = std::sync::Arc::new(vec![base.clone()]);
    let load = crate::support::load::Load::start("busy", &targets, 50, 2);
    load.until(500).await;
    let port = server.port();
    let status = task::run_blocking(move || server.stop()).await.unwrap();
    assert!(status.success(), "{status}");
    let mut setup = db.setup();
    setup.listen = format!("127.0.0.1:{port}");
    let server = setup.start();
    load.until(1000).await;
    let deposits = load.finish().await;
    crate::support::load::check(&server.base, &deposits).await;
}

on_each_engine!(durable_before_response_when_the_server_shuts_down, stop_under_load);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readiness_follows_the_database() {
    let Some(database) = Engine::MariaDb.database_alone().await else { return };
    let server = Setup::on(database.url())
        .set("storage.retry_for", "100ms")
        .set("commands.timeout", "2s")
        .start();
    let client = client();
    assert_eq!(get(&client, &server.base, "/health/ready").await.unwrap().status, 200);
    database.server().kill();
    // If the caller chose the id, an earlier attempt may be recorded and cannot be looked up. If
    // the server generates the id, there is no earlier attempt.
    let away = post(&client, &server.base, "account/a/open", "o", "").await.unwrap();
    assert_eq!(
        (away.summary().as_str(), away.header("retry-after").is_some()),
        ("504 outcome-unknown", true)
    );
    let away = post(&client, &server.base, "account/a/open", "", "").await.unwrap();
    assert_eq!(
        (away.summary().as_str(), away.header("retry-after").is_some()),
        ("503 storage-unavailable", true)
    );
    wait_for(&client, &server.base, 503).await;
    assert_eq!(get(&client, &server.base, "/health/live").await.unwrap().status, 200);
    database.server().start().await;
    wait_for(&client, &server.base, 200).await;
    assert_eq!(post(&client, &server.base, "account/a/open", "o", "").await.unwrap().status, 200);
}

async fn wait_for(client: &reqwest::Client, base: &str, status: u16) {
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(20);
    loop {
        let ready = get(client, base, "/health/ready").await.unwrap();
        if ready.status == status {
            return;
        }
        assert!(tokio::time::Instant::now() < deadline, "{ready:?}");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

/// If another process has locked the database, the command certainly had no effect. The caller gets
/// 503 before its deadline, not `outcome-unknown`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_database_is_reported_as_unavailable_not_unknown() {
    let db = TestDb::sqlite().unwrap();
    let TestDb::Sqlite(directory) = &db else { unreachable!() };
    let server = db
        .setup()
        .set("commands.timeout", "3s")
        .set("storage.statement_timeout", "2s")
        .set("storage.retry_for", "1s")
        .start();
    let client = client();
    assert_eq!(post(&client, &server.base, "account/a/open", "o", "").await.unwrap().status, 200);
    let stranger = rusqlite::Connection::open(directory.path().join("quokka.sqlite")).unwrap();
    stranger.execute_batch("BEGIN IMMEDIATE").unwrap();
    let locked =
        post(&client, &server.base, "account/a/deposit", "d", r#"{"amount":1}"#).await.unwrap();
    assert_eq!(locked.summary(), "503 storage-unavailable", "{}", locked.body);
    stranger.execute_batch("ROLLBACK").unwrap();
    let free =
        post(&client, &server.base, "account/a/deposit", "d", r#"{"amount":1}"#).await.unwrap();
    assert_eq!((free.status, free.json()["version"].as_u64()), (200, Some(2)), "{}", free.body);
}
