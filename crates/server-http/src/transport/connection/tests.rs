//! Tests of connections over real sockets. A small service replaces the routes.

use crate::options::Options;
use crate::policy::ClientCertificate;
use crate::protocol::{Body, EventStream, RequestId, body, problem, read_body};
use crate::transport::incoming_body::IncomingBody;
use crate::transport::listener::serve;
use hyper::{Request, Response};
use quokka_platform::task;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio_util::sync::CancellationToken;

pub(super) fn options() -> Options {
    Options {
        node: "n1".into(),
        origins: Vec::new(),
        hosts: Vec::new(),
        has_console: false,
        shows_causes: false,
        body_max: 1000,
        bulk_line_max: 1000,
        bulk_spill_max: 1 << 20,
        csv_spill_max: 1 << 20,
        csv_snapshots_max: 4,
        unread_max: 1 << 30,
        bundle_max: 1000,
        header_timeout: Duration::from_secs(60),
        header_bytes_max: 8192,
        body_timeout: Duration::from_secs(60),
        caller_rate: None,
        connections_max: 1000,
        files_reserved: 0,
        idle_timeout: Duration::from_secs(60),
        grace: Duration::from_secs(60),
        tls: None,
    }
}

pub(super) struct Running {
    pub(crate) address: SocketAddr,
    pub(crate) shutdown: oneshot::Sender<()>,
    pub(crate) ended: task::Task<()>,
    /// Each response to `/wait` takes a permit.
    pub(crate) permits: Arc<Semaphore>,
    /// Notified when a request for `/wait` arrives.
    pub(crate) waiting: Arc<Notify>,
    stop: CancellationToken,
}

/// `/wait` waits for a permit, `/names` returns the names in the client's certificate, `/stream/`
/// completes or aborts a stream after a permit, and every other path returns the length of the
/// body.
pub(super) async fn start(options: Options) -> Running {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (shutdown, ended) = oneshot::channel();
    let (permits, waiting, stop) =
        (Arc::new(Semaphore::new(0)), Arc::new(Notify::new()), CancellationToken::new());
    let (service_permits, service_waiting, service_stop) =
        (permits.clone(), waiting.clone(), stop.clone());
    let ended = task::run(async move {
        let (max, time) = (options.body_max, options.body_timeout);
        let service = move |request: Request<IncomingBody>| {
            respond(request, service_permits.clone(), service_waiting.clone(), max, time)
        };
        let stopping = service_stop.clone();
        let shutdown = async move {
            let _ = ended.await;
            stopping.cancel();
        };
        tokio::join!(serve(listener, &options, service, service_stop), shutdown);
    });
    Running { address, shutdown, ended, permits, waiting, stop }
}

async fn respond(
    request: Request<IncomingBody>,
    permits: Arc<Semaphore>,
    waiting: Arc<Notify>,
    max: usize,
    time: Duration,
) -> Response<Body> {
    if request.uri().path() == "/wait" {
        waiting.notify_one();
        permits.acquire().await.unwrap().forget();
    }
    if request.uri().path() == "/names" {
        let names = request.extensions().get::<ClientCertificate>();
        return body::response(names.map_or("none".to_owned(), |shown| shown.names.join(" ")));
    }
    if let Some(end) = request.uri().path().strip_prefix("/stream/") {
        let completes = end == "complete";
        return EventStream::respond(CancellationToken::new(), time, move |client| async move {
            client.send("begun").await.unwrap();
            permits.acquire().await.unwrap().forget();
            if completes {
                client.end().await;
            }
        });
    }
    match read_body(request.into_body(), max, time, &CancellationToken::new()).await {
        Ok(read) => body::response(read.len().to_string().into_bytes()),
        Err(problem) => problem.respond(&RequestId::fresh()),
    }
}

impl Running {
    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }
}

