//! How close one hot entity comes to what the database can take, and how far it is from what one
//! might use instead. In one run, in turn:
//!
//! - (a) the engine's own limit: appends of 500 rows, one after another on one connection, by the
//!   same driver;
//! - (b) one entity, single commands;
//! - (c) the same as NDJSON streams;
//! - (d) 1,000 entities, single commands;
//! - (e) by hand: `SELECT … FOR UPDATE`, `UPDATE`, `INSERT`, `COMMIT` on one row (not on SQLite);
//! - (f) bundles of two commands, one on the hot entity and one on a new one;
//! - (g) the same two by hand, in one transaction (not on SQLite);
//! - (h) as (b) beside a view: the times are those from an answer until the view has the command;
//! - (i) with `--cqrs-es`: the same change by an event-sourcing library (not on SQLite).
//!
//! ```text
//! cargo bench --bench hot_entity -- [--seconds N] [--rounds N] [--cqrs-es] [--json] URL ...
//! ```
//!
//! It starts the servers and the load generator itself, as processes of their own, so that their
//! processor time can be told apart. It writes to the databases that the URLs name, and for (h) to
//! others beside them, whose names end in `_views`. Medians of the rounds are printed, and each
//! ratio is one of figures of the same round. Transactions by hand send each statement as a text of
//! its own, `BEGIN` among them, and connect within the time.

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

mod server;

use clap::Parser;
use mysql_async::prelude::Queryable;
use quokka::core::{
    CommandId, CommandName, EntityId, EntityType, Event, EventOutcome, HandlerVersion, Json,
    Partition, ShardCount, ShardId,
};
use quokka::store;
use serde::Serialize;
use server::Server;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Rows of one append that measures the engine.
const BATCH: usize = 500;

#[derive(Parser)]
struct Args {
    /// The databases.
    urls: Vec<String>,
    /// For how long each figure is measured.
    #[arg(long, default_value_t = 4.0)]
    seconds: f64,
    /// How often each figure is measured.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// The process of the database, for its processor time; found where it runs on this machine.
    #[arg(long)]
    database_pid: Option<u32>,
    /// Build the package in `benches/cqrs_es`, and measure it too.
    #[arg(long)]
    cqrs_es: bool,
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
    /// Connections, streams or callers.
    callers: usize,
    work: Work,
    goal: &'static str,
}

enum Work {
    Appends,
    /// The load generator, with these arguments.
    Load(&'static [&'static str]),
    View,
    ByHand {
        with_new: bool,
    },
    CqrsEs,
}

const ONE: Work = Work::Load(&["--entities", "1"]);
const STREAMS: Work = Work::Load(&["--entities", "1", "--bulk"]);
const THOUSAND: Work = Work::Load(&["--entities", "1000"]);
const BUNDLES: Work = Work::Load(&["--entities", "1", "--bundle"]);

const fn case(name: &'static str, callers: usize, work: Work, goal: &'static str) -> Case {
    Case { name, callers, work, goal }
}

const CASES: &[Case] = &[
    case("(a) appends of 500 rows", 1, Work::Appends, ""),
    case("(b) one entity", 1, ONE, ""),
    case("(b) one entity", 16, ONE, ""),
    case("(b) one entity", 64, ONE, ""),
    case("(b) one entity", 256, ONE, "0.6 of (a), on MariaDB 0.45; 20 of (e)"),
    case("(b) one entity", 512, ONE, ""),
    case("(c) NDJSON streams", 4, STREAMS, "0.8 of (a), on MariaDB 0.7"),
    case("(d) 1,000 entities", 64, THOUSAND, "0.9 of (b)"),
    case("(d) 1,000 entities", 256, THOUSAND, "0.9 of (b)"),
    case("(e) by hand", 64, Work::ByHand { with_new: false }, ""),
    case("(f) bundles", 1, BUNDLES, ""),
    case("(f) bundles", 64, BUNDLES, ""),
    case("(f) bundles", 256, BUNDLES, ""),
    case("(g) both by hand", 64, Work::ByHand { with_new: true }, ""),
    case("(h) until a view has it", 256, Work::View, ""),
    case("(i) cqrs-es", 1, Work::CqrsEs, ""),
    case("(i) cqrs-es", 64, Work::CqrsEs, ""),
];

/// What one run of a case told.
#[derive(Clone, Copy, Default)]
struct Figures {
    rows: f64,
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    /// Microseconds of processor time a row: server, handler processes, database, client.
    cpu_us: [f64; 4],
}

/// What all rounds of a case told.
#[derive(Serialize)]
struct Line {
    what: &'static str,
    callers: usize,
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    /// Its speed, as a multiple of (a)'s.
    of_appends: Option<f64>,
    /// As a multiple of (b)'s over as many connections.
    of_one_entity: Option<f64>,
    /// As a multiple of (e)'s.
    of_by_hand: Option<f64>,
    goal: &'static str,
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
        let mut measured: Vec<(&Case, Vec<Figures>)> =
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
                "seconds": args.seconds, "figures": lines,
            });
            println!("{report}");
        } else {
            println!("\n{}, {cores} cores, medians of {}\n", bench.engine, args.rounds);
            print_table(&lines);
        }
    }
}

