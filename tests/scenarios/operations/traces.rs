//! Traces as a collector receives them. A server flushes its spans at shutdown, so after that the
//! collector has all of them.

use crate::support::cluster::Nodes;
use crate::support::collector::{Collector, Span};
use crate::support::front::Front;
use crate::support::quokka::{Reply, Server, Setup, client, get, post, send};
use crate::support::server::Engine;
use crate::support::test_db::TestDb;
use axum::http::StatusCode;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;

/// The client's span id.
const CALLER: &str = "b7ad6b7169203331";
const COMMAND: &str = "POST /v1/entities/{type}/{id}/{command}";

fn trace(number: u32) -> String {
    format!("{number:032x}")
}

/// Sends a request as part of the sampled trace with this number.
async fn traced(number: u32, request: reqwest::RequestBuilder) -> Reply {
    send(request.header("traceparent", format!("00-{}-{CALLER}-01", trace(number)))).await.unwrap()
}

fn command(base: &str, path: &str, command_id: &str, amount: u32) -> reqwest::RequestBuilder {
    let request = client().post(format!("{base}/v1/entities/{path}"));
    request.header("idempotency-key", command_id).json(&json!({ "amount": amount }))
}

fn line(entity_id: &str, command: &str, command_id: &str, amount: u32) -> Value {
    json!({ "entity_type": "account", "entity_id": entity_id, "command": command,
        "command_id": command_id, "request": { "amount": amount } })
}

fn bundle(base: &str, commands: &[Value]) -> reqwest::RequestBuilder {
    client().post(format!("{base}/v1/bundles")).json(&json!({ "commands": commands }))
}

/// A bulk request with `count` deposits to one account.
fn deposits(base: &str, prefix: &str, count: usize) -> reqwest::RequestBuilder {
    let line = |number| format!("{}\n", line("many", "deposit", &format!("{prefix}{number}"), 1));
    let request = client().post(format!("{base}/v1/commands"));
    request
        .header("content-type", "application/x-ndjson")
        .body((0..count).map(line).collect::<String>())
}

async fn begin() -> (TestDb, Collector, Setup) {
    let (db, collector) = (TestDb::sqlite().unwrap(), Collector::start().await);
    let setup = db.setup().set("traces.url", &collector.url);
    (db, collector, setup)
}

/// Stops a server and returns its log.
async fn stop(server: Server) -> String {
    server.signal(Signal::TERM);
    let (status, log) = server.ended().await;
    assert!(status.success(), "{log}");
    log
}

fn below<'s>(spans: &'s [Span], trace: &str, parent: &str) -> Vec<&'s Span> {
    spans.iter().filter(|span| span.trace == trace && span.parent == parent).collect()
}

/// Formats a span's descendants as `name:outcome(children)`, and asserts that they nest in time.
fn tree(spans: &[Span], trace: &str, parent: &str) -> String {
    let shown = below(spans, trace, parent).into_iter().map(|span| {
        for child in below(spans, trace, &span.id) {
            assert!(span.began <= child.began && child.ended <= span.ended, "{span:?} {child:?}");
        }
        let keys = ["http.response.status_code", "quokka.outcome", "quokka.commit.result"];
        let outcome = keys.map(|key| span.get(key)).concat();
        let outcome = if outcome.is_empty() { outcome } else { format!(":{outcome}") };
        let children = tree(spans, trace, &span.id);
        let children = if children.is_empty() { children } else { format!("({children})") };
        format!("{}{outcome}{}{children}", span.name, if span.is_error { "!" } else { "" })
    });
    shown.collect::<Vec<_>>().join(" ")
}

fn named<'s>(spans: &'s [Span], number: u32, name: &str) -> &'s Span {
    let found = spans.iter().find(|span| span.trace == trace(number) && span.name == name);
    found.unwrap_or_else(|| panic!("no {name} in trace {number}: {spans:#?}"))
}

fn was_sent(collector: &Collector, text: &str) -> bool {
    collector.requests().iter().any(|(_, body)| String::from_utf8_lossy(body).contains(text))
}

async fn metric(server: &Server, name: &str) -> u64 {
    let text = get(&client(), &server.base, "/metrics").await.unwrap().body;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    value.unwrap_or_else(|| panic!("no {name} in {text}"))
}

