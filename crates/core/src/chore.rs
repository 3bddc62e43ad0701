//! Chores: what quokka itself asks of the code of a type. They run as commands do, under the same
//! limits. No caller can send one, since their command ids begin with a space.

use super::ids::{CommandId, CommandName};

/// Each of them brings a state into the newest shape first. Where there is none, it is rejected
/// without an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chore {
    /// Checks it against the schema, unless it had that shape. The only one that is recorded.
    Reshape,
    /// Nothing more.
    Show,
    /// Checks it as [`Chore::Reshape`] does, and tells its unique values.
    Index,
    /// Checks it against the schema, and tells its unique values.
    Check,
}

impl Chore {
    /// Which one a command is.
    pub fn of(command_id: &CommandId, name: &CommandName) -> Option<Chore> {
        Chore::shape(command_id)?;
        let all = [Chore::Reshape, Chore::Show, Chore::Index, Chore::Check];
        all.into_iter().find(|chore| chore.name() == *name)
    }

    /// Its name as a command.
    pub fn name(self) -> CommandName {
        CommandName::trusted(match self {
            Chore::Reshape => "RESHAPED",
            Chore::Show => "SHOW",
            Chore::Index => "INDEX",
            Chore::Check => "CHECK",
        })
    }

    /// The shape that a chore with this command id leads to.
    pub fn shape(command_id: &CommandId) -> Option<u32> {
        command_id.as_str().strip_prefix(" shape ")?.parse().ok()
    }

    /// The command id of a chore that leads to this shape.
    pub fn command_id(shape: u32) -> CommandId {
        CommandId::trusted(&format!(" shape {shape}"))
    }
}
