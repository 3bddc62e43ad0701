//! What can go wrong, by whether it happened.

use super::command::Command;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fmt;

const REUSED: &str = "command-id-reused";

/// Why a call gave no result.
#[derive(Debug, Clone)]
pub enum Error {
    /// A handler said no.
    Rejected(Box<Rejected>),
    /// The server did not do it, and asking again changes nothing.
    Refused(Box<Refused>),
    /// It did not happen until the deadline.
    Unavailable(Failure),
    /// It may have happened: send [`Error::commands`] again later, as they are.
    Unknown(Failure),
    /// It happened, but what came back does not fit the types: generate the client anew.
    Unreadable(Failure),
    /// It could not be sent: an argument is wrong, or there is no token to be had.
    Invalid(Failure),
}

/// The no of a handler.
#[derive(Debug, Clone, Deserialize)]
pub struct Rejected {
    /// Such as `insufficient_funds`.
    pub code: String,
    /// For people.
    #[serde(default)]
    pub message: String,
    /// `null` where the handler gave none.
    #[serde(default)]
    pub details: Value,
    /// Which command of a bundle it was, from 0.
    #[serde(skip)]
    pub index: Option<usize>,
    /// What was sent.
    #[serde(skip)]
    pub commands: Vec<Command>,
}

impl Rejected {
    /// Code and details as the enum of a command, such as `AccountChargeRejection`; none where the
    /// command does not declare this rejection.
    pub fn reason<Rejection: DeserializeOwned>(&self) -> Option<Rejection> {
        serde_json::from_value(json!({"code": self.code, "details": self.details})).ok()
    }
}

/// The no of the server.
#[derive(Debug, Clone)]
pub struct Refused {
    /// That of HTTP.
    pub status: u16,
    /// Such as `version-mismatch`; empty where something else than quokka answered.
    pub code: String,
    /// Of `bundle-rejected`: which command it was, from 0.
    pub index: Option<usize>,
    /// Of `bundle-rejected`: why that command was refused, such as `entity-not-found`.
    pub inner_code: Option<String>,
    /// The whole answer, with `detail` and the members that help with this code.
    pub problem: Value,
    /// What was sent.
    pub commands: Vec<Command>,
}

/// What is known where there is no answer to show.
#[derive(Debug, Clone)]
pub struct Failure {
    /// For people.
    pub cause: String,
    /// What was to be sent.
    pub commands: Vec<Command>,
}

impl Failure {
    pub(super) fn new(cause: impl fmt::Display) -> Failure {
        Failure { cause: cause.to_string(), commands: Vec::new() }
    }
}

impl Error {
    /// The command with its id, or all those of a bundle; none for a read.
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

    /// The command with its id, where there is just one.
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

    /// What an answer other than 200 says of its own try.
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
            // A proxy cannot know what became of a request that it passed on.
            (500.., _) => Some(Error::Unknown(failure)),
            _ => None,
        };
        other.unwrap_or_else(|| {
            let inner_code = problem["problem"]["code"].as_str().map(str::to_owned);
            let commands = Vec::new();
            Error::Refused(Box::new(Refused { status, code, index, inner_code, problem, commands }))
        })
    }

    /// The answer to another request must never pass for the answer to this one.
    pub(super) fn of_mismatch() -> Error {
        let detail = "the command id was used for another request";
        Error::of_problem(422, json!({"status": 422, "code": REUSED, "detail": detail}))
    }

    pub(super) fn of_garbled_answer() -> Error {
        Error::Unknown(Failure::new("what came back is no answer of quokka's"))
    }

    pub(super) fn is_refused_as(&self, status: u16, code: &str) -> bool {
        matches!(self, Error::Refused(refused) if refused.status == status && refused.code == code)
    }

    pub(super) fn is_worth_another_try(&self) -> bool {
        matches!(self, Error::Unavailable(_) | Error::Unknown(_))
    }
}

/// Remembers whether one of the tries of a call may have happened.
pub(super) struct Doubt {
    writes: bool,
    cause: Option<String>,
}

impl Doubt {
    pub(super) fn new(commands: &[Command]) -> Doubt {
        Doubt { writes: !commands.iter().all(Command::only_reads), cause: None }
    }

    /// What the error of the latest try means for the whole call.
    pub(super) fn weigh(&mut self, error: Error) -> Error {
        match (error, &self.cause) {
            (Error::Unknown(failure), _) if !self.writes => Error::Unavailable(failure),
            (Error::Unknown(failure), _) => {
                self.cause = Some(failure.cause.clone());
                Error::Unknown(failure)
            }
            (error, None) => error,
            // Only what is recorded under the id rules out that an earlier try is still under way.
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
            Error::Unknown(failure) => write!(out, "it may have happened: {}", failure.cause),
            Error::Unreadable(failure) => write!(out, "answered, but {}", failure.cause),
            Error::Invalid(failure) => write!(out, "not sent: {}", failure.cause),
        }?;
        match self.commands().iter().find_map(|command| command.command_id.as_ref()) {
            Some(id) => write!(out, " (command id {id})"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Error {}

/// JSON as one of the generated types.
pub(super) fn typed<T: DeserializeOwned>(json: &Value) -> Result<T, Error> {
    T::deserialize(json).map_err(|error| {
        let name = std::any::type_name::<T>();
        Error::Unreadable(Failure::new(format!("it does not fit {name}: {error}")))
    })
}
