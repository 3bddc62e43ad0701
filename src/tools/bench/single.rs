//! A connection that sends one command per request, sequentially.

use super::command::{Command, Settled};
use super::report::Tally;
use super::wire::{Head, Wire};
use super::{Load, PAUSE_MAX, PAUSE_MIN};
use bytes::BytesMut;
use quokka_platform::backoff::Backoff;
use std::time::Instant;

/// Sends commands until the run has ended and all of them are settled.
pub(super) async fn connection(load: &Load, connection: usize) -> Tally {
    let mut tally = Tally::default();
    let mut template = load.target.template();
    let mut wire = None;
    for step in 0.. {
        let started = Instant::now();
        if !load.may_send(step, started) {
            break;
        }
        let mut command = Command::new(load.entity(connection, step), started);
        let request = template.fill(&load.target.entities[command.entity], &command.id);
        let settled = settle(load, &mut wire, request, &mut command).await;
        load.settle(&mut tally, command, settled);
    }
    tally
}

/// Retries one request until its outcome is known or its deadline has passed.
async fn settle(
    load: &Load,
    wire: &mut Option<Wire>,
    request: &[u8],
    command: &mut Command,
) -> Settled {
    let mut backoff = Backoff::between(PAUSE_MIN, PAUSE_MAX);
    loop {
        let mut retry_after = None;
        if let Some((head, body)) = attempt(load, wire, request, command).await {
            if let Some(settled) = command.receive(head.status, &body) {
                return settled;
            }
            retry_after = head.retry_after.filter(|_| head.status != 504);
        }
        let wait = retry_after.unwrap_or(backoff.next_delay()).min(PAUSE_MAX);
        if Instant::now() + wait >= load.give_up(command.may_have_happened) {
            return Settled::Failed;
        }
        tokio::time::sleep(wait).await;
    }
}

/// Returns the response, or else notes in the command why there is none.
async fn attempt(
    load: &Load,
    slot: &mut Option<Wire>,
    request: &[u8],
    command: &mut Command,
) -> Option<(Head, BytesMut)> {
    let mut wire = match slot.take() {
        Some(wire) => wire,
        None => {
            let connected = Wire::connect(&load.target).await;
            connected.inspect_err(|error| command.error = format!("no connection: {error}")).ok()?
        }
    };
    let response = exchange(&mut wire, request).await;
    let (head, body) = response.inspect_err(|error| command.lose(error)).ok()?;
    *slot = head.keep_alive.then_some(wire);
    Some((head, body))
}

/// Returns the response. Only an error needs its body, so that of a 200 is left empty.
async fn exchange(wire: &mut Wire, request: &[u8]) -> std::io::Result<(Head, BytesMut)> {
    let mut head = wire.request(request).await?;
    let body = match head.status {
        200 => wire.skip(&mut head).await.map(|()| BytesMut::new())?,
        _ => wire.body(&mut head).await?,
    };
    Ok((head, body))
}
