//! Errors, classified by whether the command was applied.

use super::command::Command;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fmt;

const REUSED: &str = "command-id-reused";

/// Why a call failed.
#[derive(Debug, Clone)]
pub enum Error {
    /// A handler rejected the command.
    Rejected(Box<Rejected>),
    /// The request was not applied, and retrying will not help.
    Refused(Box<Refused>),
    /// The request was not applied before the deadline.
    Unavailable(Failure),
    /// The outcome is unknown. Resend [`Error::commands`] later, unchanged.
    Unknown(Failure),
    /// The request succeeded, but the response does not match the types. Regenerate the client.
    Unreadable(Failure),
    /// The request was not sent: an argument is invalid, or no token is available.
    Invalid(Failure),
}

/// A rejection by a handler.
#[derive(Debug, Clone, Deserialize)]
pub struct Rejected {
    /// The rejection code, such as `insufficient_funds`.
    pub code: String,
    /// A human-readable message.
    #[serde(default)]
    pub message: String,
    /// The details, or `null` if the handler gave none.
    #[serde(default)]
    pub details: Value,
    /// The zero-based index of the command in a bundle.
    #[serde(skip)]
    pub index: Option<usize>,
    /// The commands that were sent.
    #[serde(skip)]
    pub commands: Vec<Command>,
}

impl Rejected {
    /// Returns the code and details as a command's rejection enum, such as
    /// `AccountChargeRejection`. Returns `None` if the command does not declare this rejection.
    pub fn reason<Rejection: DeserializeOwned>(&self) -> Option<Rejection> {
        serde_json::from_value(json!({"code": self.code, "details": self.details})).ok()
    }
}

/// An error response from the server that is not retryable.
#[derive(Debug, Clone)]
pub struct Refused {
    /// The HTTP status.
    pub status: u16,
    /// The error code, such as `version-mismatch`. Empty if the response was not from quokka.
    pub code: String,
    /// For `bundle-rejected`: the zero-based index of the command that failed.
    pub index: Option<usize>,
    /// For `bundle-rejected`: that command's error code, such as `entity-not-found`.
    pub inner_code: Option<String>,
    /// The full response body, with `detail` and any fields specific to the code.
    pub problem: Value,
    /// The commands that were sent.
    pub commands: Vec<Command>,
}

/// The details of a failure without a usable response.
#[derive(Debug, Clone)]
pub struct Failure {
    /// A human-readable description.
    pub cause: String,
    /// The commands that were to be sent.
    pub commands: Vec<Command>,
}

impl Failure {
    pub(super) fn new(cause: impl fmt::Display) -> Failure {
        Failure { cause: cause.to_string(), commands: Vec::new() }
    }
}

impl Error {
    /// Returns the command with its id, all commands of a bundle, or nothing for a read.
    pub fn commands(&self) -> &[Command] {
        match self {
            Error::Rejected(rejected) => &rejected.commands,
            Error::Refused(refused) => &refused.commands,
            Error::Unavailable(failure)
            | Error::Unknown(failure)
            | Error::Unreadable(failure)
            | Error::Invalid(failure) => &failure.commands,
        }
    }

    /// Returns the command with its id, if there is exactly one.
    pub fn command(&self) -> Option<&Command> {
        if let [command] = self.commands() { Some(command) } else { None }
    }

    pub(super) fn about(mut self, commands: Vec<Command>) -> Error {
        match &mut self {
            Error::Rejected(rejected) => rejected.commands = commands,
            Error::Refused(refused) => refused.commands = commands,
            Error::Unavailable(failure)
            | Error::Unknown(failure)
            | Error::Unreadable(failure)
            | Error::Invalid(failure) => failure.commands = commands,
        }
        self
    }

