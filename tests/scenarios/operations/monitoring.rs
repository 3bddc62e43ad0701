//! What load balancers, systemd and Prometheus see of a server.

use super::{deposit, read};
use crate::store::until;
use crate::support::quokka::{Setup, client, send};
use crate::support::server::Engine;
use crate::support::test_db::TestDb;
use crate::support::wire::{Network, Wire};
use rustix::process::Signal;
use std::time::Duration;
use tokio::net::UnixDatagram;

#[tokio::test]
async fn a_node_that_drains_is_not_ready_and_still_serves() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let path = directory.path().join("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    let wait_for_state = async |state: &str| {
        let mut printed = [0; 100];
        while !printed.starts_with(state.as_bytes()) {
            tokio::time::timeout(Duration::from_secs(60), systemd.recv(&mut printed))
                .await
                .unwrap()
                .unwrap();
        }
    };
    let server = db
        .setup()
        .set("shutdown.delay", "10m")
        .env("NOTIFY_SOCKET", path.to_str().unwrap())
        .start();
    wait_for_state("READY=1").await;
    server.signal(Signal::TERM);
    wait_for_state("STOPPING=1").await;
    server.has_logged("draining").await;
    let ready = read(&server, "/health/ready").await;
    assert_eq!((ready.status, ready.header("connection")), (503, Some("close")));
    deposit(&server, "1").await;
    assert!(server.stop().success(), "a second signal ends the delay");
}

#[tokio::test]
async fn bodies_with_a_byte_order_mark_and_crlf_are_accepted() {
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().start();
    let command =
        r#"{"entity_type":"account","entity_id":"a","command":"deposit","request":{"amount":1}}"#;
    for (path, media, body) in [
        ("entities/account/a/deposit", "json", r#"{"amount":1}"#.to_owned()),
        ("bundles", "json", format!(r#"{{"commands":[{command}]}}"#)),
        ("commands", "x-ndjson", format!("{command}\r\n{command}")),
    ] {
        let request = client().post(format!("{}/v1/{path}", server.base));
        let request = request.header("content-type", format!("application/{media}; charset=utf8"));
        assert_eq!(send(request.body(format!("\u{feff}{body}\r\n"))).await.unwrap().status, 200);
    }
    assert_eq!(read(&server, "/v1/entities/account/a").await.json()["version"], 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_start_at_zero_and_show_a_database_outage() {
    let Some(database) = Engine::MariaDb.database().await else { return };
    let wire = Wire::to(database.server().port()).await;
    let server = Setup::on(&database.url_through(wire.port()))
        .set("storage.statement_timeout", "2s")
        .start();
    let shows = async |line: &str| {
        until(line, async || read(&server, "/metrics").await.body.contains(line)).await
    };
    let failed = r#"quokka_http_requests_total{route="entity",status="503"}"#;
    for line in [
        &*format!("{failed} 0"),
        r#"quokka_commands_total{type="account",command="deposit",outcome="unknown"} 0"#,
        r#"quokka_command_duration_seconds_count{type="account",command="(unknown)"} 0"#,
        r#"quokka_forward_fallbacks_total{reason="unreachable"} 0"#,
        "\nquokka_storage_up 1",
        "quokka_storage_connections_max 16",
        "quokka_storage_clock_offset_seconds 0\n",
        "quokka_queue_max 10000",
        "quokka_build_info{version=",
        "\nprocess_resident_memory_bytes ",
    ] {
        shows(line).await;
    }
    wire.set(Network::NothingArrives);
    let open = send(client().post(format!("{}/v1/entities/account/a/open", server.base)));
    let (reply, _) = tokio::join!(read(&server, "/v1/entities/account/a"), open);
    assert_eq!(reply.status, 503);
    shows(&format!("{failed} 1")).await;
    shows("quokka_storage_up 0").await;
    wire.set(Network::Connected);
    shows("\nquokka_storage_up 1").await;
    server.has_logged("the slowest command entity_type=account entity_id=a command=open").await;
}
