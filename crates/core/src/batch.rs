//! Batches: commands of one partition run one after another on the states their predecessors leave.
//!
//! [`Work::run_next`] is the one rule of what a command does to an entity: existence, expected
//! version, then the handler, with the schemas of request, new state and response around it. The
//! server runs it for handlers written in Rust, a handler process runs it for those in JavaScript.
//! A command that fails changes nothing, so its neighbours never notice it.

use super::event::{EventOutcome, LoadedEntity, ROW_OVERHEAD, State};
use super::ids::{CommandId, CommandName, EntityId, Version};
use super::json::Json;
use super::origin::Origin;
use super::system_command::SystemCommand;
use super::tasks::{CANCELLED, cancellation};
use super::unique::{UniqueChange, UniqueValue, ValueHash};
use serde::{Deserialize, Serialize};

/// Which entities a command is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Creates {
    /// Only entities that exist.
    Never,
    /// Only entities that do not exist; the state starts as `{}`.
    Always,
    /// Both.
    IfMissing,
}

/// What the caller demands of the entity before the command runs (`If-Match`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// Any version, but it must exist (`*`).
    Exists,
    /// Exactly this version.
    Version(Version),
}

/// One command of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invocation {
    /// Index of its entity in [`Work::entities`].
    pub entity: usize,
    /// The command's id.
    pub command_id: CommandId,
    /// The command's name, known or not.
    pub command: CommandName,
    /// The request; `null` where there is none.
    pub request: Json,
    /// Who sent it: a small object whose `subject` names them; none where nobody was asked.
    pub caller: Option<Json>,
    /// What the caller demands.
    pub precondition: Option<Precondition>,
    /// The command's time: milliseconds since 1970.
    pub now: i64,
    /// Which of the batch's bundles it belongs to, where that matters
    /// ([`AfterRefusal::EndBundle`]). Those of one bundle are neighbours.
    pub bundle: usize,
    /// Unique values that other entities are known to hold: it is rejected where it wants one.
    pub taken: Vec<ValueHash>,
}

impl Invocation {
    /// For the first entity of its batch, by nobody, at the time 0.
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
        }
    }
}

/// What happens to the tasks after one that is rejected or fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AfterRefusal {
    /// They run: each command of a batch stands for itself.
    GoOn,
    /// Those of the same bundle do not run, and are told [`Outcome::NoRoom`]: all commands of a
    /// bundle happen, or none does. For the others it is as if the refused one had not been there.
    EndBundle,
}

/// A batch to run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Work {
    /// The entities it touches, each once, as they are before the next task runs.
    pub entities: Vec<LoadedEntity>,
    /// The commands, in order.
    pub tasks: Vec<Invocation>,
    /// How many tasks have run.
    pub done: usize,
    /// How many bytes of rows the batch may still make.
    pub bytes_left: usize,
    /// The most bytes that one row may take.
    pub row_bytes_max: usize,
    /// Whether the tasks after a refused one run.
    pub after_refusal: AfterRefusal,
    /// The bundle that was refused last.
    pub ended: Option<usize>,
    /// The shape of the states that the handlers get and make.
    pub shape: u32,
}

/// One part of a document that breaks a JSON Schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaError {
    /// JSON pointer to it.
    pub pointer: String,
    /// What is wrong, for people.
    pub message: String,
}

impl std::fmt::Display for SchemaError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let SchemaError { pointer, message } = self;
        if pointer.is_empty() { f.write_str(message) } else { write!(f, "{message} at {pointer}") }
    }
}

/// In which way a handler failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandlerFaultKind {
    /// It threw something that is no rejection, or a Rust handler panicked.
    Exception,
    /// It used more CPU time than allowed.
    TimeLimit,
    /// It used more memory than allowed.
    MemoryLimit,
    /// It called itself too deeply.
    StackLimit,
    /// Its process died.
    Crash,
}

/// A failed handler: for the log, not for callers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandlerFault {
    /// In which way.
    pub kind: HandlerFaultKind,
    /// The message, with file and line where they are known.
    pub message: String,
    /// Where it happened; none where that is not known.
    pub trace: Option<Box<Trace>>,
}

