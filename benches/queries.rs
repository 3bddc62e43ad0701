//! Queries on a large collection, and what being queryable costs.
//!
//! ```text
//! cargo bench --bench queries -- [--documents N] [--with-history N] [--rounds N] STORAGE_URL ...
//! ```
//!
//! It starts the server and writes to the databases. Use empty databases. Compared cases are
//! measured alternately, and medians are printed.

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

mod server;

use clap::Parser;
use quokka_core::ShardCount;
use quokka_platform::task;
use quokka_storage::store::{self, Dialect, Sql, Store};
use serde_json::{Value, json};
use server::Server;
use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[derive(Parser)]
struct Arguments {
    /// The size of the large collection. The small one has a tenth of that.
    #[arg(long, default_value_t = 1_000_000)]
    documents: usize,
    /// The size of the two collections whose indexes are rebuilt
    #[arg(long, default_value_t = 100_000)]
    with_history: usize,
    /// How often each case is measured
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// Run only the measurements whose names contain this
    #[arg(long, default_value = "")]
    only: String,
    /// Passed by Cargo
    #[arg(long, hide = true)]
    bench: bool,
    urls: Vec<String>,
}

const COLLECTION: &str = r#"
import { documents } from "quokka:documents";
export const commands = documents();
"#;
const QUERY: &str = r#"
export const query = {
  columns: { owner: "string", balance: "integer" },
  indexes: [["owner", "balance"]],
};
"#;
const TAGGED: &str = r#"
export const query = {
  columns: { "tags[]": "string", balance: "integer" },
  indexes: [["tags[]", "balance"]],
};
"#;
const OWN_PUT: &str = r#"
export const commands = {
  put: {
    creates: "if-missing",
    request: { type: "object" },
    handle: (state, request, context) => context.replaceState(request),
  },
};
"#;
const ACCOUNT: &str = r#"
export const commands = {
  deposit: { creates: "if-missing", handle(state, { amount }, { entityId }) {
    state.owner ??= entityId.slice(-2);
    state.note ??= "x".repeat(350);
    state.balance = (state.balance ?? 0) + amount;
  } },
};
"#;
/// Has the columns and the index of the view that [`QUERY`] generates.
const EQUAL_VIEW: &str = r#"
export default {
  from: ["viewed"],
  columns: {
    owner: "string", balance: "integer",
    entity_version: "integer", committed_at: "time", entity_state: "json",
  },
  indexes: [["owner", "balance"]],
  map: ({ entity_id, version, committed_at, state }) => ({
    key: entity_id,
    set: {
      owner: state.owner, balance: state.balance,
      entity_version: version, committed_at, entity_state: state,
    },
  }),
};
"#;
/// The types that are filled before they become queryable.
const FILLED: [&str; 6] = ["large", "small", "new", "old", "many_tagged", "few_tagged"];
const DOCUMENTS_PER_OWNER: usize = 100;
/// Queries cycle through this many owners, so that their rows are cached at either size.
const OWNERS_QUERIED: usize = 200;

/// Multiplying by this scatters consecutive numbers.
const SCATTER: usize = 7919;

fn document(number: usize, count: usize) -> Value {
    let owner = format!("o{}", number % (count / DOCUMENTS_PER_OWNER));
    let address = json!({"city": format!("city {}", number % 50), "zip": number % 90_000});
    let balance = number * SCATTER % 1009;
    json!({"owner": owner, "balance": balance, "address": address, "note": "x".repeat(320)})
}

