//! Operating a server: settings, database configurations, upgrades, `quokka verify` and metrics.

mod databases;
mod lean_format;
mod monitoring;
mod rollback;
mod settings;
mod shutdown;
mod startup;
mod traces;
mod upgrades;
mod verify;
mod verify_derived;

use crate::support::quokka::{Reply, Server, Setup, client, get, post};
use crate::support::test_db::TestDb;
use std::path::Path;

/// Asserts whether a command succeeded, and that its output contains each of `texts`.
#[track_caller]
pub fn assert_output(
    (succeeded, printed): (bool, String),
    succeeds: bool,
    texts: &[&str],
) -> String {
    assert_eq!(succeeded, succeeds, "{printed}");
    for text in texts {
        assert!(printed.contains(text), "{text:?} is not in\n{printed}");
    }
    printed
}

async fn read(server: &Server, path: &str) -> Reply {
    get(&client(), &server.base, path).await.unwrap()
}

async fn deposit(server: &Server, id: &str) {
    let reply =
        post(&client(), &server.base, "account/a/deposit", id, r#"{"amount":1}"#).await.unwrap();
    assert_eq!(reply.status, 200, "{}\n{}", reply.body, server.log());
}

/// A setup with the stored sample's entity type and one partition.
fn notes(db: &TestDb) -> Setup {
    db.setup().entities(Path::new("tests/samples")).set("storage.shards", "1")
}
