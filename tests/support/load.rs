//! Clients that retry every command with the same id until it succeeds, and a check of the server's
//! final state.

use crate::support::quokka::{Reply, client_builder, get, post};
use quokka_platform::task;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// The URLs that clients send to. A restarted server keeps its address.
pub type Targets = Arc<Vec<String>>;

/// Clients that deposit small amounts, and retry each deposit until it is acknowledged.
pub struct Load {
    clients: Vec<task::Task<Vec<Deposit>>>,
    stop: Arc<AtomicBool>,
    /// The number of commands acknowledged so far.
    pub completed: Arc<AtomicUsize>,
}

/// One acknowledged command.
#[derive(Debug, Clone)]
pub struct Deposit {
    pub entity: String,
    pub command_id: String,
    pub amount: i64,
    pub version: u64,
    pub body: String,
}

impl Load {
    /// Starts `clients` clients on `entities` entities whose ids start with `name`.
    pub fn start(name: &str, targets: &Targets, clients: usize, entities: usize) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let responded = Arc::new(AtomicUsize::new(0));
        let start = |number: usize| {
            let (name, targets, stop, responded) =
                (name.to_owned(), targets.clone(), stop.clone(), responded.clone());
            task::run(async move {
                run_client(number, &name, &targets, entities, &stop, &responded).await
            })
        };
        Load { clients: (0..clients).map(start).collect(), stop, completed: responded }
    }

    /// Waits until at least this many commands are acknowledged in total.
    pub async fn until(&self, responded: usize) {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        while self.completed.load(Ordering::Relaxed) < responded {
            assert!(
                tokio::time::Instant::now() < deadline,
                "only {} of {responded} commands were acknowledged within a minute",
                self.completed.load(Ordering::Relaxed)
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Stops each client after its current command.
    pub async fn finish(self) -> Vec<Deposit> {
        self.stop.store(true, Ordering::Relaxed);
        let mut deposits = Vec::new();
        for client in self.clients {
            deposits.extend(client.await.unwrap());
        }
        deposits
    }
}

async fn run_client(
    number: usize,
    name: &str,
    targets: &[String],
    entities: usize,
    stop: &AtomicBool,
    responded: &AtomicUsize,
) -> Vec<Deposit> {
    let client = client_builder().timeout(Duration::from_secs(15)).build().unwrap();
    let mut deposits = Vec::new();
    let mut target = number;
    for step in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let entity = format!("{name}{}", (number + step) % entities);
        let command_id = format!("{number}-{step}");
        let amount = (step % 7) as i64 + 1;
        let path = format!("account/{entity}/deposit");
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        let reply = loop {
            let reply = post(
                &client,
                &targets[target % targets.len()],
                &path,
                &command_id,
                &format!("{{\"amount\":{amount}}}"),
            )
            .await;
            target += 1;
            match reply {
                Ok(reply) if reply.status == 200 => break reply,
                // A retryable error or a broken connection: the server or its database is down.
                Ok(Reply { status: 503 | 504, .. }) | Err(_) => {
                    tokio::time::sleep(Duration::from_millis(20)).await
                }
                Ok(reply) => panic!("{command_id} on {entity}: {reply:?}"),
            }
            assert!(
                tokio::time::Instant::now() < deadline,
                "{command_id} on {entity} did not succeed within a minute"
            );
        };
        let version = reply.json()["version"].as_u64().unwrap();
        responded.fetch_add(1, Ordering::Relaxed);
        deposits.push(Deposit { entity, command_id, amount, version, body: reply.body });
    }
    deposits
}

/// Asserts that every acknowledged command is in the history exactly once with its version, that
/// versions are dense, and that each balance is the sum of its deposits.
pub async fn check(base: &str, deposits: &[Deposit]) {
    let client = crate::support::quokka::client();
    let mut by_entity: HashMap<&str, Vec<&Deposit>> = HashMap::new();
    for deposit in deposits {
        by_entity.entry(&deposit.entity).or_default().push(deposit);
    }
    for (entity, deposits) in by_entity {
        let events = history(&client, base, &format!("account/{entity}")).await;
        let versions: Vec<u64> =
            events.iter().map(|event| event["version"].as_u64().unwrap()).collect();
        assert_eq!(
            versions,
            (1..=versions.len() as u64).collect::<Vec<_>>(),
            "versions of {entity} are dense"
        );
        let recorded: HashMap<&str, &Value> =
            events.iter().map(|event| (event["command_id"].as_str().unwrap(), event)).collect();
        assert_eq!(recorded.len(), events.len(), "command ids of {entity} must be unique");
        for deposit in &deposits {
            let event = recorded
                .get(deposit.command_id.as_str())
                .unwrap_or_else(|| panic!("{deposit:?} was acknowledged but is missing"));
            assert_eq!(event["version"].as_u64(), Some(deposit.version), "{deposit:?}");
        }
        assert_eq!(events.len(), deposits.len(), "{entity} has unacknowledged events");
        let sum: i64 = deposits.iter().map(|deposit| deposit.amount).sum();
        let state =
            get(&client, base, &format!("/v1/entities/account/{entity}")).await.unwrap().json();
        assert_eq!(
            (state["state"]["balance"].as_i64(), state["version"].as_u64()),
            (Some(sum), versions.last().copied()),
            "{entity}"
        );
        let last = deposits.last().unwrap();
        let replay = post(
            &client,
            base,
            &format!("account/{entity}/deposit"),
            &last.command_id,
            &format!("{{\"amount\":{}}}", last.amount),
        )
        .await
        .unwrap();
        assert_eq!(
            (replay.header("idempotency-replayed"), &replay.body),
            (Some("true"), &last.body),
            "{last:?}"
        );
    }
}

/// All events of an entity, oldest first.
pub async fn history(client: &reqwest::Client, base: &str, entity: &str) -> Vec<Value> {
    let mut events = Vec::new();
    let mut after = 0;
    loop {
        let mut page =
            get(client, base, &format!("/v1/entities/{entity}/events?after={after}&limit=1000"))
                .await
                .unwrap()
                .json();
        events.append(page["events"].as_array_mut().unwrap());
        match page["next"].as_u64() {
            Some(next) => after = next,
            None => return events,
        }
    }
}
