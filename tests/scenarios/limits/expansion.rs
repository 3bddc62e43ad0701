//! Small requests that expand into huge values. The server runs under a memory cap. It rejects them
//! or processes them in parts, and its memory grows only a little.

use crate::support::quokka::{Reply, Server, client, get, patient_client, post, send};
use serde_json::{Map, Value, json};
use std::process::Command;

const ADDRESS_SPACE_KIB: u64 = 4_000_000;
const GROWTH_MAX: u64 = 64 << 20;

const MODULE: &str = r#"
const shared = (depth) => (depth === 0 ? ["x".repeat(1000)] : Array(2).fill(shared(depth - 1)));
const command = (handle, more) => ({ creates: "if-missing", handle, ...more });
const strings = { additionalProperties: { items: { type: "string" } } };
export const commands = {
  take: command(() => null),
  write: command((state, bytes) => "x".repeat(bytes)),
  read: command((state, bytes) => "x".repeat(bytes), { reads: true }),
  zeros: command((state, count) => Array(count).fill(0), { reads: true }),
  refuse: command((state, bytes) => { throw reject("no", "x".repeat(bytes)); }, { reads: true }),
  respond: command(() => shared(40)),
  schedule: command((state, _, context) => context.schedule("take", { in: 1e6, request: shared(40) })),
  checked: command(() => null, { request: strings }),
  nest: command((state) => void (state["k".repeat(100_000)] = Array(20_000).fill(0))),
  touch: command((state) => void Object.values(state)[0].fill(1, 0, 1000)),
  book: command((state, bytes) => void (state.bytes = bytes)),
};"#;

/// Each event sets the same row, so the view stays small however large the changes are.
const VIEW: &str = r#"
export default {
  from: ["doc"],
  columns: { text: "string", version: "integer" },
  map: ({ state, version }) => state.bytes === undefined ? null : [
    { key: "row", set: { text: "x".repeat(state.bytes), version } },
    { key: "row", set: { text: "" } },
  ],
};"#;

struct Capped {
    server: Server,
    _directory: tempfile::TempDir,
}

impl Capped {
    fn start() -> Capped {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in [("entities", MODULE), ("views", VIEW)] {
            std::fs::create_dir(directory.path().join(name)).unwrap();
            std::fs::write(directory.path().join(name).join("doc.js"), text).unwrap();
        }
        let mut command = Command::new("sh");
        let script = format!("ulimit -c 0 && ulimit -v {ADDRESS_SPACE_KIB} && exec \"$0\" \"$@\"");
        command.args(["-c", &script, env!("CARGO_BIN_EXE_quokka"), "serve"]);
        command.args(["--listen", "127.0.0.1:0", "--storage", "sqlite:quokka.db"]);
        command.args(["--entities", "entities", "--views", "views"]).current_dir(directory.path());
        command.envs([
            ("QUOKKA_HANDLERS__TIME_LIMIT", "20s"),
            ("QUOKKA_HANDLERS__PROCESSES", "2"),
            ("QUOKKA_COMMANDS__CACHE_MAX", "4 MiB"),
            ("QUOKKA_COMMANDS__TIMEOUT", "1m"),
            ("QUOKKA_COMMANDS__BUNDLE_TIMEOUT", "1m"),
            ("QUOKKA_FEED__MEMORY_MAX", "1 MiB"),
            // Each thread reserves address space, so the cap must not depend on the cores.
            ("TOKIO_WORKER_THREADS", "2"),
            ("MALLOC_ARENA_MAX", "2"),
        ]);
        Capped { server: Server::run(command).unwrap(), _directory: directory }
    }

    async fn command(&self, name: &str, command_id: &str, request: Value) -> Reply {
        let path = format!("doc/a/{name}");
        post(&client(), &self.server.base, &path, command_id, &request.to_string()).await.unwrap()
    }

    async fn bundle(&self, commands: &[Value]) -> Reply {
        let request = client().post(format!("{}/v1/bundles", self.server.base));
        let request = request.header("content-type", "application/json");
        send(request.body(json!({ "commands": commands }).to_string())).await.unwrap()
    }

    /// Checks a response's status and code, and the server's memory growth during the request.
    async fn expect(&self, expected: &str, request: impl Future<Output = Reply>) -> Reply {
        let before = self.server.reset_peak();
        let reply = request.await;
        assert_eq!(reply.summary(), expected, "{:.500}", reply.body);
        let grown = self.server.peak().saturating_sub(before);
        assert!(grown < GROWTH_MAX, "{expected}: {grown} bytes more");
        reply
    }
}

fn line(command: &str, request: Value) -> Value {
    json!({ "entity_type": "doc", "entity_id": "a", "command": command, "request": request })
}

/// A command whose request has `count` copies of a part of the first response.
fn copies(count: usize, pointer: &str) -> Value {
    let from: Map<_, _> = (0..count).map(|at| (format!("/{at}"), json!([0, pointer]))).collect();
    let mut command = line("take", Value::Null);
    command["from"] = from.into();
    command
}

