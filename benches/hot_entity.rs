//! Throughput and latency of one hot entity, compared with the database's own limit and with two
//! alternatives: a plain SQL transaction, and the event-sourcing library `cqrs-es`. Neither
//! alternative runs on SQLite. `README.md` in this directory describes each load.
//!
//! ```text
//! cargo bench --bench hot_entity -- [--seconds N] [--rounds N] [--cqrs-es] [--json] URL ...
//! cargo bench --bench hot_entity -- --transactions [--seconds N] [--rounds N] URL ...
//! ```
//!
//! The servers and the load generator are separate processes, so their CPU time is reported
//! separately. The benchmark writes to the databases in the URLs, and to others whose names
//! begin with theirs. It prints the median round; each ratio compares loads of one round.

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

mod server;
mod transactions;

use clap::Parser;
use mysql_async::prelude::Queryable;
use quokka_core::{
    CommandId, CommandName, EntityId, EntityType, Event, EventOutcome, HandlerVersion, Json,
    Partition, ShardCount, ShardId,
};
use quokka_platform::task;
use quokka_platform::xid;
use quokka_storage::store;
use quokka_storage::store::Timing;
use serde::Serialize;
use server::Server;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Rows per statement of the batched INSERT.
const BATCH: usize = 500;

#[derive(Parser)]
struct Args {
    /// Database URLs.
    urls: Vec<String>,
    /// Duration of each measurement.
    #[arg(long, default_value_t = 4.0)]
    seconds: f64,
    /// Number of measurements per load.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Process id of the database, for its CPU time. Detected if it runs on this machine.
    #[arg(long)]
    database_pid: Option<u32>,
    /// Build the package in `benches/cqrs_es`, and measure it too.
    #[arg(long)]
    cqrs_es: bool,
    /// Compare transactions with bundles instead.
    #[arg(long, conflicts_with_all = ["cqrs_es", "json"])]
    transactions: bool,
    /// Print a line of JSON for each database instead of a table.
    #[arg(long)]
    json: bool,
    /// Passed by cargo.
    #[arg(long, hide = true)]
    bench: bool,
}

/// One line of the table.
struct Case {
    name: &'static str,
    connections: usize,
    work: Work,
}

enum Work {
    Appends,
    /// The load generator, with these arguments.
    Load(&'static [&'static str]),
    View,
    Sql {
        with_new: bool,
    },
    CqrsEs,
}

const ONE: Work = Work::Load(&["--entities", "1"]);
const STREAMS: Work = Work::Load(&["--entities", "1", "--bulk"]);
const THOUSAND: Work = Work::Load(&["--entities", "1000"]);
const BUNDLES: Work = Work::Load(&["--entities", "1", "--bundle"]);

// The loads that the others are compared with.
const BATCHED_INSERT: &str = "batched INSERT";
const SQL_TRANSACTION: &str = "SQL transaction";

const fn case(name: &'static str, connections: usize, work: Work) -> Case {
    Case { name, connections, work }
}

const CASES: &[Case] = &[
    case(BATCHED_INSERT, 1, Work::Appends),
    case("one entity", 1, ONE),
    case("one entity", 16, ONE),
    case("one entity", 64, ONE),
    case("one entity", 256, ONE),
    case("one entity", 512, ONE),
    case("one entity, bulk", 4, STREAMS),
    case("1,000 entities", 64, THOUSAND),
    case("1,000 entities", 256, THOUSAND),
    case("bundles", 1, BUNDLES),
    case("bundles", 64, BUNDLES),
    case("bundles", 256, BUNDLES),
    case("one entity, view lag", 256, Work::View),
    case(SQL_TRANSACTION, 64, Work::Sql { with_new: false }),
    case("SQL transaction, two accounts", 64, Work::Sql { with_new: true }),
    case("cqrs-es", 1, Work::CqrsEs),
    case("cqrs-es", 64, Work::CqrsEs),
];

