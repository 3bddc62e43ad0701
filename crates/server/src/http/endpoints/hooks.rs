//! `POST /v1/hooks/{name}`: verifies an incoming webhook, and runs its command.
//!
//! Senders retry until they get a 2xx, so it is returned only for a delivery that has an event.

use super::commands::{failed, wait_for_sync_views};
use crate::http::policy::ClientAddress;
use crate::http::protocol::{
    Body, Code, HttpResult, Problem, RequestBody, RequestId, read_raw_body, request,
};
use crate::http::state::{App, Shared};
use hyper::Response;
use hyper::http::request::Parts;
use quokka_core::{EventOutcome, Failure, Replay};
use quokka_engine::cluster::Asker;
use quokka_engine::partition::{Command, CommandError, WhenFull};
use quokka_platform::access::Access;
use quokka_platform::calls::{Delivery, Hook, Unverified};
use quokka_platform::metrics::HookOutcome;
use std::time::SystemTime;

/// Handles one delivery. The query is ignored, because it is not signed.
pub async fn receive(
    shared: &Shared,
    name: &str,
    parts: &Parts,
    body: impl RequestBody,
    request_id: &RequestId,
) -> HttpResult {
    let (app, hook) = (&shared.app, shared.hooks.get(name));
    // An unknown name comes from anybody, and must not become a label.
    let name = hook.as_ref().map_or("", |hook| &hook.name);
    let refuse = |outcome: HookOutcome, reason: &str, problem: Problem| {
        outcome.count(name);
        if let Err(limited) = shared.rates.take(&Access::Nobody, ClientAddress::of(parts), 1) {
            return limited;
        }
        let throttled = tracing::field::Empty;
        tracing::warn!(hook = name, reason, throttled, "a webhook was refused");
        problem
    };
    let (bytes_max, timeout) = (app.options.body_max, app.options.body_timeout);
    let body =
        read_raw_body(body, bytes_max, timeout, &shared.stop_reading).await.map_err(|it| {
            refuse(HookOutcome::Unverified, "the body is incomplete or exceeds limits.body_max", it)
        })?;
    // Not the movable test clock: the sender signs the real time.
    let verified = |hook: &Hook| hook.verifier.verify(&parts.headers, &body, SystemTime::now());
    let (outcome, reason) = match hook.as_deref().map(|hook| (hook, verified(hook))) {
        Some((hook, Ok(()))) => {
            let outcome = deliver(app, hook, parts, &body, request_id).await;
            outcome.as_ref().map_or(HookOutcome::Failed, |outcome| *outcome).count(name);
            return outcome.map(|_| Response::new(Body::empty()));
        }
        None => (HookOutcome::Unverified, "there is no such hook"),
        Some((_, Err(Unverified::Unsigned))) => {
            (HookOutcome::Unverified, "the signature headers are missing or malformed")
        }
        Some((_, Err(Unverified::WrongSignature))) => {
            (HookOutcome::Unverified, "the signature matches no secret")
        }
        Some((_, Err(Unverified::Stale))) => {
            (HookOutcome::Stale, "the timestamp is outside the tolerance")
        }
    };
    let detail = "the webhook could not be verified; the server's log has the reason";
    Err(refuse(outcome, reason, Problem::new(Code::Unauthenticated, detail)))
}

async fn deliver(
    app: &App,
    hook: &Hook,
    parts: &Parts,
    body: &[u8],
    request_id: &RequestId,
) -> Result<HookOutcome, Problem> {
    request::check_encoding(&parts.headers)?;
    let Hook { name, entity_type, command, .. } = hook;
    let Some(Delivery { entity_id, command_id, request }) = hook.delivery(&parts.headers, body)
    else {
        let detail = "the delivery has no id: a Stripe event must be JSON with a string as its id";
        tracing::warn!(hook = name, "a webhook failed: {detail}");
        return Err(Problem::invalid_request(detail));
    };
    let misconfigured = |reason: String| {
        let error = CommandError::Internal(format!("hooks.{name}.run: {reason}"));
        failed(error, entity_type, &entity_id, &command_id)
    };
    let id_max = app.partitions.handlers().get(entity_type).map(|code| code.entity_id_max());
    if id_max.is_some_and(|id_max| entity_id.as_str().len() > id_max) {
        return Err(misconfigured(format!("{entity_type} needs id = {{ maxLength: 64 }}")));
    }
    let sent = Command {
        entity_id: entity_id.clone(),
        command_id: command_id.clone(),
        is_fresh_id: false,
        name: command.clone(),
        request,
        precondition: None,
        caller: None,
    };
    let asker = Asker::Client { trace_id: request_id.trace() };
    let result = match app.cluster.router().submit(entity_type, sent, WhenFull::Refuse, asker).await
    {
        Ok(pending) => pending.answer().await.result,
        Err(error) => Err(error),
    };
    match result {
        Ok((answer, _)) if !answer.is_recorded() => {
            Err(misconfigured(format!("{entity_type}.{command} only reads")))
        }
        Ok((answer, Replay::First)) => {
            wait_for_sync_views(app, &answer).await;
            if answer.outcome == EventOutcome::Accepted {
                return Ok(HookOutcome::Accepted);
            }
            // The sender never learns of it, and does not retry.
            let entity = format!("{entity_type}/{entity_id}");
            tracing::warn!(hook = name, entity, "a webhook was rejected: see the entity's events");
            Ok(HookOutcome::Rejected)
        }
        // A retry may differ from the first attempt, in a counter or a header.
        Ok(_) | Err(CommandError::Reused(_) | CommandError::Failed(Failure::Erased)) => {
            Ok(HookOutcome::Duplicate)
        }
        Err(error) => {
            // These are client errors for other commands, and not logged. Here the client is not
            // the one who can fix them.
            let fault = match &error {
                CommandError::UnknownEntityType | CommandError::Failed(Failure::UnknownCommand) => {
                    Some("does not exist")
                }
                CommandError::Failed(Failure::EntityNotFound) => Some("does not create its entity"),
                CommandError::Failed(Failure::EntityExists { .. }) => {
                    Some("finds its entity taken")
                }
                CommandError::Failed(Failure::InvalidRequest(_)) => {
                    Some("has a schema that differs")
                }
                _ => None,
            };
            if let Some(fault) = fault {
                tracing::warn!(hook = name, "a webhook failed: {entity_type}.{command} {fault}");
            }
            let problem = failed(error, entity_type, &entity_id, &command_id);
            Err(problem.with_causes(app.options.tells_causes))
        }
    }
}
