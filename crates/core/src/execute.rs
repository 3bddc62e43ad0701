//! Batches: commands of one partition run in order, each on the state that the previous one left.
//!
//! [`Work::run_next`] alone defines what a command does to an entity. It checks existence and the
//! expected version, then runs the handler, with schema validation of the request, the new state
//! and the response. The server calls it for Rust handlers, and a handler process calls it for
//! JavaScript handlers. A failed command changes nothing, so it does not affect the rest of the
//! batch.

mod decide;

use super::event::{EventOutcome, LoadedEntity, ROW_OVERHEAD, State};
use super::ids::{CommandId, CommandName, EntityId, EntityKey, Version};
use super::json::Json;
use super::unique::{UniqueChange, UniqueValue, ValueHash};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Whether a command applies to new entities, existing ones, or both.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Creates {
    /// Only entities that exist.
    Never,
    /// Only entities that do not exist; the state starts as `{}`.
    Always,
    /// Both.
    IfMissing,
}

/// A condition that the entity must meet before the command runs (`If-Match`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// Any version, but it must exist (`*`).
    Exists,
    /// Exactly this version.
    Version(Version),
    /// It matches the filter of the command's job. The writer evaluates the filter, and replaces
    /// this with the entity's version if it matches. Otherwise the command fails.
    JobFilter,
    /// Exactly this version, created by the event with this fingerprint (an `ETag`).
    Event {
        /// The entity's version.
        version: Version,
        /// See [`crate::event::fingerprint`].
        fingerprint: u64,
    },
}

impl Precondition {
    /// The version that it requires, if any.
    pub fn version(self) -> Option<Version> {
        match self {
            Precondition::Version(version) | Precondition::Event { version, .. } => Some(version),
            Precondition::Exists | Precondition::JobFilter => None,
        }
    }

    /// Whether an entity meets it, given its version and the fingerprint of that version's event.
    pub fn is_met(self, exists: bool, own_version: Version, own_fingerprint: Option<u64>) -> bool {
        match self {
            Precondition::Exists => exists,
            Precondition::Version(version) => own_version == version,
            Precondition::JobFilter => false,
            Precondition::Event { version, fingerprint } => {
                own_version == version && own_fingerprint == Some(fingerprint)
            }
        }
    }
}

/// One command of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invocation {
    /// Index of its entity in [`Work::entities`].
    pub entity: usize,
    /// The command's id.
    pub command_id: CommandId,
    /// The command's name, which may be unknown to the handlers.
    pub command: CommandName,
    /// The request, or `null` if there is none.
    pub request: Json,
    /// The caller: a small object with a `subject`. `None` without authentication.
    pub caller: Option<Json>,
    /// The caller's precondition.
    pub precondition: Option<Precondition>,
    /// The command's time: milliseconds since 1970.
    pub now: i64,
    /// The index of its bundle within the batch, used with [`AfterRefusal::EndBundle`]. The
    /// commands of a bundle are adjacent.
    pub bundle: usize,
    /// Unique values known to belong to other entities. The command is rejected if it claims one.
    pub taken: Vec<ValueHash>,
    /// Whether it fails with [`Failure::Expired`] on a document whose time has passed.
    pub checks_expiry: bool,
    /// For the root of a transaction, the entities that are exempt from that check.
    pub unexpired: Vec<EntityKey>,
}

impl Invocation {
    /// A command for the first entity of the batch, with no caller, at time 0.
    pub fn new(command_id: CommandId, command: CommandName, request: Json) -> Invocation {
        Invocation {
            entity: 0,
            command_id,
            command,
            request,
            caller: None,
            precondition: None,
            now: 0,
            bundle: 0,
            taken: Vec::new(),
            checks_expiry: false,
            unexpired: Vec::new(),
        }
    }
}

/// What happens to the commands that follow a rejected or failed one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AfterRefusal {
    /// They run, because the commands of a batch are independent.
    GoOn,
    /// A bundle is atomic, so its remaining commands are skipped with [`Outcome::NoRoom`]. Other
    /// bundles run as if the rejected or failed command had not been sent.
    EndBundle,
}

