//! What can be said of a command or bundle that was forwarded.
//!
//! What was written to a link and is handled here after all may still be handled by the owner, too,
//! whenever it wakes up. The command id keeps it from happening twice. But nobody can say then that
//! it did *not* happen, so an answer of that kind becomes [`CommandError::OutcomeUnknown`].

use crate::partition::{BundleError, BundleResult, CommandError, CommandResult, Refusal};
use quokka_core::{Failure, NodeId, Precondition};

/// A result, and which other node handled the command or bundle; none where this one did.
pub struct Handled<R = CommandResult> {
    /// The answer, or why there is none.
    pub result: R,
    /// The owner that gave it.
    pub by: Option<NodeId>,
}

/// Whether something was written to the link, so that the owner may handle it, too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WasSent {
    Yes,
    No,
}

/// What can be said of a command that another node may handle later, too: what is recorded, and
/// what can never change. An entity that is past the version that the caller demands never returns
/// to it; one that is not there yet may still come to it before the other node wakes up. One that
/// exists may be deleted by then.
pub(super) fn certain_result(
    result: CommandResult,
    precondition: Option<Precondition>,
) -> CommandResult {
    let is_past = |version| matches!(precondition, Some(Precondition::Version(demanded)) if demanded < version);
    match result {
        Ok(answered) => Ok(answered),
        Err(error @ CommandError::Reused(_)) => Err(error),
        Err(error @ CommandError::Failed(Failure::VersionMismatch { version }))
            if is_past(version) =>
        {
            Err(error)
        }
        Err(
            CommandError::Failed(_)
            | CommandError::UnknownEntityType
            | CommandError::Overloaded { .. }
            | CommandError::ShuttingDown
            | CommandError::Unavailable(_)
            | CommandError::OutcomeUnknown
            | CommandError::Internal(_),
        ) => Err(CommandError::OutcomeUnknown),
    }
}

/// What can be said of a bundle that another node may run later, too: only what is recorded.
pub(super) fn certain_bundle_result(result: BundleResult) -> BundleResult {
    match result {
        Ok(answers) => Ok(answers),
        Err(
            error @ BundleError::Refused {
                reason: Refusal::Recorded(_) | Refusal::Reused(_), ..
            },
        ) => Err(error),
        Err(
            BundleError::Refused { .. }
            | BundleError::TooLarge
            | BundleError::TimedOut { .. }
            | BundleError::Whole(_),
        ) => Err(BundleError::Whole(CommandError::OutcomeUnknown)),
    }
}
