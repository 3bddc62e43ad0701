//! The throughput of a job against that of a bulk request, and of both alongside clients.
//!
//! ```text
//! cargo bench --bench jobs -- [--documents N] [--padding BYTES] [--versions N] [--cold] URL
//! cargo bench --bench jobs -- --clients [--documents N] URL
//! ```
//!
//! Use an empty database.

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

mod server;

use clap::Parser;
use futures_util::FutureExt;
use futures_util::future::join_all;
use quokka_platform::xid;
use reqwest::Method;
use serde_json::{Value, json};
use server::Server;
use std::cell::Cell;
use std::time::{Duration, Instant};

const PRODUCT: &str = "export const commands = { discount: { creates: 'if-missing', handle(state) {
  if (PADDING) state.description ??= 'x'.repeat(PADDING);
  Object.assign(state, { name: 'Desk lamp', tags: ['eco', 'new'], price: (state.price ?? 1e6) - 1 });
} } };";
const ROUNDS: usize = 5;
const ROUNDS_WITH_CLIENTS: usize = 3;
/// How long the clients run alone in each round.
const PERIOD: Duration = Duration::from_secs(3);
/// The connections of the clients, and the interval between the commands of each.
const CLIENTS: [(&str, usize, Duration); 2] =
    [("200 commands/s", 1, Duration::from_millis(5)), ("64 busy connections", 64, Duration::ZERO)];

#[derive(Parser)]
struct Args {
    /// The storage URL.
    url: String,
    /// The number of documents.
    #[arg(long, default_value_t = 100_000)]
    documents: usize,
    /// The bytes of text that are added to each document.
    #[arg(long, default_value_t = 0)]
    padding: usize,
    /// The number of versions that each document starts with.
    #[arg(long, default_value_t = 1)]
    versions: usize,
    /// Empties the node's cache with a restart before each measurement of throughput.
    #[arg(long)]
    cold: bool,
    /// Measures how background work and the clients of another type affect each other.
    #[arg(long)]
    clients: bool,
    /// Passed by cargo.
    #[arg(long, hide = true)]
    bench: bool,
}

struct Bench {
    client: reqwest::Client,
    server: Server,
    documents: usize,
}

impl Bench {
    async fn send(&self, method: Method, path: &str, body: String) -> String {
        let media = if path == "commands" { "application/x-ndjson" } else { "application/json" };
        let request = self.client.request(method, format!("{}/v1/{path}", self.server.url()));
        let response = request.header("content-type", media).body(body).send().await.unwrap();
        response.error_for_status().unwrap().text().await.unwrap()
    }