/// The result of one round of a case.
#[derive(Clone, Copy, Default)]
struct Measurement {
    rows: f64,
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    /// CPU microseconds per row: server, handler processes, database, client.
    cpu_us: [f64; 4],
}

/// The summary of all rounds of a case.
#[derive(Serialize)]
struct Line {
    load: &'static str,
    connections: usize,
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    /// Throughput relative to `BATCHED_INSERT`.
    of_batched_insert: Option<f64>,
    /// Throughput relative to `SQL_TRANSACTION`.
    of_sql_transaction: Option<f64>,
    server_us: f64,
    handlers_us: f64,
    database_us: f64,
    client_us: f64,
}

fn main() {
    let args = Args::parse();
    let cqrs_es = args.cqrs_es.then(build_cqrs_es);
    for url in &args.urls {
        let bench = Bench::new(&args, url, cqrs_es.clone());
        if args.transactions {
            transactions::compare(&bench, args.rounds);
            continue;
        }
        let mut measured: Vec<(&Case, Vec<Measurement>)> =
            CASES.iter().filter(|case| bench.can(case)).map(|case| (case, Vec::new())).collect();
        for _ in 0..args.rounds {
            for (case, rounds) in &mut measured {
                rounds.push(bench.run(case));
            }
        }
        let lines: Vec<Line> =
            measured.iter().map(|(case, rounds)| line(case, rounds, &measured)).collect();
        let cores = std::thread::available_parallelism().unwrap();
        if args.json {
            let report = serde_json::json!({
                "engine": bench.engine, "cores": cores, "rounds": args.rounds,
                "seconds": args.seconds, "results": lines,
            });
            println!("{report}");
        } else {
            println!("\n{}, {cores} cores, medians of {}\n", bench.engine, args.rounds);
            print_table(&lines);
        }
    }
}

fn line(case: &Case, rounds: &[Measurement], all: &[(&Case, Vec<Measurement>)]) -> Line {
    let of = |name: &str| {
        let (_, others) = all.iter().find(|(other, _)| other.name == name && case.name != name)?;
        let ratios =
            rounds.iter().zip(others).map(|(one, other)| one.per_second / other.per_second);
        Some(median(ratios.collect(), |ratio| *ratio))
    };
    let Measurement { per_second, p50_ms, p99_ms, cpu_us, .. } =
        median(rounds.to_vec(), |measurement| measurement.per_second);
    let [server_us, handlers_us, database_us, client_us] = cpu_us;
    Line {
        load: case.name,
        connections: case.connections,
        per_second,
        p50_ms,
        p99_ms,
        of_batched_insert: of(BATCHED_INSERT),
        of_sql_transaction: of(SQL_TRANSACTION),
        server_us,
        handlers_us,
        database_us,
        client_us,
    }
}

/// The median round; the lower of the two if their number is even.
fn median<T: Copy>(mut rounds: Vec<T>, by: impl Fn(&T) -> f64) -> T {
    rounds.sort_by(|one, other| by(one).total_cmp(&by(other)));
    rounds[(rounds.len() - 1) / 2]
}

fn print_table(lines: &[Line]) {
    println!(
        "| load | connections | per second | p50 ms | p99 ms | × batched INSERT \
         | × SQL transaction | CPU µs: server | handlers | database | client |"
    );
    println!("|{}", "---|".repeat(11));
    let ratio = |ratio: Option<f64>, digits: usize| {
        ratio.map_or(String::new(), |ratio| format!("{ratio:.digits$}"))
    };
    for line in lines {
        println!(
            "| {} | {} | {:.0} | {:.1} | {:.1} | {} | {} \
             | {:.0} | {:.0} | {:.0} | {:.0} |",
            line.load,
            line.connections,
            line.per_second,
            line.p50_ms,
            line.p99_ms,
            ratio(line.of_batched_insert, 2),
            ratio(line.of_sql_transaction, 1),
            line.server_us,
            line.handlers_us,
            line.database_us,
            line.client_us
        );
    }
}

