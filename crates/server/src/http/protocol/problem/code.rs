//! The error codes of the API, with their statuses and titles.

use hyper::StatusCode;
use std::time::Duration;

/// The status of an answer to a conditional read whose document has not changed.
pub const NOT_MODIFIED: StatusCode = StatusCode::NOT_MODIFIED;

/// The status of a path that is written another way.
pub const MOVED: StatusCode = StatusCode::TEMPORARY_REDIRECT;

/// The status of an answer to a page that asks whether it may send a request.
pub const NO_CONTENT: StatusCode = StatusCode::NO_CONTENT;

/// The status of a node that should get no requests now.
pub const NOT_READY: StatusCode = StatusCode::SERVICE_UNAVAILABLE;
/// When to try again where nothing better is known.
pub(super) const RETRY_SOON: Duration = Duration::from_secs(1);

/// All kinds of problems.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    /// The body is no JSON that quokka accepts.
    MalformedJson,
    /// The request breaks its schema, or a line of many commands has the wrong members.
    InvalidRequest,
    /// The entity id breaks its rule.
    InvalidEntityId,
    /// The command id breaks its rule.
    InvalidCommandId,
    /// The token is of another log, ahead of this one, or of no use here.
    InvalidToken,
    /// A query parameter or a condition in a header cannot be used.
    InvalidQuery,
    /// Nobody knows who asks.
    Unauthenticated,
    /// The caller may not ask this.
    Forbidden,
    /// No such entity type.
    UnknownEntityType,
    /// The entity type has no code any more; its entities can only be read.
    EntityTypeRetired,
    /// The entity type has no such command.
    UnknownCommand,
    /// The entity was erased.
    Erased,
    /// No such entity.
    EntityNotFound,
    /// The entity exists but not at that version or time.
    VersionNotFound,
    /// The entity never got that command.
    CommandNotFound,
    /// The entity has no such task pending.
    TaskNotFound,
    /// No such view.
    UnknownView,
    /// The view has no such document.
    NotInView,
    /// No such path.
    NotFound,
    /// The path knows other methods.
    MethodNotAllowed,
    /// The caller takes no answer of the kind there is.
    NotAcceptable,
    /// The head or the body did not arrive in time.
    RequestTimeout,
    /// What came is no request.
    MalformedHttp,
    /// The path and query are too long.
    UriTooLong,
    /// The head is too large.
    HeadersTooLarge,
    /// The body is not of a kind that is read here.
    UnsupportedMediaType,
    /// The command is for new entities only.
    EntityExists,
    /// The entity is at another version.
    VersionMismatch,
    /// The body is too large.
    RequestTooLarge,
    /// The handler refused; recorded.
    Rejected,
    /// The command id was used for something else.
    CommandIdReused,
    /// A command of a bundle is refused, and so all of it.
    BundleRejected,
    /// A bundle found no end within its time limit.
    BundleTimeout,
    /// Handlers that were to be loaded have faults.
    InvalidHandlers,
    /// The handler broke.
    HandlerFailed,
    /// The new state is not what its schema allows.
    StateInvalid,
    /// The response is not what its schema allows.
    ResponseInvalid,
    /// A fault of quokka.
    Internal,
    /// The caller asks for more than its share.
    RateLimited,
    /// More work than there is room for.
    Overloaded,
    /// The node is stopping.
    ShuttingDown,
    /// The database, or what runs handlers, is away.
    StorageUnavailable,
    /// The command may have happened.
    OutcomeUnknown,
    /// The view does not hold yet what the caller waits for.
    ViewBehind,
}

impl Code {
    /// All of them. A test compares them with the sections of `docs/errors.md`.
    pub const ALL: &[Code] = &[
        Code::MalformedJson,
        Code::InvalidRequest,
        Code::InvalidEntityId,
        Code::InvalidCommandId,
        Code::InvalidToken,
        Code::InvalidQuery,
        Code::Unauthenticated,
        Code::Forbidden,
        Code::UnknownEntityType,
        Code::EntityTypeRetired,
        Code::UnknownCommand,
        Code::Erased,
        Code::EntityNotFound,
        Code::VersionNotFound,
        Code::CommandNotFound,
        Code::TaskNotFound,
        Code::UnknownView,
        Code::NotInView,
        Code::NotFound,
        Code::MethodNotAllowed,
        Code::NotAcceptable,
        Code::RequestTimeout,
        Code::MalformedHttp,
        Code::UriTooLong,
        Code::HeadersTooLarge,
        Code::UnsupportedMediaType,
        Code::EntityExists,
        Code::VersionMismatch,
        Code::RequestTooLarge,
        Code::Rejected,
        Code::CommandIdReused,
        Code::BundleRejected,
        Code::BundleTimeout,
        Code::InvalidHandlers,
        Code::HandlerFailed,
        Code::StateInvalid,
        Code::ResponseInvalid,
        Code::Internal,
        Code::RateLimited,
        Code::Overloaded,
        Code::ShuttingDown,
        Code::StorageUnavailable,
        Code::OutcomeUnknown,
        Code::ViewBehind,
    ];

