//! Clients that request large responses and never read them. The server's memory stays bounded,
//! further large requests get 503, and the stalled clients time out.

use crate::support::quokka::{Server, client, get, post};
use crate::support::test_db::TestDb;
use quokka_platform::task;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

const MODULE: &str = r#"
export const state = { type: "object" };
export const commands = {
  fill: { creates: "if-missing", handle(state) {
    state.count = (state.count ?? 0) + 1;
    state.text = String.fromCharCode(96 + state.count).repeat(1_000_000);
    return null;
  } },
};"#;

/// Each client requests a page of about 8 MB. The total is several times `limits.unread_max`.
const CLIENTS: usize = 24;
/// The number of pages that one client requests concurrently.
const PAGES_AT_ONCE: usize = 5;
const GROWTH_MAX: u64 = 120_000_000;
const PAGES: [&str; 2] =
    ["/v1/entities/jar/full/events?limit=1000&include=state", "/v1/feed?types=jar&limit=1000"];

async fn start(db: &TestDb, directory: &std::path::Path, idle_timeout: &str) -> Server {
    std::fs::write(directory.join("jar.js"), MODULE).unwrap();
    let setup = db
        .setup()
        .entities(directory)
        .set("handlers.time_limit", "10s")
        .set("limits.unread_max", "32 MiB")
        .set("feed.memory_max", "1 MiB");
    let server =
        setup.set("commands.cache_max", "4 MiB").set("limits.idle_timeout", idle_timeout).start();
    for number in 0..9 {
        assert_eq!(
            post(&client(), &server.base, "jar/full/fill", &number.to_string(), "")
                .await
                .unwrap()
                .status,
            200
        );
    }
    for page in PAGES {
        assert!(get(&client(), &server.base, page).await.unwrap().body.len() > 7_000_000);
    }
    server
}

