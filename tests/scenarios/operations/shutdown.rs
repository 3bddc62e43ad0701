//! Shutdown on SIGTERM: accepted commands finish, and all other requests end promptly.

use crate::support::quokka::{Server, client, get, send};
use crate::support::test_db::TestDb;
use quokka_platform::task;
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

/// The grace period in these tests. A shutdown that waits for nothing takes far less.
const GRACE: &str = "2m";
/// Detects hangs: a shutdown that waits for the grace period takes longer than this.
const STOP_MAX: Duration = Duration::from_secs(20);

async fn connect(server: &Server, request: &str) -> TcpStream {
    // A small buffer, so that the server soon notices that the client is not reading.
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    let mut stream =
        socket.connect(server.base.trim_start_matches("http://").parse().unwrap()).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

async fn read_to_end(mut stream: TcpStream) -> String {
    let mut read = Vec::new();
    let mut chunk = [0; 65536];
    while let Ok(length @ 1..) = stream.read(&mut chunk).await {
        read.extend_from_slice(&chunk[..length]);
    }
    String::from_utf8(read).unwrap()
}

async fn read_until(stream: &mut TcpStream, text: &str) -> String {
    let mut read = String::new();
    let mut chunk = [0; 65536];
    while !read.contains(text) {
        let length = stream.read(&mut chunk).await.unwrap();
        assert!(length > 0, "expected {text}, but got {read}");
        read.push_str(std::str::from_utf8(&chunk[..length]).unwrap());
    }
    read
}

/// Sends SIGTERM and waits for the server to exit.
async fn stop(server: Server) -> (ExitStatus, Duration) {
    let begun = Instant::now();
    let status = task::run_blocking(move || server.stop()).await.unwrap();
    (status, begun.elapsed())
}

fn line(entity: &str, number: usize) -> String {
    format!(
        "{{\"entity_type\":\"account\",\"entity_id\":\"{entity}\",\"command\":\"deposit\",\"command_id\":\"{number}\",\"request\":{{\"amount\":1}}}}\n"
    )
}

const COMMAND: &str = "POST /v1/entities/account/half/deposit HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n";
const BULK: &str =
    "POST /v1/commands HTTP/1.1\r\nhost: x\r\ncontent-type: application/x-ndjson\r\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_does_not_wait_for_streams_long_polls_or_partial_bodies() {
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().set("shutdown.grace", GRACE).start();
    // More events than the socket buffers hold, so that unread streams block.
    let lines: String = (0..20_000).map(|number| line("a", number)).collect();
    let filled = send(
        client()
            .post(format!("{}/v1/commands", server.base))
            .header("content-type", "application/x-ndjson")
            .body(lines),
    )
    .await
    .unwrap();
    assert_eq!(filled.body.lines().count(), 20_000);
    let mut silent = vec![
        connect(&server, "").await,
        connect(&server, "GET /v1/feed HTTP/1.1\r\nhost: x\r\naccept: text/event-stream\r\n\r\n").await,
        connect(&server, &"GET /v1/feed?limit=1000 HTTP/1.1\r\nhost: x\r\n\r\n".repeat(20)).await,
        connect(&server, &"GET /v1/entities/account/a/events?limit=1000&include=state HTTP/1.1\r\nhost: x\r\n\r\n".repeat(20)).await,
    ];
    let mut kept = connect(&server, "GET /health/live HTTP/1.1\r\nhost: x\r\n\r\n").await;
    read_until(&mut kept, "}").await;
    silent.push(kept);
    let mut stream = connect(
        &server,
        "GET /v1/feed?since=now HTTP/1.1\r\nhost: x\r\naccept: text/event-stream\r\n\r\n",
    )
    .await;
    let mut streamed = read_until(&mut stream, "connected").await;
    let poll = connect(
        &server,
        "GET /v1/feed?types=red_packet&since=now&timeout=5m HTTP/1.1\r\nhost: x\r\n\r\n",
    )
    .await;
    let half = connect(&server, &format!("{COMMAND}content-length: 12\r\n\r\n{{\"amo")).await;
    let half_chunked =
        connect(&server, &format!("{COMMAND}transfer-encoding: chunked\r\n\r\n5\r\n{{\"amo\r\n"))
            .await;
    let half_bundle = connect(&server, "POST /v1/bundles HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: 100\r\n\r\n{").await;
    let half_head = connect(&server, "GET /health/live HT").await;
    let first = line("b", 1);
    let mut bulk = connect(
        &server,
        &format!("{BULK}transfer-encoding: chunked\r\n\r\n{:x}\r\n{first}\r\n", first.len()),
    )
    .await;
    let mut bulk_response = read_until(&mut bulk, "\"version\":1").await;
    let mut long_bulk =
        connect(&server, &format!("{BULK}content-length: 1000000\r\n\r\n{}{{\"enti", line("b", 2)))
            .await;
    let mut long_response = read_until(&mut long_bulk, "\"version\":2").await;
    let http2 = send_half_over_http2(&server).await;
    let (status, time) = stop(server).await;
    assert!(status.success() && time < STOP_MAX, "{status} after {time:?}");
    let poll = read_to_end(poll).await;
    assert!(poll.starts_with("HTTP/1.1 200 ") && poll.contains("\"events\":[]"), "{poll}");
    // Shutdown may begin before the stream's first event.
    streamed.push_str(&read_to_end(stream).await);
    assert!(streamed.ends_with("\r\n0\r\n\r\n"), "the stream must end cleanly: {streamed}");
    for half in [half, half_chunked, half_bundle, half_head] {
        let response = read_to_end(half).await;
        let lower = response.to_lowercase();
        assert!(
            lower.starts_with("http/1.1 503 ")
                && lower.contains("\"code\":\"shutting-down\"")
                && lower.contains("connection: close"),
            "{response}"
        );
    }
    bulk_response.push_str(&read_to_end(bulk).await);
    long_response.push_str(&read_to_end(long_bulk).await);
    for response in [bulk_response, long_response] {
        assert!(
            response.contains("\"code\":\"shutting-down\"")
                && response.contains("\"line\":2")
                && response.ends_with("\r\n0\r\n\r\n"),
            "{response}"
        );
    }
    assert_eq!(http2.await.unwrap(), (503, "shutting-down".to_owned()));
    drop(silent);
    let server = db.setup().start();
    assert_eq!(
        get(&client(), &server.base, "/v1/entities/account/half").await.unwrap().status,
        404
    );
}

