//! A proxy between the server and the database cuts connections at chosen points. No command
//! applies twice, no acknowledged command is lost, and callers get `outcome-unknown` only if the
//! outcome cannot be determined.

use crate::support::proxy::{Fault, Proxy};
use crate::support::quokka::{Setup, client, get, post};
use crate::support::server::{Database, Engine};
use quokka_platform::task;

/// Commands sent under each fault.
const COMMANDS: usize = 30;

async fn cut(database: Database) {
    let proxy = Proxy::start(database.server().port()).await;
    let server = Setup::on(&database.url_through(proxy.port())).start();
    let client = client();
    assert_eq!(post(&client, &server.base, "account/a/open", "o", "").await.unwrap().status, 200);
    let mut number = 0;
    for fault in [
        Fault::CutBeforeRequest("INSERT INTO"),
        Fault::CutInsideRequest("INSERT INTO"),
        Fault::CutReply("INSERT INTO"),
    ] {
        for _ in 0..COMMANDS {
            number += 1;
            proxy.set(fault);
            let id = format!("d-{number}");
            let sent = task::run({
                let (client, base, id) = (client.clone(), server.base.clone(), id.clone());
                async move {
                    post(&client, &base, "account/a/deposit", &id, r#"{"amount":1}"#).await.unwrap()
                }
            });
            let cuts = proxy.cuts();
            while proxy.cuts() == cuts && !sent.is_finished() {
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
            proxy.set(Fault::PassThrough);
            let reply = sent.await.unwrap();
            assert_eq!(reply.status, 200, "{fault:?} {id}: {}", reply.body);
            assert_eq!(reply.json()["response"]["balance"], number, "{fault:?} {id}");
            // The first attempt is not a replay, even if the server had to look up its own row.
            assert_eq!(reply.header("idempotency-replayed"), None, "{fault:?} {id}");
            let again = post(&client, &server.base, "account/a/deposit", &id, r#"{"amount":1}"#)
                .await
                .unwrap();
            assert_eq!(again.body, reply.body, "{fault:?} {id}");
        }
    }
    let state = get(&client, &server.base, "/v1/entities/account/a").await.unwrap().json();
    assert_eq!(
        (state["state"]["balance"].as_u64(), state["version"].as_u64()),
        (Some(number), Some(number + 1))
    );
}

async fn cut_reads(database: Database) {
    let proxy = Proxy::start(database.server().port()).await;
    let setup = Setup::on(&database.url_through(proxy.port()));
    let (server, client) = (setup.set("storage.retry_for", "10s").start(), client());
    assert_eq!(post(&client, &server.base, "account/a/open", "o", "").await.unwrap().status, 200);
    for path in [
        "entities/account/a",
        "entities/account/a/events",
        "entities/account",
        "feed?types=account",
    ] {
        for fault in [Fault::CutBeforeRequest("FROM `account`"), Fault::CutReply("FROM `account`")]
        {
            let cuts = proxy.cuts();
            proxy.set(fault);
            let repair = async {
                while proxy.cuts() < cuts + 2 {
                    tokio::time::sleep(std::time::Duration::from_millis(1)).await;
                }
                proxy.set(Fault::PassThrough);
                std::future::pending().await
            };
            let path = format!("/v1/{path}");
            let reply = tokio::select! {
                reply = get(&client, &server.base, &path) => reply.unwrap(),
                never = repair => never,
            };
            assert!(
                reply.status == 200 && reply.body.contains(r#""version":1"#),
                "{path}: {reply:?}"
            );
            assert!(proxy.cuts() > cuts, "{path}");
        }
    }
}

/// The database stops responding to a statement. The caller gets `outcome-unknown`, and a later
/// retry gets the real outcome.
async fn silent(database: Database) {
    let proxy = Proxy::start(database.server().port()).await;
    let server = Setup::on(&database.url_through(proxy.port()))
        .set("commands.timeout", "1s")
        .set("storage.retry_for", "500ms")
        .set("storage.statement_timeout", "2s")
        .start();
    let client = client();
    assert_eq!(post(&client, &server.base, "account/a/open", "o", "").await.unwrap().status, 200);
    proxy.set(Fault::BlackHole);
    let unknown =
        post(&client, &server.base, "account/a/deposit", "d", r#"{"amount":1}"#).await.unwrap();
    assert_eq!(unknown.summary(), "504 outcome-unknown", "{}", unknown.body);
    assert_eq!(unknown.json()["command_id"], "d");
    proxy.set(Fault::PassThrough);
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(20);
    let response = loop {
        let response =
            post(&client, &server.base, "account/a/deposit", "d", r#"{"amount":1}"#).await.unwrap();
        if response.status == 200 {
            break response;
        }
        assert!(matches!(response.status, 503 | 504), "{response:?}");
        assert!(tokio::time::Instant::now() < deadline, "{response:?}");
    };
    assert_eq!(response.json()["response"]["balance"], 1);
    let state = get(&client, &server.base, "/v1/entities/account/a").await.unwrap().json();
    assert_eq!((state["state"]["balance"].as_u64(), state["version"].as_u64()), (Some(1), Some(2)));
}

macro_rules! on_each_server {
    ($name:ident, $test:path) => {
        mod $name {
            use super::*;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn mariadb() {
                if let Some(database) = Engine::MariaDb.database().await {
                    $test(database).await;
                }
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn mysql() {
                if let Some(database) = Engine::MySql.database().await {
                    $test(database).await;
                }
            }
        }
    };
}

on_each_server!(durable_before_response_wherever_the_connection_is_cut, cut);
on_each_server!(a_read_whose_connection_is_cut_is_repeated, cut_reads);
on_each_server!(an_unknown_outcome_is_reported_as_unknown, silent);
