//! A node that gets several times the commands that it can handle, from clients that do not wait.
//!
//! ```text
//! cargo bench --bench overload -- [--steps N] [--seconds N] [--transaction] URL
//! ```
//!
//! Use an empty database, and allow 20,000 open files.

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

mod server;

use clap::Parser;
use futures_util::future::join_all;
use quokka_platform::task;
use server::Server;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

const CODE: &str = "export const commands = {
  work: { creates: 'if-missing', USES handle(state) {
    let sum = 0;
    for (let step = 0; step < STEPS; step++) sum += step;
    state.sum = sum;
  } },
  other: { handle() {} },
};";
/// The capacity is the rate of this many busy connections.
const CONNECTIONS: usize = 128;
/// The length of that measurement, and of the periods in which successes are counted.
const PERIOD: Duration = Duration::from_secs(2);
/// A command that takes less than this shows that the node has recovered.
const NORMAL: Duration = Duration::from_millis(100);

#[derive(Parser)]
struct Args {
    /// The storage URL.
    url: String,
    /// The iterations of the handler's loop.
    #[arg(long, default_value_t = 100_000)]
    steps: usize,
    /// How long each overload lasts.
    #[arg(long, default_value_t = 16)]
    seconds: u64,
    /// Makes the command a transaction.
    #[arg(long)]
    transaction: bool,
    /// Passed by cargo.
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Clone)]
struct Client {
    http: reqwest::Client,
    base: String,
    entities: usize,
}

struct Attempt {
    /// 0 if the connection failed.
    status: u16,
    ended: Instant,
    latency: Duration,
}

impl Client {
    async fn send(self, number: usize) -> Attempt {
        let url = format!("{}/v1/entities/slow/e{}/work", self.base, number % self.entities);
        let began = Instant::now();
        let status = async {
            let response = self.http.post(url).send().await?;
            let status = response.status().as_u16();
            response.bytes().await.map(|_| status)
        };
        let status = status.await.unwrap_or(0);
        Attempt { status, ended: Instant::now(), latency: began.elapsed() }
    }

    /// In commands per second.
    async fn capacity(&self) -> f64 {
        let began = Instant::now();
        let connection = async |first: usize| {
            let mut count = 0;
            while began.elapsed() < PERIOD {
                assert_eq!(self.clone().send(first + count * CONNECTIONS).await.status, 200);
                count += 1;
            }
            count
        };
        let count: usize = join_all((0..CONNECTIONS).map(connection)).await.into_iter().sum();
        count as f64 / began.elapsed().as_secs_f64()
    }

    async fn overload(&self, capacity: f64, factor: f64, length: Duration) {
        let began = Instant::now();
        let rate = capacity * factor;
        let mut attempts = Vec::new();
        for number in 0..(rate * length.as_secs_f64()) as usize {
            sleep_until(began + Duration::from_secs_f64(number as f64 / rate)).await;
            attempts.push(task::run(self.clone().send(number)));
        }
        let ended = Instant::now();
        while !self.is_normal().await {
            sleep(NORMAL).await;
        }
        let recovery = ended.elapsed();
        let attempts = Vec::from_iter(join_all(attempts).await.into_iter().map(Result::unwrap));
        let with = |status| attempts.iter().filter(move |it| it.status == status);
        let in_period = |number: u32| {
            let period = began + PERIOD * number..began + PERIOD * (number + 1);
            with(200).filter(|it| period.contains(&it.ended)).count()
        };
        let worst = (0..length.div_duration_f64(PERIOD) as u32).map(in_period).min().unwrap();
        let worst = worst as f64 / PERIOD.as_secs_f64() / capacity;
        let mut refusals = Vec::from_iter(with(503).map(|it| it.latency));
        refusals.sort();
        let refusal = refusals.get(refusals.len() / 2).copied().unwrap_or_default();
        let others = attempts.len() - with(200).count() - refusals.len();
        println!(
            "  {factor:2} times: at least {worst:.2} of it succeeds, the median 503 takes \
             {refusal:.1?}, {others} get neither, normal after {recovery:.1?}"
        );
    }

    async fn is_normal(&self) -> bool {
        let attempt = self.clone().send(0).await;
        attempt.status == 200 && attempt.latency < NORMAL
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let args = Args::parse();
    let directory = tempfile::tempdir().unwrap();
    let uses = if args.transaction { "uses: ['slow.other']," } else { "" };
    let code = CODE.replace("STEPS", &args.steps.to_string()).replace("USES", uses);
    std::fs::write(directory.path().join("slow.js"), code).unwrap();
    for entities in [1, 1000] {
        let server = Server::start(&args.url, &["--entities", directory.path().to_str().unwrap()]);
        let client = Client { http: reqwest::Client::new(), base: server.url(), entities };
        // The first measurement includes the start of the handler processes.
        client.capacity().await;
        let capacity = client.capacity().await;
        println!("{entities} entities: the capacity is {capacity:.0} commands/s");
        for factor in [2.0, 5.0, 10.0] {
            let client = Client { http: reqwest::Client::new(), ..client.clone() };
            client.overload(capacity, factor, Duration::from_secs(args.seconds)).await;
        }
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.process())).unwrap();
        println!("  {}", status.lines().find(|line| line.starts_with("VmHWM")).unwrap());
    }
}
