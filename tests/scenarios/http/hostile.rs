//! Hostile clients: request smuggling, ambiguous headers and ids, and HTTP/2 frame floods. No
//! smuggled request runs, and the server's memory stays bounded.

use super::*;
use crate::support::quokka::{Server, client, get};
use crate::support::test_db::TestDb;
use quokka_platform::task;
use std::io;

/// A request hidden in a body. If the server ran it, it would deposit to `smuggled`.
const HIDDEN: &str = "POST /v1/entities/account/smuggled/deposit HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: 12\r\n\r\n{\"amount\":1}";

fn deposit(headers: &str) -> String {
    format!(
        "POST /v1/entities/account/hostile/deposit HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n{headers}"
    )
}

/// The status and code of each response until the server closes the connection.
async fn summaries(base: &str, request: &str) -> Vec<String> {
    let responses = exchange(base, request.as_bytes(), "\0").await;
    responses
        .split("HTTP/1.1 ")
        .skip(1)
        .map(|response| {
            let code =
                response.split_once("\"code\":\"").and_then(|(_, rest)| rest.split('"').next());
            format!("{} {}", &response[..3], code.unwrap_or_default()).trim().to_owned()
        })
        .collect()
}

/// However a request declares its length, the server parses it in only one way, and closes the
/// connection if the framing is ambiguous.
async fn framing(base: &str) {
    let chunked = "c\r\n{\"amount\":1}\r\n0\r\n\r\n";
    let plain = "{\"amount\":1}";
    let two = |first: &str, second: &str| deposit(&format!("{first}\r\n{second}\r\n\r\n"));
    let length = |length: &str| deposit(&format!("content-length: {length}\r\n\r\n")) + plain;
    let coding = |coding: &str| deposit(&format!("transfer-encoding: {coding}\r\n\r\n")) + chunked;
    for (request, expected) in [
        // Chunked encoding determines the end of the body, and then the connection closes.
        (two("content-length: 4", "transfer-encoding: chunked") + chunked, "200"),
        (two("transfer-encoding: chunked", "content-length: 4") + chunked, "200"),
        (two("content-length: 12", "content-length: 13") + plain, "400 malformed-http"),
        (two("content-length: 0", "content-length: 12") + plain, "400 malformed-http"),
        (length("+12"), "400 malformed-http"),
        (length("-12"), "400 malformed-http"),
        (length("0xc"), "400 malformed-http"),
        (length("12, 12"), "400 malformed-http"),
        (length("12 12"), "400 malformed-http"),
        (length("1_2"), "400 malformed-http"),
        (length(""), "400 malformed-http"),
        (length("18446744073709551628"), "400 malformed-http"),
        (coding("xchunked"), "400 malformed-http"),
        (coding("identity"), "400 malformed-http"),
        (coding("chunked, identity"), "400 malformed-http"),
        (coding("gzip, chunked"), "415 unsupported-media-type"),
        (coding("chunked, chunked"), "415 unsupported-media-type"),
        (
            two("transfer-encoding: chunked", "transfer-encoding: chunked") + chunked,
            "415 unsupported-media-type",
        ),
        (coding("chunked").replace("HTTP/1.1", "HTTP/1.0"), "400 malformed-http"),
        (deposit("content-length : 12\r\n\r\n") + plain, "400 malformed-http"),
        (deposit("content-length: 1\r\n 2\r\n\r\n") + plain, "400 malformed-http"),
        (deposit("content-length: 12\r\n\u{b}x: y\r\n\r\n") + plain, "400 malformed-http"),
        (deposit("x: y\rz\r\ncontent-length: 12\r\n\r\n") + plain, "400 malformed-http"),
        (deposit("transfer-encoding: chunked\r\n\r\n-1\r\n"), "400 malformed-json"),
        (deposit("transfer-encoding: chunked\r\n\r\n1ffffffffffffffff\r\n"), "400 malformed-json"),
        (
            deposit("transfer-encoding: chunked\r\n\r\n3\r\n{}xxx\r\n0\r\n\r\n"),
            "400 malformed-json",
        ),
        (deposit("transfer-encoding: chunked\r\n\r\n0x3\r\n{}\r\n0\r\n\r\n"), "400 malformed-json"),
        (
            format!(
                "GET /v1/entities/account/hostile HTTP/1.1\r\nhost: x\r\ncontent-length: {}\r\n\r\n",
                HIDDEN.len()
            ),
            "200",
        ),
        (
            format!("GET /nothing HTTP/1.1\r\nhost: x\r\ncontent-length: {}\r\n\r\n", HIDDEN.len()),
            "404 not-found",
        ),
        (
            format!(
                "POST /v1/commands HTTP/1.1\r\nhost: x\r\ncontent-length: {}\r\n\r\n",
                HIDDEN.len()
            ),
            "415 unsupported-media-type",
        ),
    ] {
        assert_eq!(summaries(base, &(request.clone() + HIDDEN)).await, [expected], "{request}");
    }
    // Two equal lengths are not ambiguous, so the following bytes are a separate request.
    let equal = two("content-length: 12", "content-length: 12")
        + plain
        + "GET /nothing HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    assert_eq!(summaries(base, &equal).await, ["200", "404 not-found"]);
}