/// A batch to run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Work {
    /// The distinct entities of the batch, in their states before the next command.
    pub entities: Vec<LoadedEntity>,
    /// The commands, in order.
    pub tasks: Vec<Invocation>,
    /// How many commands have run.
    pub done: usize,
    /// How many more bytes of rows the batch may produce.
    pub bytes_left: usize,
    /// No further command starts after the batch has run for this long.
    pub time_max: Option<Duration>,
    /// The size limit of one row.
    pub row_bytes_max: usize,
    /// Whether commands run after a rejected or failed one.
    pub after_refusal: AfterRefusal,
    /// The most recent bundle that was rejected or failed.
    pub ended: Option<usize>,
    /// The schema version of the states that the handlers receive and produce.
    pub shape: u32,
}

/// One violation of a JSON Schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaError {
    /// The JSON pointer to the invalid value.
    pub pointer: String,
    /// A human-readable description.
    pub message: String,
}

impl std::fmt::Display for SchemaError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let SchemaError { pointer, message } = self;
        if pointer.is_empty() { f.write_str(message) } else { write!(f, "{message} at {pointer}") }
    }
}

/// How a handler failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandlerFaultKind {
    /// It threw something other than a rejection, or a Rust handler panicked.
    Exception,
    /// It used more CPU time than allowed.
    TimeLimit,
    /// It used more memory than allowed.
    MemoryLimit,
    /// It exceeded the stack limit.
    StackLimit,
    /// Its process died.
    Crash,
    /// Its transaction exceeded a limit other than that of time. The message has no user data.
    TransactionLimit,
    /// The handlers of its transaction together took too long. The message has no user data.
    TransactionTimeLimit,
}

/// A handler failure. It is meant for the log, not for callers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandlerFault {
    /// The kind of failure.
    pub kind: HandlerFaultKind,
    /// The message, with file and line if they are known.
    pub message: String,
    /// The source location, if it is known.
    pub trace: Option<Box<Trace>>,
}

/// The location of an error in a handler's source code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    /// The path of the file, relative to the directory of modules.
    pub file: String,
    /// The line, from 1.
    pub line: u32,
    /// The column, from 1.
    pub column: u32,
    /// The stack trace: one call per line, innermost first.
    pub stack: String,
}

impl HandlerFault {
    /// A failure without a source location.
    pub fn new(kind: HandlerFaultKind, message: impl Into<String>) -> HandlerFault {
        HandlerFault { kind, message: message.into(), trace: None }
    }
}

/// Why a command failed. A failure is not recorded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// The entity was erased.
    Erased,
    /// The entity type has no such command.
    UnknownCommand,
    /// The command is for new entities only.
    EntityExists {
        /// The entity's version.
        version: Version,
    },
    /// The entity does not exist, and the command cannot create it.
    EntityNotFound,
    /// The entity does not meet the caller's precondition.
    VersionMismatch {
        /// The entity's version.
        version: Version,
    },
    /// The request does not match its schema.
    InvalidRequest(Vec<SchemaError>),
    /// The handler threw an exception or exceeded a limit.
    HandlerFailed(HandlerFault),
    /// The new state does not match its schema, or is not valid JSON.
    StateInvalid(Vec<SchemaError>),
    /// The response does not match its schema, or is not valid JSON.
    ResponseInvalid(Vec<SchemaError>),
    /// The time of a document has passed. The writer deletes it, unless that deletion is held, and
    /// runs the command again, so no caller gets this.
    Expired,
}

impl Failure {
    /// Whether outdated code may be the cause, if the rules of the type have changed since.
    pub fn is_of_code(&self) -> bool {
        matches!(
            self,
            Failure::UnknownCommand | Failure::InvalidRequest(_) | Failure::HandlerFailed(_)
        )
    }
}

/// The failure of a handler that threw or was misused, without a source location.
pub fn exception(message: String) -> Failure {
    Failure::HandlerFailed(HandlerFault::new(HandlerFaultKind::Exception, message))
}

/// How a handler reports the new state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// The whole state.
    Whole(Json),
    /// A patch, used if it is much smaller than the whole state.
    Patch {
        /// A JSON Patch (RFC 6902) against the previous state.
        patch: Json,
        /// The size of the patched state, in bytes.
        len: usize,
    },
    /// The entity was deleted.
    Deleted,
}

impl Change {
    /// The state after it, or `None` after a deletion.
    pub(crate) fn state(&self) -> Option<State> {
        match self {
            Change::Whole(text) => Some(State::Whole(text.clone())),
            Change::Patch { len, .. } => Some(State::Held { len: *len }),
            Change::Deleted => None,
        }
    }
}