/// Waits until the server serves a page again.
async fn recovered(server: &Server, page: &str) {
    let give_up = Instant::now() + Duration::from_secs(60);
    loop {
        let reply = get(&client(), &server.base, page).await.unwrap();
        match reply.status {
            200 => return,
            _ => assert_eq!(
                (reply.summary().as_str(), reply.header("retry-after")),
                ("503 overloaded", Some("1"))
            ),
        }
        assert!(Instant::now() < give_up, "the server did not recover");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_unread_responses_do_not_fill_memory() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let server = start(&db, directory.path(), "15s").await;
    for page in PAGES {
        let before = server.memory();
        let mut streams = Vec::new();
        for _ in 0..CLIENTS {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_recv_buffer_size(16 << 10).unwrap();
            let mut stream = socket
                .connect(server.base.trim_start_matches("http://").parse().unwrap())
                .await
                .unwrap();
            stream
                .write_all(format!("GET {page} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes())
                .await
                .unwrap();
            // Wait for the start of the page, or for the 503.
            stream.readable().await.unwrap();
            streams.push(stream);
        }
        let memory = server.memory();
        assert!(memory < before + GROWTH_MAX, "{page}: {before} bytes before, {memory} after");
        let mut refused = 0;
        for stream in &mut streams {
            let mut start = [0; 13];
            stream.read_exact(&mut start).await.unwrap();
            match &start {
                b"HTTP/1.1 200 " => {}
                b"HTTP/1.1 503 " => refused += 1,
                other => panic!("{}", String::from_utf8_lossy(other)),
            }
        }
        assert!((CLIENTS / 2..CLIENTS).contains(&refused), "{page}: {refused} clients got 503");
        // Small responses are served throughout. Large ones are served again once the stalled
        // clients time out, even though those keep their sockets open.
        assert_eq!(get(&client(), &server.base, "/v1/entities/jar").await.unwrap().status, 200);
        recovered(&server, page).await;
        drop(streams);
    }
}

type Requests = h2::client::SendRequest<bytes::Bytes>;

/// An HTTP/2 client that responds to pings, but reads a response only when the test does.
async fn connect(server: &Server) -> (Requests, task::Task<Result<(), h2::Error>>) {
    let stream = TcpStream::connect(server.base.trim_start_matches("http://")).await.unwrap();
    let (requests, connection) = h2::client::handshake(stream).await.unwrap();
    (requests, task::run(connection))
}

async fn start_request(server: &Server, requests: &mut Requests) -> h2::client::ResponseFuture {
    *requests = requests.clone().ready().await.unwrap();
    let request = hyper::Request::get(format!("{}{}", server.base, PAGES[0])).body(()).unwrap();
    requests.send_request(request, true).unwrap().0
}

/// Each page on a connection waits until the earlier ones are read. Memory stays bounded, and a
/// client that reads gets all pages.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_pages_on_one_http2_connection_wait_for_their_client() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let server = start(&db, directory.path(), "600s").await;
    let (mut requests, connection) = connect(&server).await;
    let before = server.reset_peak();
    let mut responses = Vec::new();
    for _ in 0..PAGES_AT_ONCE {
        responses.push(start_request(&server, &mut requests).await);
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let peak = server.peak();
    assert!(peak < before + (64 << 20), "{before} bytes before, {peak} at most");
    // Read concurrently, because unread data of one response blocks the others.
    let read = responses.into_iter().map(async |response| {
        let mut response = response.await.unwrap();
        let (mut start, mut length) = (Vec::new(), 0);
        while let Some(data) = response.body_mut().data().await {
            let data = data.unwrap();
            length += data.len();
            start.extend(data.iter().take(500 - start.len().min(500)));
            response.body_mut().flow_control().release_capacity(data.len()).unwrap();
        }
        assert!(
            response.status() == 200 && length > 7_000_000,
            "{} {length} {}",
            response.status(),
            String::from_utf8_lossy(&start)
        );
    });
    futures_util::future::join_all(read).await;
    connection.abort();
}

/// A connection that neither sends requests nor reads responses is closed and its memory freed,
/// even if the client responds to pings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http2_connections_that_read_nothing_are_closed() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let server = start(&db, directory.path(), "2s").await;
    let (_idle, idle) = connect(&server).await;
    let (mut requests, unread) = connect(&server).await;
    let mut responses = Vec::new();
    for _ in 0..CLIENTS {
        responses.push(start_request(&server, &mut requests).await);
    }
    for connection in [idle, unread] {
        let _ = tokio::time::timeout(Duration::from_secs(60), connection)
            .await
            .expect("the connection never ends");
    }
    recovered(&server, PAGES[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_unread_streams_hold_few_events() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let server = start(&db, directory.path(), "60s").await;
    let before = server.memory();
    let mut streams = Vec::new();
    for _ in 0..CLIENTS {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(16 << 10).unwrap();
        let mut stream = socket
            .connect(server.base.trim_start_matches("http://").parse().unwrap())
            .await
            .unwrap();
        stream
            .write_all(
                b"GET /v1/feed?types=jar HTTP/1.1\r\nhost: x\r\naccept: text/event-stream\r\n\r\n",
            )
            .await
            .unwrap();
        stream.readable().await.unwrap();
        streams.push(stream);
    }
    // Long enough for each stream to load the events that it cannot send.
    let give_up = Instant::now() + Duration::from_secs(5);
    let mut largest = 0;
    while Instant::now() < give_up && largest < before + GROWTH_MAX {
        largest = largest.max(server.memory());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(largest < before + GROWTH_MAX, "{before} bytes before, {largest} after");
    // A client that reads gets all events.
    let mut read = Vec::new();
    let mut chunk = vec![0; 1 << 20];
    while count(&read, b"\"command_id\":\"") < 9 {
        let length = tokio::time::timeout(Duration::from_secs(60), streams[0].read(&mut chunk))
            .await
            .unwrap()
            .unwrap();
        assert!(length > 0, "the stream ended");
        read.extend_from_slice(&chunk[..length]);
    }
    for number in 1..=9 {
        assert_eq!(count(&read, format!("\"command_id\":\"{}\"", number - 1).as_bytes()), 1);
    }
}

/// Counts the occurrences of `what` in `text`.
fn count(text: &[u8], what: &[u8]) -> usize {
    memchr::memmem::find_iter(text, what).count()
}
