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
use parking_lot::Mutex;
use quokka_platform::task;
use server::Server;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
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
    #[arg(long, default_value_t = 40_000)]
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

/// It shares the cores with the server, and an HTTP library would take too much of them.
#[derive(Clone)]
struct Client {
    idle: Arc<Mutex<Vec<TcpStream>>>,
    address: String,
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
        let began = Instant::now();
        let status = self.exchange(number % self.entities).await.unwrap_or(0);
        Attempt { status, ended: Instant::now(), latency: began.elapsed() }
    }

    async fn exchange(&self, entity: usize) -> Option<u16> {
        let idle = self.idle.lock().pop();
        let mut stream = match idle {
            Some(stream) => stream,
            None => TcpStream::connect(&self.address).await.ok()?,
        };
        let request = format!(
            "POST /v1/entities/slow/e{entity}/work HTTP/1.1\r\nHost: localhost\r\n\
             Content-Length: 0\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.ok()?;
        // Every response is a small JSON object.
        let mut response = Vec::with_capacity(2048);
        while !response.trim_ascii_end().ends_with(b"}") {
            stream.read_buf(&mut response).await.ok().filter(|count| *count > 0)?;
        }
        self.idle.lock().push(stream);
        str::from_utf8(response.get(9..12)?).ok()?.parse().ok()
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
        let unknown = with(504).count();
        let failed = with(0).count();
        println!(
            "  {factor:2} times: at least {worst:.2} of it succeeds, the median 503 takes \
             {refusal:.1?}, {unknown} get 504, {failed} no response, normal after {recovery:.1?}"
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
        let client = Client { idle: Arc::default(), address: server.address.clone(), entities };
        // The first measurement includes the start of the handler processes.
        client.capacity().await;
        let capacity = client.capacity().await;
        println!("{entities} entities: the capacity is {capacity:.0} commands/s");
        for factor in [2.0, 5.0, 10.0] {
            client.overload(capacity, factor, Duration::from_secs(args.seconds)).await;
        }
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.process())).unwrap();
        println!("  {}", status.lines().find(|line| line.starts_with("VmHWM")).unwrap());
    }
}
