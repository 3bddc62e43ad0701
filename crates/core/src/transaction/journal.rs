//! The journal of a handler: the calls and reads that have finished, with their results.

use crate::execute::HandlerFaultKind;
use crate::json::write_string;
use crate::{EntityKey, Failure, HandlerFault, Json, Outcome};
use serde::{Deserialize, Serialize};

/// The arguments of `context.run` or `context.read`, not validated yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The target's type.
    pub entity_type: String,
    /// The target's id.
    pub entity_id: String,
    /// The command, or `None` for a read.
    pub command: Option<String>,
    /// The command's request.
    pub request: Json,
}

/// A finished call or read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// What the handler requested.
    pub request: Request,
    /// The response or state, or else the rejection.
    pub result: Result<Json, Json>,
    /// The schema of the response, state or rejection details, if it has 64-bit integers.
    pub integers: Option<Json>,
}

/// How far one run of a handler got.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// The command has an outcome.
    Finished(Outcome),
    /// The handler is suspended until this request has a result.
    Needs(Request),
}

/// Follows one run of a handler through its journal.
#[derive(Debug, Default)]
pub struct Cursor<'j> {
    journal: &'j [Entry],
    consumed: usize,
    /// The first request that the journal has no result for.
    pending: Option<Request>,
}

impl<'j> Cursor<'j> {
    /// Starts at the first entry.
    pub fn new(journal: &'j [Entry]) -> Cursor<'j> {
        Cursor { journal, consumed: 0, pending: None }
    }

    /// All entries.
    pub fn journal(&self) -> &'j [Entry] {
        self.journal
    }

    /// The entry for the handler's next request. `None` ends the run.
    pub fn next(&mut self, request: Request) -> Option<&'j Entry> {
        let entry = self.journal.get(self.consumed);
        let entry = entry.filter(|entry| self.pending.is_none() && entry.request == request);
        match entry {
            Some(_) => self.consumed += 1,
            None => drop(self.pending.get_or_insert(request)),
        }
        entry
    }

    /// Whether the run went through the whole journal and needs another result.
    pub fn is_suspended(&self) -> bool {
        self.pending.is_some() && self.consumed == self.journal.len()
    }

    /// Fails if the result of a run that has ended must be discarded.
    pub fn check(&self) -> Result<(), Failure> {
        if self.consumed < self.journal.len() {
            let message = "the handler is not deterministic: it made other calls when it ran again";
            return Err(exception(message));
        }
        if self.is_suspended() { Err(suspension()) } else { Ok(()) }
    }

    /// The progress of a run that ended with this outcome.
    pub fn progress(self, outcome: Outcome) -> Progress {
        match self.pending {
            Some(request) if outcome == Outcome::Failed(suspension()) => Progress::Needs(request),
            _ => Progress::Finished(outcome),
        }
    }
}

/// The outcome of a suspended run. Its message appears only if no driver runs the command.
fn suspension() -> Failure {
    exception("the command uses other entities, so it must run as a transaction")
}

pub(super) fn exception(message: impl Into<String>) -> Failure {
    Failure::HandlerFailed(HandlerFault::new(HandlerFaultKind::Exception, message))
}

/// A rejection of a call because of its target. The callee's handler does not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetRejection {
    /// It does not exist, and the command cannot create it.
    NotFound,
    /// It exists, and the command is for new entities.
    Exists,
    /// It was erased.
    Erased,
    /// One of its handlers is waiting for this call.
    Reentrant,
}

impl TargetRejection {
    /// All of them.
    pub const ALL: [TargetRejection; 4] = [
        TargetRejection::NotFound,
        TargetRejection::Exists,
        TargetRejection::Erased,
        TargetRejection::Reentrant,
    ];

    /// The rejection code.
    pub fn code(self) -> &'static str {
        match self {
            TargetRejection::NotFound => "entity-not-found",
            TargetRejection::Exists => "entity-exists",
            TargetRejection::Erased => "erased",
            TargetRejection::Reentrant => "reentrant-call",
        }
    }

    /// The rejection, with the target in its details. It is stored, so it must never change.
    pub fn of(self, target: &EntityKey) -> Json {
        let reason = match self {
            TargetRejection::NotFound => "does not exist",
            TargetRejection::Exists => "already exists",
            TargetRejection::Erased => "was erased",
            TargetRejection::Reentrant => "is already running a command in this transaction",
        };
        let (code, EntityKey { entity_type, entity_id }) = (self.code(), target);
        let mut text = format!(
            r#"{{"code":"{code}","details":{{"entity_id":"{entity_id}","entity_type":"{entity_type}"}},"message":"#
        );
        write_string(&mut text, &format!("{target} {reason}"));
        Json::trusted(text + "}")
    }
}
