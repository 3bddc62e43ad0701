//! Constructors of problems: for invalid requests, and for the errors of other crates.

use super::code::RETRY_SOON;
use super::{Code, Problem};
use quokka_core::batch::{HandlerFaultKind, SchemaError, Trace};
use quokka_core::{Answer, EntityType, Failure, IdError, Json, JsonError, LogIdentity, Version};
use quokka_engine::feed::FeedError;
use quokka_engine::partition::CommandError;
use quokka_platform::access::Reason;
use quokka_storage::store::StoreError;
use quokka_views::sink::SinkError;
use serde::Serialize;
use std::borrow::Cow;
use std::time::Duration;

/// What went wrong in a handler.
#[derive(Serialize)]
struct Fault<'a> {
    message: &'a str,
    #[serde(flatten)]
    trace: Option<&'a Trace>,
}

/// What a handler made that is not allowed.
#[derive(Serialize)]
struct SchemaErrors<'a> {
    errors: &'a [SchemaError],
}

impl Problem {
    /// The path knows only the methods in `allow`.
    pub fn method_not_allowed(allow: &str) -> Problem {
        let mut problem = Problem::new(Code::MethodNotAllowed, format!("allowed here: {allow}"));
        problem.0.allow = allow.parse().ok();
        problem
    }

    /// No such path.
    pub fn not_found(path: &str, resources: &[&'static str]) -> Problem {
        Problem::new(Code::NotFound, "no resource has this path")
            .with_available(path, resources.iter().copied())
    }

    /// A query parameter that cannot be used.
    pub fn invalid_query(parameter: &str, detail: impl Into<Cow<'static, str>>) -> Problem {
        Problem::new(Code::InvalidQuery, detail).with_text("parameter", parameter)
    }

    /// A request body that cannot be used.
    pub fn invalid_request(detail: impl Into<Cow<'static, str>>) -> Problem {
        Problem::new(Code::InvalidRequest, detail)
    }

    /// A request body that does not have the fields of `what`.
    pub fn wrong_fields(what: &str, error: &serde_json::Error) -> Problem {
        // The position refers to the canonical text, which the caller never saw.
        let text = error.to_string();
        let reason = text.split(" at line ").next().unwrap_or_default();
        Problem::invalid_request(format!("{what}: {reason}"))
    }

    /// A limit is reached, and the client should retry soon.
    pub fn overloaded(detail: &'static str) -> Problem {
        Problem::new(Code::Overloaded, detail).with_retry_after(RETRY_SOON)
    }

    /// The request has no valid credentials.
    pub(crate) fn unauthenticated(reason: Reason) -> Problem {
        let detail = reason.description();
        match reason {
            Reason::Unknown => Problem::new(Code::Unauthenticated, detail),
            Reason::KeysUnavailable => Problem::new(Code::StorageUnavailable, detail)
                .with_token_refusal(detail)
                .with_retry_after(RETRY_SOON),
            _ => Problem::new(Code::Unauthenticated, detail).with_token_refusal(detail),
        }
    }

    /// What the caller may not do, and what there is not: nobody learns which of the two it is.
    pub fn forbidden() -> Problem {
        Problem::new(Code::Forbidden, "the caller may not do this, or there is no such thing")
    }

    /// No such entity type.
    pub fn unknown_entity_type<'n>(
        name: &str,
        available: impl Iterator<Item = &'n str>,
    ) -> Problem {
        let problem =
            Problem::new(Code::UnknownEntityType, "this server has no entity type of that name")
                .with_text("entity_type", name);
        problem.with_available(name, available)
    }

    /// All that is answered about an entity that was erased.
    pub fn erased() -> Problem {
        Problem::new(
            Code::Erased,
            "the entity was erased, with all that was recorded of it; its id cannot be used again",
        )
    }

    /// The entity type has no code any more.
    pub fn entity_type_retired(entity_type: &EntityType) -> Problem {
        let detail = "this server has no code for the entity type any more: its entities can be read, and take no commands";
        Problem::new(Code::EntityTypeRetired, detail).with_text("entity_type", entity_type.as_str())
    }

    /// An entity id that breaks its rule.
    pub fn invalid_entity_id(error: &IdError) -> Problem {
        Problem::new(Code::InvalidEntityId, error.to_string())
    }

