//! System commands: what quokka itself asks of the code of a type. They run like other commands,
//! under the same limits. No caller can send one: see [`crate::origin`].

use super::ids::CommandName;

/// Each of them brings a state into the newest shape first. Where there is none, it is rejected
/// without an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SystemCommand {
    /// Checks it against the schema, unless it had that shape. The only one that is recorded.
    Reshape,
    /// Nothing more.
    Show,
    /// Checks it as [`SystemCommand::Reshape`] does, and tells its unique values.
    Index,
    /// Checks it against the schema, and tells its unique values.
    Check,
}

impl SystemCommand {
    /// The system command of this name.
    pub(crate) fn named(name: &CommandName) -> Option<SystemCommand> {
        let all = [
            SystemCommand::Reshape,
            SystemCommand::Show,
            SystemCommand::Index,
            SystemCommand::Check,
        ];
        all.into_iter().find(|system_command| system_command.name() == *name)
    }

    /// Its name as a command.
    pub fn name(self) -> CommandName {
        CommandName::trusted(match self {
            SystemCommand::Reshape => "RESHAPED",
            SystemCommand::Show => "SHOW",
            SystemCommand::Index => "INDEX",
            SystemCommand::Check => "CHECK",
        })
    }
}