/// Where in a handler's sources something went wrong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    /// The path of the file below the folder of modules.
    pub file: String,
    /// The line, from 1.
    pub line: u32,
    /// The column, from 1.
    pub column: u32,
    /// The calls that led there, innermost first, one a line.
    pub stack: String,
}

impl HandlerFault {
    /// A fault whose place is not known.
    pub fn new(kind: HandlerFaultKind, message: impl Into<String>) -> HandlerFault {
        HandlerFault { kind, message: message.into(), trace: None }
    }
}

/// Why a command did not happen. Nothing of it is recorded.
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
    /// The command needs an entity.
    EntityNotFound,
    /// The entity is at another version than the caller demands.
    VersionMismatch {
        /// The entity's version.
        version: Version,
    },
    /// The request breaks its schema.
    InvalidRequest(Vec<SchemaError>),
    /// The handler failed: an exception, or a limit.
    HandlerFailed(HandlerFault),
    /// The new state breaks its schema, or is no JSON.
    StateInvalid(Vec<SchemaError>),
    /// The response breaks its schema, or is no JSON.
    ResponseInvalid(Vec<SchemaError>),
}

impl Failure {
    /// Whether it may come from code that newer rules of the type have replaced.
    pub fn is_of_code(&self) -> bool {
        matches!(
            self,
            Failure::UnknownCommand | Failure::InvalidRequest(_) | Failure::HandlerFailed(_)
        )
    }
}

/// How a new state is told.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// All of it.
    Whole(Json),
    /// What changed, where that is much less than the whole.
    Patch {
        /// A JSON Patch (RFC 6902) from the state before.
        patch: Json,
        /// How many bytes the whole text takes afterwards.
        len: usize,
    },
    /// There is none: the entity does not exist any more.
    Deleted,
}

impl From<Json> for Change {
    fn from(text: Json) -> Change {
        Change::Whole(text)
    }
}

/// What became of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The handler accepted.
    Accepted {
        /// Its response.
        response: Json,
        /// The new state.
        state: Change,
        /// None where its unique values stay as they are.
        unique: Option<Box<UniqueChange>>,
        /// What it set and cancelled: see [`super::tasks`].
        tasks: Option<Json>,
    },
    /// The handler refused: `{code, message, details}`. The state stays.
    Rejected {
        /// What it said.
        rejection: Json,
    },
    /// It only read, and leaves no event.
    Read {
        /// Whether the handler refused.
        outcome: EventOutcome,
        /// Its response, or the rejection.
        response: Json,
        /// The version that it saw.
        version: Version,
    },
    /// Nothing happened.
    Failed(Failure),
    /// It was not run: the batch had no room for it, so that it belongs in the next one, or a
    /// command of its bundle before it was refused ([`AfterRefusal::EndBundle`]).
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

    /// The response of a handler that accepted, whether it wrote or only read.
    pub fn response(&self) -> Option<&Json> {
        match self {
            Outcome::Accepted { response, .. }
            | Outcome::Read { outcome: EventOutcome::Accepted, response, .. } => Some(response),
            _ => None,
        }
    }

    /// What it set and cancelled.
    pub fn tasks(&self) -> Option<&Json> {
        if let Outcome::Accepted { tasks, .. } = self { tasks.as_ref() } else { None }
    }

    /// What it changes of the unique values of its entity.
    pub fn unique(&self) -> Option<&UniqueChange> {
        if let Outcome::Accepted { unique, .. } = self { unique.as_deref() } else { None }
    }
}

/// One handler call: all that a handler may see.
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
    /// Who sent the command; none where nobody was asked.
    pub caller: Option<&'a Json>,
    /// The state; `{}` for a new entity.
    pub state: &'a State,
    /// Whether the entity exists.
    pub exists: bool,
    /// Whether the new state has to be told whole, and nothing that is held may change.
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
        /// None where its unique values stay as they are.
        unique: Option<Box<UniqueChange>>,
        /// What it set and cancelled: see [`super::tasks`].
        tasks: Option<Json>,
    },
    /// The handler of a command that only reads gave this response.
    Read(Json),
    /// The handler refused the command by a business rule: `{code, message, details}`.
    Reject {
        /// The rejection.
        rejection: Json,
    },
}

