//! Bulk clients that send all lines before reading any result, or never read. Nothing deadlocks,
//! memory stays bounded, and the server never stops a request without an error.

use crate::support::quokka::{Server, client, get};
use crate::support::test_db::TestDb;
use quokka_platform::task;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;

/// Enough lines for the results to fill all buffers on the way. `TEST_LONG=1` sends more.
fn many() -> usize {
    if std::env::var_os("TEST_LONG").is_some() { 200_000 } else { 60_000 }
}
const ENTITIES: usize = 7;
/// The most that the server's memory may grow while it buffers results.
const GROWTH_MAX: u64 = 150_000_000;
/// A client that cannot write for this long is under backpressure.
const STALL: Duration = Duration::from_secs(2);
/// How long a test waits before it reports a hang.
const HANG: Duration = Duration::from_secs(300);

/// Sends a whole file before reading the response, as most HTTP libraries do.
///
/// It must not set `SO_RCVBUF`. A fixed buffer drops small segments while the client stalls, and
/// their retransmission then backs off for longer than the idle timeout.
const PYTHON: &str = r#"
import http.client, sys
body, headers = open(sys.argv[2], "rb").read(), {"Content-Type": "application/x-ndjson"}
connection = http.client.HTTPConnection(sys.argv[1], timeout=300)
if sys.argv[3:] == ["chunked"]:
    headers["Transfer-Encoding"] = "chunked"
    parts = (body[at:at + 65536] for at in range(0, len(body), 65536))
    connection.request("POST", "/v1/commands", body=parts, headers=headers, encode_chunked=True)
else:
    connection.request("POST", "/v1/commands", body=body, headers=headers)
answer = connection.getresponse()
assert answer.status == 200, answer.status
sys.stdout.buffer.write(answer.read())
"#;

fn deposits(numbers: std::ops::Range<usize>) -> String {
    numbers
        .map(|number| {
            let entity = format!("w{}", number % ENTITIES);
            let line =
                json!({ "entity_type": "account", "entity_id": entity, "command": "deposit", "command_id": number.to_string(), "request": { "amount": 1 } });
            line.to_string() + "\n"
        })
        .collect()
}

/// Runs a client to completion and returns the response body.
async fn run(mut command: Command) -> String {
    let output = task::run_blocking(move || command.stderr(Stdio::inherit()).output().unwrap());
    let output = tokio::time::timeout(HANG, output).await.expect("the client hangs").unwrap();
    assert!(output.status.success(), "{}", output.status);
    String::from_utf8(output.stdout).unwrap()
}

fn python(server: &Server, body: &std::path::Path) -> Command {
    let mut command = Command::new("python3");
    command.arg("-c").arg(PYTHON).arg(server.base.trim_start_matches("http://")).arg(body);
    command
}

fn python_in_chunks(server: &Server, body: &std::path::Path) -> Command {
    let mut command = python(server, body);
    command.arg("chunked");
    command
}

fn curl(server: &Server, body: &std::path::Path) -> Command {
    let mut command = Command::new("curl");
    command.args([
        "-sS",
        "--fail-with-body",
        "-m",
        "300",
        "-H",
        "Content-Type: application/x-ndjson",
        "--data-binary",
    ]);
    command.arg(format!("@{}", body.display())).arg(format!("{}/v1/commands", server.base));
    command
}

/// Asserts that exactly these lines were handled, in order.
fn check(responses: &[Value], first: usize) {
    for (number, response) in (first..).zip(responses) {
        assert_eq!(
            (response["status"].as_u64(), response["command_id"].as_str()),
            (Some(200), Some(number.to_string().as_str())),
            "{response}"
        );
        assert_eq!(
            response["version"].as_u64(),
            Some((number / ENTITIES) as u64 + 1),
            "{response}"
        );
    }
}

fn parse(responses: &str) -> Vec<Value> {
    responses
        .lines()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
        .collect()
}

