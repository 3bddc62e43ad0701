//! The cost of stored totals, of deliveries, and of many different live queries.
//!
//! ```text
//! cargo bench --bench followers -- STORAGE_URL ...
//! ```
//!
//! It starts the server and writes to the databases. Use empty databases. Compared cases run
//! alternately, and medians are printed.

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

mod server;

use axum::body::Bytes;
use axum::extract::DefaultBodyLimit;
use quokka_platform::task;
use reqwest::{Client, Response};
use serde_json::{Value, json};
use server::Server;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::time::sleep;

const ROUNDS: usize = 5;
const EVENTS: usize = 50_000;
const QUERIES: usize = 10_000;

const ENTITY: &str = "export const commands = { set: { creates: 'if-missing',
    handle: (state, request) => void Object.assign(state, request) } };";

/// A view of a type, with this many rows for each entity.
fn view(from: &str, rows: usize, has_totals: bool) -> String {
    let totals = if has_totals { "{ by: ['shop'], sum: ['price'] }" } else { "" };
    format!(
        "export default {{ from: ['{from}'], columns: {{ shop: 'string', price: 'integer' }},
            indexes: [['shop']], totals: [{totals}],
            map: ({{ entity_id, state }}) =>
                Array.from({{ length: {rows} }}, (_, at) => ({{ key: `${{entity_id}}.${{at}}`, set: state }})) }};"
    )
}

struct Api(Client, String);

impl Api {
    async fn get(&self, path: &str) -> Bytes {
        let response = self.0.get(format!("{}/v1/{path}", self.1)).send().await.unwrap();
        response.error_for_status().unwrap().bytes().await.unwrap()
    }

    async fn post(&self, path: &str, body: Value) -> Response {
        let request = self.0.post(format!("{}/v1/{path}", self.1)).json(&body);
        request.send().await.unwrap().error_for_status().unwrap()
    }

    /// Creates entities in this many shops, and waits for the views.
    async fn fill(&self, name: &str, count: usize, shops: usize) {
        let line = |at: usize| {
            let request = json!({"shop": format!("s{}", at % shops), "price": at});
            let line = json!({"entity_type": name, "entity_id": format!("e{at}"), "command": "set",
                "command_id": "c", "request": request});
            format!("{line}\n")
        };
        let request = self.0.post(format!("{}/v1/commands", self.1));
        let request = request.header("content-type", "application/x-ndjson");
        let response = request.body(String::from_iter((0..count).map(line))).send().await.unwrap();
        assert_eq!(response.text().await.unwrap().matches("\"status\":200").count(), count);
        self.until_views(|all| all.iter().all(|view| view["lag_events"] == 0)).await;
    }

