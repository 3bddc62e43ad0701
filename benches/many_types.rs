//! Commands and view lag with many queryable types on a distant database.
//!
//! ```text
//! cargo bench --bench many_types -- [--baseline BINARY] [--rounds N] MYSQL_URL ...
//! ```
//!
//! It starts the server behind a relay that delays each statement, and writes to the databases. Use
//! empty ones. Each round starts a new server, so most documents are not cached. Medians are
//! printed.

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

mod server;

use clap::Parser;
use futures_util::future::join_all;
use serde_json::{Value, json};
use server::Server;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

#[derive(Parser)]
struct Arguments {
    #[arg(long, default_value_t = 20)]
    types: usize,
    /// The number of documents of all types together
    #[arg(long, default_value_t = 100_000)]
    documents: usize,
    #[arg(long, default_value_t = 256)]
    connections: u32,
    /// The time that the relay adds to each statement
    #[arg(long, default_value_t = 2)]
    round_trip_ms: u64,
    /// The duration of each load
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// The `query` export of the types. If it is empty, there are no views and no lag
    #[arg(long, default_value = QUERY)]
    query: String,
    /// Another binary, which is measured alternately
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Passed by Cargo
    #[arg(long, hide = true)]
    bench: bool,
    urls: Vec<reqwest::Url>,
}

const MODULE: &str = r#"
import { documents } from "quokka:documents";
export const commands = documents();
"#;
const QUERY: &str =
    r#"{ columns: { owner: "string", balance: "integer" }, indexes: [["owner", "balance"]] }"#;
const FIGURES: [&str; 5] = [
    "Startup, until a query sees a write, ms",
    "Commands/s",
    "View lag at that load, p99, ms",
    "View lag at half of that load, p50, ms",
    "View lag at half of that load, p99, ms",
];
/// How often the view lag is sampled.
const SAMPLE_EVERY: Duration = Duration::from_millis(50);

/// Starts a relay to the database, and returns its URL.
fn delayed(url: &reqwest::Url, delay: Duration) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (database, mut relay) = (url.socket_addrs(|| Some(3306)).unwrap(), url.clone());
    relay.set_host(Some("127.0.0.1")).unwrap();
    relay.set_port(Some(listener.local_addr().unwrap().port())).unwrap();
    let forward = |from: &TcpStream, to: &TcpStream, delay| {
        let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
        to.set_nodelay(true).unwrap();
        std::thread::spawn(move || {
            let mut bytes = vec![0; 1 << 20];
            while let Ok(length @ 1..) = from.read(&mut bytes) {
                std::thread::sleep(delay);
                let _ = to.write_all(&bytes[..length]);
            }
            let _ = to.shutdown(Shutdown::Both);
        });
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(&database[..]).unwrap();
            forward(&client, &server, delay);
            forward(&server, &client, Duration::ZERO);
        }
    });
    relay.into()
}

fn quantile(mut values: Vec<f64>, share: f64) -> f64 {
    values.sort_by(f64::total_cmp);
    values[(values.len() as f64 * share) as usize]
}

fn millis(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e3
}

struct Bench<'b> {
    arguments: &'b Arguments,
    server: Server,
    client: reqwest::Client,
}