/// Each tag is on a hundredth of the documents, whatever their number.
fn tagged(number: usize) -> Value {
    let tags = [number, number + 1].map(|it| format!("t{}", it % OWNERS_QUERIED));
    json!({"tags": tags, "balance": number * SCATTER % 1009, "note": "x".repeat(350)})
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// The latency of asking about one owner after another.
async fn median_micros(request: impl AsyncFn(usize)) -> f64 {
    let mut times = Vec::new();
    for number in 0..OWNERS_QUERIED * 5 {
        let began = Instant::now();
        request(number % OWNERS_QUERIED).await;
        times.push(began.elapsed().as_secs_f64() * 1e6);
    }
    median(times)
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let arguments = Arguments::parse();
    for url in &arguments.urls {
        let directory = tempfile::tempdir().unwrap();
        let bench = Bench::start(url, directory.path(), &arguments).await;
        let engine = bench.store.engine();
        println!(
            "\n{engine}\n\n| first | second | first | second | ratio |\n|---|---|--:|--:|--:|"
        );
        let is_wanted = |name: &str| name.contains(&arguments.only);
        if is_wanted("commands") {
            bench.commands().await;
        }
        if is_wanted("latency scans") {
            bench.fill("large", arguments.documents, 1).await;
            bench.fill("small", arguments.documents / 10, 1).await;
        }
        if is_wanted("latency") {
            bench.latency().await;
        }
        if is_wanted("scans") {
            bench.scans().await;
        }
        if is_wanted("tags") {
            bench.fill("many_tagged", arguments.documents, 1).await;
            bench.fill("few_tagged", arguments.documents / 100, 1).await;
            bench.tags().await;
        }
        if is_wanted("building") {
            bench.fill("new", arguments.with_history, 1).await;
            bench.fill("old", arguments.with_history, 10).await;
            bench.building().await;
        }
    }
}

struct Bench<'b> {
    arguments: &'b Arguments,
    directory: &'b Path,
    server: Server,
    client: reqwest::Client,
    store: Arc<dyn Store>,
}