    /// A command id that breaks its rule.
    pub fn invalid_command_id(error: &IdError) -> Problem {
        Problem::new(Code::InvalidCommandId, error.to_string())
    }

    /// A body that is no acceptable JSON.
    pub fn malformed_json(error: &JsonError) -> Problem {
        Problem::new(Code::MalformedJson, error.to_string())
            .with_number("offset", error.offset as u64)
    }

    /// The node is stopping.
    pub fn shutting_down() -> Problem {
        Problem::new(
            Code::ShuttingDown,
            "this try did nothing; send it again, to another node or in a moment",
        )
        .with_retry_after(RETRY_SOON)
    }

    /// A rejection at a version: where it is recorded, the same bytes at every replay.
    pub fn rejected(answer: &Answer, identity: &LogIdentity) -> Problem {
        let problem = Problem::new(Code::Rejected, rejection_message(&answer.response))
            .with_entity(&answer.position.partition.entity_type, &answer.entity_id)
            .with_number("version", answer.version)
            .with_command(&answer.command_id)
            .with_json("rejection", answer.response.as_str());
        if answer.is_recorded() {
            problem.with_text("token", &answer.position.token(identity))
        } else {
            problem
        }
    }

    /// A rejection that is not recorded.
    pub fn rejection(rejection: &Json) -> Problem {
        Problem::new(Code::Rejected, rejection_message(rejection))
            .with_json("rejection", rejection.as_str())
    }

    /// A bundle that found no end within its time limit.
    pub fn bundle_timeout(limit: Duration) -> Problem {
        let detail = "the bundle was not done within its time limit, and nothing of it happened: its handlers take too long together, or its entities are \
            changed by others all the time; send it again, or make it smaller";
        Problem::new(Code::BundleTimeout, detail)
            .with_number("limit_ms", u64::try_from(limit.as_millis()).unwrap_or(u64::MAX))
            .with_retry_after(RETRY_SOON)
    }

    /// A command without a recorded answer. The caller adds entity and command.
    pub fn command(error: CommandError) -> Problem {
        match error {
            CommandError::Failed(failure) => Problem::failure(failure),
            CommandError::Reused(answer) => {
                Problem::new(Code::CommandIdReused, "this command id was used before, with another command or another request; nothing happened now")
                    .with_number("version", answer.version)
            }
            CommandError::UnknownEntityType => Problem::new(Code::UnknownEntityType, "this server has no entity type of that name"),
            CommandError::Overloaded { retry_after } => {
                Problem::new(Code::Overloaded, "too much is queued before the command, so this try did nothing; send it again later")
                    .with_retry_after(retry_after)
            }
            CommandError::ShuttingDown => Problem::shutting_down(),
            CommandError::Unavailable(cause) => Problem::unavailable(cause),
            CommandError::OutcomeUnknown => {
                Problem::new(Code::OutcomeUnknown, "the command may or may not have happened; send it again with the same Idempotency-Key to learn its outcome")
                    .with_retry_after(RETRY_SOON)
            }
            CommandError::Internal(cause) => Problem::internal(cause),
        }
    }

    fn failure(failure: Failure) -> Problem {
        match failure {
            Failure::Erased => Problem::erased(),
            Failure::UnknownCommand => {
                Problem::new(Code::UnknownCommand, "the entity type has no command of that name")
            }
            Failure::EntityExists { version } => Problem::new(
                Code::EntityExists,
                "the command is for new entities, and this one exists",
            )
            .with_number("version", version),
            Failure::EntityNotFound => Problem::new(
                Code::EntityNotFound,
                "the command is for entities that exist, and this one does not",
            ),
            Failure::VersionMismatch { version } => Problem::version_mismatch(version),
            Failure::InvalidRequest(errors) => Problem::new(Code::InvalidRequest, summary(&errors))
                .with_document("errors", &errors),
            Failure::HandlerFailed(fault) => {
                let detail = match fault.kind {
                    HandlerFaultKind::Exception => {
                        "the handler threw an exception; nothing happened"
                    }
                    HandlerFaultKind::TimeLimit => {
                        "the handler took more time than it is allowed; nothing happened"
                    }
                    HandlerFaultKind::MemoryLimit => {
                        "the handler took more memory than it is allowed; nothing happened"
                    }
                    HandlerFaultKind::StackLimit => {
                        "the handler nested its calls too deeply; nothing happened"
                    }
                    HandlerFaultKind::Crash => "the handler's process died; nothing happened",
                };
                Problem::new(Code::HandlerFailed, detail)
                    .with_handler(&Fault { message: &fault.message, trace: fault.trace.as_deref() })
                    .with_cause(fault.message)
            }
            Failure::StateInvalid(errors) => Problem::new(
                Code::StateInvalid,
                "the handler made a state that is not allowed; nothing happened",
            )
            .with_cause(summary(&errors))
            .with_handler(&SchemaErrors { errors: &errors }),
            Failure::ResponseInvalid(errors) => Problem::new(
                Code::ResponseInvalid,
                "the handler made a response that is not allowed; nothing happened",
            )
            .with_cause(summary(&errors))
            .with_handler(&SchemaErrors { errors: &errors }),
        }
    }