/// The handlers of one entity type.
pub trait Execute {
    /// Which entities a command is for; none where there is no such command.
    fn creates(&self, command: &CommandName) -> Option<Creates>;

    /// Checks the request, runs the handler, checks what it made. Must leave no trace of the call
    /// behind, whatever the outcome.
    fn execute(&mut self, call: Call<'_>) -> Result<Decision, Failure>;

    /// Whether a command only reads.
    fn reads(&self, _command: &CommandName) -> bool {
        false
    }

    /// Brings a state of this shape into the next one.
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
}

impl Work {
    /// Runs the next task; none where all have run.
    pub fn run_next(&mut self, handlers: &mut (impl Execute + ?Sized)) -> Option<Outcome> {
        let task = self.tasks.get(self.done)?;
        if self.bytes_left == 0 || self.ended == Some(task.bundle) {
            self.done += 1;
            return Some(Outcome::NoRoom);
        }
        let entity = &self.entities[task.entity];
        let origin = task.command_id.origin();
        let outcome = match origin.system_command(&task.command) {
            // Older code must not say that there is nothing to do.
            Some((_, shape)) if shape > self.shape => Err(Failure::UnknownCommand),
            Some((system_command, _)) => {
                run_system_command(entity, system_command, self.shape, handlers)
            }
            None => decide(entity, task, &origin, self.shape, handlers),
        };
        Some(self.record(outcome.unwrap_or_else(Outcome::Failed)))
    }

    /// Notes the outcome of the next task as [`Work::run_next`] does. Used by the server to follow
    /// a batch that a handler process runs.
    ///
    /// Answers with the outcome that counts, which is another one where the row would be too large
    /// or has no room.
    pub fn record(&mut self, outcome: Outcome) -> Outcome {
        let bundle = self.tasks[self.done].bundle;
        let outcome = self.count(outcome);
        if self.after_refusal == AfterRefusal::EndBundle && outcome.response().is_none() {
            self.ended = Some(bundle);
        }
        outcome
    }

