//! Runs the checks of the parent module against a real server.

use super::*;
use crate::support::quokka::Setup;
use crate::support::test_db::TestDb;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_malformed_requests_and_slow_clients_do_not_affect_others() {
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().set("limits.header_timeout", "1s").start();
    malformed_requests_get_specific_errors(&server.base).await;
    slow_headers_time_out(&server.base).await;
    pipelined_responses_are_in_order(&server.base).await;
    http2_is_supported(&server.base).await;
    http2_keeps_commands_in_order(&server.base).await;
    early_errors_reach_the_client(&server.base).await;
    empty_bodies_are_accepted(&server.base).await;
    expect_continue_is_supported(&server.base).await;
    assert!(server.stop().success());
}

/// With a low limit on open files, idle connections leave enough file descriptors for the handler
/// processes and the database.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_idle_connections_do_not_exhaust_file_descriptors() {
    let db = TestDb::sqlite().unwrap();
    let server = Setup { open_files: Some(250), ..db.setup() }.start();
    let mut streams = Vec::new();
    for _ in 0..300 {
        streams.push(TcpStream::connect(server.base.trim_start_matches("http://")).await.unwrap());
    }
    let reload = "POST /v1/admin/handlers/reload HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    streams[0].write_all(reload.as_bytes()).await.unwrap();
    let mut response = String::new();
    tokio::time::timeout(Duration::from_secs(60), streams[0].read_to_string(&mut response))
        .await
        .unwrap()
        .unwrap();
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}\n{}", server.log());
    server.has_logged("limits.connections_max").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_idle_connections_are_fine() {
    quokka_server_http::raise_open_files();
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().start();
    idle_connections_are_fine(&server.base, 10_000).await;
}