/// Duplicate headers, unsupported encodings and invalid ids.
async fn headers_and_ids(base: &str) {
    let end = "connection: close\r\ncontent-length: 12\r\n\r\n{\"amount\":1}";
    let path = |method: &str, path: &str| {
        format!(
            "{method} {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"
        )
    };
    let kind = |kind: &str| deposit(end).replace("content-type: application/json", kind);
    for (request, expected) in [
        (
            deposit(&format!("idempotency-key: a\r\nidempotency-key: a\r\n{end}")),
            "400 invalid-command-id",
        ),
        (
            deposit(&format!("idempotency-key: a\r\nIdempotency-Key: b\r\n{end}")),
            "400 invalid-command-id",
        ),
        (deposit(&format!("content-encoding: gzip\r\n{end}")), "415 unsupported-media-type"),
        (
            deposit(&format!("content-encoding: identity, br\r\n{end}")),
            "415 unsupported-media-type",
        ),
        (
            deposit(&format!("content-type: application/json\r\n{end}")),
            "415 unsupported-media-type",
        ),
        (kind("content-type: application/json; charset=utf-16"), "415 unsupported-media-type"),
        (kind("content-type: application/json; charset=\"latin1\""), "415 unsupported-media-type"),
        (kind("content-type: application/json; charset=UTF-8"), "200"),
        (path("POST", "/v1/entities/account/a%00b/open"), "400 invalid-entity-id"),
        (path("POST", "/v1/entities/account/a%2Fb/open"), "400 invalid-entity-id"),
        (path("POST", "/v1/entities/account/a%2fopen"), "404 unknown-command"),
        (path("POST", "/v1/entities/account/..%2Fsmuggled/deposit"), "400 invalid-entity-id"),
        (path("POST", "/v1/entities/account/../smuggled/deposit"), "404 not-found"),
        (path("GET", "/v1/entities/account%2Fsmuggled"), "404 unknown-entity-type"),
        (path("GET", "/v1/entities/account%00"), "404 unknown-entity-type"),
        (path("GET", "/v1/entities/account/a%00"), "400 invalid-entity-id"),
        (path("GET", "/v1/entities/account/a%2Fb"), "400 invalid-entity-id"),
        (path("GET", "/v1/entities/account/a%2Fb/events"), "400 invalid-entity-id"),
        (path("GET", "/v1/entities/account/a/commands/k%00"), "400 invalid-command-id"),
        (path("GET", "/v1/entities/account/a/commands/k%2Fk"), "404 command-not-found"),
        (path("GET", "/v1/entities/account?after=a%00"), "400 invalid-query"),
        (path("GET", "/v1/feed?entity=account/a%00"), "400 invalid-entity-id"),
        (path("GET", "/v1/feed?entity=account/a%2Fb"), "400 invalid-entity-id"),
        (path("GET", "/v1/feed?types=account%00"), "404 unknown-entity-type"),
        (path("GET", "/v1/feed?types="), "400 invalid-query"),
        (path("CONNECT", "smuggled:80"), "404 not-found"),
        (path("BREW", "/v1/entities/account/a"), "405 method-not-allowed"),
    ] {
        assert_eq!(summaries(base, &request).await, [expected], "{request}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn smuggled_requests_are_never_run() {
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().start();
    framing(&server.base).await;
    headers_and_ids(&server.base).await;
    assert_eq!(
        get(&client(), &server.base, "/v1/entities/account/smuggled").await.unwrap().summary(),
        "404 entity-not-found"
    );
}

/// The most that the server's memory may grow during a flood.
const GROWTH_MAX: u64 = 60_000_000;
/// The maximum number of frames in a flood.
const FLOOD: usize = 200_000;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// `:method`, `:scheme`, `:path` and `:authority`, the last two as literals.
fn request_head(method: u8, path: &str) -> Vec<u8> {
    let literal = |index: u8, text: &str| [&[index, text.len() as u8], text.as_bytes()].concat();
    [&[method, 0x86][..], &literal(0x04, path), &literal(0x01, "x")].concat()
}
const GET: u8 = 0x82;
const POST: u8 = 0x83;

/// Floods the server with frames. Returns whether it sent GOAWAY or closed the connection.
async fn flood(server: &Server, frames: impl Fn(usize) -> Vec<u8> + Send + 'static) -> bool {
    let before = server.memory();
    let (mut reader, mut writer) = connect(&server.base).await.into_split();
    let reading = task::run(async move {
        let mut read = Vec::new();
        let mut chunk = vec![0; 65_536];
        while let Ok(length @ 1..) = reader.read(&mut chunk).await {
            read.extend_from_slice(&chunk[..length]);
            while read.len() >= 9 {
                let length = 9 + u32::from_be_bytes([0, read[0], read[1], read[2]]) as usize;
                if read[3] == GOAWAY {
                    return true;
                }
                if read.len() < length {
                    break;
                }
                read.drain(..length);
            }
        }
        false
    });
    let writing = task::run(async move {
        writer.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
        writer.write_all(&frame(SETTINGS, 0, 0, &[])).await?;
        for number in 0..FLOOD / 100 {
            let many: Vec<u8> = (number * 100..(number + 1) * 100).flat_map(&frames).collect();
            writer.write_all(&many).await?;
        }
        Ok::<_, io::Error>(writer)
    });
    let written = tokio::time::timeout(Duration::from_secs(120), writing)
        .await
        .expect("the flood hangs")
        .unwrap();
    let memory = server.memory();
    assert!(memory < before + GROWTH_MAX, "{before} bytes before, {memory} after");
    let is_closed = written.is_err();
    drop(written);
    let is_notified = tokio::time::timeout(Duration::from_secs(60), reading)
        .await
        .expect("the connection stays open")
        .unwrap();
    is_notified || is_closed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_floods_of_http2_frames_are_cut_off() {
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().start();
    let stream = |number: usize| 2 * number as u32 + 1;
    // Rapid reset: each request is cancelled immediately.
    let resets = move |number| {
        let head = frame(
            HEADERS,
            END_HEADERS | END_STREAM,
            stream(number),
            &request_head(GET, "/v1/feed?timeout=5m&since=now"),
        );
        [head, frame(RST_STREAM, 0, stream(number), &[0, 0, 0, 8])].concat()
    };
    assert!(flood(&server, resets).await, "rapid reset");
    let half_sent = move |number| {
        let head = frame(
            HEADERS,
            END_HEADERS,
            stream(number),
            &request_head(POST, "/v1/entities/account/smuggled/deposit"),
        );
        [
            head,
            frame(DATA, 0, stream(number), b"{"),
            frame(RST_STREAM, 0, stream(number), &[0, 0, 0, 8]),
        ]
        .concat()
    };
    assert!(flood(&server, half_sent).await, "rapid reset of half a command");
    // A header block that never ends.
    let endless = |number| match number {
        0 => frame(HEADERS, END_STREAM, 1, &request_head(GET, "/health/live")),
        // A literal header field without indexing: `a: b`.
        _ => frame(CONTINUATION, 0, 1, &[0x00, 1, b'a', 1, b'b']),
    };
    assert!(flood(&server, endless).await, "CONTINUATION");
    let empty = |number| match number {
        0 => frame(HEADERS, END_STREAM, 1, &request_head(GET, "/health/live")),
        _ => frame(CONTINUATION, 0, 1, &[]),
    };
    assert!(flood(&server, empty).await, "empty CONTINUATION");
    // More requests than the limit of concurrent streams.
    let open = move |number| {
        frame(
            HEADERS,
            END_HEADERS,
            stream(number),
            &request_head(POST, "/v1/entities/account/smuggled/deposit"),
        )
    };
    flood(&server, open).await;
    // These frames are allowed, but must not accumulate in memory.
    flood(&server, |_| frame(PING, 0, 0, &[0; 8])).await;
    flood(&server, |_| frame(SETTINGS, 0, 0, &[0, 4, 0, 1, 0, 0])).await;
    assert_eq!(
        get(&client(), &server.base, "/v1/entities/account/smuggled").await.unwrap().summary(),
        "404 entity-not-found"
    );
    assert!(server.stop().success());
}
