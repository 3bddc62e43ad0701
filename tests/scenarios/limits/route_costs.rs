//! Every route with its most expensive permitted request. The server runs under a memory cap and
//! with one async worker, while another client measures how long it has to wait.

use crate::archive::with_archive;
use crate::store::until;
use crate::support::quokka::{Server, Setup, client, get, post};
use crate::support::test_db::TestDb;
use data_encoding::HEXLOWER;
use ring::hmac;
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const ADDRESS_SPACE_MAX: u64 = 4 << 30;
const GROWTH_MAX: u64 = 64 << 20;
/// The most CPU time that the server may use while another request waits, in ticks of 10 ms. Unlike
/// elapsed time, that does not grow on a busy machine.
const WAIT_TICKS_MAX: u64 = 100;
/// The size of a large body or document, which is just below `limits.body_max`.
const BYTES: usize = 1_040_000;
/// The number of large documents. They fill the largest page.
const DOCUMENTS: usize = 18;
/// The nesting depth of the deep documents.
const DEPTH: usize = 96;
const SECRET: &str = "whsec_of_the_route_test";

const DOC: &str = r#"
export const id = { maxLength: 64 };
export const query = { columns: { name: "string" }, indexes: [["name"]] };
const command = (handle, more) => ({ creates: "if-missing", handle, ...more });
export const commands = {
  fill: command((state, bytes) => void (state.text = "x".repeat(bytes))),
  put: command((state, request) => void Object.assign(state, request)),
  touch: command((state) => void (state.touched = (state.touched ?? 0) + 1)),
  take: command(() => null),
  receive: command(() => null, { internal: true }),
  respond: command((state, bytes) => "x".repeat(bytes)),
  plan: command((state, count, context) => {
    for (let n = 0; n < count; n++) {
      context.schedule(`t${n}`, { run: "take", in: 1e9, request: "x".repeat(30_000) });
    }
  }),
};"#;

const VIEW: &str = r#"
export default {
  from: ["doc"],
  columns: { text: "string" },
  map({ entity_id, state, command }) {
    if (command === "plan") throw new Error("x".repeat(100_000));
    return state.text ? { key: entity_id, set: { text: state.text } } : null;
  },
};"#;

/// A request to the route of this name, and the status that it must get.
struct Case {
    route: &'static str,
    /// The method and the path.
    line: String,
    status: u16,
    body: String,
    headers: Vec<(&'static str, String)>,
    /// How many events are read, if the response is a stream that does not end.
    events: Option<usize>,
}

fn case(route: &'static str, line: impl Into<String>, status: u16) -> Case {
    Case {
        route,
        line: line.into(),
        status,
        body: String::new(),
        headers: Vec::new(),
        events: None,
    }
}

impl Case {
    fn header(mut self, name: &'static str, value: &str) -> Case {
        self.headers.push((name, value.to_owned()));
        self
    }

    fn body(self, media_type: &str, body: impl ToString) -> Case {
        Case { body: body.to_string(), ..self.header("content-type", media_type) }
    }

    fn json(self, body: impl ToString) -> Case {
        self.body("application/json", body)
    }

    fn events(self, count: usize) -> Case {
        Case { events: Some(count), ..self.header("accept", "text/event-stream") }
    }