impl Bench<'_> {
    /// Retries after 503.
    async fn send(&self, request: reqwest::RequestBuilder) -> String {
        loop {
            let response = request.try_clone().unwrap().send().await.unwrap();
            let (status, text) = (response.status(), response.text().await.unwrap());
            if status != 503 {
                assert!(status.is_success(), "{text}");
                return text;
            }
            sleep(SAMPLE_EVERY).await;
        }
    }

    fn url(&self, path: &str) -> String {
        format!("{}/v1/{path}", self.server.url())
    }

    /// The type and id of a document.
    fn key(&self, number: usize) -> (String, String) {
        let scattered = (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (format!("t{}", number % self.arguments.types), format!("{scattered:016x}"))
    }

    /// Creates documents of about 400 bytes.
    async fn fill(&self) {
        let line = |number: usize| {
            let (entity_type, id) = self.key(number);
            let state = json!({"owner": format!("o{}", number / 100), "balance": 0, "note": "x".repeat(350)});
            let line = json!({
                "entity_type": entity_type, "entity_id": id, "command": "put", "request": state
            });
            format!("{line}\n")
        };
        for numbers in Vec::from_iter(0..self.arguments.documents).chunks(20_000) {
            let request = self.client.post(self.url("commands"));
            let request = request.header("content-type", "application/x-ndjson");
            let lines: String = numbers.iter().copied().map(line).collect();
            let responses = self.send(request.body(lines)).await;
            assert!(responses.lines().all(|response| response.contains("\"status\":200")));
        }
        self.catch_up().await;
    }

    /// Changes an indexed field of a document, and returns the token.
    async fn patch(&self, number: usize) -> String {
        let (entity_type, id) = self.key(number);
        let request = self.client.post(self.url(&format!("entities/{entity_type}/{id}/patch")));
        let request = request.header("content-type", "application/json");
        let request = request.header("idempotency-key", rand::random::<u64>());
        let patch = json!({"balance": rand::random::<u16>()});
        let response = self.send(request.body(patch.to_string())).await;
        serde_json::from_str::<Value>(&response).unwrap()["token"].as_str().unwrap().to_owned()
    }

    /// The time from the response to a command until a query has seen it, in milliseconds.
    async fn lag(&self, number: usize) -> f64 {
        let (token, (entity_type, _)) = (self.patch(number).await, self.key(number));
        let query = format!("entities/{entity_type}?owner=none&min={token}&wait=60s");
        let began = Instant::now();
        if !self.arguments.query.is_empty() {
            self.send(self.client.get(self.url(&query))).await;
        }
        millis(began)
    }

    async fn catch_up(&self) {
        loop {
            let status = self.send(self.client.get(self.url("views"))).await;
            let status: Value = serde_json::from_str(&status).unwrap();
            if status["views"].as_array().unwrap().iter().all(|view| view["lag_events"] == 0) {
                return;
            }
            sleep(SAMPLE_EVERY).await;
        }
    }

    /// Sends commands, at most one per `pace` on each connection. Returns their rate, and the lags.
    async fn load(&self, pace: Duration) -> (f64, Vec<f64>) {
        let Arguments { connections, documents, seconds, .. } = *self.arguments;
        let (began, any) = (Instant::now(), || rand::random_range(0..documents));
        let end = began + Duration::from_secs(seconds);
        let connection = async |number: u32| {
            let mut sent = 0;
            while Instant::now() < end {
                sleep_until(began + pace * number / connections + pace * sent).await;
                self.patch(any()).await;
                sent += 1;
            }
            sent
        };
        let commands = async {
            let sent: u32 = join_all((0..connections).map(connection)).await.into_iter().sum();
            f64::from(sent) / began.elapsed().as_secs_f64()
        };
        let times = (0..).map(|number| began + SAMPLE_EVERY * number).take_while(|at| *at < end);
        let sample = async |at: Instant| {
            sleep_until(at).await;
            self.lag(any()).await
        };
        tokio::join!(commands, join_all(times.map(sample)))
    }

    /// Measures the [`FIGURES`] of a server that was started at `began`.
    async fn round(&self, began: Instant) -> [f64; FIGURES.len()] {
        join_all((0..self.arguments.types).map(|number| self.lag(number))).await;
        let startup = millis(began);
        let (rate, busy) = self.load(Duration::ZERO).await;
        self.catch_up().await;
        let pace = Duration::from_secs_f64(2.0 * f64::from(self.arguments.connections) / rate);
        let (_, lags) = self.load(pace).await;
        self.catch_up().await;
        // The server saves the offsets of its views once a second.
        sleep(Duration::from_secs(2)).await;
        let (busy, p50) = (quantile(busy, 0.99), quantile(lags.clone(), 0.5));
        [startup, rate, busy, p50, quantile(lags, 0.99)]
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let (arguments, entities) = (&Arguments::parse(), tempfile::tempdir().unwrap());
    let module = match arguments.query.as_str() {
        "" => MODULE.to_owned(),
        query => format!("{MODULE}export const query = {query};"),
    };
    for number in 0..arguments.types {
        std::fs::write(entities.path().join(format!("t{number}.js")), &module).unwrap();
    }
    let start = |binary: Option<&PathBuf>, url: &str| {
        let command = binary.map_or_else(server::quokka, Command::new);
        let server = Server::run(command, url, &["--entities", entities.path().to_str().unwrap()]);
        Bench { arguments, server, client: reqwest::Client::new() }
    };
    let binaries = Vec::from_iter([None].into_iter().chain(arguments.baseline.iter().map(Some)));
    for url in &arguments.urls {
        start(None, url.as_str()).fill().await;
        let relay = delayed(url, Duration::from_millis(arguments.round_trip_ms));
        let mut rounds = vec![Vec::new(); binaries.len()];
        for round in 0..arguments.rounds {
            for case in (0..binaries.len()).map(|case| (case + round) % binaries.len()) {
                let began = Instant::now();
                let figures = start(binaries[case], &relay).round(began).await;
                eprintln!("binary {case}: {figures:.0?}");
                rounds[case].push(figures);
            }
        }
        println!("\n{url}\n\n| | This binary | Baseline | Ratio |\n|---|--:|--:|--:|");
        for (at, name) in FIGURES.into_iter().enumerate() {
            let of = |case: usize| rounds[case].iter().map(|figures| figures[at]);
            print!("| {name} | {:.0} |", quantile(of(0).collect(), 0.5));
            if binaries.len() > 1 {
                let ratios = of(0).zip(of(1)).map(|(own, other)| own / other).collect();
                print!(" {:.0} | {:.2} |", quantile(of(1).collect(), 0.5), quantile(ratios, 0.5));
            }
            println!();
        }
    }
}