    fn count(&mut self, outcome: Outcome) -> Outcome {
        let task = &self.tasks[self.done];
        let entity = &mut self.entities[task.entity];
        self.done += 1;
        let (answer, after) = match &outcome {
            Outcome::Read { response, .. } => {
                self.bytes_left = self.bytes_left.saturating_sub(response.len());
                return outcome;
            }
            Outcome::Accepted { response, state: Change::Deleted, .. } => (response, None),
            Outcome::Accepted { response, state: Change::Whole(state), .. } => {
                (response, Some(State::Whole(state.clone())))
            }
            Outcome::Accepted { response, state: Change::Patch { len, .. }, .. } => {
                (response, Some(State::Held { len: *len }))
            }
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
            + answer.len()
            + outcome.tasks().map_or(0, Json::len)
            + after.as_ref().map_or(0, State::len);
        if row_bytes > self.row_bytes_max {
            let message = format!(
                "the event would take {row_bytes} bytes; at most {} are allowed",
                self.row_bytes_max
            );
            return Outcome::Failed(Failure::StateInvalid(vec![SchemaError {
                pointer: String::new(),
                message,
            }]));
        }
        // The row that exceeds `bytes_left` still belongs to this batch: the limit leaves room for
        // it in the statement. Of a state that changes by patches, the batch writes the whole only
        // once.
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
        entity.state = after;
        if matches!(outcome, Outcome::Accepted { .. }) {
            entity.shape = self.shape;
        }
        outcome
    }
}

fn decide(
    entity: &LoadedEntity,
    task: &Invocation,
    origin: &Origin,
    shape: u32,
    handlers: &mut (impl Execute + ?Sized),
) -> Result<Outcome, Failure> {
    if entity.is_erased {
        return Err(Failure::Erased);
    }
    // Callers can send that name, but no such id.
    if origin.is_task() && task.command.as_str() == CANCELLED {
        return Ok(Outcome::Rejected { rejection: cancellation() });
    }
    let creates = handlers.creates(&task.command).ok_or(Failure::UnknownCommand)?;
    match (&entity.state, creates) {
        (Some(_), Creates::Always) => {
            return Err(Failure::EntityExists { version: entity.version });
        }
        (None, Creates::Never) => return Err(Failure::EntityNotFound),
        (Some(_), Creates::Never | Creates::IfMissing)
        | (None, Creates::Always | Creates::IfMissing) => {}
    }
    let is_met = match task.precondition {
        None => true,
        Some(Precondition::Exists) => entity.state.is_some(),
        Some(Precondition::Version(version)) => entity.version == version,
    };
    if !is_met {
        return Err(Failure::VersionMismatch { version: entity.version });
    }
    let empty = State::Whole(Json::empty_object());
    let reshaped = reshape(entity, shape, handlers)?.map(State::Whole);
    let decision = handlers.execute(Call {
        entity_id: &entity.id,
        version: entity.version,
        command_id: &task.command_id,
        command: &task.command,
        request: &task.request,
        caller: task.caller.as_ref(),
        state: reshaped.as_ref().or(entity.state.as_ref()).unwrap_or(&empty),
        exists: entity.state.is_some(),
        needs_whole: reshaped.is_some() || !task.taken.is_empty(),
        now: task.now,
    })?;
    let read = |outcome, response| Outcome::Read { outcome, response, version: entity.version };
    Ok(match decision {
        Decision::Read(response) => read(EventOutcome::Accepted, response),
        Decision::Reject { rejection } if handlers.reads(&task.command) => {
            read(EventOutcome::Rejected, rejection)
        }
        Decision::Reject { rejection } => Outcome::Rejected { rejection },
        Decision::Accept { response, state, unique, tasks } => {
            let is_taken = |value: &&UniqueValue| task.taken.contains(&value.hash);
            match unique.as_ref().and_then(|change| change.wanted().find(is_taken)) {
                Some(value) => Outcome::Rejected { rejection: value.rejection() },
                None => Outcome::Accepted { response, state, unique, tasks },
            }
        }
    })
}

/// The state of an entity in this shape; none where it has that already, or does not exist. Each
/// function gets what would have been stored before it, so that it does not matter how many run at
/// once.
fn reshape(
    entity: &LoadedEntity,
    shape: u32,
    handlers: &mut (impl Execute + ?Sized),
) -> Result<Option<Json>, Failure> {
    let Some(state) = entity.state.as_ref().filter(|_| entity.shape != shape) else {
        return Ok(None);
    };
    let Some(mut text) = state.text().filter(|_| entity.shape < shape).cloned() else {
        let message =
            format!("it has seen {} functions of reshape, the code has {shape}", entity.shape);
        return Err(Failure::HandlerFailed(HandlerFault::new(
            HandlerFaultKind::Exception,
            message,
        )));
    };
    for from in entity.shape..shape {
        text = handlers.reshape(&entity.id, &text, from)?;
    }
    Ok(Some(text))
}

fn run_system_command(
    entity: &LoadedEntity,
    system_command: SystemCommand,
    shape: u32,
    handlers: &mut (impl Execute + ?Sized),
) -> Result<Outcome, Failure> {
    let stored = entity
        .state
        .as_ref()
        .and_then(State::text)
        .filter(|_| system_command != SystemCommand::Reshape);
    let response = Json::null();
    let Some(state) = reshape(entity, shape, handlers)?.or_else(|| stored.cloned()) else {
        let outcome =
            if entity.state.is_some() { EventOutcome::Accepted } else { EventOutcome::Rejected };
        return Ok(Outcome::Read { outcome, response, version: entity.version });
    };
    // A function that is mended for a misfit later could give it other values than the index has.
    if system_command == SystemCommand::Check
        || (system_command != SystemCommand::Show && entity.shape < shape)
    {
        handlers.check(&state)?;
    }
    let unique = match system_command {
        // The index has the values of the newest shape from the moment that is in force.
        SystemCommand::Reshape | SystemCommand::Show => None,
        SystemCommand::Index | SystemCommand::Check => {
            Some(Box::new(UniqueChange { before: None, after: handlers.unique(&state)? }))
        }
    };
    Ok(Outcome::Accepted { response, state: state.into(), unique, tasks: None })
}

#[cfg(test)]
mod tests;
