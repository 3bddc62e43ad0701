//! What `unique` costs a command; and how long it takes to reshape many documents beside other
//! load, with a kill in between, and to put `unique` in force on them.
//!
//! ```text
//! cargo bench --bench rules -- [--documents 1000000] [--rounds 5] STORAGE_URL ...
//! ```
//!
//! It writes to the databases: name some that are empty.

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

mod server;

use clap::Parser;
use quokka::bench;
use serde_json::{Value, json};
use server::Server;
use std::path::Path;
use std::time::{Duration, Instant};

const COMMANDS: &str = "export const commands = {
  keep: { creates: 'if-missing', handle(state, _, { entityId }) {
    state.email = entityId + '@example.org'; state.count = (state.count ?? 0) + 1; } },
  change: { creates: 'if-missing', handle(state, _, { entityId, version }) {
    state.email = entityId + '@' + version; state.count = (state.count ?? 0) + 1; } },
};";
const UNIQUE: &str = "export const unique = { email: (state) => state.email };";
const RESHAPE: &str = "export const reshape = [(state) => { state.currency = 'EUR'; }];";
/// How many documents one request makes.
const LINES: u64 = 10_000;

#[derive(Parser)]
struct Args {
    /// The databases.
    urls: Vec<String>,
    /// How many documents are reshaped.
    #[arg(long, default_value_t = 1_000_000)]
    documents: u64,
    /// How often each load runs with `unique` and without.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Passed by cargo.
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() {
    quokka::tls::install_provider();
    let args = Args::parse();
    for url in &args.urls {
        let folder = tempfile::tempdir().unwrap();
        for (name, exports) in [("plain", ""), ("guarded", UNIQUE), ("many", "")] {
            write(folder.path(), name, exports);
        }
        let start = || Server::start(url, &["--entities", folder.path().to_str().unwrap()]);
        println!("{url}");
        if args.rounds > 0 {
            cost(&start(), args.rounds);
        }
        if args.documents > 0 {
            many(start, folder.path(), args.documents);
        }
    }
}

fn write(folder: &Path, name: &str, exports: &str) {
    std::fs::write(folder.join(format!("{name}.js")), format!("{exports}{COMMANDS}")).unwrap();
}

/// Commands a second.
fn load(
    server: &Server,
    entity_type: &str,
    command: &str,
    entities: usize,
    connections: usize,
) -> f64 {
    let options = bench::Options {
        url: format!("http://{}", server.address),
        token: None,
        ca: None,
        entities,
        connections,
        duration: Duration::from_secs(2),
        entity_type: entity_type.into(),
        command: command.into(),
        request: "{}".into(),
        bulk: false,
        bundle: false,
        view: None,
    };
    let outcome = bench::run(&options).unwrap();
    assert!(outcome.failure().is_none() && outcome.report.errors == 0, "{outcome}");
    outcome.report.tps
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

fn cost(server: &Server, rounds: usize) {
    for (what, command, entities) in [
        ("one entity, value stays", "keep", 1),
        ("1,000 entities, value stays", "keep", 1000),
        ("new entities", "keep", 100_000),
        ("1,000 entities, value changes", "change", 1000),
    ] {
        let round = |_| ["plain", "guarded"].map(|name| load(server, name, command, entities, 64));
        let rounds: Vec<[f64; 2]> = (0..rounds).map(round).collect();
        let plain = median(rounds.iter().map(|[plain, _]| *plain).collect());
        let ratio = median(rounds.iter().map(|[plain, guarded]| plain / guarded).collect());
        println!("  {what}: {plain:.0} a second without unique; {ratio:.2} times the cost with it");
    }
}

#[tokio::main(flavor = "current_thread")]
async fn post(server: &Server, path: &str, lines: String) -> String {
    let request = reqwest::Client::new().post(format!("http://{}/v1/{path}", server.address));
    let answer = request.header("content-type", "application/x-ndjson").body(lines).send().await;
    answer.unwrap().error_for_status().unwrap().text().await.unwrap()
}

fn many(start: impl Fn() -> Server, folder: &Path, documents: u64) {
    let mut server = start();
    for first in (0..documents).step_by(LINES as usize) {
        let line = |id: u64| {
            format!(
                "{}\n",
                json!({"entity_type": "many", "entity_id": id.to_string(), "command": "keep"})
            )
        };
        post(&server, "commands", (first..documents.min(first + LINES)).map(line).collect());
    }
    let beside = |server: &Server| load(server, "many", "keep", 100, 8);
    println!(
        "  other load alone: {:.0} a second",
        median((0..3).map(|_| beside(&server)).collect())
    );
    write(folder, "many", RESHAPE);
    let (began, mut figures, mut was_killed) = (Instant::now(), Vec::new(), false);
    post(&server, "admin/handlers/reload", String::new());
    let status = loop {
        figures.push(beside(&server));
        let status: Value =
            serde_json::from_str(&post(&server, "admin/reshape", String::new())).unwrap();
        let status = status["entity_types"][0].clone();
        if status["done"] == true {
            break status;
        }
        if !was_killed && status["documents"].as_u64() > Some(documents / 3) {
            drop(server);
            (server, was_killed) = (start(), true);
        }
    };
    println!(
        "  reshaped in {:.0?}, beside {:.0} a second: {status}",
        began.elapsed(),
        median(figures)
    );
    write(folder, "many", &format!("{RESHAPE}{UNIQUE}"));
    let (began, mut figures) = (Instant::now(), Vec::new());
    std::thread::scope(|scope| {
        let reload = scope.spawn(|| post(&server, "admin/handlers/reload", String::new()));
        while figures.is_empty() || !reload.is_finished() {
            figures.push(beside(&server));
        }
    });
    println!(
        "  unique in force in {:.0?}, beside {:.0} a second",
        began.elapsed(),
        median(figures)
    );
}