/// Builds the package with this benchmark's profile, and returns the binary.
fn build_cqrs_es() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/cqrs_es/Cargo.toml");
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("cqrs_es");
    let (profile, directory) =
        if cfg!(debug_assertions) { ("dev", "debug") } else { ("release", "release") };
    let built = Command::new("cargo")
        .args(["build", "--locked", "--profile", profile, "--manifest-path"])
        .arg(package)
        .arg("--target-dir")
        .arg(&target)
        .status()
        .unwrap();
    assert!(built.success());
    target.join(directory).join("cqrs_es")
}

struct Bench {
    runtime: tokio::runtime::Runtime,
    url: String,
    engine: String,
    duration: Duration,
    database_pid: Option<u32>,
    server: Server,
    /// A second server with a view, on its own database.
    server_with_view: Server,
    cqrs_es: Option<PathBuf>,
}

impl Bench {
    fn new(args: &Args, url: &str, cqrs_es: Option<PathBuf>) -> Bench {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (engine, found_pid) = runtime.block_on(async {
            (store::open(&options(url)).await.unwrap().engine(), database_pid(url).await)
        });
        let views = tempfile::tempdir().unwrap();
        let view = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/views/account_by_owner.js");
        std::fs::copy(view, views.path().join("account_by_owner.js")).unwrap();
        Bench {
            runtime,
            url: url.into(),
            engine,
            duration: Duration::from_secs_f64(args.seconds),
            database_pid: args.database_pid.or(found_pid),
            server: Server::start(url, &[]),
            server_with_view: Server::start(
                &with_suffix(url, "_views"),
                &["--views", views.path().to_str().unwrap()],
            ),
            cqrs_es,
        }
    }

    /// Whether a case can be run here.
    fn can(&self, case: &Case) -> bool {
        let is_mysql = self.url.starts_with("mysql:");
        match case.work {
            Work::Appends | Work::Load(_) | Work::View => true,
            Work::Sql { .. } => is_mysql,
            Work::CqrsEs => is_mysql && self.cqrs_es.is_some(),
        }
    }

    fn run(&self, case: &Case) -> Measurement {
        let server = match case.work {
            Work::View => &self.server_with_view,
            _ => &self.server,
        };
        if matches!(case.work, Work::Load(arguments) if arguments.contains(&"--bulk")) {
            // For three seconds after a single command, the server paces bulk streams.
            std::thread::sleep(Duration::from_secs(4));
        }
        let before = self.cpu(server);
        let mut measurement = match case.work {
            Work::Appends => self.runtime.block_on(self.appends()),
            Work::Load(arguments) => self.load(server, case.connections, arguments),
            Work::View => {
                let arguments = ["--entities", "1", "--view", "account_by_owner"];
                self.load(server, case.connections, &arguments)
            }
            Work::Sql { with_new } => {
                self.runtime.block_on(self.sql_transactions(case.connections, with_new))
            }
            Work::CqrsEs => {
                let mut command = Command::new(self.cqrs_es.as_ref().unwrap());
                command.args([&self.url, &case.connections.to_string()]);
                reported(command.arg(self.duration.as_secs_f64().to_string()))
            }
        };
        let after = self.cpu(server);
        let rows = measurement.rows;
        measurement.cpu_us = std::array::from_fn(|part| (after[part] - before[part]) * 1e6 / rows);
        measurement
    }

    /// CPU seconds used so far by the server, its handler processes, the database, and this
    /// process including its exited children.
    fn cpu(&self, server: &Server) -> [f64; 4] {
        let server = server.process();
        let client = std::process::id();
        [
            own_cpu(server),
            children(server).into_iter().map(own_cpu).sum::<f64>() + ended_children_cpu(server),
            self.database_pid.map_or(0.0, own_cpu),
            own_cpu(client) + ended_children_cpu(client),
        ]
    }