impl<'b> Bench<'b> {
    async fn start(url: &str, dir: &'b Path, arguments: &'b Arguments) -> Bench<'b> {
        let (entities, views) = (dir.join("entities"), dir.join("views"));
        [&entities, &views].iter().for_each(|dir| std::fs::create_dir(dir).unwrap());
        let queried = ACCOUNT.to_owned() + QUERY;
        let others = [("ready", COLLECTION), ("own", OWN_PUT), ("queried", &queried)];
        let accounts = ["viewed", "plain"].map(|name| (name, ACCOUNT));
        for (name, code) in
            FILLED.map(|name| (name, COLLECTION)).into_iter().chain(others).chain(accounts)
        {
            std::fs::write(entities.join(format!("{name}.js")), code).unwrap();
        }
        std::fs::write(views.join("equal.js"), EQUAL_VIEW).unwrap();
        let flags = ["--entities", entities.to_str().unwrap(), "--views", views.to_str().unwrap()];
        let server = Server::start(url, &flags);
        let options = store::Options {
            url: url.into(),
            shards: ShardCount::new(64).unwrap(),
            pool: 1,
            statement_timeout: Duration::from_secs(60),
            retry_for: Duration::from_secs(2),
        };
        let store = store::open(&options).await.unwrap();
        Bench { arguments, directory: dir, server, client: reqwest::Client::new(), store }
    }

    async fn send(&self, request: reqwest::RequestBuilder) -> String {
        let response = request.send().await.unwrap();
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert!(status.is_success(), "{text}");
        text
    }

    async fn get(&self, path: &str) -> String {
        self.send(self.client.get(format!("{}/v1/{path}", self.server.url()))).await
    }

    fn post(&self, path: &str) -> reqwest::RequestBuilder {
        self.client.post(format!("{}/v1/{path}", self.server.url()))
    }

    async fn views(&self) -> Vec<Value> {
        let mut status: Value = serde_json::from_str(&self.get("views").await).unwrap();
        serde_json::from_value(status["views"].take()).unwrap()
    }

    /// Waits until the views that `is_watched` selects exist and have caught up.
    async fn caught_up(&self, is_watched: impl Fn(&Value) -> bool) {
        loop {
            let views = self.views().await.into_iter().filter(&is_watched);
            let is_done = |view: Value| view["status"] == "running" && view["lag_events"] == 0;
            if views.map(is_done).reduce(|all, one| all && one) == Some(true) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Creates documents of about 400 bytes, patches them all in turn, and makes them queryable.
    async fn fill(&self, name: &str, count: usize, events: usize) {
        let is_tagged = name.ends_with("tagged");
        let line = |event: usize| {
            let (number, round) = (event * SCATTER % count, event / count);
            let (command, request) = match round {
                0 if is_tagged => ("put", tagged(number)),
                0 => ("put", document(number, count)),
                _ => ("patch", json!({"balance": round})),
            };
            let id = format!("d{number}");
            let line = json!({
                "entity_type": name, "entity_id": id, "command": command, "request": request
            });
            format!("{line}\n")
        };
        for first in (0..count * events).step_by(20_000) {
            let lines: String = (first..(count * events).min(first + 20_000)).map(line).collect();
            let request = self.post("commands").header("content-type", "application/x-ndjson");
            let responses = self.send(request.body(lines)).await;
            assert!(responses.lines().all(|response| response.contains("\"status\":200")));
        }
        let file = self.directory.join(format!("entities/{name}.js"));
        std::fs::write(file, COLLECTION.to_owned() + if is_tagged { TAGGED } else { QUERY })
            .unwrap();
        let began = Instant::now();
        self.send(self.post("admin/handlers/reload")).await;
        self.caught_up(|view| view["view"] == format!("_{name}")).await;
        eprintln!("{name}: indexed {count} documents in {:.1?}", began.elapsed());
    }

    /// Measures two cases alternately. Prints their medians, and the median of their ratios.
    async fn compare(&self, names: [&str; 2], unit: &str, measure: impl AsyncFn(usize) -> f64) {
        let mut pairs = Vec::new();
        for round in 0..self.arguments.rounds {
            let mut pair = [0.0; 2];
            for case in [round % 2, 1 - round % 2] {
                pair[case] = measure(case).await;
            }
            pairs.push(pair);
        }
        let [first, second] = [0, 1].map(|case| median(pairs.iter().map(|it| it[case]).collect()));
        let ratio = median(pairs.iter().map(|[first, second]| first / second).collect());
        println!(
            "| {} | {} | {first:.0}{unit} | {second:.0}{unit} | {ratio:.2} |",
            names[0], names[1]
        );
    }

    /// Commands per second from 64 connections to 1,000 new entities.
    async fn throughput(&self, name: &str, command: &str, request: &Value) -> f64 {
        let mut bench = server::quokka();
        bench.args(["bench", "--json", "--duration", "3s", "--url", &self.server.url()]);
        bench.args(["--type", name, "--command", command, "--request", &request.to_string()]);
        let output = task::run_blocking(move || bench.output()).await.unwrap().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        report["tps"].as_f64().unwrap()
    }

    async fn deposits(&self, name: &str) -> f64 {
        self.caught_up(|_| true).await;
        self.throughput(name, "deposit", &json!({"amount": 1})).await
    }

    async fn commands(&self) {
        for (other, description) in [("viewed", "with an equal view"), ("plain", "without a view")]
        {
            let names = ["commands on a queryable type", description];
            self.compare(names, "/s", async |case| self.deposits(["queried", other][case]).await)
                .await;
        }
        let put = async |case: usize| {
            self.throughput(["ready", "own"][case], "put", &document(1, 100)).await
        };
        self.compare(["`put` of `documents()`", "a hand-written `put`"], "/s", put).await;
    }

    async fn latency(&self) {
        let direct = async |case: usize| match case {
            0 => median_micros(async |owner| self.query("large", owner).await).await,
            _ => median_micros(async |owner| self.select(owner).await).await,
        };
        self.compare(["an indexed query", "the same `SELECT`"], " µs", direct).await;
        let sized = async |case: usize| {
            median_micros(async |owner| self.query(FILLED[case], owner).await).await
        };
        self.compare(["an indexed query", "on a tenth of the documents"], " µs", sized).await;
        let all = async |case: usize| {
            let path = format!("entities/{}?order=-owner&limit=20", FILLED[case]);
            median_micros(async |_| drop(self.get(&path).await)).await
        };
        self.compare(["the first 20 of all, by index", "on a tenth of the documents"], " µs", all)
            .await;
    }

    async fn tags(&self) {
        let page = async |case: usize| {
            let name = ["many_tagged", "few_tagged"][case];
            let path = |tag| format!("entities/{name}?tags=t{tag}&order=-balance&limit=20");
            median_micros(async |tag| assert!(self.get(&path(tag)).await.len() > 20 * 400)).await
        };
        self.compare(["a page of a tag", "on a hundredth of the documents"], " µs", page).await;
    }

    async fn query(&self, name: &str, owner: usize) {
        let query =
            format!("entities/{name}?owner=o{owner}&balance[gte]=10&order=-balance&limit=20");
        assert!(self.get(&query).await.len() > 20 * 400);
    }

    /// The statement that the server sends for [`Bench::query`].
    async fn select(&self, owner: usize) {
        let index = match self.store.dialect() {
            Dialect::Sqlite => "INDEXED BY quokka_i0_1__large",
            Dialect::MySql | Dialect::MariaDb => "FORCE INDEX (quokka_i0_1__large)",
        };
        let select = format!(
            "SELECT `key`, _revision, _origin, balance, committed_at, entity_shape, entity_state, \
             entity_version, owner FROM quokka_v1__large {index} WHERE owner = 'o{owner}' AND \
             balance >= 10 AND _deleted = FALSE ORDER BY balance DESC, `key` DESC LIMIT 21"
        );
        assert_eq!(self.store.select(Sql::plain(select), usize::MAX).await.unwrap().len(), 21);
    }

    async fn scans(&self) {
        let scan = async || {
            let began = Instant::now();
            assert!(self.get("entities/large?address.zip=-1").await.contains("\"scanned\""));
            began.elapsed()
        };
        let measure = async |case: usize| {
            let is_done = Cell::new(case == 1);
            let scanning = async || {
                while !is_done.get() {
                    scan().await;
                }
            };
            let commands = async {
                let rate = self.deposits("plain").await;
                is_done.set(true);
                rate
            };
            tokio::join!(commands, scanning(), scanning()).0
        };
        self.compare(["commands while two scans run", "without scans"], "/s", measure).await;
    }

    async fn building(&self) {
        let names = ["old", "new"];
        let built = async |name: &str, start: reqwest::RequestBuilder| {
            let view = format!("_{name}");
            let is_own = |it: &Value| it["view"] == view;
            let before = self.views().await.into_iter().find(is_own).unwrap()["generation"].clone();
            let began = Instant::now();
            self.send(start).await;
            self.caught_up(|it| is_own(it) && it["generation"] != before).await;
            began.elapsed().as_secs_f64() * 1e3
        };
        let changes = [Cell::new(0), Cell::new(0)];
        let add_index = async |case: usize| {
            // A field without a column needs a rebuild.
            let field = ["address.city", "address.street"]
                [changes[case].replace(changes[case].get() + 1) % 2];
            let query = QUERY.replace("]]", &format!("], [{field:?}]]"));
            let query = query.replace("columns: {", &format!("columns: {{ {field:?}: 'string',"));
            let file = self.directory.join(format!("entities/{}.js", names[case]));
            std::fs::write(file, COLLECTION.to_owned() + &query).unwrap();
            built(names[case], self.post("admin/handlers/reload")).await
        };
        self.compare(["building a new index, 10 events per document", "1 event"], " ms", add_index)
            .await;
        let rebuild = async |case: usize| {
            built(names[case], self.post(&format!("admin/views/_{}/rebuild", names[case]))).await
        };
        self.compare(["a rebuild from the log, 10 events per document", "1 event"], " ms", rebuild)
            .await;
    }
}