    async fn until_views(&self, holds: impl Fn(&[Value]) -> bool) {
        loop {
            let all: Value = serde_json::from_slice(&self.get("views").await).unwrap();
            if holds(all["views"].as_array().unwrap()) {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// `measure` gets 0 for the baseline, and 1 for the case of interest.
async fn compare(name: &str, unit: &str, mut measure: impl AsyncFnMut(usize) -> f64) {
    let mut rounds = Vec::new();
    for round in 0..ROUNDS {
        let mut pair = [0.0; 2];
        for case in [round % 2, 1 - round % 2] {
            pair[case] = measure(case).await;
        }
        rounds.push([pair[1], pair[0], pair[1] / pair[0]]);
    }
    let [measured, baseline, ratio] =
        [0, 1, 2].map(|at| median(rounds.iter().map(|it| it[at]).collect()));
    let digits = if unit == " ms" { 2 } else { 0 };
    println!("| {name} | {measured:.digits$}{unit} | {baseline:.digits$}{unit} | {ratio:.2} |");
}

fn milliseconds(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1000.0
}

async fn read_total(api: &Api, view: &str) -> f64 {
    let mut times = Vec::new();
    for _ in 0..500 {
        let began = Instant::now();
        api.get(&format!("views/{view}?shop=s0&sum=price&count")).await;
        times.push(milliseconds(began));
    }
    median(times)
}

async fn rebuild(api: &Api, view: &str) -> f64 {
    let began = Instant::now();
    let started = api.post(&format!("admin/views/{view}/rebuild"), json!(null)).await;
    let generation = started.json::<Value>().await.unwrap()["generation"].clone();
    api.until_views(|all| {
        all.iter().any(|it| it["view"] == view && it["generation"] == generation)
    })
    .await;
    EVENTS as f64 / began.elapsed().as_secs_f64()
}

/// The number of events in a page or a batch, and the token of a page.
fn read_events(body: &[u8]) -> (usize, String) {
    let page: Value = serde_json::from_slice(body).unwrap();
    (page["events"].as_array().unwrap().len(), page["next_batch"].as_str().unwrap_or("").into())
}

/// Events per second, from the first page or batch on. A reset takes a moment to be noticed.
async fn follow(
    api: &Api,
    batches: &mut mpsc::UnboundedReceiver<usize>,
    is_delivered: bool,
) -> f64 {
    if is_delivered {
        api.post("admin/deliveries/copy/reset?since=beginning", json!(null)).await;
    }
    let (mut count, mut first, mut since) = (0, None, String::new());
    while count < EVENTS {
        count += if is_delivered {
            batches.recv().await.unwrap()
        } else {
            let (count, token) =
                read_events(&api.get(&format!("feed?types=sale&limit=1000{since}")).await);
            since = format!("&since={token}");
            count
        };
        first.get_or_insert((Instant::now(), count));
    }
    let (began, skipped) = first.unwrap();
    (EVENTS - skipped) as f64 / began.elapsed().as_secs_f64()
}

async fn until_chunk(stream: &mut Response, text: &str) {
    while !String::from_utf8_lossy(&stream.chunk().await.unwrap().unwrap()).contains(text) {}
}

/// From the response to a command to the event of the one query that it affects.
async fn notify(api: &Api, queries: usize) -> f64 {
    let path = |shop: usize| format!("/v1/views/watched?shop=s{shop}");
    let mut others = Vec::new();
    for shops in Vec::from_iter(1..queries).chunks(100) {
        let paths = Vec::from_iter(shops.iter().copied().map(path));
        let mut stream = api.post("watch", json!({"paths": paths})).await;
        until_chunk(&mut stream, &format!("id: {}\n", shops.len() - 1)).await;
        others.push(stream);
    }
    let mut own = api.post("watch", json!({"paths": [path(0)]})).await;
    // Each new query runs once more.
    sleep(Duration::from_secs(3)).await;
    let mut times = Vec::new();
    for _ in 0..15 {
        let price = rand::random::<u32>();
        api.post("entities/item/e0/set", json!({"price": price})).await;
        let began = Instant::now();
        until_chunk(&mut own, &format!("\"price\":{price}")).await;
        times.push(milliseconds(began));
        sleep(Duration::from_millis(200)).await;
    }
    median(times)
}

fn write_project(directory: &Path, receiver: &str) {
    let write = |file: &str, text: &str| {
        let path = directory.join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    for (name, from, rows, has_totals) in [
        ("small", "few", 100, true),
        ("large", "many", 100, true),
        ("plain", "sale", 1, false),
        ("totalled", "sale", 1, true),
        ("watched", "item", 1, false),
    ] {
        write(&format!("entities/{from}.js"), ENTITY);
        write(&format!("views/{name}.js"), &view(from, rows, has_totals));
    }
    let [entities, views] = ["entities", "views"].map(|name| directory.join(name));
    let settings = format!(
        "entities.path = {entities:?}\nviews.path = {views:?}\nfeed.followers_max = 30000
        calls.copy = {{ url = '{receiver}', secret = 'whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw' }}
        deliveries.copy = {{ types = ['sale'], to = 'copy' }}"
    );
    write("quokka.toml", &settings);
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let (received, mut batches) = mpsc::unbounded_channel();
    let receive = move |body: Bytes| {
        received.send(read_events(&body).0).unwrap();
        async {}
    };
    let router = axum::Router::new().fallback(receive);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    write_project(directory.path(), &format!("http://{}", listener.local_addr().unwrap()));
    task::run(axum::serve(listener, router.layer(DefaultBodyLimit::disable())).into_future());
    let settings = directory.path().join("quokka.toml");
    for url in std::env::args().skip(1).filter(|argument| !argument.starts_with("--")) {
        let server = Server::start(&url, &["--config", settings.to_str().unwrap()]);
        let api = Api(Client::new(), server.url());
        println!("\n| measurement | result | baseline | ratio |\n|---|---|---|---|");
        api.fill("sale", EVENTS, 100).await;
        let mut count = 0;
        while count < EVENTS {
            count += batches.recv().await.unwrap();
        }
        let delivered = async |case| follow(&api, &mut batches, case == 1).await;
        compare("Delivery, against a client that polls", "/s", delivered).await;
        let rebuilt = async |case: usize| rebuild(&api, ["plain", "totalled"][case]).await;
        compare("Updating a view with totals, against one without", "/s", rebuilt).await;
        api.fill("item", QUERIES, QUERIES).await;
        let notified = async |case: usize| notify(&api, [1, QUERIES][case]).await;
        compare("One affected query among 10,000, against 1", " ms", notified).await;
        api.fill("few", 10, 1).await;
        api.fill("many", 10_000, 1).await;
        let read = async |case: usize| read_total(&api, ["small", "large"][case]).await;
        compare("Reading a total of 1,000,000 rows, against 1,000", " ms", read).await;
    }
}