    /// Runs the load generator.
    fn load(&self, server: &Server, connections: usize, arguments: &[&str]) -> Measurement {
        let mut command = server::quokka();
        command.args(["bench", "--json", "--url", &server.url()]);
        command.args(["--duration", &format!("{}ms", self.duration.as_millis())]);
        reported(command.args(["--connections", &connections.to_string()]).args(arguments))
    }

    /// Appends batches of deposit events sequentially, bypassing the server.
    async fn appends(&self) -> Measurement {
        let store = store::open(&options(&self.url)).await.unwrap();
        let entity_type = EntityType::new("bench_insert").unwrap();
        store.create_type(&entity_type).await.unwrap();
        let partition = Partition { entity_type, shard: ShardId(0) };
        let (entity, mut version) = (xid::new().to_string(), 0);
        let mut head = store.head(&partition).await.unwrap();
        let start = Instant::now();
        let mut times = Vec::new();
        while start.elapsed() < self.duration {
            let events: Vec<Event> =
                (1..=BATCH as u64).map(|row| deposit(&entity, head + row, version + row)).collect();
            (head, version) = (head + BATCH as u64, version + BATCH as u64);
            let sent = Instant::now();
            store.append(&partition, &events, Timing::Untimed).await.unwrap();
            times.push(sent.elapsed());
        }
        measurement(times, version as usize, start.elapsed())
    }

    /// What a service would do without quokka: a row for the balance, one for each deposit, and a
    /// transaction around both. `with_new` also credits a new account, which adds two rows.
    async fn sql_transactions(&self, connections: usize, with_new: bool) -> Measurement {
        let options = mysql_async::Opts::from_url(&self.url).unwrap();
        let mut conn = mysql_async::Conn::new(options.clone()).await.unwrap();
        for sql in [
            "DROP TABLE IF EXISTS bench_balance, bench_deposit",
            "CREATE TABLE bench_balance (id VARCHAR(64) PRIMARY KEY, balance BIGINT NOT NULL) \
             ENGINE=InnoDB",
            "CREATE TABLE bench_deposit (id VARCHAR(64) PRIMARY KEY, amount BIGINT NOT NULL, \
             balance BIGINT NOT NULL) ENGINE=InnoDB",
            "INSERT INTO bench_balance VALUES ('hot', 0)",
        ] {
            conn.query_drop(sql).await.unwrap();
        }
        let start = Instant::now();
        let clients: Vec<_> = (0..connections)
            .map(|_| task::run(sql_client(options.clone(), start + self.duration, with_new)))
            .collect();
        let mut times = Vec::new();
        for client in clients {
            times.extend(client.await.unwrap());
        }
        let rows = times.len();
        measurement(times, rows, start.elapsed())
    }
}

/// One client's transactions.
async fn sql_client(options: mysql_async::Opts, until: Instant, with_new: bool) -> Vec<Duration> {
    let mut conn = mysql_async::Conn::new(options).await.unwrap();
    let mut times = Vec::new();
    while Instant::now() < until {
        let start = Instant::now();
        conn.query_drop("BEGIN").await.unwrap();
        let balance: Option<i64> = conn
            .query_first("SELECT balance FROM bench_balance WHERE id = 'hot' FOR UPDATE")
            .await
            .unwrap();
        let balance = balance.unwrap() + 1;
        conn.query_drop(format!("UPDATE bench_balance SET balance = {balance} WHERE id = 'hot'"))
            .await
            .unwrap();
        conn.query_drop(format!(
            "INSERT INTO bench_deposit VALUES ('{}', 1, {balance})",
            xid::new()
        ))
        .await
        .unwrap();
        if with_new {
            let id = xid::new();
            conn.query_drop(format!("INSERT INTO bench_balance VALUES ('{id}', 1)")).await.unwrap();
            conn.query_drop(format!("INSERT INTO bench_deposit VALUES ('{id}-new', 1, 1)"))
                .await
                .unwrap();
        }
        conn.query_drop("COMMIT").await.unwrap();
        times.push(start.elapsed());
    }
    times
}