fn line(case: &Case, rounds: &[Figures], all: &[(&Case, Vec<Figures>)]) -> Line {
    let of = |letter: &str, callers: Option<usize>| {
        let (_, others) = all.iter().find(|(other, _)| {
            other.name.starts_with(letter)
                && !case.name.starts_with(letter)
                && callers.is_none_or(|callers| other.callers == callers)
        })?;
        let ratios =
            rounds.iter().zip(others).map(|(one, other)| one.per_second / other.per_second);
        Some(median(ratios.collect(), |ratio| *ratio))
    };
    let Figures { per_second, p50_ms, p99_ms, cpu_us, .. } =
        median(rounds.to_vec(), |figures| figures.per_second);
    let [server_us, handlers_us, database_us, client_us] = cpu_us;
    Line {
        what: case.name,
        callers: case.callers,
        per_second,
        p50_ms,
        p99_ms,
        of_appends: of("(a)", None),
        // Of appends there is only one at a time, however many rows it has.
        of_one_entity: of("(b)", Some(case.callers))
            .filter(|_| !matches!(case.work, Work::Appends)),
        of_by_hand: of("(e)", None),
        goal: case.goal,
        server_us,
        handlers_us,
        database_us,
        client_us,
    }
}

/// The round in the middle; of an even number, the lower one of the two in the middle.
fn median<T: Copy>(mut rounds: Vec<T>, by: impl Fn(&T) -> f64) -> T {
    rounds.sort_by(|one, other| by(one).total_cmp(&by(other)));
    rounds[(rounds.len() - 1) / 2]
}

fn print_table(lines: &[Line]) {
    println!(
        "| what | callers | a second | p50 ms | p99 ms | of (a) | of (b) | of (e) | goal \
         | µs each: server | handlers | database | client |"
    );
    println!("|{}", "---|".repeat(13));
    let ratio = |ratio: Option<f64>, digits: usize| {
        ratio.map_or(String::new(), |ratio| format!("{ratio:.digits$}"))
    };
    for line in lines {
        println!(
            "| {} | {} | {:.0} | {:.1} | {:.1} | {} | {} | {} | {} \
             | {:.0} | {:.0} | {:.0} | {:.0} |",
            line.what,
            line.callers,
            line.per_second,
            line.p50_ms,
            line.p99_ms,
            ratio(line.of_appends, 2),
            ratio(line.of_one_entity, 2),
            ratio(line.of_by_hand, 1),
            line.goal,
            line.server_us,
            line.handlers_us,
            line.database_us,
            line.client_us
        );
    }
}

/// Builds the package as this bench is built, and returns its program.
fn build_cqrs_es() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/cqrs_es/Cargo.toml");
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("cqrs_es");
    let (profile, folder) =
        if cfg!(debug_assertions) { ("dev", "debug") } else { ("release", "release") };
    let built = Command::new("cargo")
        .args(["build", "--locked", "--profile", profile, "--manifest-path"])
        .arg(package)
        .arg("--target-dir")
        .arg(&target)
        .status()
        .unwrap();
    assert!(built.success());
    target.join(folder).join("cqrs_es")
}

struct Bench {
    runtime: tokio::runtime::Runtime,
    url: String,
    engine: String,
    duration: Duration,
    database_pid: Option<u32>,
    server: Server,
    /// Another one with a view, on a database of its own.
    server_with_view: Server,
    cqrs_es: Option<PathBuf>,
}

impl Bench {
    fn new(args: &Args, url: &str, cqrs_es: Option<PathBuf>) -> Bench {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (engine, found_pid) = runtime.block_on(async {
            (store::open(&options(url)).await.unwrap().engine(), database_pid(url).await)
        });
        let beside = match url.split_once('?') {
            Some((database, options)) => format!("{database}_views?{options}"),
            None => format!("{url}_views"),
        };
        let views = tempfile::tempdir().unwrap();
        let view = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/views/account_by_owner.js");
        std::fs::copy(view, views.path().join("account_by_owner.js")).unwrap();
        Bench {
            runtime,
            url: url.into(),
            engine,
            duration: Duration::from_secs_f64(args.seconds),
            database_pid: args.database_pid.or(found_pid),
            server: Server::start(url, &[]),
            server_with_view: Server::start(&beside, &["--views", views.path().to_str().unwrap()]),
            cqrs_es,
        }
    }

    /// Whether a case can be run here.
    fn can(&self, case: &Case) -> bool {
        let is_mysql = self.url.starts_with("mysql:");
        match case.work {
            Work::Appends | Work::Load(_) | Work::View => true,
            Work::ByHand { .. } => is_mysql,
            Work::CqrsEs => is_mysql && self.cqrs_es.is_some(),
        }
    }