impl From<Json> for Change {
    fn from(text: Json) -> Change {
        Change::Whole(text)
    }
}

/// The result of one command of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The handler accepted.
    Accepted {
        /// Its response.
        response: Json,
        /// The new state.
        state: Change,
        /// `None` if the entity's unique values are unchanged.
        unique: Option<Box<UniqueChange>>,
        /// The tasks that it set and cancelled: see [`super::tasks`].
        tasks: Option<Json>,
    },
    /// The handler rejected the command. The state is unchanged.
    Rejected {
        /// `{code, message, details}`
        rejection: Json,
    },
    /// The command is read-only and creates no event.
    Read {
        /// Whether the handler accepted or rejected it.
        outcome: EventOutcome,
        /// Its response, or the rejection.
        response: Json,
        /// The version that it saw.
        version: Version,
    },
    /// The command failed and changed nothing.
    Failed(Failure),
    /// The command did not run. Either the batch is full and the command belongs in the next one,
    /// or an earlier command of its bundle was rejected or failed ([`AfterRefusal::EndBundle`]).
    NoRoom,
}

impl Outcome {
    /// Whether the outcome becomes an event.
    pub fn event_outcome(&self) -> Option<EventOutcome> {
        match self {
            Outcome::Accepted { .. } => Some(EventOutcome::Accepted),
            Outcome::Rejected { .. } => Some(EventOutcome::Rejected),
            Outcome::Read { .. } | Outcome::Failed(_) | Outcome::NoRoom => None,
        }
    }

    /// The response of an accepted command, including a read-only one.
    pub fn response(&self) -> Option<&Json> {
        match self {
            Outcome::Accepted { response, .. }
            | Outcome::Read { outcome: EventOutcome::Accepted, response, .. } => Some(response),
            _ => None,
        }
    }

    /// The tasks that the command set and cancelled.
    pub fn tasks(&self) -> Option<&Json> {
        if let Outcome::Accepted { tasks, .. } = self { tasks.as_ref() } else { None }
    }

    /// The size of its response, its new state or patch, and its tasks, in bytes.
    pub fn documents_len(&self) -> usize {
        match self {
            Outcome::Accepted { response, state, tasks, .. } => {
                let state = match state {
                    Change::Whole(text) | Change::Patch { patch: text, .. } => text.len(),
                    Change::Deleted => 0,
                };
                response.len() + state + tasks.as_ref().map_or(0, Json::len)
            }
            Outcome::Read { response, .. } | Outcome::Rejected { rejection: response } => {
                response.len()
            }
            Outcome::Failed(_) | Outcome::NoRoom => 0,
        }
    }

    /// How the command changes the unique values of its entity.
    pub fn unique(&self) -> Option<&UniqueChange> {
        if let Outcome::Accepted { unique, .. } = self { unique.as_deref() } else { None }
    }
}

/// One invocation of a handler, with everything that the handler may see.
#[derive(Debug, Clone, Copy)]
pub struct Call<'a> {
    /// The entity.
    pub entity_id: &'a EntityId,
    /// The version of the state; 0 for a new entity.
    pub version: Version,
    /// The command's id.
    pub command_id: &'a CommandId,
    /// The command's name.
    pub command: &'a CommandName,
    /// The request.
    pub request: &'a Json,
    /// The caller. `None` without authentication.
    pub caller: Option<&'a Json>,
    /// The state; `{}` for a new entity.
    pub state: &'a State,
    /// Whether the entity exists.
    pub exists: bool,
    /// Whether the new state must be returned whole, leaving any held state unchanged.
    pub needs_whole: bool,
    /// The command's time: milliseconds since 1970.
    pub now: i64,
}

/// What a handler decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// The handler accepted the command.
    Accept {
        /// The response.
        response: Json,
        /// The new state.
        state: Change,
        /// `None` if the entity's unique values are unchanged.
        unique: Option<Box<UniqueChange>>,
        /// The tasks that it set and cancelled: see [`super::tasks`].
        tasks: Option<Json>,
    },
    /// The response of a read-only command.
    Read(Json),
    /// The handler rejected the command with `{code, message, details}`.
    Reject {
        /// The rejection.
        rejection: Json,
    },
}

/// The handlers of one entity type.
pub trait Execute {
    /// Whether a command creates its entity. `None` if the command is unknown.
    fn creates(&self, command: &CommandName) -> Option<Creates>;

