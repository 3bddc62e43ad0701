//! The throughput of a job against that of a bulk request, and its effect on other commands.
//!
//! ```text
//! cargo bench --bench jobs -- [--documents N] [--padding BYTES] [--versions N] [--cold] URL
//! ```
//!
//! Use an empty database.

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

mod server;

use clap::Parser;
use futures_util::future::join_all;
use quokka_platform::xid;
use reqwest::Method;
use serde_json::{Value, json};
use server::Server;
use std::time::{Duration, Instant};

const PRODUCT: &str = "export const commands = { discount: { creates: 'if-missing', handle(state) {
  state.lot ??= Math.floor(Math.random() * 100);
  if (PADDING) state.description ??= 'x'.repeat(PADDING);
  Object.assign(state, { name: 'Desk lamp', tags: ['eco', 'new'], price: (state.price ?? 1e6) - 1 });
} } };";
const ROUNDS: usize = 5;
/// How long latency is measured in each round, without a job and with one.
const PERIOD: Duration = Duration::from_secs(3);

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
            let line = json!({"entity_type": "product", "entity_id": format!("p{n:07}"),
                "command": "discount", "command_id": name});
            format!("{line}\n")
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

    /// The p99 latency in milliseconds of clients that change the same documents without a pause.
    async fn p99(&self, clients: usize) -> f64 {
        let end = Instant::now() + PERIOD;
        let client = async |first: usize| {
            let mut times = Vec::new();
            while Instant::now() < end {
                let id = (times.len() * clients + first) * 7919 % self.documents;
                let (path, began) = (format!("entities/product/p{id:07}/discount"), Instant::now());
                self.send(Method::POST, &path, "null".into()).await;
                times.push(began.elapsed().as_secs_f64() * 1000.0);
            }
            times
        };
        percentile(join_all((0..clients).map(client)).await.concat(), 99)
    }

    /// Prints the effect of jobs with these filters on the clients' latency.
    async fn compare_latencies(&self, all: &Value, few: &Value) {
        for (clients, share, filter) in
            [(1, "all", all), (1, "1%", few), (4, "all", all), (32, "all", all)]
        {
            let mut rounds = Vec::new();
            for _ in 0..ROUNDS {
                let (alone, began) = (self.p99(clients).await, Instant::now());
                let path = self.start(Some(filter)).await;
                let with_job = self.p99(clients).await;
                assert_eq!(self.status(&path).await["state"], "running", "too few documents");
                self.send(Method::DELETE, &path, String::new()).await;
                rounds.push([alone, with_job / alone, self.rate(&path, began).await]);
            }
            let [alone, ratio, rate] = medians(&rounds);
            println!(
                "  {clients} clients, {share} match: p99 {alone:.1} ms, \
                 {ratio:.2} times that at {rate:.0} documents/s"
            );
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
    std::fs::write(directory.path().join("product.js"), code).unwrap();
    let start = || Server::start(&args.url, &["--entities", directory.path().to_str().unwrap()]);
    let mut bench =
        Bench { client: reqwest::Client::new(), server: start(), documents: args.documents };
    let prepare = async |bench: &mut Bench| {
        if args.cold {
            bench.server = start();
        }
        // Until then, a job yields to the sender of the last request.
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    for version in 0..args.versions {
        bench.bulk(&format!("version-{version}")).await;
    }
    let (all, few, none) = (json!({"tags": "eco"}), json!({"lot": 0}), json!({"tags": "old"}));
    println!("Documents at version {} or later", args.versions);
    bench.compare_latencies(&all, &few).await;
    let cases = [("no filter", None), ("all match", Some(&all)), ("none matches", Some(&none))];
    let mut rounds = cases.map(|_| Vec::new());
    for round in 0..ROUNDS {
        prepare(&mut bench).await;
        let bulk = bench.bulk(&format!("bulk-{round}")).await;
        for ((_, filter), rounds) in cases.iter().zip(&mut rounds) {
            prepare(&mut bench).await;
            let began = Instant::now();
            let rate = bench.rate(&bench.start(*filter).await, began).await;
            rounds.push([rate, rate / bulk]);
        }
    }
    for ((name, _), rounds) in cases.iter().zip(rounds) {
        let [rate, ratio] = medians(&rounds);
        println!("{name}: {rate:.0} documents/s, {ratio:.2} of a bulk request");
    }
    println!("Documents at version {} or later", args.versions + 3 * ROUNDS);
    bench.compare_latencies(&all, &few).await;
}
