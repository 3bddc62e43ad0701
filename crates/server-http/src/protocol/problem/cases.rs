//! Constructors of problems: for invalid requests, and for the errors of other crates.

use super::code::RETRY_SOON;
use super::{Code, Problem};
use quokka_core::execute::{HandlerFaultKind, SchemaError, Trace};
use quokka_core::{
    CommandResponse, EntityType, Failure, IdError, Json, JsonError, LogIdentity, Version,
};
use quokka_engine::feed::FeedError;
use quokka_engine::partition::{CommandError, Outage, Overload};
use quokka_platform::access::Reason;
use quokka_storage::store::StoreError;
use quokka_views::query::compile::error::QueryError;
use quokka_views::sink::SinkError;
use serde::Serialize;
use std::borrow::Cow;
use std::time::Duration;

/// The details of a handler's failure.
#[derive(Serialize)]
struct Fault<'a> {
    message: &'a str,
    #[serde(flatten)]
    trace: Option<&'a Trace>,
}

/// The schema violations in a handler's state or response.
#[derive(Serialize)]
struct SchemaErrors<'a> {
    errors: &'a [SchemaError],
}

impl From<QueryError> for Problem {
    fn from(error: QueryError) -> Problem {
        match error {
            QueryError::Parameter { parameter, detail } => {
                Problem::invalid_query(&parameter, detail)
            }
            QueryError::UnknownField { parameter, detail, name, available } => {
                Problem::invalid_query(&parameter, detail)
                    .with_available(&name, available.iter().map(String::as_str))
            }
            QueryError::NoTarget(detail) => Problem::invalid_request(detail),
        }
    }
}

impl Problem {
    /// The path supports only the methods in `allow`.
    pub(crate) fn method_not_allowed(allow: &str) -> Problem {
        let mut problem = Problem::new(Code::MethodNotAllowed, format!("allowed methods: {allow}"));
        problem.0.allow = allow.parse().ok();
        problem
    }

