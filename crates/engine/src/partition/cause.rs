//! The causes behind [`CommandError::Overloaded`] and [`CommandError::Unavailable`].
//!
//! That enum is released, and nodes of different versions exchange it, so it can gain no variant
//! or field. Only this module knows how its existing fields carry a cause.

use super::command::CommandError;
use quokka_handler::HandlersUnavailable;
use std::time::Duration;

/// The reason for a command whose result was overtaken before it could be confirmed.
pub(super) const UNCONFIRMED: &str = "the result could not be confirmed";
/// The end of the reason for a command that arrived while this node had outdated code.
pub(super) const CODE_DIFFERS: &str = "differs from the local code";

/// Why a command got [`CommandError::Overloaded`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overload {
    /// A queue had no room.
    QueueFull,
    /// Its deadline passed while it waited for other commands.
    TimedOutWaiting,
    /// Its deadline passed while it was being attempted.
    TimedOutRunning,
    /// Other writers kept changing what it acts on.
    Contended,
}

impl Overload {
    /// A millisecond less for each cause. They all round up to `Retry-After: 1`.
    const fn retry_after(self) -> Duration {
        Duration::from_millis(1000 - self as u64)
    }

    /// The error with this cause.
    pub const fn error(self) -> CommandError {
        CommandError::Overloaded { retry_after: self.retry_after() }
    }

    /// The cause of an error with this delay.
    pub fn of(retry_after: Duration) -> Overload {
        let others = [Overload::TimedOutWaiting, Overload::TimedOutRunning, Overload::Contended];
        let found = others.into_iter().find(|cause| cause.retry_after() == retry_after);
        found.unwrap_or(Overload::QueueFull)
    }

    /// Whether the command's deadline passed.
    pub fn is_timeout(self) -> bool {
        matches!(self, Overload::TimedOutWaiting | Overload::TimedOutRunning)
    }
}

/// Why a command got [`CommandError::Unavailable`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    /// The database or the archive failed.
    Storage,
    /// No handler process could run it.
    Handlers,
    /// This node does not have the active code.
    OutdatedCode,
    /// Later commands of its entity committed before its result was confirmed.
    Overtaken,
}

impl Outage {
    /// A description without internals.
    pub fn summary(self) -> &'static str {
        match self {
            Outage::Storage => "the database or the archive is unavailable",
            Outage::Handlers => "the handler processes are unavailable",
            Outage::OutdatedCode => "this node has not loaded the active code",
            Outage::Overtaken => "the entity changed before the result could be confirmed",
        }
    }

    /// The cause of an error with this reason.
    pub fn of(reason: &str) -> Outage {
        if reason.starts_with(&HandlersUnavailable(String::new()).to_string()) {
            Outage::Handlers
        } else if reason.ends_with(CODE_DIFFERS) {
            Outage::OutdatedCode
        } else if reason == UNCONFIRMED {
            Outage::Overtaken
        } else {
            Outage::Storage
        }
    }
}