#[tokio::test]
async fn bounded_references_of_a_bundle() {
    let node = Capped::start();
    let bundle = |counts: &[usize]| -> Vec<Value> {
        let takers = counts.iter().map(|count| copies(*count, ""));
        [line("read", json!(200_000))].into_iter().chain(takers).collect()
    };
    for counts in [&[30_000][..], &[25], &[10; 900]] {
        node.expect("413 request-too-large", node.bundle(&bundle(counts))).await;
    }
    node.expect("200", node.bundle(&bundle(&[15, 15]))).await;
    // Bundles that run together do not use up each other's budget.
    let (large, small) = (bundle(&[15, 15, 15]), bundle(&[1]));
    let together = [&large, &small, &large, &small].map(|commands| node.bundle(commands));
    let replies = futures_util::future::join_all(together).await;
    assert_eq!(replies.iter().map(|it| it.status).collect::<Vec<_>>(), [413, 200, 413, 200]);
    // One scan of the array for each reference would take hours.
    let zeros = || line("zeros", json!(300_000));
    node.expect("200", node.bundle(&[zeros(), copies(20_000, "/299999")])).await;
    for pointer in ["/4000000000", &"/0".repeat(100_000)] {
        node.expect("422 bundle-rejected", node.bundle(&[zeros(), copies(1, pointer)])).await;
    }
    // Each of these insertions shifts the whole array.
    let mut insertions = copies(1000, "");
    insertions["request"] = vec![0; 200_000].into();
    node.expect("422 bundle-rejected", node.bundle(&[line("take", Value::Null), insertions])).await;
    let reads = vec![line("read", json!(1_000_000)); 1000];
    node.expect("413 request-too-large", node.bundle(&reads)).await;
}

#[tokio::test]
async fn bounded_bundles_that_reuse_command_ids() {
    let node = Capped::start();
    let with_id = |mut command: Value, id: usize| {
        command["command_id"] = format!("k{id}").into();
        command
    };
    let writes: Vec<Value> =
        (0..80).map(|id| with_id(line("write", json!(1_000_000)), id)).collect();
    for id in 0..writes.len() {
        assert_eq!(node.command("write", &format!("k{id}"), json!(1_000_000)).await.status, 200);
    }
    let refused = node.expect("422 bundle-rejected", node.bundle(&writes)).await;
    assert_eq!(refused.json()["problem"]["code"], "command-id-reused");
    // The references are filled in order to compare the request with the recorded one.
    let other = [writes[0].clone(), with_id(copies(30_000, ""), 1)];
    let reused = node.expect("422 bundle-rejected", node.bundle(&other)).await.json();
    assert_eq!(reused["index"], 1);
    assert_eq!(reused["problem"]["code"], "command-id-reused");
}

#[tokio::test]
async fn bounded_retries_of_commands_with_large_responses() {
    let node = Capped::start();
    let lines = |prefix: &str, count: usize| -> String {
        let with_id = |id: usize| {
            let mut command = line("write", json!(1));
            command["command_id"] = format!("{prefix}{id}").into();
            format!("{command}\n")
        };
        (0..count).map(with_id).collect()
    };
    let stream = async |lines: String| {
        let request = patient_client().post(format!("{}/v1/commands", node.server.base));
        send(request.header("content-type", "application/x-ndjson").body(lines)).await.unwrap()
    };
    for id in 0..200 {
        assert_eq!(node.command("write", &format!("k{id}"), json!(1_000_000)).await.status, 200);
    }
    // Right after single commands, a stream starts with a small window. Only in the second one do
    // all the retries share a batch; their new responses would be tiny.
    for body in [lines("k", 200), lines("new", 2000) + &lines("k", 200)] {
        let replayed = node.expect("200", stream(body)).await.body;
        assert_eq!(replayed.lines().filter(|line| line.len() > 1_000_000).count(), 200);
    }

    // Without a length, nothing is buffered on disk. This client reads once all lines have run.
    let original = lines("k", 50).replace(r#""request":1"#, r#""request":1000000"#);
    let body = original + &lines("k", 50) + &lines("last", 1);
    let read_late = async {
        let chunks = futures_util::stream::iter([Ok::<_, std::io::Error>(body)]);
        let request = patient_client().post(format!("{}/v1/commands", node.server.base));
        let request = request.header("content-type", "application/x-ndjson");
        let unread = request.body(reqwest::Body::wrap_stream(chunks)).send().await.unwrap();
        let entity =
            async || get(&client(), &node.server.base, "/v1/entities/doc/a").await.unwrap();
        while entity().await.json()["version"] != 2201 {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        let text = unread.text().await.unwrap();
        let large = text.lines().filter(|line| line.len() > 1_000_000);
        let statuses =
            large.map(|line| serde_json::from_str::<Value>(line).unwrap()["status"].take());
        assert_eq!(Vec::from_iter(statuses), [[200; 50], [422; 50]].concat());
        entity().await
    };
    node.expect("200", read_late).await;
}

#[tokio::test]
async fn bounded_results_of_handlers() {
    let node = Capped::start();
    for (name, request, expected) in [
        ("read", json!(30_000_000), "500 response-invalid"),
        ("refuse", json!(20_000_000), "500 response-invalid"),
        ("respond", Value::Null, "500 response-invalid"),
        ("schedule", Value::Null, "500 handler-failed"),
        ("checked", json!({ "k".repeat(500_000): vec![0; 20_000] }), "400 invalid-request"),
        ("nest", Value::Null, "200"),
        // As a patch, this repeats the long key for each changed element.
        ("touch", Value::Null, "200"),
    ] {
        node.expect(expected, node.command(name, "", request)).await;
    }
}

#[tokio::test]
async fn bounded_changes_of_a_view() {
    let node = Capped::start();
    let (base, events) = (&node.server.base, 100);
    let followed = async {
        let booked = node.bundle(&vec![line("book", json!(1_000_000)); events]).await.json();
        let path = format!("/v1/views/doc/row?wait=20s&min={}", booked["token"].as_str().unwrap());
        let mut reply = get(&client(), base, &path).await.unwrap();
        for _ in 0..10 {
            if reply.summary() == "504 view-behind" {
                reply = get(&client(), base, &path).await.unwrap();
            }
        }
        reply
    };
    assert_eq!(node.expect("200", followed).await.json()["document"]["version"], events);
}
