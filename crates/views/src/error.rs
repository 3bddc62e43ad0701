//! The error of updating, auditing or erasing from a view.

use super::sink::SinkError;
use quokka_handler::HandlersUnavailable;
use quokka_storage::store::StoreError;

/// How many entities may have dead letters. Beyond that the view itself is at fault, and it stops.
pub(super) const STUCK_MAX: usize = 10_000;

/// Why the updates of a view have stopped.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Stopped {
    /// The database, the sink or what runs handlers cannot be reached. The view recovers by itself.
    #[error("{0}")]
    Unavailable(String),
    /// The log is not the one that the view was made of: a backup was restored.
    #[error(
        "the log has another event at {0} than the view was made of: the database was restored, and the view is being rebuilt"
    )]
    OtherLog(String),
    /// Too many entities have dead letters.
    #[error(
        "events of more than {STUCK_MAX} entities could not be taken; fix the view, or skip them"
    )]
    TooManyDeadLetters,
}

impl From<StoreError> for Stopped {
    fn from(error: StoreError) -> Stopped {
        Stopped::Unavailable(error.to_string())
    }
}

impl From<SinkError> for Stopped {
    fn from(error: SinkError) -> Stopped {
        Stopped::Unavailable(error.to_string())
    }
}

impl From<HandlersUnavailable> for Stopped {
    fn from(error: HandlersUnavailable) -> Stopped {
        Stopped::Unavailable(error.to_string())
    }
}
