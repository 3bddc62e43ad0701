//! Database faults that operators cause while quokka is running. A server under load reports each
//! fault and recovers automatically. In the end, every acknowledged command is in the history
//! exactly once, matching its response.

use crate::support::load::{Load, check};
use crate::support::quokka::{Server, Setup, client, get, limit_files, post, send};
use crate::support::server::{Database, Engine};
use futures_util::FutureExt;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::{Value, json};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

crate::store::on_both_servers! { database_alone:
    locks_and_failed_writes_are_reported_and_recovered_from
    odd_settings_change_nothing
}

/// A server with clients that retry until they get a final response.
struct Trial {
    server: Server,
    load: Load,
    client: reqwest::Client,
    /// The commands that were sent during a fault.
    command_ids: Vec<String>,
}

impl Trial {
    async fn start(url: &str) -> Trial {
        let server = Setup::on(url)
            .set("commands.timeout", "2s")
            .set("storage.retry_for", "500ms")
            .set("storage.statement_timeout", "2s")
            .set("storage.pool", "8")
            .start();
        let load = Load::start("busy", &Arc::new(vec![server.base.clone()]), 8, 6);
        load.until(50).await;
        Trial { server, load, client: client(), command_ids: Vec::new() }
    }

    /// Whether the server reports that it is ready. If it does not, the database must be the cause.
    async fn is_ready(&self) -> bool {
        let ready = get(&self.client, &self.server.base, "/health/ready").await.unwrap();
        assert!(ready.status == 200 || ready.body.contains("storage-unavailable"), "{ready:?}");
        ready.status == 200
    }