    /// Classifies a response other than 200, considering only its own attempt.
    pub(super) fn of_problem(status: u16, problem: Value) -> Error {
        let code = problem["code"].as_str().unwrap_or_default().to_owned();
        let detail = problem["detail"].as_str().unwrap_or_default();
        let failure = Failure::new(format!("{status} {code} {detail}").trim_end());
        let index = problem["index"].as_u64().and_then(|index| usize::try_from(index).ok());
        let rejected = |problem: &Value, index| {
            let rejected = Rejected::deserialize(&problem["rejection"]).ok()?;
            Some(Error::Rejected(Box::new(Rejected { index, ..rejected })))
        };
        let other = match (status, code.as_str()) {
            (422, "rejected") => rejected(&problem, None),
            (422, "bundle-rejected") if index.is_some() => rejected(&problem["problem"], index),
            (429, "rate-limited")
            | (503, "overloaded" | "shutting-down" | "bundle-timeout" | "storage-unavailable") => {
                Some(Error::Unavailable(failure))
            }
            (500, "handler-failed" | "state-invalid" | "response-invalid" | "internal") => None,
            // A proxy cannot know the outcome of a request that it forwarded.
            (500.., _) => Some(Error::Unknown(failure)),
            _ => None,
        };
        other.unwrap_or_else(|| {
            let inner_code = problem["problem"]["code"].as_str().map(str::to_owned);
            let commands = Vec::new();
            Error::Refused(Box::new(Refused { status, code, index, inner_code, problem, commands }))
        })
    }

    /// The response to a different request must never be taken for the response to this one.
    pub(super) fn of_mismatch() -> Error {
        let detail = "the command id was already used for a different request";
        Error::of_problem(422, json!({"status": 422, "code": REUSED, "detail": detail}))
    }

    pub(super) fn of_malformed_response() -> Error {
        Error::Unknown(Failure::new("the response is not a valid quokka response"))
    }

    pub(super) fn is_refused_as(&self, status: u16, code: &str) -> bool {
        matches!(self, Error::Refused(refused) if refused.status == status && refused.code == code)
    }

    pub(super) fn is_retryable(&self) -> bool {
        matches!(self, Error::Unavailable(_) | Error::Unknown(_))
    }
}

/// Tracks whether any attempt of a call may have been applied.
pub(super) struct Doubt {
    writes: bool,
    cause: Option<String>,
}

impl Doubt {
    pub(super) fn new(commands: &[Command]) -> Doubt {
        Doubt { writes: !commands.iter().all(Command::only_reads), cause: None }
    }

    /// Converts the latest attempt's error to the error of the whole call.
    pub(super) fn weigh(&mut self, error: Error) -> Error {
        match (error, &self.cause) {
            (Error::Unknown(failure), _) if !self.writes => Error::Unavailable(failure),
            (Error::Unknown(failure), _) => {
                self.cause = Some(failure.cause.clone());
                Error::Unknown(failure)
            }
            (error, None) => error,
            // Only a result recorded under the id proves that no earlier attempt is in flight.
            (Error::Rejected(no), _) if no.index.is_none() => Error::Rejected(no),
            (error, _) if error.is_refused_as(422, REUSED) => error,
            (error, Some(cause)) => Error::Unknown(Failure::new(format!("{cause}; then {error}"))),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Rejected(no) => write!(out, "rejected as {}: {}", no.code, no.message),
            Error::Refused(no) => {
                if let (Some(index), Some(code)) = (no.index, &no.inner_code) {
                    write!(out, "command {index} of the bundle")?;
                    if let Some(one) = no.commands.get(index) {
                        write!(out, ", {}/{} {}", one.entity_type, one.entity_id, one.command)?;
                    }
                    let detail = no.problem["problem"]["detail"].as_str().unwrap_or_default();
                    return write!(out, ": {code}: {detail}");
                }
                let detail = no.problem["detail"].as_str().unwrap_or("no reason given");
                write!(out, "refused with {} {}: {detail}", no.status, no.code)
            }
            Error::Unavailable(failure) => write!(out, "unavailable: {}", failure.cause),
            Error::Unknown(failure) => write!(out, "outcome unknown: {}", failure.cause),
            Error::Unreadable(failure) => write!(out, "unreadable response: {}", failure.cause),
            Error::Invalid(failure) => write!(out, "not sent: {}", failure.cause),
        }?;
        match self.commands().iter().find_map(|command| command.command_id.as_ref()) {
            Some(id) => write!(out, " (command id {id})"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Error {}

/// Deserializes JSON into a generated type.
pub(super) fn typed<T: DeserializeOwned>(json: &Value) -> Result<T, Error> {
    T::deserialize(json).map_err(|error| {
        let name = std::any::type_name::<T>();
        Error::Unreadable(Failure::new(format!("does not match {name}: {error}")))
    })
}