async fn until_counted(server: &Server, name: &str) {
    let counted = async {
        while metric(server, name).await == 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), counted).await.expect(name);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_is_traced_from_its_caller_through_queue_handlers_and_commit() {
    let (_db, collector, setup) = begin().await;
    let directory = tempfile::tempdir().unwrap();
    let account = include_str!("../../../examples/bank/entities/account.js");
    let broken = "export const commands = {
        go: { creates: true, handle() { throw new Error('classified'); } } };";
    std::fs::write(directory.path().join("account.js"), account).unwrap();
    std::fs::write(directory.path().join("broken.js"), broken).unwrap();
    let server = setup.entities(directory.path()).set("cluster.node", "first").start();
    let cases = [
        (
            "account/alice/deposit",
            "key-1",
            "200(account.deposit:accepted(queue load handlers commit:committed))",
        ),
        ("account/alice/deposit", "key-1", "200(account.deposit:replayed(queue))"),
        (
            "account/alice/deposit",
            "key-2",
            "200(account.deposit:accepted(queue handlers commit:committed))",
        ),
        (
            "account/alice/charge",
            "key-3",
            "422(account.charge:rejected(queue handlers commit:committed))",
        ),
        ("account/alice/classified", "key-4", "404(account.(unknown):refused(queue handlers))"),
        ("broken/alice/go", "key-5", "500!(broken.go:handler_failed!(queue load handlers))"),
        ("classified/alice/go", "key-6", "404"),
    ];
    for (number, (path, command_id, _)) in (1..).zip(cases) {
        let amount = if path.ends_with("charge") { 1000 } else { 10 };
        traced(number, command(&server.base, path, command_id, amount)).await;
    }
    let read = traced(20, client().get(format!("{}/v1/entities/account/alice", server.base))).await;
    stop(server).await;

    let spans = collector.spans();
    for (number, (path, _, expected)) in (1..).zip(cases) {
        assert_eq!(tree(&spans, &trace(number), CALLER), format!("{COMMAND}:{expected}"), "{path}");
    }
    assert_eq!(tree(&spans, &trace(20), CALLER), "GET /v1/entities/{type}/{id}:200");
    let request = named(&spans, 20, "GET /v1/entities/{type}/{id}");
    assert!(request.is_server);
    for (key, value) in [
        ("http.request.method", "GET"),
        ("http.route", "/v1/entities/{type}/{id}"),
        ("url.scheme", "http"),
        ("quokka.request.id", read.header("request-id").unwrap()),
        ("service.name", "quokka"),
        ("service.instance.id", "first"),
    ] {
        assert_eq!(request.get(key), value, "{key}");
    }
    let deposit = named(&spans, 1, "account.deposit");
    let keys = ["quokka.entity.type", "quokka.command.name", "quokka.runs"];
    assert_eq!(keys.map(|key| deposit.get(key)), ["account", "deposit", "1"]);
    assert_eq!(named(&spans, 1, "commit").get("quokka.batch.size"), "1");
    for pair in below(&spans, &trace(1), &deposit.id).windows(2) {
        assert!(pair[0].ended <= pair[1].began, "{pair:?}");
    }
    for private in ["alice", "key-", "amount", "balance", "classified"] {
        assert!(!was_sent(&collector, private), "{private}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sampling_follows_the_caller_or_else_the_ratio() {
    for (ratio, roots) in [("0", 0), ("1", 2)] {
        let (_db, collector, setup) = begin().await;
        let server = setup.set("traces.ratio", ratio).start();
        let deposit = |id| command(&server.base, "account/a/deposit", id, 1);
        traced(1, deposit("sampled")).await;
        let unsampled = format!("00-{}-{CALLER}-00", trace(2));
        send(deposit("unsampled").header("traceparent", unsampled)).await.unwrap();
        send(deposit("none")).await.unwrap();
        send(deposit("broken").header("traceparent", "00-what-ever-01")).await.unwrap();
        for path in ["/health/live", "/health/ready", "/metrics"] {
            get(&client(), &server.base, path).await.unwrap();
        }
        stop(server).await;
        let spans = collector.spans();
        assert_eq!(named(&spans, 1, COMMAND).parent, CALLER);
        assert!(spans.iter().all(|span| span.trace != trace(2)));
        let begun: Vec<&Span> = spans.iter().filter(|span| span.parent.is_empty()).collect();
        assert_eq!(begun.len(), roots, "{begun:#?}");
        for root in begun {
            let steps = "account.deposit:accepted(queue handlers commit:committed)";
            assert_eq!(tree(&spans, &root.trace, ""), format!("{COMMAND}:200({steps})"));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bundles_and_the_first_lines_of_bulk_requests_are_traced() {
    let (_db, collector, setup) = begin().await;
    let server = setup.start();
    let base = &server.base;
    let both = [line("a", "deposit", "1", 5), line("b", "deposit", "1", 5)];
    traced(1, bundle(base, &both)).await;
    traced(2, bundle(base, &both)).await;
    traced(3, bundle(base, &[line("a", "deposit", "2", 9), line("b", "charge", "2", 9)])).await;
    assert_eq!(traced(4, deposits(base, "line-", 150)).await.body.lines().count(), 150);
    stop(server).await;

    let spans = collector.spans();
    let accepted = "POST /v1/bundles:200(bundle:accepted(queue load handlers commit:committed))";
    assert_eq!(tree(&spans, &trace(1), CALLER), accepted);
    assert_eq!(named(&spans, 1, "commit").get("quokka.batch.size"), "2");
    assert_eq!(named(&spans, 2, "bundle").get("quokka.outcome"), "replayed");
    let keys = ["outcome", "bundle.size", "bundle.commands", "bundle.refused_index"];
    assert_eq!(
        keys.map(|key| named(&spans, 3, "bundle").get(&format!("quokka.{key}"))),
        ["rejected", "2", "account.charge account.deposit", "1"]
    );
    let many = tree(&spans, &trace(4), CALLER);
    assert!(many.starts_with("POST /v1/commands:200(account.deposit:accepted(queue"), "{many}");
    assert_eq!(many.matches("account.deposit:accepted(queue ").count(), 100, "{many}");
    assert_eq!(many.matches("handlers commit:committed)").count(), 100, "{many}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rerun_after_a_conflict_is_traced() {
    let (db, collector, setup) = begin().await;
    let (server, other) = (setup.start(), db.setup().start());
    for (base, id) in [(&server.base, "1"), (&other.base, "2")] {
        post(&client(), base, "account/a/deposit", id, "{\"amount\":1}").await.unwrap();
    }
    traced(1, command(&server.base, "account/a/deposit", "3", 1)).await;
    stop(server).await;
    let spans = collector.spans();
    let steps = "queue handlers commit:conflict handlers commit:committed";
    let expected = format!("{COMMAND}:200(account.deposit:accepted({steps}))");
    assert_eq!(tree(&spans, &trace(1), CALLER), expected);
    assert_eq!(named(&spans, 1, "account.deposit").get("quokka.runs"), "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trace_continues_at_the_owner_or_at_the_fallback_node() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let collector = Collector::start().await;
    let setup = db.setup().set("cluster.topology", "elected").set("traces.url", &collector.url);
    let setup = setup.env("OTEL_BSP_SCHEDULE_DELAY", "20");
    let mut nodes = Nodes::start(vec![setup.clone(), setup]).await;
    nodes.agree(&nodes.all()).await;
    let owner = nodes.owner("a", 0).await;
    let base = nodes.bases()[1 - owner].clone();
    let (here, there) = (format!("n{}", 1 - owner), format!("n{owner}"));
    // Retry: a link may be down briefly, and a bundle is forwarded only once its entity is busy.
    let mut numbers = 1..1000;
    let mut forwarded = async |request: &dyn Fn(&str) -> reqwest::RequestBuilder| loop {
        let number = numbers.next().expect("nothing is forwarded");
        let reply = traced(number, request(&number.to_string())).await;
        if reply.header("quokka-handled-by") == Some(&there) {
            return number;
        }
    };
    let single = forwarded(&|id| command(&base, "account/a/deposit", id, 1)).await;
    let bundled = forwarded(&|id| bundle(&base, &[line("a", "deposit", id, 1)])).await;
    let is_there = |span: &Span| span.trace == trace(bundled) && span.name == "bundle";
    let arrived = async {
        while !collector.spans().iter().any(is_there) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), arrived).await.unwrap();
    nodes.freeze(owner).await;
    assert_eq!(traced(1000, command(&base, "account/a/deposit", "back", 1)).await.status, 200);
    nodes.kill(owner);
    nodes.stop(1 - owner).await;

    let spans = collector.spans();
    for (number, request, name, node) in [
        (single, COMMAND, "account.deposit", &there),
        (bundled, "POST /v1/bundles", "bundle", &there),
        (1000, COMMAND, "account.deposit", &here),
    ] {
        let shown = tree(&spans, &trace(number), CALLER);
        assert!(shown.starts_with(&format!("{request}:200({name}:accepted(queue ")), "{shown}");
        assert!(shown.ends_with("commit:committed))"), "{shown}");
        let request = named(&spans, number, request);
        assert_eq!(request.get("service.instance.id"), here);
        assert_eq!(request.get("quokka.handled_by"), node);
        assert_eq!(named(&spans, number, name).get("service.instance.id"), node);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_or_hanging_collector_only_loses_spans() {
    let (_db, collector, setup) = begin().await;
    let server = setup.set("traces.queue_max", "100").env("OTEL_BSP_SCHEDULE_DELAY", "20").start();
    let deposit = |id| command(&server.base, "account/a/deposit", id, 1);
    collector.respond(Some(StatusCode::UNAUTHORIZED));
    assert_eq!(traced(1, deposit("1")).await.status, 200);
    until_counted(&server, "quokka_spans_dropped_total{reason=\"not_taken\"}").await;
    collector.respond(Some(StatusCode::OK));
    traced(2, deposit("2")).await;
    until_counted(&server, "quokka_spans_sent_total").await;
    server.has_logged("span export has recovered").await;

    collector.respond(None);
    let responses = traced(3, deposits(&server.base, "line-", 100)).await.body;
    assert_eq!(responses.matches("\"status\":200").count(), 100, "{responses}");
    until_counted(&server, "quokka_spans_dropped_total{reason=\"queue_full\"}").await;
    let log = stop(server).await;
    assert_eq!(log.matches("401 Unauthorized").count(), 1, "{log}");
    assert!(log.contains("timed out exporting the last spans"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spans_rejected_in_a_partial_success_are_counted_and_logged() {
    // partial_success { rejected_spans: 1, error_message: "too old" }
    let partial = |_: &_, _: &_| Some((200, "\n\x0b\x08\x01\x12\x07too old".to_owned()));
    let (db, collector) = (TestDb::sqlite().unwrap(), Front::before(String::new(), partial).await);
    let setup = db.setup().set("traces.url", &collector.url).set("traces.ratio", "0");
    let server = setup.env("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "1").start();
    let dropped = "quokka_spans_dropped_total{reason=\"not_taken\"}";
    traced(1, client().get(format!("{}/v1/entities/account", server.base))).await;
    until_counted(&server, dropped).await;
    assert_eq!(metric(&server, dropped).await, 1);
    assert_eq!(metric(&server, "quokka_spans_sent_total").await, 0);
    traced(2, client().get(format!("{}/v1/entities/account", server.base))).await;
    assert_eq!(stop(server).await.matches("too old").count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn opentelemetry_variables_do_not_enable_tracing() {
    let (db, collector, _) = begin().await;
    let setup = db.setup().env("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.url);
    let server = setup.env("OTEL_TRACES_EXPORTER", "otlp").start();
    assert_eq!(traced(1, command(&server.base, "account/a/deposit", "1", 1)).await.status, 200);
    assert!(!get(&client(), &server.base, "/metrics").await.unwrap().body.contains("quokka_spans"));
    stop(server).await;
    assert!(collector.requests().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_name_the_service_include_ids_and_keep_headers_secret() {
    let (_db, collector, setup) = begin().await;
    let setup = setup
        .set("traces.url", &format!("{}/v1/traces", collector.url))
        .set("traces.headers", "authorization=Bearer%20classified, x-team=bank")
        .set("traces.ids", "true")
        .env("OTEL_EXPORTER_OTLP_HEADERS", "x-team=other,x-more=1")
        .env("OTEL_SERVICE_NAME", "accounts")
        .env("OTEL_RESOURCE_ATTRIBUTES", "deployment.environment.name=red%2Cblue");
    let server = setup.start();
    traced(1, command(&server.base, "account/alice/deposit", "key-1", 1)).await;
    traced(2, bundle(&server.base, &[line("alice", "deposit", "key-2", 1)])).await;
    assert!(!stop(server).await.contains("classified"));

    let (headers, _) = &collector.requests()[0];
    let sent = ["authorization", "x-team", "x-more"].map(|name| headers[name].to_str().unwrap());
    assert_eq!(sent, ["Bearer classified", "bank", "1"]);
    let spans = collector.spans();
    assert_eq!(named(&spans, 1, COMMAND).get("url.path"), "/v1/entities/account/alice/deposit");
    assert_eq!(named(&spans, 2, "bundle").get("quokka.bundle.entities"), "account/alice");
    let keys =
        ["quokka.entity.id", "quokka.command.id", "service.name", "deployment.environment.name"];
    let deposit = named(&spans, 1, "account.deposit");
    assert_eq!(keys.map(|key| deposit.get(key)), ["alice", "key-1", "accounts", "red,blue"]);

    let (is_valid, shown) = setup.run(&["config"]);
    assert!(is_valid && shown.contains(&collector.url) && !shown.contains("classified"), "{shown}");
    for (key, value, allowed) in [
        ("traces.headers", "Bearer classified", "name=value"),
        ("traces.headers_file", "Cargo.toml", "set only one of them"),
        ("traces.ratio", "1.5", "a number from 0 to 1"),
        ("traces.url", "collector:4318", "an http or https URL"),
    ] {
        let (is_valid, shown) = setup.clone().set(key, value).run(&["config"]);
        assert!(!is_valid && shown.contains(allowed) && !shown.contains("classified"), "{shown}");
    }
}
