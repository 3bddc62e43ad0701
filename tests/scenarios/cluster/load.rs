//! Clients of a cluster. Each sends a command to one node, and if that fails, retries it on the
//! next node with the same command id.

use crate::support::load::Deposit;
use crate::support::quokka::{client_builder, post};
use quokka_platform::task;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// How long a client waits for one node before it tries the next.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// One attempt of a command.
#[derive(Debug, Clone)]
pub struct Call {
    /// The node that the request was sent to.
    pub node: usize,
    /// The response status, or `None` after a broken connection or a timeout.
    pub status: Option<u16>,
    pub has_retry_after: bool,
    pub took: Duration,
    pub body: String,
}

/// Running clients.
pub struct Clients {
    clients: Vec<task::Task<(Vec<Deposit>, Vec<Call>)>>,
    stop: Arc<AtomicBool>,
    completed: Arc<AtomicUsize>,
}

impl Clients {
    /// Starts clients that deposit to `entities` entities whose ids start with `name`. Each client
    /// starts at a different node.
    pub fn start(name: &str, bases: &[String], clients: usize, entities: usize) -> Clients {
        let (stop, responded) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let start = |number: usize| {
            let (name, bases, stop, responded) =
                (name.to_owned(), bases.to_vec(), stop.clone(), responded.clone());
            task::run(async move { run(number, &name, &bases, entities, &stop, &responded).await })
        };
        Clients { clients: (0..clients).map(start).collect(), stop, completed: responded }
    }

    /// Waits until `count` more commands are acknowledged.
    pub async fn more(&self, count: usize) {
        let (target, deadline) = (
            self.completed.load(Ordering::Relaxed) + count,
            Instant::now() + Duration::from_secs(60),
        );
        while self.completed.load(Ordering::Relaxed) < target {
            assert!(
                Instant::now() < deadline,
                "{count} commands were not acknowledged within a minute"
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Stops each client after its current command.
    pub async fn finish(self) -> (Vec<Deposit>, Vec<Call>) {
        self.stop.store(true, Ordering::Relaxed);
        let (mut deposits, mut calls) = (Vec::new(), Vec::new());
        for client in self.clients {
            let (more_deposits, more_calls) = client.await.unwrap();
            deposits.extend(more_deposits);
            calls.extend(more_calls);
        }
        (deposits, calls)
    }
}

async fn run(
    number: usize,
    name: &str,
    bases: &[String],
    entities: usize,
    stop: &AtomicBool,
    responded: &AtomicUsize,
) -> (Vec<Deposit>, Vec<Call>) {
    let client = client_builder().timeout(NODE_TIMEOUT).build().unwrap();
    let (mut deposits, mut calls, mut node) = (Vec::new(), Vec::new(), number % bases.len());
    for step in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let entity = format!("{name}{}", (number + step) % entities);
        let (command_id, amount) = (format!("{number}-{step}"), (step % 7) as i64 + 1);
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let since = Instant::now();
            let reply = post(
                &client,
                &bases[node],
                &format!("account/{entity}/deposit"),
                &command_id,
                &format!("{{\"amount\":{amount}}}"),
            )
            .await;
            let took = since.elapsed();
            let (status, has_retry_after, body) = match &reply {
                Ok(reply) => {
                    (Some(reply.status), reply.header("retry-after").is_some(), reply.body.clone())
                }
                Err(_) => (None, false, String::new()),
            };
            calls.push(Call { node, status, has_retry_after, took, body: body.clone() });
            if let Ok(reply) = reply
                && reply.status == 200
            {
                let version = reply.json()["version"].as_u64().unwrap();
                deposits.push(Deposit { entity, command_id, amount, version, body });
                break;
            }
            assert!(
                Instant::now() < deadline,
                "{command_id} on {entity} did not succeed within a minute: {status:?} {body}"
            );
            node = (node + 1) % bases.len();
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        responded.fetch_add(1, Ordering::Relaxed);
        if step % 10 == 9 {
            node = (node + 1) % bases.len();
        }
    }
    (deposits, calls)
}

/// Asserts that healthy nodes returned only 200, or 503 with `Retry-After`, and always within three
/// seconds. Returns the longest latency.
pub fn judge(calls: &[Call], faulty: &[usize]) -> Duration {
    let well = || calls.iter().filter(|call| !faulty.contains(&call.node));
    for call in well() {
        let is_fine =
            matches!((call.status, call.has_retry_after), (Some(200), _) | (Some(503), true));
        assert!(is_fine, "a healthy node returned {call:?}: {}", call.body);
    }
    let slowest = well().map(|call| call.took).max().unwrap_or_default();
    assert!(slowest < Duration::from_secs(3), "a call to a healthy node took {slowest:?}");
    slowest
}
