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

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident: $status:expr, $code:literal, $title:literal;)*) => {
        /// The kind of a problem.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Code { $($(#[$doc])* $name),* }

        impl Code {
            /// All codes. A test compares them with the sections of `docs/reference/errors.md`.
            pub const ALL: &[Code] = &[$(Code::$name),*];

            /// The status, the code as a string, and the title.
            pub fn entry(self) -> (StatusCode, &'static str, &'static str) {
                match self { $(Code::$name => ($status, $code, $title)),* }
            }
        }
    };
}

codes! {
    /// The body is no JSON that quokka accepts.
    MalformedJson: StatusCode::BAD_REQUEST, "malformed-json", "The body is not acceptable JSON";
    /// The request breaks its schema, or a line of many commands has the wrong members.
    InvalidRequest: StatusCode::BAD_REQUEST, "invalid-request", "The request is not valid";
    /// The entity id breaks its rule.
    InvalidEntityId: StatusCode::BAD_REQUEST, "invalid-entity-id", "The entity id is not valid";
    /// The command id breaks its rule.
    InvalidCommandId: StatusCode::BAD_REQUEST, "invalid-command-id", "The command id is not valid";
    /// The token is of another log, ahead of this one, or of no use here.
    InvalidToken: StatusCode::BAD_REQUEST, "invalid-token", "The token is not valid";
    /// A query parameter or a condition in a header cannot be used.
    InvalidQuery: StatusCode::BAD_REQUEST, "invalid-query", "A parameter is not valid";
    /// Nobody knows who asks.
    Unauthenticated: StatusCode::UNAUTHORIZED, "unauthenticated", "It is not known who asks";
    /// The caller may not ask this.
    Forbidden: StatusCode::FORBIDDEN, "forbidden", "This is not allowed";
    /// No such entity type.
    UnknownEntityType: StatusCode::NOT_FOUND, "unknown-entity-type", "There is no such entity type";
    /// The entity type has no code any more; its entities can only be read.
    EntityTypeRetired: StatusCode::GONE, "entity-type-retired",
        "The entity type takes no commands any more";
    /// The entity type has no such command.
    UnknownCommand: StatusCode::NOT_FOUND, "unknown-command", "There is no such command";
    /// The entity was erased.
    Erased: StatusCode::GONE, "erased", "The entity was erased";
    /// No such entity.
    EntityNotFound: StatusCode::NOT_FOUND, "entity-not-found", "There is no such entity";
    /// The entity exists but not at that version or time.
    VersionNotFound: StatusCode::NOT_FOUND, "version-not-found", "The entity has no such version";
    /// The entity never got that command.
    CommandNotFound: StatusCode::NOT_FOUND, "command-not-found",
        "The entity never handled that command";
    /// The entity has no such task pending.
    TaskNotFound: StatusCode::NOT_FOUND, "task-not-found", "No such task is pending";
    /// No such view.
    UnknownView: StatusCode::NOT_FOUND, "unknown-view", "There is no such view";
    /// The view has no such document.
    NotInView: StatusCode::NOT_FOUND, "not-in-view", "The view has no such document";
    /// No such path.
    NotFound: StatusCode::NOT_FOUND, "not-found", "There is nothing here";
    /// The path knows other methods.
    MethodNotAllowed: StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed",
        "The method is not allowed here";
    /// The caller takes no answer of the kind there is.
    NotAcceptable: StatusCode::NOT_ACCEPTABLE, "not-acceptable",
        "The answer would be of another media type";
    /// The head or the body did not arrive in time.
    RequestTimeout: StatusCode::REQUEST_TIMEOUT, "request-timeout",
        "The request did not arrive in time";
    /// What came is no request.
    MalformedHttp: StatusCode::BAD_REQUEST, "malformed-http", "This is no request";
    /// The path and query are too long.
    UriTooLong: StatusCode::URI_TOO_LONG, "uri-too-long", "The path and query are too long";
    /// The head is too large.
    HeadersTooLarge: StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "headers-too-large",
        "The head of the request is too large";
    /// The body is not of a kind that is read here.
    UnsupportedMediaType: StatusCode::UNSUPPORTED_MEDIA_TYPE, "unsupported-media-type",
        "The body is of the wrong media type";
    /// The command is for new entities only.
    EntityExists: StatusCode::CONFLICT, "entity-exists", "The entity exists already";
    /// The entity is at another version.
    VersionMismatch: StatusCode::PRECONDITION_FAILED, "version-mismatch",
        "The entity is at another version";
    /// The body is too large.
    RequestTooLarge: StatusCode::PAYLOAD_TOO_LARGE, "request-too-large", "The request is too large";
    /// The handler refused; recorded.
    Rejected: StatusCode::UNPROCESSABLE_ENTITY, "rejected", "The command was rejected";
    /// The command id was used for something else.
    CommandIdReused: StatusCode::UNPROCESSABLE_ENTITY, "command-id-reused",
        "The command id was used for something else";
    /// A command of a bundle is refused, and so all of it.
    BundleRejected: StatusCode::UNPROCESSABLE_ENTITY, "bundle-rejected",
        "A command of the bundle was refused";
    /// A bundle found no end within its time limit.
    BundleTimeout: StatusCode::SERVICE_UNAVAILABLE, "bundle-timeout", "The bundle took too long";
    /// Handlers that were to be loaded have faults.
    InvalidHandlers: StatusCode::UNPROCESSABLE_ENTITY, "invalid-handlers",
        "The handlers have faults";
    /// The handler broke.
    HandlerFailed: StatusCode::INTERNAL_SERVER_ERROR, "handler-failed", "The handler failed";
    /// The new state is not what its schema allows.
    StateInvalid: StatusCode::INTERNAL_SERVER_ERROR, "state-invalid", "The new state is not valid";
    /// The response is not what its schema allows.
    ResponseInvalid: StatusCode::INTERNAL_SERVER_ERROR, "response-invalid",
        "The response is not valid";
    /// A fault of quokka.
    Internal: StatusCode::INTERNAL_SERVER_ERROR, "internal", "Something is wrong with the server";
    /// The caller asks for more than its share.
    RateLimited: StatusCode::TOO_MANY_REQUESTS, "rate-limited", "The caller asks for too much";
    /// More work than there is room for.
    Overloaded: StatusCode::SERVICE_UNAVAILABLE, "overloaded",
        "The server has more work than it takes";
    /// The node is stopping.
    ShuttingDown: StatusCode::SERVICE_UNAVAILABLE, "shutting-down", "The server is stopping";
    /// The database, or what runs handlers, is away.
    StorageUnavailable: StatusCode::SERVICE_UNAVAILABLE, "storage-unavailable",
        "The server cannot do its work now";
    /// The command may have happened.
    OutcomeUnknown: StatusCode::GATEWAY_TIMEOUT, "outcome-unknown",
        "It is not known whether the command happened";
    /// The view does not hold yet what the caller waits for.
    ViewBehind: StatusCode::GATEWAY_TIMEOUT, "view-behind", "The view is not that far yet";
}

impl Code {
    /// The code as text.
    pub fn as_str(self) -> &'static str {
        self.entry().1
    }

    /// The HTTP status.
    pub fn status(self) -> StatusCode {
        self.entry().0
    }
}
