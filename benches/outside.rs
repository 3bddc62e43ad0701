//! The cost of incoming webhooks and of `quokka:time`, relative to plain commands.
//!
//! ```text
//! cargo bench --bench outside -- STORAGE_URL ...
//! ```
//!
//! It starts the server and writes to the databases. Use empty databases. Requests are built and
//! signed beforehand, compared cases run alternately, and medians are printed.

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

mod server;

use data_encoding::HEXLOWER;
use futures_util::future::join_all;
use ring::hmac;
use serde_json::json;
use server::Server;
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const SECRET: &str = "whsec_benchmark";
const CONNECTIONS: usize = 256;
const REQUESTS: usize = 80 * CONNECTIONS;
const ROUNDS: usize = 9;

const MODULES: [(&str, &str); 4] = [
    (
        "notice",
        "receive: { creates: true, internal: true,
            handle(state, { body }) { state.type = body.type; } }",
    ),
    ("created", "receive: { creates: true, handle(state, body) { state.type = body.type; } }"),
    (
        "plain",
        "use: { creates: 'if-missing', handle(state, _, { now }) {
            state.day = `${now}`.slice(0, 10); state.count = (state.count ?? 0) + 1; } }",
    ),
    (
        "zoned",
        "use: { creates: 'if-missing', handle(state, _, { now }) {
            state.day = local(now, 'Europe/Berlin').date; state.count = (state.count ?? 0) + 1; } }",
    ),
];

fn post(path: &str, header: &str, body: &str) -> String {
    format!(
        "POST /v1/{path} HTTP/1.1\r\nhost: quokka\r\ncontent-type: application/json\r\n{header}\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// About 1 KB, like a small event of a payment provider.
fn event(id: &str) -> String {
    let fields = (0..32).map(|at| (format!("field_{at:02}"), json!(format!("a value {at:08}"))));
    let object: serde_json::Map<_, _> = fields.collect();
    json!({"id": id, "type": "payment.succeeded", "data": {"object": object}}).to_string()
}

fn webhook(id: &str) -> String {
    let (body, time) = (event(id), jiff::Timestamp::now().as_second());
    let key = hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes());
    let signature = HEXLOWER.encode(hmac::sign(&key, format!("{time}.{body}").as_bytes()).as_ref());
    post("hooks/pay", &format!("stripe-signature: t={time},v1={signature}"), &body)
}

fn command(path: &str, id: &str, body: &str) -> String {
    post(&format!("entities/{path}"), &format!("idempotency-key: {id}"), body)
}

async fn send_each(address: &str, requests: &[String]) {
    let (mut stream, mut buffer) = (TcpStream::connect(address).await.unwrap(), Vec::new());
    for request in requests {
        stream.write_all(request.as_bytes()).await.unwrap();
        buffer.clear();
        // A response has no body, or a JSON object.
        while !buffer.ends_with(b"}") && !is_empty_response(&buffer) {
            assert!(stream.read_buf(&mut buffer).await.unwrap() > 0);
        }
        assert!(buffer.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&buffer));
    }
}

fn is_empty_response(bytes: &[u8]) -> bool {
    bytes.ends_with(b"\r\n\r\n") && memchr::memmem::find(bytes, b"content-length: 0\r").is_some()
}

async fn rate(address: &str, prefix: &str, request: &dyn Fn(&str) -> String) -> f64 {
    let requests: Vec<String> =
        (0..REQUESTS).map(|at| request(&format!("{prefix}_{at}"))).collect();
    let began = Instant::now();
    join_all(requests.chunks(REQUESTS / CONNECTIONS).map(|some| send_each(address, some))).await;
    REQUESTS as f64 / began.elapsed().as_secs_f64()
}

async fn compare(address: &str, name: &str, cases: [&dyn Fn(&str) -> String; 2]) {
    let mut columns = [Vec::new(), Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        let (prefix, mut rates) = (format!("evt_{round}"), [0.0; 2]);
        for case in [round % 2, 1 - round % 2] {
            rates[case] = rate(address, &prefix, cases[case]).await;
        }
        for (column, value) in columns.iter_mut().zip([rates[0], rates[1], rates[1] / rates[0]]) {
            column.push(value);
        }
    }
    let [plain, measured, ratio] = columns.map(|mut column| {
        column.sort_by(f64::total_cmp);
        column[ROUNDS / 2]
    });
    println!("| {name} | {measured:.0}/s | {plain:.0}/s | {ratio:.2} |");
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let directory = tempfile::tempdir().unwrap();
    for (name, command) in MODULES {
        let import = if name == "zoned" { "import { local } from 'quokka:time';" } else { "" };
        let source = format!(
            "{import} export const id = {{ maxLength: 64 }};
            export const commands = {{ {command} }};"
        );
        std::fs::write(directory.path().join(format!("{name}.js")), source).unwrap();
    }
    let settings = directory.path().join("quokka.toml");
    let hook = format!("verify = 'stripe'\nsecret = '{SECRET}'\nrun = 'notice.receive'");
    std::fs::write(&settings, format!("[hooks.pay]\n{hook}")).unwrap();
    let (settings, entities) = (settings.to_str().unwrap(), directory.path().to_str().unwrap());
    for url in std::env::args().skip(1).filter(|argument| !argument.starts_with("--")) {
        let server = Server::start(&url, &["--config", settings, "--entities", entities]);
        println!("\n| measurement | rate | plain commands | ratio |\n|---|---|---|---|");
        let created = |id: &str| command(&format!("created/{id}/receive"), id, &event(id));
        compare(&server.address, "webhooks", [&created, &webhook]).await;
        let [plain, zoned] = ["plain", "zoned"]
            .map(|name| move |id: &str| command(&format!("{name}/hot/use"), id, "{}"));
        compare(&server.address, "`quokka:time` on one entity", [&plain, &zoned]).await;
    }
}