    /// No such path.
    pub(crate) fn not_found(path: &str, resources: &[&'static str]) -> Problem {
        Problem::new(Code::NotFound, "no resource has this path")
            .with_available(path, resources.iter().copied())
    }

    /// The path and query are too long.
    pub(crate) fn uri_too_long() -> Problem {
        Problem::new(Code::UriTooLong, "the path and query exceed the server's size limit")
    }

    /// An invalid query parameter.
    pub(crate) fn invalid_query(parameter: &str, detail: impl Into<Cow<'static, str>>) -> Problem {
        Problem::new(Code::InvalidQuery, detail).with_text("parameter", parameter)
    }

    /// An invalid request body.
    pub(crate) fn invalid_request(detail: impl Into<Cow<'static, str>>) -> Problem {
        Problem::new(Code::InvalidRequest, detail)
    }

    /// A request body that does not have the fields of `what`.
    pub(crate) fn wrong_fields(what: &str, error: &serde_json::Error) -> Problem {
        // The position refers to the canonical text, which the caller never saw.
        let text = error.to_string();
        let reason = text.split(" at line ").next().unwrap_or_default();
        Problem::invalid_request(format!("{what}: {reason}"))
    }

    /// A limit is reached, and the client should retry soon.
    pub(crate) fn overloaded(detail: &'static str) -> Problem {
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

    /// Permission is denied or the resource does not exist. The response does not reveal which.
    pub(crate) fn forbidden() -> Problem {
        Problem::new(Code::Forbidden, "permission denied, or the resource does not exist")
    }

    /// No such entity type.
    pub(crate) fn unknown_entity_type<'n>(
        name: &str,
        available: impl Iterator<Item = &'n str>,
    ) -> Problem {
        let problem =
            Problem::new(Code::UnknownEntityType, "this server has no entity type of that name")
                .with_text("entity_type", name);
        problem.with_available(name, available)
    }

    /// The response to every request for an erased entity.
    pub(crate) fn erased() -> Problem {
        Problem::new(
            Code::Erased,
            "the entity and its history were erased; its id cannot be reused",
        )
    }

    /// The entity type no longer has handlers.
    pub(crate) fn entity_type_retired(entity_type: &EntityType) -> Problem {
        let detail = "this server no longer has handlers for the entity type; its entities are \
                      read-only";
        Problem::new(Code::EntityTypeRetired, detail).with_text("entity_type", entity_type.as_str())
    }

    /// An invalid entity id.
    pub(crate) fn invalid_entity_id(error: &IdError) -> Problem {
        Problem::new(Code::InvalidEntityId, error.to_string())
    }

    /// An invalid command id.
    pub(crate) fn invalid_command_id(error: &IdError) -> Problem {
        Problem::new(Code::InvalidCommandId, error.to_string())
    }

    /// A body that is not acceptable JSON.
    pub(crate) fn malformed_json(error: &JsonError) -> Problem {
        Problem::new(Code::MalformedJson, error.to_string())
            .with_number("offset", error.offset as u64)
    }

    /// The node is shutting down.
    pub(crate) fn shutting_down() -> Problem {
        Problem::new(
            Code::ShuttingDown,
            "this attempt changed nothing; retry on another node or after a short delay",
        )
        .with_retry_after(RETRY_SOON)
    }

    /// A rejection at a version. If it is recorded, every replay returns the same bytes.
    pub(crate) fn rejected(recorded: &CommandResponse, identity: &LogIdentity) -> Problem {
        let problem = Problem::new(Code::Rejected, rejection_message(&recorded.response))
            .with_entity(&recorded.position.partition.entity_type, &recorded.entity_id)
            .with_number("version", recorded.version)
            .with_command(&recorded.command_id)
            .with_json("rejection", recorded.response.as_str());
        if recorded.is_recorded() {
            problem.with_text("token", &recorded.position.token(identity))
        } else {
            problem
        }
    }

    /// Adds `details`: the command that has used an id, and its response or rejection.
    pub(crate) fn with_recorded(self, recorded: &CommandResponse) -> Problem {
        let field = match recorded.outcome {
            quokka_core::EventOutcome::Accepted => "response",
            quokka_core::EventOutcome::Rejected => "rejection",
        };
        let command = super::json(&recorded.command.as_str());
        let fields = [("command", command.as_str()), (field, recorded.response.as_str())];
        self.with_json("details", Json::object(fields).as_str())
    }

    /// A rejection that is not recorded.
    pub(crate) fn rejection(rejection: &Json) -> Problem {
        Problem::new(Code::Rejected, rejection_message(rejection))
            .with_json("rejection", rejection.as_str())
    }

    /// A bundle that exceeded its time limit.
    pub(crate) fn bundle_timeout(limit: Duration) -> Problem {
        let detail = "the bundle exceeded its time limit and changed nothing: its handlers are too \
                      slow in total, or other writers keep changing its entities; retry it, or \
                      make it smaller";
        Problem::new(Code::BundleTimeout, detail)
            .with_number("limit_ms", u64::try_from(limit.as_millis()).unwrap_or(u64::MAX))
            .with_cause("the bundle timed out")
            .with_retry_after(RETRY_SOON)
    }

    /// A command that has no recorded response. The caller adds the entity and the command id.
    pub(crate) fn command(error: CommandError) -> Problem {
        match error {
            CommandError::Failed(failure) => Problem::failure(failure),
            CommandError::Reused(response) => {
                let detail = "this command id was already used with a different command or \
                              request; nothing was changed";
                Problem::new(Code::CommandIdReused, detail).with_number("version", response.version)
            }
            CommandError::UnknownEntityType => {
                Problem::new(Code::UnknownEntityType, "this server has no entity type of that name")
            }
            // Whoever fires a task handles this.
            CommandError::TaskIsGone => Problem::internal(error.to_string()),
            CommandError::Overloaded(cause) => Problem::overload(cause),
            CommandError::ShuttingDown => Problem::shutting_down(),
            CommandError::Unavailable(outage) => Problem::outage(outage),
            CommandError::OutcomeUnknown => {
                let detail = "the command may or may not have been committed; retry with the same \
                              Idempotency-Key to get its outcome";
                Problem::new(Code::OutcomeUnknown, detail).with_retry_after(RETRY_SOON)
            }
            CommandError::Internal(cause) => Problem::internal(cause),
        }
    }

    fn overload(cause: Overload) -> Problem {
        let what = match cause {
            Overload::QueueFull => "the command queue is full",
            Overload::NoMemory => "the command queues have reached their size limit",
            Overload::TimedOutWaiting => "the command timed out while it waited for other commands",
            Overload::TimedOutRunning => {
                "the transaction timed out: its handlers are too slow, or it had to wait for other \
                 writers of its entities"
            }
            Overload::Backlog => "commands arrive faster than this node can handle them",
            Overload::Contended => "other writers keep changing the same data",
        };
        let detail = format!("{what}, so this attempt changed nothing; retry later");
        let problem = Problem::new(Code::Overloaded, detail).with_retry_after(RETRY_SOON);
        if cause.is_timeout() { problem.with_cause(what) } else { problem }
    }

    fn failure(failure: Failure) -> Problem {
        match failure {
            Failure::Erased => Problem::erased(),
            Failure::UnknownCommand => {
                Problem::new(Code::UnknownCommand, "the entity type has no command of that name")
            }
            Failure::EntityExists { version } => Problem::new(
                Code::EntityExists,
                "the command requires a new entity, but this entity already exists",
            )
            .with_number("version", version),
            Failure::EntityNotFound | Failure::Expired => Problem::new(
                Code::EntityNotFound,
                "the command requires an existing entity, but this entity does not exist",
            ),
            Failure::VersionMismatch { version } => Problem::version_mismatch(version),
            Failure::InvalidRequest(errors) => Problem::new(Code::InvalidRequest, summary(&errors))
                .with_document("errors", &errors),
            Failure::HandlerFailed(fault) => {
                let (cause, advice) = match fault.kind {
                    HandlerFaultKind::Exception => (
                        "the handler threw an exception",
                        "; see the server log, or `quokka failures`",
                    ),
                    HandlerFaultKind::TimeLimit => ("the handler exceeded its time limit", ""),
                    HandlerFaultKind::MemoryLimit => ("the handler exceeded its memory limit", ""),
                    HandlerFaultKind::StackLimit => ("the handler exceeded its stack limit", ""),
                    HandlerFaultKind::Crash => ("the handler process crashed", ""),
                    HandlerFaultKind::TransactionLimit | HandlerFaultKind::TransactionTimeLimit => {
                        (fault.message.as_str(), "")
                    }
                };
                Problem::new(Code::HandlerFailed, format!("{cause}; nothing was changed{advice}"))
                    .with_handler(&Fault { message: &fault.message, trace: fault.trace.as_deref() })
                    .with_cause(fault.message)
            }
            Failure::StateInvalid(errors) => Problem::new(
                Code::StateInvalid,
                "the handler produced an invalid state; nothing was changed",
            )
            .with_cause(summary(&errors))
            .with_handler(&SchemaErrors { errors: &errors }),
            Failure::ResponseInvalid(errors) => Problem::new(
                Code::ResponseInvalid,
                "the handler returned an invalid response; nothing was changed",
            )
            .with_cause(summary(&errors))
            .with_handler(&SchemaErrors { errors: &errors }),
        }
    }

    /// `If-Match` or `if_version` does not hold for an entity at this version.
    pub(crate) fn version_mismatch(version: Version) -> Problem {
        let detail = match version {
            0 => "the entity does not exist yet".to_owned(),
            version => format!("the entity is at version {version}"),
        };
        Problem::new(Code::VersionMismatch, detail).with_number("version", version)
    }

    /// The database or the archive is unavailable.
    pub(crate) fn unavailable(cause: impl Into<String>) -> Problem {
        Problem::outage(Outage::Storage(cause.into()))
    }

    /// Something that the request needs is unavailable. The detail names it, but not the cause.
    pub(crate) fn outage(outage: Outage) -> Problem {
        let what = outage.summary();
        let detail = format!("{what}; nothing was changed; retry later, or check the server log");
        Problem::new(Code::StorageUnavailable, detail)
            .with_retry_after(RETRY_SOON)
            .with_cause(outage.to_string())
    }

    /// A bug in quokka.
    pub(crate) fn internal(cause: impl Into<String>) -> Problem {
        let detail = "an internal error occurred; nothing was changed; search the server log for \
                      the request id";
        Problem::new(Code::Internal, detail).with_cause(cause)
    }

    /// A read that failed.
    pub(crate) fn store(error: StoreError) -> Problem {
        match error {
            StoreError::Dropped(detail) => Problem::new(Code::HistoryDropped, detail),
            StoreError::Unavailable(cause) | StoreError::EntityUnavailable(cause) => {
                Problem::unavailable(cause)
            }
            error @ (StoreError::Corrupt(_) | StoreError::TooLarge) => {
                Problem::internal(error.to_string())
            }
        }
    }

    /// A feed that cannot be read.
    pub(crate) fn feed(error: FeedError) -> Problem {
        match error {
            FeedError::Token(detail) => Problem::new(Code::InvalidToken, detail),
            FeedError::Ahead => {
                let detail = "the token is ahead of the log: it was issued before the database was \
                              restored, or by a database that lost commits; start over without it";
                Problem::new(Code::InvalidToken, detail)
            }
            FeedError::TooMany => Problem::overloaded(
                "the server has reached its limit of feed and view subscribers; retry later",
            ),
            FeedError::Store(error) if error.is_dropped() => {
                let detail =
                    format!("{error}; since=oldest starts at the oldest events that are left");
                Problem::new(Code::HistoryDropped, detail)
            }
            FeedError::Store(error) => Problem::store(error),
        }
    }

    /// A view whose rows cannot be read.
    pub(crate) fn sink(error: SinkError) -> Problem {
        match error {
            SinkError::TooLarge => Problem::invalid_query("limit", error.to_string()),
            SinkError::Refused(reason) | SinkError::OverBudget(reason) => {
                Problem::new(Code::InvalidQuery, reason)
            }
            SinkError::Busy(reason) => {
                Problem::new(Code::Overloaded, reason).with_retry_after(RETRY_SOON)
            }
            SinkError::Unavailable(cause) => Problem::new(
                Code::StorageUnavailable,
                "the view is temporarily unavailable; retry later",
            )
            .with_retry_after(RETRY_SOON)
            .with_cause(cause),
        }
    }
}

/// The raw HTTP/1.1 response to a connection that exceeds the connection limit.
pub(crate) fn too_many_connections() -> String {
    Problem::overloaded("the server has reached its connection limit; retry later")
        .raw_response(None)
}

/// The raw HTTP/1.1 response to a plaintext request on a TLS port.
pub(crate) fn tls_expected() -> String {
    Problem::new(Code::MalformedHttp, "this port requires TLS; use an https URL").raw_response(None)
}

/// The message of a rejection. Replays include the fallback, so it must never change.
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
    let Some(first) = errors.first() else { return "the value does not match its schema".into() };
    let preposition = if first.pointer.is_empty() { "" } else { " at " };
    match errors.len() - 1 {
        0 => format!("{}{preposition}{}", first.message, first.pointer),
        more => format!("{}{preposition}{} (and {more} more)", first.message, first.pointer),
    }
}
