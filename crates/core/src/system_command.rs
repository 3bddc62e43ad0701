//! System commands: commands that quokka itself sends to the code of a type. They run like other
//! commands, under the same limits. No caller can send one: see [`crate::origin`].

use super::ids::CommandName;

/// Each system command first migrates the state to the newest schema version. If the entity does
/// not exist, the command is rejected without an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SystemCommand {
    /// Validates the state if it was migrated. This is the only system command that is recorded.
    Reshape,
    /// Only returns the state.
    Show,
    /// Validates like [`SystemCommand::Reshape`], and returns the unique values.
    Index,
    /// Always validates the state, and returns the unique values.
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