    /// The status, the code as text, and the title.
    pub(in crate::http) fn entry(self) -> (StatusCode, &'static str, &'static str) {
        match self {
            Code::MalformedJson => {
                (StatusCode::BAD_REQUEST, "malformed-json", "The body is not acceptable JSON")
            }
            Code::InvalidRequest => {
                (StatusCode::BAD_REQUEST, "invalid-request", "The request is not valid")
            }
            Code::InvalidEntityId => {
                (StatusCode::BAD_REQUEST, "invalid-entity-id", "The entity id is not valid")
            }
            Code::InvalidCommandId => {
                (StatusCode::BAD_REQUEST, "invalid-command-id", "The command id is not valid")
            }
            Code::InvalidToken => {
                (StatusCode::BAD_REQUEST, "invalid-token", "The token is not valid")
            }
            Code::InvalidQuery => {
                (StatusCode::BAD_REQUEST, "invalid-query", "A parameter is not valid")
            }
            Code::Unauthenticated => {
                (StatusCode::UNAUTHORIZED, "unauthenticated", "It is not known who asks")
            }
            Code::Forbidden => (StatusCode::FORBIDDEN, "forbidden", "This is not allowed"),
            Code::Erased => (StatusCode::GONE, "erased", "The entity was erased"),
            Code::EntityTypeRetired => (
                StatusCode::GONE,
                "entity-type-retired",
                "The entity type takes no commands any more",
            ),
            Code::UnknownEntityType => {
                (StatusCode::NOT_FOUND, "unknown-entity-type", "There is no such entity type")
            }
            Code::UnknownCommand => {
                (StatusCode::NOT_FOUND, "unknown-command", "There is no such command")
            }
            Code::EntityNotFound => {
                (StatusCode::NOT_FOUND, "entity-not-found", "There is no such entity")
            }
            Code::VersionNotFound => {
                (StatusCode::NOT_FOUND, "version-not-found", "The entity has no such version")
            }
            Code::CommandNotFound => (
                StatusCode::NOT_FOUND,
                "command-not-found",
                "The entity never handled that command",
            ),
            Code::TaskNotFound => {
                (StatusCode::NOT_FOUND, "task-not-found", "No such task is pending")
            }
            Code::UnknownView => (StatusCode::NOT_FOUND, "unknown-view", "There is no such view"),
            Code::NotInView => {
                (StatusCode::NOT_FOUND, "not-in-view", "The view has no such document")
            }
            Code::NotFound => (StatusCode::NOT_FOUND, "not-found", "There is nothing here"),
            Code::MethodNotAllowed => (
                StatusCode::METHOD_NOT_ALLOWED,
                "method-not-allowed",
                "The method is not allowed here",
            ),
            Code::NotAcceptable => (
                StatusCode::NOT_ACCEPTABLE,
                "not-acceptable",
                "The answer would be of another media type",
            ),
            Code::RequestTimeout => (
                StatusCode::REQUEST_TIMEOUT,
                "request-timeout",
                "The request did not arrive in time",
            ),
            Code::MalformedHttp => {
                (StatusCode::BAD_REQUEST, "malformed-http", "This is no request")
            }
            Code::UriTooLong => {
                (StatusCode::URI_TOO_LONG, "uri-too-long", "The path and query are too long")
            }
            Code::HeadersTooLarge => (
                StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
                "headers-too-large",
                "The head of the request is too large",
            ),
            Code::UnsupportedMediaType => (
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "unsupported-media-type",
                "The body is of the wrong media type",
            ),
            Code::EntityExists => {
                (StatusCode::CONFLICT, "entity-exists", "The entity exists already")
            }
            Code::VersionMismatch => (
                StatusCode::PRECONDITION_FAILED,
                "version-mismatch",
                "The entity is at another version",
            ),
            Code::RequestTooLarge => {
                (StatusCode::PAYLOAD_TOO_LARGE, "request-too-large", "The request is too large")
            }
            Code::Rejected => {
                (StatusCode::UNPROCESSABLE_ENTITY, "rejected", "The command was rejected")
            }
            Code::CommandIdReused => (
                StatusCode::UNPROCESSABLE_ENTITY,
                "command-id-reused",
                "The command id was used for something else",
            ),
            Code::BundleTimeout => {
                (StatusCode::SERVICE_UNAVAILABLE, "bundle-timeout", "The bundle took too long")
            }
            Code::BundleRejected => (
                StatusCode::UNPROCESSABLE_ENTITY,
                "bundle-rejected",
                "A command of the bundle was refused",
            ),
            Code::InvalidHandlers => {
                (StatusCode::UNPROCESSABLE_ENTITY, "invalid-handlers", "The handlers have faults")
            }
            Code::HandlerFailed => {
                (StatusCode::INTERNAL_SERVER_ERROR, "handler-failed", "The handler failed")
            }
            Code::StateInvalid => {
                (StatusCode::INTERNAL_SERVER_ERROR, "state-invalid", "The new state is not valid")
            }
            Code::ResponseInvalid => {
                (StatusCode::INTERNAL_SERVER_ERROR, "response-invalid", "The response is not valid")
            }
            Code::Internal => (
                StatusCode::INTERNAL_SERVER_ERROR,
                "internal",
                "Something is wrong with the server",
            ),
            Code::RateLimited => {
                (StatusCode::TOO_MANY_REQUESTS, "rate-limited", "The caller asks for too much")
            }
            Code::Overloaded => (
                StatusCode::SERVICE_UNAVAILABLE,
                "overloaded",
                "The server has more work than it takes",
            ),
            Code::ShuttingDown => {
                (StatusCode::SERVICE_UNAVAILABLE, "shutting-down", "The server is stopping")
            }
            Code::StorageUnavailable => (
                StatusCode::SERVICE_UNAVAILABLE,
                "storage-unavailable",
                "The server cannot do its work now",
            ),
            Code::OutcomeUnknown => (
                StatusCode::GATEWAY_TIMEOUT,
                "outcome-unknown",
                "It is not known whether the command happened",
            ),
            Code::ViewBehind => {
                (StatusCode::GATEWAY_TIMEOUT, "view-behind", "The view is not that far yet")
            }
        }
    }

    /// The code as text.
    pub fn as_str(self) -> &'static str {
        self.entry().1
    }

    /// The HTTP status.
    pub fn status(self) -> StatusCode {
        self.entry().0
    }
}