    /// Validates the request, runs the handler and validates its results. The call must have no
    /// side effects, whatever its outcome.
    fn execute(&mut self, call: Call<'_>) -> Result<Decision, Failure>;

    /// Whether a command is read-only.
    fn reads(&self, _command: &CommandName) -> bool {
        false
    }

    /// Migrates a state from this schema version to the next.
    fn reshape(&mut self, _id: &EntityId, state: &Json, _shape: u32) -> Result<Json, Failure> {
        Ok(state.clone())
    }

    /// Checks a state against its schema.
    fn check(&mut self, _state: &Json) -> Result<(), Failure> {
        Ok(())
    }

    /// The unique values of a state.
    fn unique(&mut self, _state: &Json) -> Result<Vec<UniqueValue>, Failure> {
        Ok(Vec::new())
    }

    /// Whether documents can expire.
    fn has_expiry(&self) -> bool {
        false
    }

    /// The result of `expires` for a state.
    fn expires(&mut self, _state: &Json) -> Result<Json, Failure> {
        Ok(Json::null())
    }
}

impl Work {
    /// Records the outcome of the next command, as [`Work::run_next`] does. The server uses this to
    /// track a batch that runs in a handler process.
    ///
    /// Returns the effective outcome, which differs from the given one if the row would be too
    /// large or does not fit.
    pub fn record(&mut self, outcome: Outcome) -> Outcome {
        let bundle = self.tasks[self.done].bundle;
        let outcome = self.count(outcome);
        match self.after_refusal {
            AfterRefusal::EndBundle if outcome.response().is_none() => self.ended = Some(bundle),
            // No command may overtake a deferred one.
            AfterRefusal::GoOn if matches!(outcome, Outcome::NoRoom) => self.bytes_left = 0,
            AfterRefusal::EndBundle | AfterRefusal::GoOn => {}
        }
        outcome
    }

    /// Defers the remaining commands if the batch has used up its time. Call it only after a
    /// command, so that every batch makes progress.
    pub fn check_time(&mut self, elapsed: Duration) {
        if self.time_max.is_some_and(|time_max| elapsed >= time_max) {
            self.bytes_left = 0;
        }
    }

    fn count(&mut self, outcome: Outcome) -> Outcome {
        let task = &self.tasks[self.done];
        let entity = &mut self.entities[task.entity];
        self.done += 1;
        let (reply, after) = match &outcome {
            Outcome::Read { response, .. } => {
                self.bytes_left = self.bytes_left.saturating_sub(response.len());
                return outcome;
            }
            Outcome::Accepted { response, state, .. } => (response, state.state()),
            Outcome::Rejected { .. } if self.after_refusal == AfterRefusal::EndBundle => {
                return outcome;
            }
            Outcome::Rejected { rejection } => (rejection, entity.state.clone()),
            Outcome::Failed(_) | Outcome::NoRoom => return outcome,
        };
        let row_bytes = ROW_OVERHEAD
            + task.command_id.as_str().len()
            + task.request.len()
            + task.caller.as_ref().map_or(0, Json::len)
            + reply.len()
            + outcome.tasks().map_or(0, Json::len)
            + after.as_ref().map_or(0, State::len);
        if row_bytes > self.row_bytes_max {
            let message = format!(
                "the event would be {row_bytes} bytes; the limit is {}",
                self.row_bytes_max
            );
            return Outcome::Failed(Failure::StateInvalid(vec![SchemaError {
                pointer: String::new(),
                message,
            }]));
        }
        // The row that exceeds `bytes_left` still belongs to this batch, because the limit leaves
        // room for it in the statement. A batch writes a patched state in full at most once.
        let spared = match (&outcome, &entity.state) {
            (
                Outcome::Accepted { state: Change::Patch { patch, len }, .. },
                Some(State::Held { .. }),
            ) => len.saturating_sub(patch.len()),
            (Outcome::Rejected { .. }, Some(State::Held { len })) => *len,
            _ => 0,
        };
        self.bytes_left = self.bytes_left.saturating_sub(row_bytes - spared);
        entity.version += 1;
        entity.fingerprint = None;
        entity.state = after;
        if matches!(outcome, Outcome::Accepted { .. }) {
            entity.shape = self.shape;
        }
        outcome
    }
}

#[cfg(test)]
mod tests;
