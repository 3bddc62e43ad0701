//! `kill -9` of the server or the database under load. Every acknowledged command is stored once.

use crate::support::load::{Load, check};
use crate::support::quokka::Setup;
use crate::support::server::Database;
use crate::support::test_db::{TestDb, alone_on_both, on_each_engine};
use std::sync::Arc;

/// The number of kills in one test.
const KILLS: usize = 5;

async fn kill_the_server(db: TestDb) {
    let mut server = db.setup().start();
    let setup = Setup { listen: format!("127.0.0.1:{}", server.port()), ..db.setup() };
    let targets = Arc::new(vec![server.base.clone()]);
    let load = Load::start("hot", &targets, 16, 3);
    for kill in 1..=KILLS {
        load.until(kill * 200).await;
        server.kill();
        server = setup.start();
    }
    load.until((KILLS + 1) * 200).await;
    let deposits = load.finish().await;
    check(&server.base, &deposits).await;
}

on_each_engine!(durable_before_response_whenever_the_server_is_killed, kill_the_server);

/// Kills and restarts the database. The server reconnects automatically.
async fn kill_the_database(database: Database) {
    let server = Setup::on(database.url()).start();
    let targets = Arc::new(vec![server.base.clone()]);
    let load = Load::start("hot", &targets, 16, 3);
    for kill in 1..=KILLS {
        load.until(kill * 200).await;
        database.server().kill();
        database.server().start().await;
    }
    load.until((KILLS + 1) * 200).await;
    let deposits = load.finish().await;
    check(&server.base, &deposits).await;
}

alone_on_both! { durable_before_response_whenever_the_database_is_killed: kill_the_database; }

/// A type whose state starts large and grows with each command, so that rows hold patches and the
/// state stays in the handler process.
const LARGE: &str = r#"
export const state = { type: "object", properties: { balance: { type: "integer" }, entries: { type: "object", additionalProperties: { type: "integer" } } } };
export const commands = {
  deposit: {
    creates: "if-missing",
    handle(state, { amount }, { commandId }) {
      if (state.balance === undefined) {
        state.balance = 0;
        state.entries = {};
        for (let number = 0; number < 1000; number += 1) state.entries[`before-${number}`] = 0;
      }
      state.balance += amount;
      state.entries[commandId] = amount;
      return { balance: state.balance };
    },
  },
};
"#;

/// Kills the server while states are stored as patches. Every version can still be read in full,
/// and follows from the previous one.
async fn kill_the_server_with_large_states(db: TestDb) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("account.js"), LARGE).unwrap();
    let mut server = db.setup().entities(directory.path()).start();
    let setup = Setup {
        listen: format!("127.0.0.1:{}", server.port()),
        ..db.setup().entities(directory.path())
    };
    let targets = Arc::new(vec![server.base.clone()]);
    let load = Load::start("large", &targets, 16, 2);
    for kill in 1..=3 {
        load.until(kill * 150).await;
        server.kill();
        server = setup.start();
    }
    load.until(600).await;
    let deposits = load.finish().await;
    check(&server.base, &deposits).await;
    let client = crate::support::quokka::client();
    for entity in ["large0", "large1"] {
        let (mut after, mut balance, mut entries) = (0, 0, 1000);
        loop {
            let path = format!(
                "/v1/entities/account/{entity}/events?after={after}&limit=100&include=state"
            );
            let page =
                crate::support::quokka::get(&client, &server.base, &path).await.unwrap().json();
            for event in page["events"].as_array().unwrap() {
                balance += event["request"]["amount"].as_i64().unwrap();
                entries += 1;
                assert_eq!(
                    event["state"]["balance"].as_i64(),
                    Some(balance),
                    "{entity} v{}",
                    event["version"]
                );
                assert_eq!(
                    event["state"]["entries"].as_object().unwrap().len(),
                    entries,
                    "{entity} v{}",
                    event["version"]
                );
                assert_eq!(
                    event["state"]["entries"][event["command_id"].as_str().unwrap()],
                    event["request"]["amount"]
                );
            }
            match page["next"].as_u64() {
                Some(next) => after = next,
                None => break,
            }
        }
    }
}

on_each_engine!(
    large_states_survive_whenever_the_server_is_killed,
    kill_the_server_with_large_states
);