/// Sends half of a command over HTTP/2. The returned task yields the response's status and code.
async fn send_half_over_http2(server: &Server) -> task::Task<(u16, String)> {
    let stream = TcpStream::connect(server.base.trim_start_matches("http://")).await.unwrap();
    let (requests, connection) = h2::client::handshake(stream).await.unwrap();
    task::run(connection);
    let mut requests = requests.ready().await.unwrap();
    let request = hyper::Request::post(format!("{}/v1/entities/account/half/deposit", server.base))
        .header("content-type", "application/json");
    let (response, mut body) = requests.send_request(request.body(()).unwrap(), false).unwrap();
    body.send_data("{\"amo".into(), false).unwrap();
    // A response to a later request proves that the server has received the earlier one.
    requests = requests.ready().await.unwrap();
    let live = hyper::Request::get(format!("{}/health/live", server.base)).body(()).unwrap();
    assert_eq!(requests.send_request(live, true).unwrap().0.await.unwrap().status(), 200);
    task::run(async move {
        let _body = body;
        let response = response.await.unwrap();
        let status = response.status().as_u16();
        let mut content = response.into_body();
        let mut text = Vec::new();
        while let Some(Ok(data)) = content.data().await {
            text.extend_from_slice(&data);
        }
        let problem: serde_json::Value = serde_json::from_slice(&text).unwrap();
        (status, problem["code"].as_str().unwrap().to_owned())
    })
}

/// A body that arrives just after shutdown begins is still accepted, and slow commands finish.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn durable_before_response_shutdown_finishes_slow_commands() {
    let db = TestDb::sqlite().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let module = r#"
export const state = { type: "object" };
export const commands = {
  think: { creates: "if-missing", handle(state) {
    console.log("thinking");
    state.thoughts = (state.thoughts ?? 0) + 1;
    let sum = 0;
    for (let step = 0; step < 30_000_000; step++) sum = (sum + step) % 7;
    return { sum };
  } },
};"#;
    std::fs::write(directory.path().join("thinker.js"), module).unwrap();
    let server = db
        .setup()
        .entities(directory.path())
        .set("handlers.time_limit", "1m")
        .set("commands.timeout", "2m")
        .set("shutdown.grace", GRACE)
        .set("log.level", "info,quokka::handler::console=debug")
        .start();
    let head = "POST /v1/entities/thinker/t/think HTTP/1.1\r\nhost: x\r\ncontent-length: 0\r\n\r\n";
    let full = connect(&server, head).await;
    // Otherwise both commands could enter one batch, and neither would wait in the queue.
    server.has_logged("thinking").await;
    let bulk_line = "{\"entity_type\":\"thinker\",\"entity_id\":\"t\",\"command\":\"think\",\"command_id\":\"b\"}\n";
    let bulk =
        connect(&server, &format!("{BULK}content-length: {}\r\n\r\n{bulk_line}", bulk_line.len()))
            .await;
    // Wait until the node has queued the commands for the handlers.
    let give_up = Instant::now() + Duration::from_secs(60);
    loop {
        let metrics = get(&client(), &server.base, "/metrics").await.unwrap().body;
        let depth = metrics.lines().find_map(|line| {
            line.strip_prefix("quokka_queue_depth")?.rsplit_once(' ')?.1.parse::<f64>().ok()
        });
        if depth.is_some_and(|depth| depth > 0.0) {
            break;
        }
        assert!(Instant::now() < give_up, "the commands are never queued:\n{metrics}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let (status, time) = stop(server).await;
    assert!(status.success(), "{status} after {time:?}");
    let responses = [read_to_end(full).await, read_to_end(bulk).await];
    for response in &responses {
        assert!(
            response.starts_with("HTTP/1.1 200 ") && response.contains("\"response\":{\"sum\":"),
            "{response}"
        );
    }
    let server = db.setup().entities(directory.path()).start();
    let state = get(&client(), &server.base, "/v1/entities/thinker/t").await.unwrap().json();
    assert_eq!(
        (state["version"].as_u64(), state["state"]["thoughts"].as_u64()),
        (Some(2), Some(2))
    );
}
