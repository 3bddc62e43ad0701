//! Why a command could not run: the causes of an overload, of an outage and of a failed attempt.

use quokka_handler::HandlersUnavailable;
use quokka_platform::invariant::Violation;
use quokka_storage::store::StoreError;
use serde::{Deserialize, Serialize};

/// Why a command got [`CommandError::Overloaded`](super::CommandError::Overloaded).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Overload {
    /// A queue had no room.
    QueueFull,
    /// Its deadline passed while it waited for other commands.
    TimedOutWaiting,
    /// Its deadline passed while it was being attempted.
    TimedOutRunning,
    /// Other writers kept changing what it acts on.
    Contended,
    /// The commands ahead of it take too long.
    Backlog,
    /// The queues of the node had no memory for it.
    NoMemory,
}

impl Overload {
    /// Whether the command's deadline passed.
    pub fn is_timeout(self) -> bool {
        matches!(self, Overload::TimedOutWaiting | Overload::TimedOutRunning)
    }
}

/// Why a command got [`CommandError::Unavailable`](super::CommandError::Unavailable). The message
/// is for the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Outage {
    /// The database or the archive failed.
    #[error("{0}")]
    Storage(String),
    /// No handler process could run it.
    #[error("{0}")]
    Handlers(String),
    /// This node does not have the active code.
    #[error("{0}")]
    OutdatedCode(String),
    /// Later commands of its entity committed before its result was confirmed.
    #[error("the result could not be confirmed")]
    Overtaken,
}

impl Outage {
    /// A description without internals.
    pub fn summary(&self) -> &'static str {
        match self {
            Outage::Storage(_) => "the database or the archive is unavailable",
            Outage::Handlers(_) => "the handler processes are unavailable",
            Outage::OutdatedCode(_) => "this node has not loaded the active code",
            Outage::Overtaken => "the entity changed before the result could be confirmed",
        }
    }
}

impl From<HandlersUnavailable> for Outage {
    fn from(error: HandlersUnavailable) -> Outage {
        Outage::Handlers(error.to_string())
    }
}

/// For background work, which retries whatever the cause.
impl From<Outage> for StoreError {
    fn from(outage: Outage) -> StoreError {
        StoreError::Unavailable(outage.to_string())
    }
}

/// Why an attempt to run commands ended without a result.
#[derive(Debug)]
pub(crate) enum AttemptError {
    Store(StoreError),
    Outage(Outage),
}

impl AttemptError {
    /// The outage behind it, if it is one.
    pub(super) fn outage(&self) -> Option<Outage> {
        match self {
            AttemptError::Store(error) => error.outage().map(|it| Outage::Storage(it.to_owned())),
            AttemptError::Outage(outage) => Some(outage.clone()),
        }
    }
}

impl From<StoreError> for AttemptError {
    fn from(error: StoreError) -> AttemptError {
        AttemptError::Store(error)
    }
}

impl From<Violation> for AttemptError {
    fn from(violation: Violation) -> AttemptError {
        AttemptError::Store(violation.into())
    }
}

impl From<Outage> for AttemptError {
    fn from(outage: Outage) -> AttemptError {
        AttemptError::Outage(outage)
    }
}
