//! Decides which results of commands an operator should see, and describes them.
//!
//! A client is responsible for its own rejections and invalid requests. Nobody would learn of those
//! of a task, a job or a webhook.

use crate::failures::{Failures, Kind};
use crate::partition::cause::Overload;
use crate::partition::command::{Command, CommandError, CommandResult};
use quokka_core::execute::{HandlerFaultKind, SchemaError};
use quokka_core::tasks::{CANCELLED, JobId};
use quokka_core::{EntityKey, EventOutcome, Failure, Origin, Replay, expiry};
use quokka_handler::Handlers;
use serde::Deserialize;

/// A command that has ended.
pub(crate) struct Ended<'e> {
    pub(crate) code: &'e dyn Handlers,
    pub(crate) command: &'e Command,
    pub(crate) result: &'e CommandResult,
    /// Whether its caller's deadline has passed.
    pub(crate) is_late: bool,
    /// For a transaction, the callee that a failure or a rejection comes from.
    pub(crate) failed_in: Option<&'e str>,
}

#[derive(Default, Deserialize)]
struct Rejection {
    code: String,
    message: String,
}

fn kind(cause: &str, detail: Option<&str>) -> Kind {
    Kind { cause: cause.into(), detail: detail.map(str::to_owned), ..Kind::default() }
}

/// The cause of a failure, and a message that may quote documents.
pub(crate) fn describe(failure: &Failure) -> (&'static str, String) {
    let first =
        |errors: &[SchemaError]| errors.first().map(ToString::to_string).unwrap_or_default();
    match failure {
        Failure::HandlerFailed(fault) => {
            let is_error =
                matches!(fault.kind, HandlerFaultKind::Exception | HandlerFaultKind::Crash);
            (if is_error { "handler-failed" } else { "limit-exceeded" }, fault.message.clone())
        }
        Failure::StateInvalid(errors) => ("state-invalid", first(errors)),
        Failure::ResponseInvalid(errors) => ("response-invalid", first(errors)),
        Failure::InvalidRequest(errors) => ("invalid-request", first(errors)),
        Failure::UnknownCommand => ("unknown-command", String::new()),
        Failure::EntityExists { .. } => ("entity-exists", String::new()),
        Failure::EntityNotFound | Failure::Expired => ("entity-not-found", String::new()),
        Failure::VersionMismatch { .. } => ("version-mismatch", String::new()),
        Failure::Erased => ("erased", String::new()),
    }
}

impl Ended<'_> {
    fn is_unattended(&self) -> bool {
        let name = &self.command.name;
        matches!(self.command.command_id.origin(), Origin::Task(_) | Origin::Hook | Origin::Job)
            && name.as_str() != CANCELLED
            && !expiry::is_command(name)
    }

    fn is_worth_listing(&self, failure: &Failure) -> bool {
        match failure {
            Failure::HandlerFailed(_) | Failure::StateInvalid(_) | Failure::ResponseInvalid(_) => {
                true
            }
            // A job meets a document that has changed or gone.
            Failure::Erased | Failure::VersionMismatch { .. } => false,
            Failure::EntityNotFound if self.command.precondition.is_some() => false,
            _ => self.is_unattended(),
        }
    }

    fn cause(&self) -> Option<(Kind, String)> {
        let failed_in = || self.failed_in.map(str::to_owned);
        let (cause, detail) = match self.result {
            Err(CommandError::Failed(failure)) if self.is_worth_listing(failure) => {
                let (cause, message) = describe(failure);
                let trace = match failure {
                    Failure::HandlerFailed(fault) => fault.trace.as_deref(),
                    _ => None,
                };
                let source = trace.map(|at| format!("{}:{}:{}", at.file, at.line, at.column));
                return Some((
                    Kind { source, failed_in: failed_in(), ..kind(cause, None) },
                    message,
                ));
            }
            Ok((response, Replay::First))
                if response.outcome == EventOutcome::Rejected && self.is_unattended() =>
            {
                let Rejection { code, message } = response.response.parse().unwrap_or_default();
                let rejected = Kind { failed_in: failed_in(), ..kind("rejected", Some(&code)) };
                return Some((rejected, message));
            }
            Err(CommandError::Overloaded(cause)) => match cause {
                Overload::TimedOutWaiting => ("timeout", "it waited for other commands"),
                Overload::TimedOutRunning => ("timeout", "it was slow, or met other writers"),
                Overload::QueueFull
                | Overload::Contended
                | Overload::Backlog
                | Overload::NoMemory => return None,
            },
            Err(CommandError::Unavailable(outage)) => ("unavailable", outage.summary()),
            Err(CommandError::OutcomeUnknown) => ("timeout", "its outcome was unknown"),
            Err(CommandError::Internal(_)) => ("internal", "the server log has the cause"),
            _ if self.is_late => ("timeout", "it ended after its deadline"),
            _ => return None,
        };
        Some((kind(cause, Some(detail)), String::new()))
    }

    /// Records it if it has failed. `others` returns the further entities that it touched.
    pub(crate) fn note(&self, failures: &Failures, others: impl FnOnce() -> Vec<EntityKey>) {
        let Some((kind, message)) = self.cause() else { return };
        let Command { entity_id, command_id, name, .. } = self.command;
        let (sender, owner) = match command_id.origin() {
            Origin::Caller => ("client", None),
            Origin::Task(firing) => ("task", Some(firing.task.entity)),
            Origin::Hook => ("webhook", None),
            Origin::Job => ("job", JobId::of(command_id).and_then(|it| it.owner().cloned())),
            Origin::Operator => ("operator", None),
            Origin::System { .. } => ("system", None),
        };
        let entity_type = self.code.entity_type().clone();
        // A client can send any name.
        let is_known = sender != "client" || self.code.commands().contains_key(name);
        let command =
            format!("{entity_type}.{}", if is_known { name.as_str() } else { "(unknown)" });
        let mut entities = vec![EntityKey { entity_type, entity_id: entity_id.clone() }];
        for entity in others().into_iter().chain(owner) {
            entities.extend((!entities.contains(&entity)).then_some(entity));
        }
        failures.record(Kind { command, sender: sender.into(), ..kind }, &message, entities);
    }
}