    /// Returns the status, and the start of the response.
    async fn send(&self, base: &str) -> (u16, String) {
        let (method, path) = self.line.split_once(' ').unwrap();
        let request = client().request(method.parse().unwrap(), format!("{base}{path}"));
        let request =
            self.headers.iter().fold(request, |it, (name, value)| it.header(*name, value));
        let request = request.body(self.body.clone()).timeout(Duration::from_secs(300));
        let mut response = request.send().await.unwrap();
        let (mut start, mut events, mut is_line_start) = (String::new(), 0, true);
        while self.events.is_none_or(|count| events < count)
            && let Some(chunk) = response.chunk().await.unwrap()
        {
            let text = String::from_utf8_lossy(&chunk);
            if start.is_empty() {
                start = format!("{text:.300}");
            }
            // Each event has one line that starts with `data`.
            for line in text.split_inclusive('\n') {
                events += usize::from(is_line_start && line.starts_with('d'));
                is_line_start = line.ends_with('\n');
            }
        }
        (response.status().as_u16(), start)
    }
}

fn command(id: &str, name: &str, request: Value) -> Value {
    json!({ "entity_type": "doc", "entity_id": id, "command": name, "request": request })
}

/// An object whose many keys have to be sorted.
fn unsorted() -> String {
    let fields = (0..BYTES / 12).rev().map(|number| format!("\"k{number:06}\":0"));
    format!("{{{}}}", Vec::from_iter(fields).join(","))
}

fn reads() -> Vec<Case> {
    let joined = |parts: &dyn Fn(usize) -> String, count: usize, separator: &str| {
        Vec::from_iter((0..count).map(parts)).join(separator)
    };
    let nested = |depth: usize| format!("{}a", "a.".repeat(depth));
    let deepest = joined(&|n| format!("{}.f{n}[is]=null", nested(DEPTH - 2)), 32, "&");
    let enclosing = joined(&|n| format!("{}[not]=null", nested(n)), 32, "&");
    let query = |query: &str| case("ListEntities", format!("GET /v1/entities/doc?{query}"), 200);
    let find = |mut body: Value, status| {
        body["type"] = "doc".into();
        case("Find", "POST /v1/find", status).json(body)
    };
    let watch = |path: &dyn Fn(usize) -> String| {
        let paths = Vec::from_iter((0..100).map(path));
        case("Watch", "POST /v1/watch", 200).json(json!({ "paths": paths })).events(100)
    };
    let ids = Vec::from_iter((0..1000).map(|n| format!("doc/large{}", n % DOCUMENTS)));
    let long = "x".repeat(15_000);
    vec![
        query("include=state&limit=1000"),
        query("order=key&limit=1000"),
        query("order=text&limit=1000"),
        query(&format!("count&{deepest}")),
        query(&format!("count&{enclosing}")),
        query(&format!("key[prefix]=deep&order={}", joined(&nested, 8, ","))),
        query(&format!("key=deep0&by={}", joined(&nested, 4, ","))),
        query("order=key").header("accept", "text/csv"),
        query("order=key&limit=1000").events(1),
        find(json!({"where": {"$or": vec![json!({}); 300_000]}}), 400),
        find(json!({"where": {"name": {"$in": vec![0; 500_000]}}}), 400),
        find(json!({"where": {"$or": vec![json!({"text": {"$gt": "x".repeat(2000)}}); 490]}}), 200),
        find(json!({"fields": Vec::from_iter((0..32).map(nested)), "limit": 1000}), 200),
        case("ReadEntity", "GET /v1/entities/doc/large0?version=9", 200),
        case("EntityEvents", "GET /v1/entities/doc/large0/events?limit=1000&include=state", 200),
        case("BundleEvents", "GET /v1/entities/doc/large0/events/2/bundle", 200),
        case("CommandResult", "GET /v1/entities/doc/small/commands/respond", 200),
        case("EntityTasks", "GET /v1/entities/doc/small/tasks?limit=1000", 200),
        case("MethodNotAllowed", format!("GET /v1/entities/doc/small/{long}"), 405),
        case("ReadEntities", "POST /v1/reads", 200).json(json!({ "entities": ids })),
        case("Feed", "GET /v1/feed?limit=1000&rejected=true", 200),
        case("Feed", "GET /v1/feed?limit=1000&order=desc", 200),
        case("Feed", "POST /v1/feed", 200).body(
            "application/x-www-form-urlencoded",
            format!("types=doc{}", ",doc".repeat(200_000)),
        ),
        // Eight pages of 13 MB already exceed the limit, and more would only take longer.
        watch(&|n| match n {
            0..8 => format!("/v1/entities/doc?order=key&limit=13&key[gt]=a{n}"),
            _ => format!("/v1/entities/doc/none{n}"),
        }),
        watch(&|n| format!("/v1/entities/doc?name[in]={n}{}", ",".repeat(9990))),
        watch(&|n| format!("/v1/entities/doc/large{}", n % DOCUMENTS)),
        case("QueryView", "GET /v1/views/texts?limit=1000&min=$any", 200),
        case("QueryView", "GET /v1/views/texts?min=$any", 200).header("accept", "text/csv"),
        case("ViewRow", "GET /v1/views/texts/large0?min=$any", 200),
        case("ListViews", "GET /v1/views", 200),
        case("DeadLetters", "GET /v1/admin/views/texts/dead-letters", 200),
        case("ListTasks", "GET /v1/tasks?limit=1000", 200),
        case("ListJobs", "GET /v1/admin/jobs", 200),
        case("ListFailures", "GET /v1/admin/failures", 200),
        case("Statistics", "GET /v1/admin/statistics", 200),
        case("ListDeliveries", "GET /v1/admin/deliveries", 200),
        case("ClusterStatus", "GET /v1/cluster", 200),
        case("ListReleases", "GET /v1/admin/releases?limit=1000", 200),
        case("MigrationStatus", "GET /v1/admin/reshape", 200),
        case("Index", "GET /", 200),
        case("OpenApi", "GET /v1/openapi.json", 200),
        case("Schemas", "GET /v1/schemas", 200),
        case("ProblemPage", format!("GET /problems/{long}"), 404),
        case("Console", "GET /console", 200),
        case("ConsoleFile", format!("GET /console/{long}"), 404),
        case("Live", "GET /health/live", 200),
        case("Ready", "GET /health/ready", 200),
        case("Metrics", "GET /metrics", 200),
    ]
}

fn writes() -> Vec<Case> {
    let (object, event) = (unsorted(), format!(r#"{{"id":"evt_1","data":{}}}"#, unsorted()));
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let key = hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes());
    let signature = HEXLOWER.encode(hmac::sign(&key, format!("{now}.{event}").as_bytes()).as_ref());
    let line = command("small", "take", Value::Null).to_string().replace("null", &object) + "\n";
    let commands = (0..1000).map(|n| command(&format!("b{n}"), "take", "x".repeat(900).into()));
    let source = format!("{DOC}\n// {}", "x".repeat(8_000_000));
    let upload =
        json!({"entities": {"doc.js": source}, "views": {"texts.js": VIEW}, "dry_run": true});
    vec![
        case("Hook", "POST /v1/hooks/pay", 200)
            .json(event)
            .header("stripe-signature", &format!("t={now},v1={signature}")),
        case("Command", "POST /v1/entities/doc/large1/take", 200).json(&object),
        case("InternalCommand", "POST /v1/admin/entities/doc/large1/receive", 200).json(&object),
        case("StartJob", "POST /v1/admin/jobs/all?dry_run=true", 200)
            .json(r#"{"type":"doc","run":"touch","where":{"text":{"$ne":"x"}}}"#),
        case("CreateEntity", "POST /v1/entities/doc/take", 200).json(&object),
        case("BulkCommands", "POST /v1/commands", 200).body("application/x-ndjson", line.repeat(4)),
        case("Bundle", "POST /v1/bundles", 200)
            .json(json!({ "commands": Vec::from_iter(commands) })),
        case("RunTask", "POST /v1/entities/doc/small/tasks/t0/run", 200),
        case("CancelTask", "DELETE /v1/entities/doc/small/tasks/t1", 200),
        case("ReleaseCalls", "POST /v1/admin/tasks/release", 200),
        case("RetryDeadLetters", "POST /v1/admin/views/texts/dead-letters/retry", 200),
        case("SkipDeadLetters", "POST /v1/admin/views/texts/dead-letters/skip", 200),
        case("RetryMigration", "POST /v1/admin/reshape", 200),
        case("Reload", "POST /v1/admin/handlers/reload", 200),
        case("Deploy", "POST /v1/admin/releases", 200).json(upload),
        case("EndReleases", "DELETE /v1/admin/releases?dry_run=true", 200),
        case("RunArchive", "POST /v1/admin/archive/run", 200),
        case("ArchiveStatus", "GET /v1/admin/archive", 200),
        case("ArchiveFiles", "GET /v1/admin/archive/files", 200),
        case("VerifyArchive", "POST /v1/admin/archive/verify", 200),
        case("EraseEntity", "DELETE /v1/entities/doc/large0", 200),
        case("EraseCaller", "DELETE /v1/callers/alice", 200),
        case("RebuildView", "POST /v1/admin/views/texts/rebuild", 200),
    ]
}

/// This needs a server that would not archive the events again.
fn restore() -> Vec<Case> {
    vec![case("RestoreArchive", "POST /v1/admin/archive/restore", 200)]
}

/// Routes that a client of this server cannot use: it is no node, the clock is real, there is no
/// delivery, and the view is declared.
fn refusals() -> Vec<Case> {
    let object = unsorted();
    let refused = |route, path: &str, status| {
        case(route, format!("POST {path}"), status).json(&object[..1000])
    };
    vec![
        refused("Heartbeat", "/v1/cluster/heartbeat", 403),
        refused("NodeView", "/v1/cluster/view", 403),
        refused("NodeChanges", "/v1/cluster/changes", 403),
        refused("NodeArchive", "/v1/cluster/archive", 403),
        refused("NodeCode", "/v1/cluster/code", 403),
        refused("NodeFailures", "/v1/cluster/failures", 403),
        refused("NodeStatistics", "/v1/cluster/statistics", 403),
        refused("NodeImpact", "/v1/cluster/impact", 403),
        case("ReadJob", "GET /v1/admin/jobs/none", 404),
        case("CancelJob", "DELETE /v1/admin/jobs/none", 404),
        refused("NodeGather", "/v1/cluster/gather", 403),
        refused("Link", "/v1/cluster/link", 403),
        refused("MoveClock", "/v1/admin/clock", 404),
        case("ReadClock", "GET /v1/admin/clock", 404),
        case("ResetDelivery", "POST /v1/admin/deliveries/all/reset?since=beginning", 404),
        case("DropDelivery", "DELETE /v1/admin/deliveries/none", 404),
        case("DropView", "DELETE /v1/admin/views/texts", 409),
    ]
}

fn setup(db: &TestDb, directory: &Path) -> Setup {
    for (name, file, text) in [("entities", "doc.js", DOC), ("views", "texts.js", VIEW)] {
        std::fs::create_dir(directory.join(name)).unwrap();
        std::fs::write(directory.join(name).join(file), text).unwrap();
    }
    with_archive(db.setup(), &directory.join("archive"))
        .entities(&directory.join("entities"))
        .set("views.path", directory.join("views").to_str().unwrap())
        .set("hooks.pay", &format!("{{verify='stripe',secret='{SECRET}',run='doc.receive'}}"))
        .set("handlers.deploy", "true")
        .set("console.enabled", "true")
        .set("handlers.time_limit", "20s")
        .set("storage.shards", "4")
        .set("storage.statement_timeout", "2m")
        .set("commands.timeout", "2m")
        .set("commands.bundle_timeout", "2m")
        // Caches have limits of their own.
        .set("commands.cache_max", "4 MiB")
        .set("feed.memory_max", "1 MiB")
        .env("TOKIO_WORKER_THREADS", "1")
}

async fn fill(server: &Server) {
    let run = async |path: String, command_id: &str, request: &str| {
        let reply = post(&client(), &server.base, &path, command_id, request).await.unwrap();
        assert_eq!(reply.status, 200, "{path}: {:.300}", reply.body);
    };
    let zeros = "0,".repeat(BYTES / 2 - 1000);
    let deep = format!("{}[{zeros}0]{}", r#"{"a":"#.repeat(DEPTH), "}".repeat(DEPTH));
    run("doc/deep0/put".into(), "", &deep).await;
    for number in 0..DOCUMENTS {
        run(format!("doc/large{number}/fill"), "", &BYTES.to_string()).await;
    }
    run("doc/small/respond".into(), "respond", "4000000").await;
    run("doc/small/plan".into(), "", "100").await;
    let touches = vec![command("large0", "touch", Value::Null); 9];
    let bundle = case("", "POST /v1/bundles", 200).json(json!({ "commands": touches }));
    assert_eq!(bundle.send(&server.base).await.0, 200);
}

/// Otherwise, the memory of an update or a rebuild would be charged to the next request.
async fn wait_for_views(server: &Server) {
    until("the views have caught up", async || {
        let status = get(&client(), &server.base, "/v1/views").await.unwrap().json();
        let views = status["views"].as_array().unwrap();
        let is_idle = |view: &Value| view["lag_events"] == 0 && view["status"] == "running";
        views.len() == 2 && views.iter().all(is_idle)
    })
    .await;
}

fn cpu_ticks(pid: u32) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let times = stat.rsplit_once(") ").unwrap().1.split(' ').skip(11).take(2);
    times.map(|ticks| ticks.parse::<u64>().unwrap()).sum()
}

/// Sends small requests until `done` is closed. Returns the server's CPU time during the slowest.
fn longest_wait(pid: u32, port: u16, done: &Receiver<()>) -> u64 {
    let mut longest = 0;
    while done.recv_timeout(Duration::from_millis(10)) == Err(RecvTimeoutError::Timeout) {
        let before = cpu_ticks(pid);
        let mut stream = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
        let request = "GET /health/live HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        longest = longest.max(cpu_ticks(pid) - before);
    }
    longest
}

fn start_capped(setup: &Setup) -> Server {
    let (server, cap) = (setup.start(), Some(ADDRESS_SPACE_MAX));
    let process = Pid::from_raw(server.pid().try_into().unwrap());
    prlimit(process, Resource::As, Rlimit { current: cap, maximum: cap }).unwrap();
    server
}

/// Sends the requests one at a time, and describes those that exceed a limit or fail.
async fn measure(server: &Server, cases: Vec<Case>) -> Vec<String> {
    let (pid, port, mut faults) = (server.pid(), server.port(), Vec::new());
    for case in cases {
        wait_for_views(server).await;
        let (running, done) = channel();
        let other_client = std::thread::spawn(move || longest_wait(pid, port, &done));
        let (memory, ticks) = (server.reset_peak(), cpu_ticks(pid));
        let (status, start) = case.send(&server.base).await;
        let (grown, ticks) = (server.peak().saturating_sub(memory), cpu_ticks(pid) - ticks);
        drop(running);
        let waited = other_client.join().unwrap();
        let report = format!(
            "{} ({:.60}): {status}, {} MiB, another client waited for {waited} of {ticks} ticks",
            case.route,
            case.line,
            grown >> 20
        );
        println!("{report}");
        if status != case.status || grown >= GROWTH_MAX || waited >= WAIT_TICKS_MAX {
            faults.push(format!("{report}: {start}"));
        }
    }
    faults
}

#[test]
fn every_route_has_a_most_expensive_request() {
    let source = include_str!("../../../crates/server-http/src/routes.rs");
    let table = source.split_once("\nroutes! {").unwrap().1.split_once("\n}").unwrap().0;
    let routes = table.lines().filter_map(|line| Some(line.split_once(": [")?.0.trim()));
    let cases = [reads(), writes(), refusals(), restore()].into_iter().flatten();
    assert_eq!(BTreeSet::from_iter(cases.map(|case| case.route)), BTreeSet::from_iter(routes));
}

#[tokio::test]
async fn bounded_requests_of_every_route_neither_stall_nor_exhaust_a_node() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let setup = setup(&db, directory.path());
    let server = start_capped(&setup);
    fill(&server).await;
    let mut faults = Vec::new();
    for cases in [reads, refusals, writes] {
        faults.extend(measure(&server, cases()).await);
    }
    assert!(server.stop().success());
    let server = start_capped(&setup.set("archive.after", "100years"));
    faults.extend(measure(&server, restore()).await);
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
