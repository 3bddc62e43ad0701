//! Commands and bundles as callers hand them in, and what callers are told.

use quokka_core::{
    Answer, CommandId, CommandName, EntityId, EntityType, EventOutcome, Failure, Json, Partition,
    Position, Precondition, Replay, Version,
};
use quokka_storage::store::StoreError;
use std::sync::Arc;
use std::time::Duration;

/// One command as a caller sends it, its identifiers checked.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Command {
    /// Its entity.
    pub entity_id: EntityId,
    /// Its id.
    pub command_id: CommandId,
    /// Whether the server made the id just now, so that no earlier try can exist.
    pub is_fresh_id: bool,
    /// Its name, known or not.
    pub name: CommandName,
    /// Its request.
    pub request: Json,
    /// What the caller demands of the entity.
    pub precondition: Option<Precondition>,
    /// Who sent it: a small object whose `subject` names them, at most 1,000 bytes; none where the
    /// server asks nobody who they are. Links carry it beside the command, since nodes of an
    /// earlier version read commands without it.
    #[serde(skip)]
    pub caller: Option<Json>,
}

impl Command {
    /// Its answer where it only read this version.
    pub(super) fn unrecorded(
        &self,
        partition: &Partition,
        version: Version,
        outcome: EventOutcome,
        response: Json,
    ) -> Arc<Answer> {
        Arc::new(Answer {
            position: Position { partition: partition.clone(), event_id: 0 },
            entity_id: self.entity_id.clone(),
            version,
            command_id: self.command_id.clone(),
            command: self.name.clone(),
            request: Json::null(),
            outcome,
            response,
        })
    }

    /// How many bytes its documents take.
    pub fn documents_len(&self) -> usize {
        self.request.len() + self.caller.as_ref().map_or(0, Json::len)
    }
}

/// What to do where the queue is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum WhenFull {
    /// Answer [`CommandError::Overloaded`] at once.
    Refuse,
    /// Wait for a place, up to the command's deadline.
    Wait,
}

/// Why there is no recorded answer.
#[derive(Debug, Clone, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum CommandError {
    /// The command did not happen, and why.
    #[error("the command failed")]
    Failed(Failure),
    /// The command id was used for another command or request, and the operator wants that refused.
    #[error("the command id was used before")]
    Reused(Box<Answer>),
    /// No such entity type. It did not happen.
    #[error("unknown entity type")]
    UnknownEntityType,
    /// The queue is full, or the command waited in it until its deadline. It did not happen.
    #[error("overloaded")]
    Overloaded {
        /// When to try again.
        retry_after: Duration,
    },
    /// The server is stopping. It did not happen.
    #[error("shutting down")]
    ShuttingDown,
    /// The database, or what runs handlers, is away. It did not happen.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// It may have happened.
    #[error("outcome unknown")]
    OutcomeUnknown,
    /// A fault of quokka. It did not happen.
    #[error("internal: {0}")]
    Internal(String),
}

impl From<StoreError> for CommandError {
    fn from(error: StoreError) -> CommandError {
        match error {
            StoreError::Unavailable(reason) => CommandError::Unavailable(reason),
            StoreError::Corrupt(_) | StoreError::TooLarge => {
                CommandError::Internal(error.to_string())
            }
        }
    }
}

/// A recorded answer, first or again.
pub type CommandResult = Result<(Arc<Answer>, Replay), CommandError>;

/// One command of a bundle.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Bundled {
    /// Its entity's type.
    pub entity_type: EntityType,
    /// The command.
    pub command: Command,
    /// What its request takes from earlier commands of the bundle.
    pub from: Vec<Reference>,
}

/// One member of a request, and where it comes from.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Reference {
    /// Its place in the request: a JSON pointer.
    pub to: String,
    /// The command that answers it, by its place in the bundle.
    pub command: usize,
    /// Its place in that answer: a JSON pointer.
    pub at: String,
}

/// Why a bundle did not happen.
#[derive(Debug, Clone, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum BundleError {
    /// One of its commands is refused. Nothing is recorded.
    #[error("command {index} is refused")]
    Refused {
        /// Which one, from 0.
        index: usize,
        /// Why.
        reason: Refusal,
    },
    /// Its events together are more than the database takes at once. Nothing is recorded.
    #[error("the bundle is too large")]
    TooLarge,
    /// It found no end within its time limit. Nothing is recorded.
    #[error("the bundle took too long")]
    TimedOut {
        /// The limit.
        limit: Duration,
    },
    /// The bundle as a whole: stopping, no database, outcome unknown.
    #[error(transparent)]
    Whole(CommandError),
}

/// Why one command of a bundle is refused.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub enum Refusal {
    /// The handler rejected it: `{code, message, details}`.
    Rejected(Json),
    /// It fails.
    Failed(Failure),
    /// There is no such entity type.
    UnknownEntityType,
    /// Its command id is recorded, and not by this bundle.
    Recorded(Box<Answer>),
    /// Its command id is recorded for another command or request, and the operator wants that
    /// refused.
    Reused(Box<Answer>),
}

/// The answers of a bundle's commands, in order, and whether it happened now or before.
pub type BundleResult = Result<(Vec<Arc<Answer>>, Replay), BundleError>;

/// The time that handlers see: milliseconds since 1970.
pub(super) fn handler_time() -> i64 {
    let now = quokka_platform::clock::now_micros() / 1000;
    #[cfg(test)]
    let now = {
        use std::sync::atomic::{AtomicI64, Ordering};
        // A simulated second takes no time, and yet two tries of a command never come at the same
        // moment.
        static LAST: AtomicI64 = AtomicI64::new(0);
        let next = |last: i64| now.max(last + 1);
        LAST.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(next(last)))
            .map_or(now, next)
    };
    now
}