    fn version_mismatch(version: Version) -> Problem {
        let detail = match version {
            0 => "the entity does not exist yet".to_owned(),
            version => format!("the entity is at version {version}"),
        };
        Problem::new(Code::VersionMismatch, detail).with_number("version", version)
    }

    /// The database, or what runs handlers, is away.
    pub fn unavailable(cause: impl Into<String>) -> Problem {
        Problem::new(Code::StorageUnavailable, "the database or the archive does not answer now, nothing happened; try again later, or see the server's log")
            .with_retry_after(RETRY_SOON)
            .with_cause(cause)
    }

    /// A fault of quokka.
    pub fn internal(cause: impl Into<String>) -> Problem {
        Problem::new(Code::Internal, "the server met a fault of its own; nothing happened. Its log tells more under the request id").with_cause(cause)
    }

    /// A read that failed.
    pub fn store(error: StoreError) -> Problem {
        match error {
            StoreError::Unavailable(cause) => Problem::unavailable(cause),
            error @ (StoreError::Corrupt(_) | StoreError::TooLarge) => {
                Problem::internal(error.to_string())
            }
        }
    }

    /// A feed that cannot be read.
    pub fn feed(error: FeedError) -> Problem {
        match error {
            FeedError::Token(detail) => Problem::new(Code::InvalidToken, detail),
            FeedError::Ahead => {
                let detail = "the token is ahead of the log: it was given out before the database was restored, or by a database that lost commits; start anew";
                Problem::new(Code::InvalidToken, detail)
            }
            FeedError::TooMany => Problem::overloaded(
                "as many follow the feed and the views of this server as it takes; try again later",
            ),
            FeedError::Store(error) => Problem::store(error),
        }
    }

    /// A view whose documents cannot be read.
    pub fn sink(error: SinkError) -> Problem {
        match error {
            SinkError::TooLarge => Problem::invalid_query("limit", error.to_string()),
            SinkError::Refused(reason) => Problem::new(Code::InvalidQuery, reason),
            SinkError::Unavailable(cause) => Problem::new(
                Code::StorageUnavailable,
                "the view cannot be read now; try again later",
            )
            .with_retry_after(RETRY_SOON)
            .with_cause(cause),
        }
    }
}

/// The whole answer, as bytes of HTTP/1.1, to a connection that is one too many.
pub fn too_many_connections() -> String {
    Problem::overloaded("the server has as many connections as it takes; try again later")
        .whole_answer(None)
}

/// The whole answer, as bytes of HTTP/1.1, to a client that speaks without TLS where it has to.
pub fn tls_expected() -> String {
    Problem::new(Code::MalformedHttp, "this server speaks TLS here: ask it by an https URL")
        .whole_answer(None)
}

/// What a rejection says.
fn rejection_message(rejection: &Json) -> Cow<'static, str> {
    #[derive(serde::Deserialize)]
    struct Rejection {
        message: String,
    }
    rejection
        .parse::<Rejection>()
        .map_or(Cow::Borrowed("the handler refused the command"), |rejection| {
            Cow::Owned(rejection.message)
        })
}

/// The first error, and how many more there are.
fn summary(errors: &[SchemaError]) -> String {
    let Some(first) = errors.first() else { return "it breaks its schema".into() };
    let place = if first.pointer.is_empty() { "" } else { " at " };
    match errors.len() - 1 {
        0 => format!("{}{place}{}", first.message, first.pointer),
        more => format!("{}{place}{} (and {more} more)", first.message, first.pointer),
    }
}