    /// Returns documents per second.
    async fn bulk(&self, name: &str) -> f64 {
        let line = |n| {
            format!(
                "{{\"entity_type\":\"product\",\"entity_id\":\"p{n:07}\",\
                 \"command\":\"discount\",\"command_id\":\"{name}\"}}\n"
            )
        };
        let (body, began) = ((0..self.documents).map(line).collect(), Instant::now());
        let text = self.send(Method::POST, "commands", body).await;
        assert_eq!(text.matches(r#""status":200"#).count(), self.documents);
        self.documents as f64 / began.elapsed().as_secs_f64()
    }

    /// Starts a job, and returns its path.
    async fn start(&self, filter: Option<&Value>) -> String {
        let mut options = json!({"type": "product", "run": "discount"});
        filter.inspect(|filter| options["where"] = json!(filter));
        let path = format!("admin/jobs/{}", xid::new());
        self.send(Method::POST, &path, options.to_string()).await;
        path
    }

    async fn status(&self, path: &str) -> Value {
        self.send(Method::GET, path, String::new()).await.parse().unwrap()
    }

    /// Waits for the end of a job, and returns the documents that it has examined per second.
    async fn rate(&self, path: &str, began: Instant) -> f64 {
        loop {
            let job = self.status(path).await;
            if job["state"] != "running" {
                assert_eq!(job["failed"], 0);
                return job["examined"].as_f64().unwrap() / began.elapsed().as_secs_f64();
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Runs clients during some work. Returns its result, their commands per second, and their p99
    /// latency in milliseconds.
    async fn with_clients(
        &self,
        connections: usize,
        interval: Duration,
        work: impl Future<Output = f64>,
    ) -> [f64; 3] {
        let began = Instant::now();
        let is_done = Cell::new(false);
        let client = async |first: usize| {
            let mut times = Vec::new();
            while !is_done.get() {
                if !interval.is_zero() {
                    tokio::time::sleep_until((began + interval * times.len() as u32).into()).await;
                }
                let id = (times.len() * connections + first) % 1000;
                let sent = Instant::now();
                self.send(Method::POST, &format!("entities/other/o{id}/discount"), "null".into())
                    .await;
                times.push(sent.elapsed().as_secs_f64() * 1000.0);
            }
            times
        };
        let work = async {
            let result = work.await;
            is_done.set(true);
            result
        };
        let (result, times) = tokio::join!(work, join_all((0..connections).map(client)));
        let times = times.concat();
        [result, times.len() as f64 / began.elapsed().as_secs_f64(), percentile(times, 99)]
    }

    /// Returns the documents per second of a job or a bulk request.
    async fn run(&self, is_job: bool) -> f64 {
        let began = Instant::now();
        match is_job {
            true => self.rate(&self.start(None).await, began).await,
            false => self.bulk(&xid::new().to_string()).await,
        }
    }

    async fn compare_with_clients(&self) {
        for (work, is_job) in [("a bulk request", false), ("a job", true)] {
            let mut rounds = CLIENTS.map(|_| Vec::new());
            for _ in 0..ROUNDS_WITH_CLIENTS {
                // Until then, the pace is that for the earlier clients.
                tokio::time::sleep(PERIOD + Duration::from_secs(1)).await;
                let idle = self.run(is_job).await;
                for ((_, connections, interval), rounds) in CLIENTS.into_iter().zip(&mut rounds) {
                    let nothing = tokio::time::sleep(PERIOD).map(|()| 0.0);
                    let [_, usual_rate, usual_p99] =
                        self.with_clients(connections, interval, nothing).await;
                    let [speed, rate, p99] =
                        self.with_clients(connections, interval, self.run(is_job)).await;
                    rounds.push([idle, speed / idle, rate / usual_rate, usual_p99, p99]);
                }
            }
            for ((clients, ..), rounds) in CLIENTS.into_iter().zip(rounds) {
                let [idle, speed, kept, usual_p99, p99] = medians(&rounds);
                println!(
                    "{work} keeps {speed:.2} of {idle:.0} documents/s beside {clients}, which keep \
                     {kept:.2} of their rate; their p99 goes from {usual_p99:.1} to {p99:.1} ms"
                );
            }
        }
    }
}

fn percentile(mut values: Vec<f64>, percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() * percent / 100]
}

fn medians<const N: usize>(rounds: &[[f64; N]]) -> [f64; N] {
    std::array::from_fn(|at| percentile(rounds.iter().map(|round| round[at]).collect(), 50))
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let (args, directory) = (Args::parse(), tempfile::tempdir().unwrap());
    let code = PRODUCT.replace("PADDING", &args.padding.to_string());
    for file in ["product.js", "other.js"] {
        std::fs::write(directory.path().join(file), &code).unwrap();
    }
    let start = || Server::start(&args.url, &["--entities", directory.path().to_str().unwrap()]);
    let mut bench =
        Bench { client: reqwest::Client::new(), server: start(), documents: args.documents };
    let prepare = |bench: &mut Bench| {
        if args.cold {
            bench.server = start();
        }
    };
    for version in 0..args.versions {
        bench.bulk(&format!("version-{version}")).await;
    }
    if args.clients {
        return bench.compare_with_clients().await;
    }
    let (all, none) = (json!({"tags": "eco"}), json!({"tags": "old"}));
    let cases = [("no filter", None), ("all match", Some(&all)), ("none matches", Some(&none))];
    let mut rounds = cases.map(|_| Vec::new());
    for round in 0..ROUNDS {
        prepare(&mut bench);
        let bulk = bench.bulk(&format!("bulk-{round}")).await;
        for ((_, filter), rounds) in cases.iter().zip(&mut rounds) {
            prepare(&mut bench);
            let began = Instant::now();
            let rate = bench.rate(&bench.start(*filter).await, began).await;
            rounds.push([rate, rate / bulk]);
        }
    }
    for ((name, _), rounds) in cases.iter().zip(rounds) {
        let [rate, ratio] = medians(&rounds);
        println!("{name}: {rate:.0} documents/s, {ratio:.2} of a bulk request");
    }
}
