//! The rows of `hot_entity --transactions`: transactions against bundles that write the same
//! events.

use super::server::Server;
use super::{Bench, Measurement, measurement, median, with_suffix};
use quokka_platform::task;
use quokka_platform::xid;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// Which wallet a payment uses.
#[derive(Clone, Copy)]
enum Wallet {
    New,
    /// One of this many.
    Among(u32),
    /// One with a large state.
    Large,
}

struct Case {
    name: &'static str,
    callers: usize,
    nodes: usize,
    /// The root, and the callee.
    wallets: [Wallet; 2],
}

const HOT: Wallet = Wallet::Among(1);

const fn case(name: &'static str, callers: usize, nodes: usize, wallets: [Wallet; 2]) -> Case {
    Case { name, callers, nodes, wallets }
}

const CASES: &[Case] = &[
    case("hot root, new callee", 256, 1, [HOT, Wallet::New]),
    case("new root, hot callee", 256, 1, [Wallet::New, HOT]),
    case("new root, hot callee", 1, 1, [Wallet::New, HOT]),
    case("new root, hot callee, two nodes", 256, 2, [Wallet::New, HOT]),
    case("transfers among 1,000 entities", 256, 1, [Wallet::Among(1000); 2]),
    case("hot root of 80 KB, new callee", 256, 1, [Wallet::Large, Wallet::New]),
    case("new root, hot callee of 80 KB", 256, 1, [Wallet::New, Wallet::Large]),
];

/// Measures all cases, and prints a table.
pub(crate) fn compare(bench: &Bench, rounds: usize) {
    let entities = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/transactions");
    let one = [Server::start(&with_suffix(&bench.url, "_one"), &["--entities", entities])];
    let two = ["a", "b"].map(|node| {
        let config = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&config, format!("[cluster]\ntopology = 'elected'\nnode = '{node}'"))
            .unwrap();
        let arguments = ["--entities", entities, "--config", config.path().to_str().unwrap()];
        Server::start(&with_suffix(&bench.url, "_two"), &arguments)
    });
    let (mut measured, mut sql) = (vec![Vec::new(); CASES.len()], Vec::new());
    for round in 0..rounds {
        for (case, pairs) in CASES.iter().zip(&mut measured) {
            let servers = if case.nodes == 1 { &one[..] } else { &two[..] };
            let run =
                |is_bundle| bench.runtime.block_on(load(case, servers, is_bundle, bench.duration));
            // Each kind goes first in every other round.
            let mut pair = [run(round % 2 == 1), run(round % 2 == 0)];
            pair.rotate_left(round % 2);
            pairs.push(pair);
        }
        if bench.url.starts_with("mysql:") {
            sql.push(bench.runtime.block_on(bench.sql_transactions(256, true)).per_second);
        }
    }
    println!("\n{}, medians of {rounds}\n", bench.engine);
    println!("| load | callers | per second | p50 ms | p99 ms | bundles per second | × bundles |");
    println!("|{}", "---|".repeat(7));
    let middle = |numbers: Vec<f64>| median(numbers, |number| *number);
    for (Case { name, callers, .. }, pairs) in CASES.iter().zip(&measured) {
        let [Measurement { per_second, p50_ms, p99_ms, .. }, _] =
            median(pairs.clone(), |[own, _]| own.per_second);
        let bundles = middle(pairs.iter().map(|[_, bundles]| bundles.per_second).collect());
        let ratio = middle(pairs.iter().map(|[own, it]| own.per_second / it.per_second).collect());
        println!(
            "| {name} | {callers} | {per_second:.0} | {p50_ms:.1} | {p99_ms:.1} | {bundles:.0} | {ratio:.2} |"
        );
    }
    if !sql.is_empty() {
        let ratios = measured[0].iter().zip(&sql).map(|([own, _], sql)| own.per_second / sql);
        let (ratio, sql) = (middle(ratios.collect()), middle(sql.clone()));
        println!(
            "\nThe first load in SQL: {sql:.0} per second. Transactions: {ratio:.1} times that."
        );
    }
}

async fn load(case: &Case, servers: &[Server], is_bundle: bool, duration: Duration) -> Measurement {
    let (prefix, wallets): (Arc<str>, _) = (xid::new().to_string()[12..].into(), case.wallets);
    let mut connections = Vec::new();
    for server in servers.iter().cycle().take(case.callers) {
        let stream = TcpStream::connect(&server.address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        connections.push(BufReader::new(stream));
    }
    post(&mut connections[0], &format!("entities/wallet/{prefix}-large/fill"), "null").await;
    let start = Instant::now();
    let caller = |mut connection| {
        let prefix = prefix.clone();
        task::run(async move {
            let mut times = Vec::new();
            while start.elapsed() < duration {
                let [from, to] = wallets.map(|wallet| match wallet {
                    Wallet::New => xid::new().to_string(),
                    Wallet::Among(count) => format!("{prefix}-{}", rand::random_range(0..count)),
                    Wallet::Large => format!("{prefix}-large"),
                });
                if from != to {
                    let sent = Instant::now();
                    let (path, body) = payment(&from, &to, is_bundle);
                    post(&mut connection, &path, &body).await;
                    times.push(sent.elapsed());
                }
            }
            times
        })
    };
    let mut times = Vec::new();
    for caller in connections.into_iter().map(caller).collect::<Vec<_>>() {
        times.extend(caller.await.unwrap());
    }
    let count = times.len();
    measurement(times, count, start.elapsed())
}

/// The path and body of a request.
fn payment(from: &str, to: &str, is_bundle: bool) -> (String, String) {
    if !is_bundle {
        return (format!("entities/wallet/{from}/pay"), format!(r#"{{"amount":1,"to":"{to}"}}"#));
    }
    let add = |id: &str, amount: i32| {
        format!(
            r#"{{"entity_type":"wallet","entity_id":"{id}","command":"add","command_id":"{}","request":{{"amount":{amount}}}}}"#,
            xid::new()
        )
    };
    ("bundles".into(), format!(r#"{{"commands":[{},{}]}}"#, add(from, -1), add(to, 1)))
}

/// A minimal HTTP client, which leaves the processors to the server and the database.
async fn post(connection: &mut BufReader<TcpStream>, path: &str, body: &str) {
    let key = if path == "bundles" {
        String::new()
    } else {
        format!("idempotency-key: {}\r\n", xid::new())
    };
    let request = format!(
        "POST /v1/{path} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json\r\n{key}\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    connection.write_all(request.as_bytes()).await.unwrap();
    let mut head = String::new();
    while connection.read_line(&mut head).await.unwrap() > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut response = vec![0; length.unwrap()];
    connection.read_exact(&mut response).await.unwrap();
    assert!(head.starts_with("HTTP/1.1 200"), "{}", String::from_utf8_lossy(&response));
}
