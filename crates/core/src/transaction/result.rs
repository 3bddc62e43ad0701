//! The command that starts a transaction, and the result of its run.

use crate::unique::{UniqueChange, ValueHash};
use crate::{CommandId, CommandName, EntityKey, Invocation, Json, Outcome};
use serde::{Deserialize, Serialize};

/// The command that starts a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Root {
    /// Its entity.
    pub entity: EntityKey,
    /// The command. Its `entity` is 0.
    pub invocation: Invocation,
    /// Whether later transactions see its writes even if it becomes a scout. Scouts that take ids
    /// from one counter then reveal different ids.
    pub keeps_writes: bool,
}

/// A command of a transaction that becomes an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// The index of its entity in [`Finished::used`].
    pub entity: usize,
    /// The command's id.
    pub command_id: CommandId,
    /// The command's name.
    pub command: CommandName,
    /// The request.
    pub request: Json,
    /// Accepted or, only for the root, rejected.
    pub outcome: Outcome,
}

/// The result of a transaction, and what it depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finished {
    /// The events in the order in which their commands finished, so the root's is last.
    pub writes: Vec<Write>,
    /// The root's outcome if it failed or only read. There are no writes then.
    pub unrecorded: Option<Outcome>,
    /// All entities that the result depends on, also through calls that were rolled back. The
    /// root's is first.
    pub used: Vec<EntityKey>,
    /// The unique values that commands tried to claim: the command's entity, the value, and whether
    /// it was taken.
    pub wanted: Vec<(usize, ValueHash, bool)>,
    /// The changes of unique values by entity, in order. A rollback adds the reverse change.
    pub claims: Vec<(usize, UniqueChange)>,
    /// Whether it used a [stand-in](super::Fetched::StandIn), and continued only to reveal more of
    /// its entities. Its result is meaningless.
    pub is_scout: bool,
    /// The callee that the failure or the rejection of the root comes from, as `type.command`.
    pub failed_in: Option<String>,
    /// What its handlers logged.
    pub lines: Vec<String>,
}

impl Finished {
    /// The root's outcome.
    pub fn outcome(&self) -> Option<&Outcome> {
        self.unrecorded.as_ref().or(self.writes.last().map(|write| &write.outcome))
    }
}