pub(super) async fn send(stream: &mut (impl AsyncWriteExt + Unpin), text: &str) {
    stream.write_all(text.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
}

/// Reads until `text` has arrived.
pub(super) async fn read_until(stream: &mut (impl AsyncReadExt + Unpin), text: &str) -> String {
    let mut read = Vec::new();
    while !String::from_utf8_lossy(&read).contains(text) {
        let mut chunk = [0; 4096];
        let length = stream.read(&mut chunk).await.unwrap();
        assert!(length > 0, "expected {text}, got {}", String::from_utf8_lossy(&read));
        read.extend_from_slice(&chunk[..length]);
    }
    String::from_utf8(read).unwrap()
}

/// Reads to the end of the connection, however it ends.
pub(super) async fn read_to_end(stream: &mut (impl AsyncReadExt + Unpin)) -> String {
    let mut read = Vec::new();
    let mut chunk = [0; 4096];
    while let Ok(length @ 1..) = stream.read(&mut chunk).await {
        read.extend_from_slice(&chunk[..length]);
    }
    String::from_utf8(read).unwrap()
}

pub(super) const GET: &str = "GET / HTTP/1.1\r\nhost: x\r\n\r\n";

#[tokio::test]
async fn an_incomplete_stream_resets_an_http_1_0_connection() {
    let running = start(options()).await;
    let reset = Err(std::io::ErrorKind::ConnectionReset);
    for (end, expected) in [("complete", Ok(0)), ("abort", reset)] {
        let mut stream = running.connect().await;
        send(&mut stream, &format!("GET /stream/{end} HTTP/1.0\r\nhost: x\r\n\r\n")).await;
        read_until(&mut stream, "begun").await;
        running.permits.add_permits(1);
        assert_eq!(stream.read(&mut [0]).await.map_err(|error| error.kind()), expected, "{end}");
    }
}

#[tokio::test]
async fn slow_heads_are_cut_and_others_are_served() {
    let server = start(Options { header_timeout: Duration::from_millis(200), ..options() }).await;
    let mut slow = Vec::new();
    for _ in 0..300 {
        let (reader, mut writer) = server.connect().await.into_split();
        let writing = task::run(async move {
            // Never ends by itself: writing fails once the server has closed.
            while writer.write_all(b"G").await.is_ok() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        slow.push((reader, writing));
    }
    let mut healthy = server.connect().await;
    send(&mut healthy, GET).await;
    read_until(&mut healthy, "\r\n\r\n0").await;
    for (mut reader, writing) in slow {
        let mut response = [0; 13];
        reader.read_exact(&mut response).await.unwrap();
        assert_eq!(&response, b"HTTP/1.1 408 ");
        drop(reader);
        writing.await.unwrap();
    }
    send(&mut healthy, GET).await;
    read_until(&mut healthy, "\r\n\r\n0").await;
}

#[tokio::test]
async fn silent_connections_are_closed_before_and_after_a_request() {
    let server = start(Options { idle_timeout: Duration::from_millis(100), ..options() }).await;
    let mut silent = server.connect().await;
    assert_eq!(read_to_end(&mut silent).await, "");
    let mut once = server.connect().await;
    send(&mut once, GET).await;
    assert!(read_to_end(&mut once).await.ends_with("\r\n\r\n0"));
}

#[tokio::test]
async fn a_request_that_takes_long_is_not_idle() {
    let server = start(Options {
        idle_timeout: Duration::from_millis(50),
        header_timeout: Duration::from_millis(50),
        ..options()
    })
    .await;
    let mut stream = server.connect().await;
    send(&mut stream, "GET /wait HTTP/1.1\r\nhost: x\r\n\r\n").await;
    server.waiting.notified().await;
    // Longer than both timeouts; nothing is asserted about the time itself.
    tokio::time::sleep(Duration::from_millis(200)).await;
    server.permits.add_permits(1);
    read_until(&mut stream, "\r\n\r\n0").await;
}

#[tokio::test]
async fn bodies_beyond_the_limit_are_refused_before_they_are_sent() {
    let server = start(options()).await;
    let announced = "POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 1000000000\r\n\r\n";
    let chunked = format!(
        "POST / HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n3e9\r\n{}\r\n",
        "x".repeat(1001)
    );
    for request in [announced, &chunked] {
        let mut stream = server.connect().await;
        send(&mut stream, request).await;
        let response = read_until(&mut stream, "}").await;
        assert!(
            response.starts_with("HTTP/1.1 413 ") && response.contains("request-too-large"),
            "{response}"
        );
    }
}

#[tokio::test]
async fn a_client_that_sends_too_much_before_it_reads_still_gets_its_response() {
    let server = start(options()).await;
    let mut stream = server.connect().await;
    let body = "x".repeat(4_000_000);
    send(
        &mut stream,
        &format!("POST / HTTP/1.1\r\nhost: x\r\ncontent-length: {}\r\n\r\n{body}", body.len()),
    )
    .await;
    let response = read_to_end(&mut stream).await;
    assert!(response.starts_with("HTTP/1.1 413 "), "{response}");
}

#[tokio::test]
async fn a_stalled_body_gets_408_and_a_truncated_body_400() {
    let server = start(Options { body_timeout: Duration::from_millis(50), ..options() }).await;
    let request = "POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 10\r\n\r\n123";
    let mut stream = server.connect().await;
    send(&mut stream, request).await;
    assert!(read_until(&mut stream, "}").await.starts_with("HTTP/1.1 408 "));
    let server = start(options()).await;
    let mut stream = server.connect().await;
    send(&mut stream, request).await;
    stream.shutdown().await.unwrap();
    assert!(read_to_end(&mut stream).await.starts_with("HTTP/1.1 400 "));
}

#[tokio::test]
async fn heads_beyond_the_limits_are_refused() {
    let server = start(options()).await;
    // A head that arrives all at once can exceed the read buffer's limit.
    for (target, headers, status) in [
        ("x".repeat(9000), String::new(), 414),
        ("x".repeat(4100), format!("long: {}\r\n", "x".repeat(4100)), 431),
    ] {
        let mut stream = server.connect().await;
        send(
            &mut stream,
            &format!("GET /{target} HTTP/1.1\r\nhost: x\r\n{headers}connection: close\r\n\r\n"),
        )
        .await;
        let response = read_to_end(&mut stream).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status} "))
                && response.contains("\r\ncontent-type: application/problem+json\r\n"),
            "{response}"
        );
    }
    let fields: String = (0..100).map(|number| format!("x-{number}: 1\r\n")).collect();
    let long = "x".repeat(10_000);
    for request in [
        format!("GET / HTTP/1.1\r\nhost: x\r\n{fields}\r\n"),
        format!("GET / HTTP/1.1\r\nhost: x\r\nlong: {long}\r\nconnection: close\r\n\r\n"),
    ] {
        let mut stream = server.connect().await;
        send(&mut stream, &request).await;
        let response = read_to_end(&mut stream).await;
        assert!(
            response.starts_with("HTTP/1.1 431 ")
                && response.contains("\"code\":\"headers-too-large\""),
            "{response}"
        );
    }
}

/// Checks that the response is exactly one complete problem.
pub(super) fn check_problem(response: &str, status: u16, code: &str) {
    let (head, content) =
        response.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no response: {response:?}"));
    assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
    for line in [
        "content-type: application/problem+json",
        "connection: close",
        &format!("content-length: {}", content.len()),
    ] {
        assert!(head.lines().any(|found| found == line), "{line} is missing: {response}");
    }
    assert!(head.lines().any(|line| line.starts_with("date: ")), "{response}");
    let problem: serde_json::Value = serde_json::from_str(content).unwrap();
    assert_eq!(
        (&problem["code"], &problem["status"]),
        (&code.into(), &status.into()),
        "{response}"
    );
}

#[tokio::test]
async fn malformed_requests_get_a_problem() {
    let server = start(options()).await;
    let beyond_buffer = super::requests::FEED_HEAD_BYTES_MAX + 8192;
    let long = "x".repeat(beyond_buffer);
    for (request, status, code) in [
        ("hello\r\n\r\n".to_owned(), 400, "malformed-http"),
        ("\u{16}\u{3}\u{1}\u{2}\0\u{1}\0".into(), 400, "malformed-http"),
        ("\r\n\r\n\0".into(), 400, "malformed-http"),
        ("GET / HTTP/1.1\r\nhost x\r\n\r\n".into(), 400, "malformed-http"),
        ("GET / HTTP/3.0\r\nhost: x\r\n\r\n".into(), 400, "malformed-http"),
        ("GET /\r\n\r\n".into(), 400, "malformed-http"),
        ("PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n".into(), 400, "malformed-http"),
        (format!("GET /{long} HTTP/1.1\r\nhost: x\r\n\r\n"), 414, "uri-too-long"),
        (
            format!("GET / HTTP/1.1\r\nhost: x\r\n{}", "a: b\r\n".repeat(beyond_buffer / 6)),
            431,
            "headers-too-large",
        ),
    ] {
        let mut stream = server.connect().await;
        send(&mut stream, &request).await;
        check_problem(&read_to_end(&mut stream).await, status, code);
        // After a valid request, both get a response.
        let mut stream = server.connect().await;
        send(&mut stream, &format!("{GET}{request}")).await;
        let responses = read_to_end(&mut stream).await;
        let second = responses.rfind("HTTP/1.1 ").unwrap();
        assert!(second > 0, "{request}: {responses}");
        assert!(
            responses[..second].starts_with("HTTP/1.1 200 ")
                && responses[..second].ends_with("\r\n\r\n0"),
            "{responses}"
        );
        let code = if request.starts_with("PRI") { "malformed-http" } else { code };
        check_problem(&responses[second..], status, code);
    }
}

#[tokio::test]
async fn a_truncated_or_stalled_head_gets_a_problem() {
    let server = start(Options { header_timeout: Duration::from_millis(100), ..options() }).await;
    let beginnings = [
        "G",
        "PRI * HTTP",
        "GET /wait HTTP/1.1",
        "GET / HTTP/1.1\r",
        "GET / HTTP/1.1\r\nhost: ",
        "GET / HTTP/1.1\r\nhost: x\r\n",
        "\r\nPOST",
    ];
    for beginning in beginnings {
        let (mut stays, mut ends, mut later) =
            (server.connect().await, server.connect().await, server.connect().await);
        send(&mut stays, beginning).await;
        send(&mut ends, beginning).await;
        ends.shutdown().await.unwrap();
        check_problem(&read_to_end(&mut ends).await, 400, "malformed-http");
        check_problem(&read_to_end(&mut stays).await, 408, "request-timeout");
        send(&mut later, GET).await;
        read_until(&mut later, "\r\n\r\n0").await;
        send(&mut later, beginning).await;
        check_problem(&read_to_end(&mut later).await, 408, "request-timeout");
    }
    // Closing before the first request or between requests is not an error.
    for request in ["", GET] {
        let mut stream = server.connect().await;
        send(&mut stream, request).await;
        stream.shutdown().await.unwrap();
        let response = read_to_end(&mut stream).await;
        assert!(
            response.is_empty() == request.is_empty() && !response.contains(" 40"),
            "{response}"
        );
    }
    let server = start(options()).await;
    let mut half = server.connect().await;
    send(&mut half, "GET / HTTP/1.1\r\nhos").await;
    let mut kept = server.connect().await;
    send(&mut kept, GET).await;
    read_until(&mut kept, "\r\n\r\n0").await;
    server.shutdown.send(()).unwrap();
    check_problem(&read_to_end(&mut half).await, 503, "shutting-down");
    assert_eq!(read_to_end(&mut kept).await, "");
    server.ended.await.unwrap();
}

#[tokio::test]
async fn pipelined_responses_are_in_order() {
    let server = start(options()).await;
    let mut stream = server.connect().await;
    let requests: String = (1..=3)
        .map(|length| {
            format!(
                "POST / HTTP/1.1\r\nhost: x\r\ncontent-length: {length}\r\n\r\n{}",
                "x".repeat(length)
            )
        })
        .collect();
    send(&mut stream, &(requests + "GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")).await;
    let responses = read_to_end(&mut stream).await;
    let bodies: Vec<&str> = responses.split("\r\n\r\n").skip(1).map(|rest| &rest[..1]).collect();
    assert_eq!(bodies, ["1", "2", "3", "0"], "{responses}");
}

#[tokio::test]
async fn a_client_that_half_closes_gets_its_response() {
    let server = start(options()).await;
    let mut stream = server.connect().await;
    send(&mut stream, "GET /wait HTTP/1.1\r\nhost: x\r\n\r\n").await;
    stream.shutdown().await.unwrap();
    server.waiting.notified().await;
    server.permits.add_permits(1);
    assert!(read_to_end(&mut stream).await.ends_with("\r\n\r\n0"));
}

#[tokio::test]
async fn http2_works_with_prior_knowledge_and_times_out_when_idle() {
    let server = start(Options {
        idle_timeout: Duration::from_millis(200),
        header_timeout: Duration::from_millis(50),
        ..options()
    })
    .await;
    let client = reqwest::Client::builder().http2_prior_knowledge().build().unwrap();
    let url = format!("http://{}/", server.address);
    let requests = (0..20).map(|length| client.post(&url).body("x".repeat(length)).send());
    for (length, response) in futures_util::future::join_all(requests).await.into_iter().enumerate()
    {
        let response = response.unwrap();
        assert_eq!(response.version(), reqwest::Version::HTTP_2);
        assert_eq!(response.text().await.unwrap(), length.to_string());
    }
    let mut silent = server.connect().await;
    send(&mut silent, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await;
    let mut frames = Vec::new();
    silent.read_to_end(&mut frames).await.unwrap();
    // The server sends a GOAWAY frame before it closes.
    assert!(frames.windows(4).any(|window| window[3] == 7), "{frames:?}");
}

#[tokio::test]
async fn a_connection_over_the_limit_gets_503() {
    let server = start(Options { connections_max: 2, ..options() }).await;
    let mut served = [server.connect().await, server.connect().await];
    for stream in &mut served {
        send(stream, GET).await;
        read_until(stream, "\r\n\r\n0").await;
    }
    let mut refused = server.connect().await;
    let response = read_to_end(&mut refused).await;
    assert!(
        response.starts_with("HTTP/1.1 503 Service Unavailable\r\n")
            && response.contains("retry-after: 1"),
        "{response}"
    );
    let (head, content) = response.split_once("\r\n\r\n").unwrap();
    let value: serde_json::Value = serde_json::from_str(content).unwrap();
    assert_eq!(value["code"], "overloaded");
    assert!(head.contains(&format!("content-length: {}", content.len())), "{response}");
    drop(served);
    // A slot is free as soon as the server notices that the other connections are closed.
    loop {
        let mut stream = server.connect().await;
        let _ = stream.write_all(GET.as_bytes()).await;
        let _ = stream.shutdown().await;
        if read_to_end(&mut stream).await.starts_with("HTTP/1.1 200 ") {
            break;
        }
    }
}

#[tokio::test]
async fn shutdown_drains_requests_and_closes_keep_alive_connections() {
    let server = start(options()).await;
    let (mut busy, mut kept, mut idle) =
        (server.connect().await, server.connect().await, server.connect().await);
    for stream in [&mut kept, &mut idle] {
        send(stream, GET).await;
        let response = read_until(stream, "\r\n\r\n0").await;
        assert!(!response.contains("connection: close"), "{response}");
    }
    send(&mut busy, "GET /wait HTTP/1.1\r\nhost: x\r\n\r\n").await;
    server.waiting.notified().await;
    server.shutdown.send(()).unwrap();
    server.stop.cancelled().await;
    send(&mut kept, GET).await;
    let response = read_to_end(&mut kept).await;
    assert!(
        response.contains("connection: close") && response.ends_with("\r\n\r\n0"),
        "{response}"
    );
    assert_eq!(read_to_end(&mut idle).await, "");
    server.permits.add_permits(1);
    let response = read_to_end(&mut busy).await;
    assert!(
        response.contains("connection: close") && response.ends_with("\r\n\r\n0"),
        "{response}"
    );
    server.ended.await.unwrap();
    assert!(TcpStream::connect(server.address).await.is_err());
}

#[tokio::test]
async fn connections_in_the_backlog_at_shutdown_are_served() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    send(&mut stream, GET).await;
    let service = async |_: Request<IncomingBody>| body::response("0");
    let service = move |request| -> std::pin::Pin<Box<dyn Future<Output = Response<Body>> + Send>> {
        Box::pin(service(request))
    };
    let stop = CancellationToken::new();
    stop.cancel();
    let served = task::run(async move { serve(listener, &options(), service, stop).await });
    let response = read_to_end(&mut stream).await;
    assert!(
        response.contains("connection: close") && response.ends_with("\r\n\r\n0"),
        "{response}"
    );
    served.await.unwrap();
}

#[tokio::test]
async fn connections_are_dropped_after_the_grace_period() {
    let server = start(Options { grace: Duration::from_millis(100), ..options() }).await;
    let mut stuck = server.connect().await;
    send(&mut stuck, "GET /wait HTTP/1.1\r\nhost: x\r\n\r\n").await;
    server.waiting.notified().await;
    server.shutdown.send(()).unwrap();
    server.ended.await.unwrap();
    assert_eq!(read_to_end(&mut stuck).await, "");
}

#[test]
fn the_connection_limit_response_is_complete() {
    let response = problem::too_many_connections();
    assert!(response.starts_with("HTTP/1.1 503 ") && response.ends_with('}'), "{response}");
}