    async fn until_ready(&self, is_ready: bool, fault: &str) {
        let give_up = Instant::now() + Duration::from_secs(20);
        while self.is_ready().await != is_ready {
            assert!(
                Instant::now() < give_up,
                "ready is never {is_ready} with {fault}:\n{}",
                self.server.log()
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Asserts that the readiness check reports the fault, and that a command gets an allowed
    /// response.
    async fn expect_fault(&mut self, fault: &str, allowed: &[&str]) {
        self.until_ready(false, fault).await;
        let id = format!("asked-{}", self.command_ids.len());
        let reply = post(
            &self.client,
            &self.server.base,
            &format!("account/{id}/deposit"),
            "d",
            r#"{"amount":1}"#,
        )
        .await
        .unwrap();
        assert!(allowed.contains(&reply.summary().as_str()), "{fault}: {reply:?}");
        self.command_ids.push(id);
        assert!(!self.is_ready().await, "{fault} still lasts");
    }

    /// Asserts that the server becomes ready and handles commands again after the fault.
    async fn expect_recovery(&self, fault: &str) {
        self.until_ready(true, fault).await;
        self.load.until(self.load.completed.load(Ordering::Relaxed) + 100).await;
    }

    /// Asserts that nothing was lost or duplicated.
    async fn finish(self) {
        let deposits = self.load.finish().await;
        check(&self.server.base, &deposits).await;
        for id in self.command_ids {
            let again = post(
                &self.client,
                &self.server.base,
                &format!("account/{id}/deposit"),
                "d",
                r#"{"amount":1}"#,
            )
            .await
            .unwrap();
            assert_eq!(
                (again.status, again.json()["version"].as_u64()),
                (200, Some(1)),
                "{id}: {}",
                again.body
            );
        }
    }
}

const NOT_DONE: &[&str] = &["503 storage-unavailable"];
/// A statement that was in flight when the fault began may have been committed.
const NOT_DONE_OR_UNKNOWN: &[&str] = &["503 storage-unavailable", "504 outcome-unknown"];

async fn set(admin: &mut Conn, statements: &[&str]) {
    for statement in statements {
        admin.query_drop(*statement).await.unwrap_or_else(|error| panic!("{statement}: {error}"));
    }
}

/// The connection ids of quokka's database user.
async fn sessions(admin: &mut Conn, database: &Database) -> Vec<u64> {
    crate::support::server::sessions(admin, &[("User", database.name())]).await
}

async fn close_sessions(admin: &mut Conn, database: &Database) {
    for session in sessions(admin, database).await {
        // It may be gone already.
        let _ = admin.query_drop(format!("KILL CONNECTION {session}")).await;
    }
}

/// Runs a test and restores the server even if it fails, because other tests use the server next.
async fn restoring(database: &Database, restore: &[String], test: impl Future<Output = ()>) {
    let outcome = AssertUnwindSafe(test).catch_unwind().await;
    database.server().limit_files(None).await;
    let mut admin = database.admin().await;
    for statement in restore {
        set(&mut admin, &[statement]).await;
    }
    if let Err(panic) = outcome {
        std::panic::resume_unwind(panic);
    }
}

async fn locks_and_failed_writes_are_reported_and_recovered_from(database: Database) {
    let restore =
        ["SET GLOBAL read_only = 0", "SET GLOBAL max_connections = 400"].map(str::to_owned);
    restoring(&database, &restore, locks_and_lost_writes(&database)).await;
}

async fn locks_and_lost_writes(database: &Database) {
    let mut trial = Trial::start(database.url()).await;
    let mut admin = database.admin().await;
    let engine = database.server().engine();

    let read_only = if engine == Engine::MySql {
        "SET GLOBAL super_read_only = 1"
    } else {
        "SET GLOBAL read_only = 1"
    };
    set(&mut admin, &[read_only]).await;
    trial.expect_fault(read_only, NOT_DONE).await;
    set(&mut admin, &["SET GLOBAL read_only = 0"]).await;
    trial.expect_recovery(read_only).await;

    let mut locks = vec![("FLUSH TABLES WITH READ LOCK", "UNLOCK TABLES")];
    if engine == Engine::MariaDb {
        locks.push(("BACKUP STAGE BLOCK_COMMIT", "BACKUP STAGE END"));
        set(&mut admin, &["BACKUP STAGE START"]).await;
        set(&mut admin, &["BACKUP STAGE END"]).await;
    }
    for (lock, unlock) in locks {
        if lock.starts_with("BACKUP") {
            set(&mut admin, &["BACKUP STAGE START"]).await;
        }
        set(&mut admin, &[lock]).await;
        trial.expect_fault(lock, NOT_DONE_OR_UNKNOWN).await;
        // Longer than the lock wait timeout: abandoned statements must not accumulate on the
        // server.
        tokio::time::sleep(Duration::from_secs(3)).await;
        let open = sessions(&mut admin, database).await.len();
        assert!(open <= 12, "{open} connections under {lock}");
        let read =
            get(&trial.client, &trial.server.base, "/v1/entities/account/busy0").await.unwrap();
        assert!(read.status == 200 || read.status == 503, "{lock}: {read:?}");
        set(&mut admin, &[unlock]).await;
        trial.expect_recovery(lock).await;
    }

    // Other clients use all the connections that the server allows, and quokka loses its own.
    let mut other_clients = Vec::new();
    for _ in 0..12 {
        other_clients.push(database.admin().await);
    }
    set(&mut admin, &["SET GLOBAL max_connections = 10"]).await;
    close_sessions(&mut admin, database).await;
    trial.expect_fault("max_connections", NOT_DONE_OR_UNKNOWN).await;
    for other_client in other_clients {
        other_client.disconnect().await.unwrap();
    }
    set(&mut admin, &["SET GLOBAL max_connections = 400"]).await;
    trial.expect_recovery("max_connections").await;
    trial.finish().await;
}

/// Settings that a session inherits, each with a value that could make a careless client lose or
/// alter data, and with the value that tests start with.
const ODD: &[(&str, &str, &str)] = &[
    (
        "sql_mode",
        "'ANSI_QUOTES,NO_BACKSLASH_ESCAPES,PIPES_AS_CONCAT,IGNORE_SPACE,NO_AUTO_VALUE_ON_ZERO'",
        "''",
    ),
    ("time_zone", "'-11:30'", "'+05:30'"),
    ("completion_type", "'CHAIN'", "DEFAULT"),
    ("unique_checks", "0", "DEFAULT"),
    ("foreign_key_checks", "0", "DEFAULT"),
    ("autocommit", "0", "1"),
    ("sql_select_limit", "1", "DEFAULT"),
    ("max_join_size", "1", "DEFAULT"),
    ("sql_safe_updates", "1", "0"),
    ("group_concat_max_len", "4", "DEFAULT"),
    ("init_connect", "'SET autocommit = 0, completion_type = 2'", "''"),
];
const ODD_MYSQL: &[(&str, &str, &str)] = &[
    ("transaction_isolation", "'SERIALIZABLE'", "'REPEATABLE-READ'"),
    ("transaction_read_only", "1", "0"),
    ("max_execution_time", "1", "0"),
];
const ODD_MARIADB: &[(&str, &str, &str)] = &[
    ("tx_isolation", "'SERIALIZABLE'", "'REPEATABLE-READ'"),
    ("tx_read_only", "1", "0"),
    ("max_statement_time", "0.001", "0"),
];

fn odd(
    engine: Engine,
) -> impl Iterator<Item = &'static (&'static str, &'static str, &'static str)> {
    let own = match engine {
        Engine::MySql => ODD_MYSQL,
        Engine::MariaDb => ODD_MARIADB,
    };
    ODD.iter().chain(own)
}

fn usual(engine: Engine) -> Vec<String> {
    odd(engine).map(|(name, _, value)| format!("SET GLOBAL {name} = {value}")).collect()
}

async fn odd_settings_change_nothing(database: Database) {
    let mut restore = usual(database.server().engine());
    restore.push("SET GLOBAL binlog_format = 'ROW'".into());
    restoring(&database, &restore, odd_settings(&database)).await;
}

async fn odd_settings(database: &Database) {
    let trial = Trial::start(database.url()).await;
    let mut admin = database.admin().await;
    let engine = database.server().engine();
    for (name, value, _) in odd(engine) {
        set(&mut admin, &[&format!("SET GLOBAL {name} = {value}")]).await;
    }
    // New connections inherit the settings.
    close_sessions(&mut admin, database).await;
    trial.expect_recovery("odd settings").await;
    // Another server opens the database with these settings.
    let other = Setup::on(database.url()).start();
    let bundles = bundles(&trial, &other).await;
    for statement in usual(engine) {
        set(&mut admin, &[&statement]).await;
    }
    close_sessions(&mut admin, database).await;
    trial.expect_recovery("usual settings").await;
    for base in [&trial.server.base, &other.base] {
        // The first request to use a closed connection fails.
        crate::store::until("reads succeed", async || {
            get(&trial.client, base, "/v1/entities/account/saver").await.unwrap().status == 200
        })
        .await;
        let state = get(&trial.client, base, "/v1/entities/account/saver").await.unwrap().json();
        assert_eq!(state["state"]["balance"].as_u64(), Some(bundles), "{state}");
    }
    let listed =
        get(&trial.client, &other.base, "/v1/entities/red_packet?limit=100").await.unwrap();
    assert_eq!(
        listed.json()["entities"].as_array().unwrap().len() as u64,
        bundles,
        "{}",
        listed.body
    );
    if engine == Engine::MySql {
        statement_based_binary_log(trial, database, &mut admin).await;
    } else {
        trial.finish().await;
    }
}

/// Sends bundles of two entity types, each followed by single commands that reuse the bundle's
/// connections. Returns the number of bundles.
async fn bundles(trial: &Trial, other: &Server) -> u64 {
    let count = 12;
    for number in 0..count {
        let base = if number % 2 == 0 { &trial.server.base } else { &other.base };
        let deposit = format!(
            r#"{{"entity_type":"account","entity_id":"saver","command":"deposit","command_id":"b-{number}","request":{{"amount":1}}}}"#
        );
        let packet = format!(
            r#"{{"entity_type":"red_packet","entity_id":"packet-{number}","command":"create","command_id":"c","request":{{"amount":10,"count":2}}}}"#
        );
        let body = format!(r#"{{"commands":[{deposit},{packet}]}}"#);
        let reply = send(
            trial
                .client
                .post(format!("{base}/v1/bundles"))
                .header("content-type", "application/json")
                .body(body),
        )
        .await
        .unwrap();
        assert_eq!(reply.status, 200, "{}", reply.body);
        for single in 0..4 {
            let quoted = r#"{"amount":1}"#;
            let reply = post(
                &trial.client,
                base,
                &format!("account/single-{number}/deposit"),
                &format!(r#"it's-"\"-{single}"#),
                quoted,
            )
            .await
            .unwrap();
            assert_eq!(reply.status, 200, "{}", reply.body);
        }
    }
    let events = crate::support::load::history(&trial.client, &other.base, "account/saver").await;
    assert_eq!(events.len() as u64, count);
    let committed_at = events[0]["committed_at"].as_str().unwrap();
    let age = jiff::Timestamp::now().as_second()
        - committed_at.parse::<jiff::Timestamp>().unwrap().as_second();
    assert!((-5..120).contains(&age), "{committed_at} is {age} s ago");
    count
}

/// A statement-based binary log accepts no writes at this isolation level. No event is written, and
/// the server reports the fault.
async fn statement_based_binary_log(mut trial: Trial, database: &Database, admin: &mut Conn) {
    set(admin, &["SET GLOBAL binlog_format = 'STATEMENT'"]).await;
    close_sessions(admin, database).await;
    trial.expect_fault("binlog_format", NOT_DONE_OR_UNKNOWN).await;
    set(admin, &["SET GLOBAL binlog_format = 'ROW'"]).await;
    close_sessions(admin, database).await;
    trial.expect_recovery("binlog_format").await;
    trial.finish().await;
}

/// Documents as large as their requests.
const NOTE: &str = r#"
export const state = { type: "object", properties: { text: { type: "string" } } };
export const commands = {
  write: {
    creates: "if-missing",
    handle(state, { text }) {
      state.text = text;
      return { length: text.length };
    },
  },
};
"#;

/// On a new server, the files that are written constantly and must not reach the limit, above all
/// the redo log, are smaller than this. On a shared server they grow with every test.
const FILE_MAX: u64 = 36 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_is_reported_and_recovered_from() {
    for engine in [Engine::MariaDb, Engine::MySql] {
        if let Some(database) = engine.database_on_new_server().await {
            a_full_disk(&database).await;
        }
    }
}

async fn a_full_disk(database: &Database) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("note.js"), NOTE).unwrap();
    let server = Setup::on(database.url())
        .entities(directory.path())
        .set("storage.retry_for", "500ms")
        .start();
    let client = client();
    let mut admin = database.admin().await;
    if database.server().engine() == Engine::MySql {
        set(&mut admin, &["SET GLOBAL max_binlog_size = 4194304"]).await;
    }
    database.server().limit_files(Some(FILE_MAX)).await;
    let mut responses = Vec::new();
    while responses.iter().all(|response: &Value| response["status"] == 200) {
        assert!(responses.len() < 15_000, "the disk never fills");
        responses.extend(write_notes(&client, &server.base, responses.len()).await);
    }
    let ready = get(&client, &server.base, "/health/ready").await.unwrap();
    database.server().limit_files(None).await;
    for response in responses.iter().filter(|response| response["status"] != 200) {
        assert_eq!(response["code"], "storage-unavailable", "{response}\n{}", server.log());
    }
    assert_eq!(ready.summary(), "503", "{ready:?}");
    crate::store::until("there is disk space again", async || {
        get(&client, &server.base, "/health/ready").await.unwrap().status == 200
    })
    .await;
    for first in (0..responses.len()).step_by(NOTES) {
        for (response, again) in
            responses[first..].iter().zip(write_notes(&client, &server.base, first).await)
        {
            assert_eq!((&again["status"], &again["version"]), (&json!(200), &json!(1)), "{again}");
            let was_there = response["status"] == 200;
            assert_eq!(again["replayed"] == true, was_there, "{response} and then {again}");
            assert!(
                !was_there || response["token"] == again["token"],
                "{response} and then {again}"
            );
        }
    }
}

/// How many notes one request writes.
const NOTES: usize = 300;

/// Writes notes to new entities, numbered from `from`. Each fits in a page, because one of the
/// database servers aborts if it has no space for a larger value.
async fn write_notes(client: &reqwest::Client, base: &str, from: usize) -> Vec<Value> {
    let text = "x".repeat(3000);
    let note = |number| json!({ "entity_type": "note", "entity_id": format!("n{number}"), "command": "write", "command_id": "w", "request": { "text": text } });
    let body: String = (from..from + NOTES).map(|number| note(number).to_string() + "\n").collect();
    let reply = send(
        client
            .post(format!("{base}/v1/commands"))
            .header("content-type", "application/x-ndjson")
            .body(body),
    )
    .await
    .unwrap();
    reply.body.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// All writes to the files fail for a while, and then succeed again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_of_an_embedded_database_is_reported_and_recovered_from() {
    let directory = tempfile::tempdir().unwrap();
    let mut trial =
        Trial::start(&format!("sqlite:{}", directory.path().join("q.sqlite").display())).await;
    for _ in 0..2 {
        limit_files(trial.server.pid(), Some(4096));
        trial.expect_fault("a full disk", NOT_DONE_OR_UNKNOWN).await;
        limit_files(trial.server.pid(), None);
        trial.expect_recovery("a full disk").await;
    }
    trial.finish().await;
}