    fn run(&self, case: &Case) -> Figures {
        let server = match case.work {
            Work::View => &self.server_with_view,
            _ => &self.server,
        };
        if matches!(case.work, Work::Load(arguments) if arguments.contains(&"--bulk")) {
            // For a second after a single command, streams hold back.
            std::thread::sleep(Duration::from_secs(1));
        }
        let before = self.cpu(server);
        let mut figures = match case.work {
            Work::Appends => self.runtime.block_on(self.appends()),
            Work::Load(arguments) => self.load(server, case.callers, arguments),
            Work::View => {
                let arguments = ["--entities", "1", "--view", "account_by_owner"];
                self.load(server, case.callers, &arguments)
            }
            Work::ByHand { with_new } => {
                self.runtime.block_on(self.by_hand(case.callers, with_new))
            }
            Work::CqrsEs => {
                let mut command = Command::new(self.cqrs_es.as_ref().unwrap());
                command.args([&self.url, &case.callers.to_string()]);
                reported(command.arg(self.duration.as_secs_f64().to_string()))
            }
        };
        let after = self.cpu(server);
        let rows = figures.rows;
        figures.cpu_us = std::array::from_fn(|part| (after[part] - before[part]) * 1e6 / rows);
        figures
    }

    /// Seconds of processor time that were used until now, by the server, its handler processes,
    /// the database, and this process with its ended children.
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
    fn load(&self, server: &Server, connections: usize, arguments: &[&str]) -> Figures {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quokka"));
        command.args(["bench", "--json", "--url", &format!("http://{}", server.address)]);
        command.args(["--duration", &format!("{}ms", self.duration.as_millis())]);
        reported(command.args(["--connections", &connections.to_string()]).args(arguments))
    }

    /// Appends of the rows that a deposit makes, one after another.
    async fn appends(&self) -> Figures {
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
            store.append(&partition, &events).await.unwrap();
            times.push(sent.elapsed());
        }
        figures(times, version as usize, start.elapsed())
    }

    /// What a service would do without quokka: a row for the balance, one for each deposit, and a
    /// transaction around both. Where a new account gets as much, that is two rows more.
    async fn by_hand(&self, connections: usize, with_new: bool) -> Figures {
        let pool = mysql_async::Pool::new(self.url.as_str());
        let mut conn = pool.get_conn().await.unwrap();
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
            .map(|_| tokio::spawn(hand(pool.clone(), start + self.duration, with_new)))
            .collect();
        let mut times = Vec::new();
        for client in clients {
            times.extend(client.await.unwrap());
        }
        let rows = times.len();
        figures(times, rows, start.elapsed())
    }
}

/// One client's transactions.
async fn hand(pool: mysql_async::Pool, until: Instant, with_new: bool) -> Vec<Duration> {
    let mut conn = pool.get_conn().await.unwrap();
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

/// Runs a program whose output is the JSON of `quokka bench --json`. Where that tells how long a
/// view took, those times are the ones that count.
fn reported(command: &mut Command) -> Figures {
    let output = command.stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let number = |name: &str| report[name].as_f64();
    Figures {
        rows: number("committed").unwrap(),
        per_second: number("tps").unwrap(),
        p50_ms: number("view_lag_p50_ms").or(number("p50_ms")).unwrap(),
        p99_ms: number("view_lag_p99_ms").or(number("p99_ms")).unwrap(),
        ..Figures::default()
    }
}

fn figures(mut times: Vec<Duration>, rows: usize, took: Duration) -> Figures {
    times.sort_unstable();
    let ms = |percent: usize| times[times.len() * percent / 100].as_secs_f64() * 1000.0;
    let rows = rows as f64;
    Figures {
        rows,
        per_second: rows / took.as_secs_f64(),
        p50_ms: ms(50),
        p99_ms: ms(99),
        ..Figures::default()
    }
}

fn options(url: &str) -> store::Options {
    store::Options {
        url: url.into(),
        shards: ShardCount::new(64).unwrap(),
        pool: 1,
        statement_timeout: Duration::from_secs(8),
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
    let (folder, file): (String, String) =
        conn.query_first("SELECT @@datadir, @@pid_file").await.ok()??;
    std::fs::read_to_string(Path::new(&folder).join(file)).ok()?.trim().parse().ok()
}

/// Seconds of processor time that a process has used.
fn own_cpu(pid: u32) -> f64 {
    ticks(pid, 13)
}

/// Seconds of processor time that ended children of a process have used.
fn ended_children_cpu(pid: u32) -> f64 {
    ticks(pid, 15)
}

/// The processes that a process has started and that run.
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
    // The program's name stands in parentheses and may hold spaces.
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
    let number =
        |at: usize| fields.get(at - 2).and_then(|text| text.parse::<f64>().ok()).unwrap_or(0.0);
    (number(field) + number(field + 1)) / 100.0
}
