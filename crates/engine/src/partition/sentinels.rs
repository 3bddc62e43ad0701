//! The two meanings that are encoded as impossible versions, and nowhere else decoded.
//!
//! Commands and failures are sent between nodes, and are part of the Rust API. Older nodes could
//! not decode a new variant, and existing programs could not match it.

use super::command::CommandError;
use quokka_core::{CommandId, Failure, Origin, Precondition};

/// The failure of a fired command whose task is gone. A fired command has no precondition, so this
/// value cannot mean anything else.
pub const TASK_IS_GONE: Failure = Failure::VersionMismatch { version: 0 };

/// No entity has this version, so the command fails unless the filter is evaluated and matches.
const IF_MATCHING: Precondition = Precondition::Version(u64::MAX);

/// What an entity must meet before a command runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    Plain(Option<Precondition>),
    /// The filter of the command's job.
    JobFilter,
}

impl Condition {
    pub(super) fn decode(command_id: &CommandId, precondition: Option<Precondition>) -> Condition {
        match precondition {
            Some(IF_MATCHING) if command_id.origin() == Origin::Job => Condition::JobFilter,
            precondition => Condition::Plain(precondition),
        }
    }

    pub(crate) fn encode(self) -> Option<Precondition> {
        match self {
            Condition::Plain(precondition) => precondition,
            Condition::JobFilter => Some(IF_MATCHING),
        }
    }
}

/// Why a command that a task has fired has no response.
pub(crate) enum FiringError {
    TaskIsGone,
    Other(CommandError),
}

impl FiringError {
    pub(crate) fn decode(error: CommandError) -> FiringError {
        match error {
            CommandError::Failed(failure) if failure == TASK_IS_GONE => FiringError::TaskIsGone,
            error => FiringError::Other(error),
        }
    }

    pub(super) fn encode(self) -> CommandError {
        match self {
            FiringError::TaskIsGone => CommandError::Failed(TASK_IS_GONE),
            FiringError::Other(error) => error,
        }
    }
}

#[test]
fn only_a_job_can_ask_for_its_filter() {
    let decode = |id| Condition::decode(&CommandId::trusted(id), Condition::JobFilter.encode());
    assert_eq!(decode("job sale"), Condition::JobFilter);
    assert_eq!(decode("sale"), Condition::Plain(Some(Precondition::Version(u64::MAX))));
}
