//! A connection that sends one command per request, sequentially.

use super::report::Tally;
use super::target::{ID_LENGTH, fresh_id};
use super::wire::{Head, Wire};
use super::{Load, PAUSE_MAX, PAUSE_MIN, Settled};
use quokka_platform::backoff::Backoff;
use std::time::{Duration, Instant};

/// Sends commands until the run has ended and all of them are settled.
pub(super) async fn connection(load: &Load, connection: usize) -> Tally {
    let mut tally = Tally::default();
    let mut template = load.target.template();
    let mut wire = None;
    let mut id = [0; ID_LENGTH];
    for step in 0.. {
        let started = Instant::now();
        if !load.may_send(step, started) {
            break;
        }
        let entity = load.entity(connection, step);
        fresh_id(&mut id);
        let request = template.fill(&load.target.entities[entity], &id);
        let settled = settle(load, &mut wire, request).await;
        load.settle(&mut tally, entity, started, settled);
    }
    tally
}

/// The result of one attempt.
enum Attempt {
    Settled(Settled),
    /// The command had no effect, and can be retried later.
    NotYet {
        kind: String,
        pause: Option<Duration>,
    },
    /// The outcome is unknown, so the command must be retried with the same id.
    Unknown {
        kind: String,
    },
}

/// Retries one request until its outcome is known or its deadline has passed.
async fn settle(load: &Load, wire: &mut Option<Wire>, request: &[u8]) -> Settled {
    let mut may_have_happened = false;
    let mut backoff = Backoff::between(PAUSE_MIN, PAUSE_MAX);
    loop {
        let (kind, retry_after) = match attempt(load, wire, request).await {
            Attempt::Settled(Settled::Failed(kind)) if may_have_happened => {
                return Settled::Unresolved(kind);
            }
            Attempt::Settled(settled) => return settled,
            Attempt::NotYet { kind, pause } => (kind, pause),
            Attempt::Unknown { kind } => {
                may_have_happened = true;
                (kind, None)
            }
        };
        let wait = retry_after.unwrap_or(backoff.next_delay()).min(PAUSE_MAX);
        if Instant::now() + wait >= load.give_up(may_have_happened) {
            return Settled::given_up(kind, may_have_happened);
        }
        tokio::time::sleep(wait).await;
    }
}

async fn attempt(load: &Load, slot: &mut Option<Wire>, request: &[u8]) -> Attempt {
    let mut wire = match slot.take() {
        Some(wire) => wire,
        None => match Wire::connect(&load.target).await {
            Ok(wire) => wire,
            Err(error) => {
                return Attempt::NotYet { kind: format!("no connection: {error}"), pause: None };
            }
        },
    };
    match exchange(&mut wire, request).await {
        Ok((outcome, head)) => {
            if head.keep_alive {
                *slot = Some(wire);
            }
            outcome
        }
        Err(error) => Attempt::Unknown { kind: format!("connection lost: {error}") },
    }
}

async fn exchange(wire: &mut Wire, request: &[u8]) -> Result<(Attempt, Head), std::io::Error> {
    let mut head = wire.request(request).await?;
    if head.status == 200 {
        wire.skip(&mut head).await?;
        return Ok((Attempt::Settled(Settled::Accepted), head));
    }
    let body = wire.body(&mut head).await?;
    let outcome = match (head.status, code(&body)) {
        (422, code) if code == "rejected" => Attempt::Settled(Settled::Rejected),
        (429 | 503, code) => {
            Attempt::NotYet { kind: kind(head.status, &code), pause: head.retry_after }
        }
        (504, code) => Attempt::Unknown { kind: kind(504, &code) },
        (status, code) => Attempt::Settled(Settled::Failed(kind(status, &code))),
    };
    Ok((outcome, head))
}

/// The `code` of a problem response, or an empty string for any other body.
pub(super) fn code(body: &[u8]) -> String {
    #[derive(serde::Deserialize)]
    struct Problem {
        code: String,
    }
    serde_json::from_slice(body).map(|problem: Problem| problem.code).unwrap_or_default()
}

/// The label under which an error is counted, such as `404 entity-not-found`.
pub(super) fn kind(status: u16, code: &str) -> String {
    format!("{status} {code}").trim_end().to_string()
}