async fn versions(server: &Server) -> usize {
    let mut sum = 0;
    for entity in 0..ENTITIES {
        sum += get(&client(), &server.base, &format!("/v1/entities/account/w{entity}"))
            .await
            .unwrap()
            .json()["version"]
            .as_u64()
            .unwrap() as usize;
    }
    sum
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_clients_that_write_everything_before_reading_get_every_result() {
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().set("commands.cache_max", "4 MiB").start();
    let before = server.memory();
    let directory = tempfile::tempdir().unwrap();
    let body = directory.path().join("lines");
    for (round, client) in [python, curl].into_iter().enumerate() {
        let first = round * many();
        std::fs::write(&body, deposits(first..first + many())).unwrap();
        let responses = parse(&run(client(&server, &body)).await);
        assert_eq!(responses.len(), many());
        check(&responses, first);
        let memory = server.memory();
        assert!(memory < before + GROWTH_MAX, "{before} bytes before, {memory} after");
    }
    assert_eq!(versions(&server).await, 2 * many());
}

/// At the limit, the last line reports an error. All earlier lines were applied and have results,
/// no later line was applied, and the client can resume from there.
async fn reports_where_it_stops(server: Server, python: fn(&Server, &std::path::Path) -> Command) {
    let directory = tempfile::tempdir().unwrap();
    let body = directory.path().join("lines");
    // Pad the lines, so that the rest of them does not fit into the socket buffers.
    std::fs::write(&body, deposits(0..60_000).replace('{', &format!("{{{}", " ".repeat(500))))
        .unwrap();
    let responses = parse(&run(python(&server, &body)).await);
    let (last, responses) = responses.split_last().unwrap();
    let done = responses.len();
    assert!(done < 60_000);
    check(responses, 0);
    assert_eq!(
        (last["status"].as_u64(), last["code"].as_str(), last["line"].as_u64()),
        (Some(503), Some("overloaded"), Some(done as u64 + 1)),
        "{last}"
    );
    assert!(last["detail"].as_str().unwrap().contains("limits.bulk_spill_max"), "{last}");
    assert_eq!(versions(&server).await, done);
    // The buffer was released, so the next request can use it.
    let more = done + 2000;
    std::fs::write(&body, deposits(done..more)).unwrap();
    let responses = parse(&run(python(&server, &body)).await);
    check(&responses, done);
    assert_eq!((responses.len(), versions(&server).await), (2000, more));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_exceeding_the_spill_limit_is_reported_in_one_line() {
    let db = TestDb::sqlite().unwrap();
    reports_where_it_stops(db.setup().set("limits.bulk_spill_max", "1 MiB").start(), python).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_a_chunked_client_that_never_reads_gets_a_final_error_line() {
    let db = TestDb::sqlite().unwrap();
    reports_where_it_stops(db.setup().set("limits.idle_timeout", "6s").start(), python_in_chunks)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_without_a_temporary_directory_reports_where_it_stops() {
    let db = TestDb::sqlite().unwrap();
    let mut setup = db.setup();
    setup.settings.push(("TMPDIR".into(), "/nowhere".into()));
    reports_where_it_stops(setup.start(), python).await;
}

/// Data that a client sends while the server is suspended counts as sent in time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspended_server_does_not_time_out_its_clients() {
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().set("limits.idle_timeout", "1s").start();
    let mut stream =
        tokio::net::TcpStream::connect(server.base.trim_start_matches("http://")).await.unwrap();
    let head = "POST /v1/commands HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-type: application/x-ndjson\r\ntransfer-encoding: chunked\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    for number in 0..4 {
        let line = deposits(number..number + 1);
        if number > 0 {
            server.signal(Signal::STOP);
            tokio::time::sleep(Duration::from_millis(1500)).await;
        }
        stream.write_all(format!("{:x}\r\n{line}\r\n", line.len()).as_bytes()).await.unwrap();
        server.signal(Signal::CONT);
        // Let the server read this line before it is suspended again.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    stream.write_all(b"0\r\n\r\n").await.unwrap();
    let mut response = String::new();
    tokio::time::timeout(HANG, stream.read_to_string(&mut response))
        .await
        .expect("the response never ends")
        .unwrap();
    let responses = parse(&unchunked(response.split_once("\r\n\r\n").unwrap().1));
    assert_eq!(responses.len(), 4, "{responses:?}");
    check(&responses, 0);
}

/// Malformed lines. They are cheap to handle, so results accumulate as fast as possible.
fn nonsense(count: usize) -> Vec<u8> {
    [&[b'x'; 100][..], b"\n"].concat().repeat(count)
}

/// Asserts that every line has a result with its line number.
fn check_nonsense(responses: &str, count: usize) {
    let responses = parse(responses);
    for (number, response) in (1..).zip(&responses) {
        assert_eq!(
            (response["code"].as_str(), response["line"].as_u64()),
            (Some("malformed-json"), Some(number)),
            "{response}"
        );
    }
    assert_eq!(responses.len(), count);
}

const OFFERED: usize = 96 << 20;
/// The socket buffers, plus what the server reads before it applies backpressure.
const TAKEN_MAX: usize = 72 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_a_chunked_client_that_does_not_read_is_slowed_down() {
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().start();
    let before = server.memory();
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    socket.set_send_buffer_size(64 << 10).unwrap();
    let mut stream =
        socket.connect(server.base.trim_start_matches("http://").parse().unwrap()).await.unwrap();
    let head = "POST /v1/commands HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-type: application/x-ndjson\r\ntransfer-encoding: chunked\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let lines = nonsense(100);
    let chunk = [format!("{:x}\r\n", lines.len()).as_bytes(), &lines, b"\r\n"].concat();
    let (mut sent, mut is_stalled) = (0, false);
    while sent < OFFERED && !is_stalled {
        match tokio::time::timeout(STALL, stream.write(&chunk[sent % chunk.len()..])).await {
            Ok(written) => sent += written.unwrap(),
            Err(_) => is_stalled = true,
        }
    }
    assert!(is_stalled && sent < TAKEN_MAX, "the server accepted {sent} bytes");
    assert!(server.memory() < before + GROWTH_MAX);
    // Once the client reads, it gets every result.
    let (mut reader, mut writer) = stream.into_split();
    let rest = match sent % chunk.len() {
        0 => b"0\r\n\r\n".to_vec(),
        db => [&chunk[db..], b"0\r\n\r\n"].concat(),
    };
    let count = 100 * sent.div_ceil(chunk.len());
    let writing = task::run(async move { writer.write_all(&rest).await.map(|()| writer) });
    let mut response = Vec::new();
    tokio::time::timeout(HANG, reader.read_to_end(&mut response))
        .await
        .expect("the response never ends")
        .unwrap();
    drop(writing.await.unwrap().unwrap());
    let response = String::from_utf8(response).unwrap();
    check_nonsense(&unchunked(response.split_once("\r\n\r\n").unwrap().1), count);
}

/// Decodes a chunked body, which must be complete.
fn unchunked(mut body: &str) -> String {
    let mut content = String::new();
    loop {
        let (length, rest) = body.split_once("\r\n").unwrap();
        let length = usize::from_str_radix(length, 16).unwrap();
        if length == 0 {
            return content;
        }
        content.push_str(&rest[..length]);
        body = &rest[length + 2..];
    }
}

/// Sends lines over HTTP/2 until all are sent or the stream stalls. Returns the number of bytes
/// sent, the unread response, and the request stream.
async fn send_over_http2(
    server: &Server,
    lines: usize,
    content_length: Option<usize>,
) -> (usize, h2::RecvStream, h2::SendStream<bytes::Bytes>) {
    let stream =
        tokio::net::TcpStream::connect(server.base.trim_start_matches("http://")).await.unwrap();
    let (requests, connection) = h2::client::handshake(stream).await.unwrap();
    task::run(connection);
    let mut request = hyper::Request::post(format!("{}/v1/commands", server.base))
        .header("content-type", "application/x-ndjson");
    if let Some(length) = content_length {
        request = request.header("content-length", length);
    }
    let (response, mut sending) =
        requests.ready().await.unwrap().send_request(request.body(()).unwrap(), false).unwrap();
    let response = response.await.unwrap().into_body();
    let mut rest = bytes::Bytes::from(nonsense(lines));
    let full = rest.len();
    while !rest.is_empty() {
        sending.reserve_capacity(rest.len());
        match tokio::time::timeout(STALL, std::future::poll_fn(|cx| sending.poll_capacity(cx)))
            .await
        {
            Ok(capacity) => {
                let part = rest.split_to(capacity.unwrap().unwrap().min(rest.len()));
                sending.send_data(part, rest.is_empty()).unwrap();
            }
            Err(_) => break,
        }
    }
    (full - rest.len(), response, sending)
}

async fn read_over_http2(mut response: h2::RecvStream) -> String {
    let mut read = Vec::new();
    while let Some(data) =
        tokio::time::timeout(HANG, response.data()).await.expect("the response never ends")
    {
        let data = data.unwrap();
        response.flow_control().release_capacity(data.len()).unwrap();
        read.extend_from_slice(&data);
    }
    String::from_utf8(read).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_http2_throttles_a_stream_and_reads_all_of_a_body_of_known_length() {
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().start();
    let full = nonsense(80_000).len();
    let (sent, response, mut sending) = send_over_http2(&server, 80_000, None).await;
    assert!(sent < full / 2, "the server accepted {sent} bytes");
    // Finish the partially sent line.
    let last = nonsense(1)[sent % 101..].to_vec();
    let reading = task::run(read_over_http2(response));
    sending.send_data(last.into(), true).unwrap();
    check_nonsense(&reading.await.unwrap(), sent / 101 + 1);
    let (sent, response, _sending) = send_over_http2(&server, 80_000, Some(full)).await;
    assert_eq!(sent, full);
    check_nonsense(&read_over_http2(response).await, 80_000);
}

/// nginx stops sending a request once it has received the response headers.
#[tokio::test]
async fn over_http_1_0_the_response_begins_after_the_whole_body() {
    let Some(db) = TestDb::sqlite() else { return };
    let server = db.setup().start();
    let (first, rest) = (deposits(0..1), deposits(1..3));
    let head = format!(
        "POST /v1/commands HTTP/1.0\r\ncontent-type: application/x-ndjson\r\n\
         content-length: {}\r\n\r\n",
        first.len() + rest.len()
    );
    let mut socket = tokio::net::TcpStream::connect(("127.0.0.1", server.port())).await.unwrap();
    socket.write_all((head + &first).as_bytes()).await.unwrap();
    let first_has_run = async {
        while get(&client(), &server.base, "/v1/entities/account/w0").await.unwrap().status != 200 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(HANG, first_has_run).await.unwrap();
    assert!(socket.try_read(&mut [0]).is_err(), "the response has begun");
    socket.write_all(rest.as_bytes()).await.unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).await.unwrap();
    assert_eq!(response.matches("\"status\":200").count(), 3, "{response}");
}