/// Runs a command that prints the JSON of `quokka bench --json`. If the report has a view's lag,
/// that replaces the command latency.
fn reported(command: &mut Command) -> Measurement {
    let output = command.stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let number = |name: &str| report[name].as_f64();
    Measurement {
        rows: number("committed").unwrap(),
        per_second: number("tps").unwrap(),
        p50_ms: number("view_lag_p50_ms").or(number("p50_ms")).unwrap(),
        p99_ms: number("view_lag_p99_ms").or(number("p99_ms")).unwrap(),
        ..Measurement::default()
    }
}

fn measurement(mut times: Vec<Duration>, rows: usize, took: Duration) -> Measurement {
    times.sort_unstable();
    let ms = |percent: usize| times[times.len() * percent / 100].as_secs_f64() * 1000.0;
    let rows = rows as f64;
    Measurement {
        rows,
        per_second: rows / took.as_secs_f64(),
        p50_ms: ms(50),
        p99_ms: ms(99),
        ..Measurement::default()
    }
}

/// The URL of another database on the same server.
fn with_suffix(url: &str, suffix: &str) -> String {
    match url.split_once('?') {
        Some((database, options)) => format!("{database}{suffix}?{options}"),
        None => format!("{url}{suffix}"),
    }
}

fn options(url: &str) -> store::Options {
    store::Options {
        url: url.into(),
        shards: ShardCount::new(64).unwrap(),
        pool: 1,
        statement_timeout: Duration::from_secs(8),
        retry_for: Duration::from_secs(2),
    }
}

fn deposit(entity: &str, event_id: u64, version: u64) -> Event {
    Event {
        event_id,
        entity_id: EntityId::new(entity, 20).unwrap(),
        version,
        command_id: CommandId::new(&xid::new().to_string()).unwrap(),
        command: CommandName::new("deposit").unwrap(),
        outcome: EventOutcome::Accepted,
        handler_version: HandlerVersion("0123456789abcdef".into()),
        request: Json::canonical(br#"{"amount":1}"#).unwrap(),
        response: Json::canonical(format!(r#"{{"balance":{version}}}"#).as_bytes()).unwrap(),
        state: Some(Json::canonical(format!(r#"{{"balance":{version}}}"#).as_bytes()).unwrap()),
        patch: None,
        handled_at: 1_700_000_000_000,
        bundle: None,
        caller: None,
        shape: 0,
        tasks: None,
        needs: Default::default(),
    }
}

/// The process of a database server on this machine.
async fn database_pid(url: &str) -> Option<u32> {
    let options = mysql_async::Opts::from_url(url).ok()?;
    let mut conn = mysql_async::Conn::new(options).await.ok()?;
    let (directory, file): (String, String) =
        conn.query_first("SELECT @@datadir, @@pid_file").await.ok()??;
    std::fs::read_to_string(Path::new(&directory).join(file)).ok()?.trim().parse().ok()
}

/// CPU seconds that a process has used.
fn own_cpu(pid: u32) -> f64 {
    ticks(pid, 13)
}

/// CPU seconds that exited children of a process have used.
fn ended_children_cpu(pid: u32) -> f64 {
    ticks(pid, 15)
}

/// The running children of a process.
fn children(pid: u32) -> Vec<u32> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten();
    threads
        .filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("children")).ok())
        .flat_map(|pids| pids.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
        .filter_map(|pid| pid.parse().ok())
        .collect()
}

/// The sum of two neighbouring fields of a process's `stat`, counted from 0; ticks are hundredths
/// of a second on Linux.
fn ticks(pid: u32, field: usize) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The command name is in parentheses and may contain spaces.
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
    let number =
        |at: usize| fields.get(at - 2).and_then(|text| text.parse::<f64>().ok()).unwrap_or(0.0);
    (number(field) + number(field + 1)) / 100.0
}
