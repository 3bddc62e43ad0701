//! The request, result and error types of commands and bundles.

use super::cause::{AttemptError, Outage, Overload};
use quokka_core::execute::exception;
use quokka_core::{
    CommandId, CommandName, CommandResponse, EntityId, EntityType, EventOutcome, Failure, Json,
    Partition, Position, Precondition, Replay, Version,
};
use quokka_storage::store::{REPLACES_ORPHANED_CALL, StoreError};
use std::sync::Arc;
use std::time::Duration;

/// A command from a caller, with validated identifiers.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Command {
    /// The target entity.
    pub entity_id: EntityId,
    /// The command id (idempotency key).
    pub command_id: CommandId,
    /// Whether the server has just generated the id, so that no earlier attempt can exist.
    pub is_fresh_id: bool,
    /// The command name, which may be unknown.
    pub name: CommandName,
    /// The request body.
    pub request: Json,
    /// A condition that the entity must meet.
    pub precondition: Option<Precondition>,
    /// The caller: an object of at most 16 KiB whose `subject` identifies them, or `None` if
    /// the server does not authenticate.
    pub caller: Option<Json>,
}

impl Command {
    /// A command without a precondition or a caller, of which an earlier attempt may exist.
    pub(crate) fn new(
        entity_id: EntityId,
        command_id: CommandId,
        name: CommandName,
        request: Json,
    ) -> Command {
        let (precondition, caller) = (None, None);
        Command { entity_id, command_id, is_fresh_id: false, name, request, precondition, caller }
    }

    /// Builds the response of a read-only command that read this version.
    pub(super) fn unrecorded(
        &self,
        partition: &Partition,
        version: Version,
        outcome: EventOutcome,
        response: Json,
    ) -> Arc<CommandResponse> {
        Arc::new(CommandResponse {
            position: Position { partition: partition.clone(), event_id: 0 },
            entity_id: self.entity_id.clone(),
            version,
            handled_at: 0,
            command_id: self.command_id.clone(),
            command: self.name.clone(),
            request: Json::null(),
            outcome,
            response,
        })
    }

    /// The size of the request and the caller, in bytes.
    pub(crate) fn documents_len(&self) -> usize {
        self.request.len() + self.caller.as_ref().map_or(0, Json::len)
    }
}

/// What to do if the queue is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum WhenFull {
    /// Fail immediately with [`CommandError::Overloaded`]. A client's command also fails if its
    /// expected wait is too long.
    Refuse,
    /// Wait for space, until the command's deadline. That of a client's command is extended for as
    /// long as its queue moves.
    Wait,
}

/// Why a command has no recorded response.
#[derive(Debug, Clone, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum CommandError {
    /// The command failed and had no effect.
    #[error("the command failed")]
    Failed(Failure),
    /// The command id was used for another command or request, and `refuse_reuse` is set.
    #[error("the command id was used before")]
    Reused(Box<CommandResponse>),
    /// The entity type does not exist. The command had no effect.
    #[error("unknown entity type")]
    UnknownEntityType,
    /// The task that fired the command was cancelled or replaced. The command had no effect.
    #[error("the task no longer exists")]
    TaskIsGone,
    /// The queue is full, or the deadline passed. The command had no effect.
    #[error("overloaded")]
    Overloaded(Overload),
    /// The server is shutting down. The command had no effect.
    #[error("shutting down")]
    ShuttingDown,
    /// The database or the handler processes are unavailable. The command had no effect.
    #[error("unavailable: {0}")]
    Unavailable(Outage),
    /// The command may have committed.
    #[error("outcome unknown")]
    OutcomeUnknown,
    /// An internal error. The command had no effect.
    #[error("internal: {0}")]
    Internal(String),
}

impl CommandError {
    /// The error of a command whose events the database has refused.
    pub(crate) fn of_refusal(reason: String) -> CommandError {
        if reason != REPLACES_ORPHANED_CALL {
            return CommandError::Internal(reason);
        }
        CommandError::Failed(exception(reason))
    }
}

impl From<Outage> for CommandError {
    fn from(outage: Outage) -> CommandError {
        CommandError::Unavailable(outage)
    }
}

impl From<AttemptError> for CommandError {
    fn from(error: AttemptError) -> CommandError {
        match error {
            AttemptError::Store(error) => error.into(),
            AttemptError::Outage(outage) => outage.into(),
        }
    }
}

impl From<StoreError> for CommandError {
    fn from(error: StoreError) -> CommandError {
        match error {
            StoreError::Unavailable(reason)
            | StoreError::EntityUnavailable(reason)
            | StoreError::Dropped(reason) => Outage::Storage(reason).into(),
            StoreError::Corrupt(_) | StoreError::TooLarge => {
                CommandError::Internal(error.to_string())
            }
        }
    }
}

/// A recorded response, and whether it is a replay.
pub(crate) type CommandResult = Result<(Arc<CommandResponse>, Replay), CommandError>;

/// Whether a command got as far as its handler or its recorded response.
pub(super) fn was_handled(result: &CommandResult) -> bool {
    matches!(result, Ok(_) | Err(CommandError::Failed(_) | CommandError::Reused(_)))
}

/// One command of a bundle.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Bundled {
    /// Its entity's type.
    pub entity_type: EntityType,
    /// The command.
    pub command: Command,
    /// The references from its request to earlier commands of the bundle.
    pub from: Vec<Reference>,
}

/// A request field whose value is copied from an earlier response.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Reference {
    /// The destination in the request, as a JSON pointer.
    pub to: String,
    /// The index of the source command in the bundle.
    pub command: usize,
    /// The source in that command's response, as a JSON pointer.
    pub at: String,
}

/// Why a bundle failed.
#[derive(Debug, Clone, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum BundleError {
    /// One of its commands failed or was rejected. Nothing is recorded.
    #[error("command {index} failed")]
    Refused {
        /// The zero-based index of the command.
        index: usize,
        /// The cause.
        reason: Refusal,
    },
    /// Its events exceed the size of one append. Nothing is recorded.
    #[error("the bundle is too large")]
    TooLarge,
    /// It did not finish within its timeout. Nothing is recorded.
    #[error("the bundle took too long")]
    TimedOut {
        /// The timeout.
        limit: Duration,
    },
    /// An error of the whole bundle, such as a shutdown, an outage or an unknown outcome.
    #[error(transparent)]
    Whole(CommandError),
}

/// Why one command caused its bundle to fail.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub enum Refusal {
    /// The handler rejected it: `{code, message, details}`.
    Rejected(Json),
    /// The command failed.
    Failed(Failure),
    /// There is no such entity type.
    UnknownEntityType,
    /// Its command id is already recorded outside this bundle.
    Recorded(Box<CommandResponse>),
    /// Its command id is recorded for another command or request, and `refuse_reuse` is set.
    Reused(Box<CommandResponse>),
}

/// The responses to a bundle's commands, in order, and whether they are a replay.
pub(crate) type BundleResult = Result<(Vec<Arc<CommandResponse>>, Replay), BundleError>;

/// The time that handlers see: milliseconds since 1970.
pub(super) fn handler_time() -> i64 {
    let now = quokka_platform::clock::now_micros() / 1000;
    #[cfg(test)]
    let now = {
        use std::sync::atomic::{AtomicI64, Ordering};
        // Simulated time does not advance this clock, but two attempts of a command must never see
        // the same time.
        static LAST: AtomicI64 = AtomicI64::new(0);
        let next = |last: i64| now.max(last + 1);
        LAST.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(next(last)))
            .map_or(now, next)
    };
    now
}
