//! Commands: how many there were, how long they took, and which one was the slowest.

use super::names::{COMMAND_DURATION, COMMAND_SECONDS, COMMANDS_TOTAL};
use metrics::{Counter, Histogram, counter, histogram};
use parking_lot::Mutex;
use quokka_core::{CommandName, EntityId, EntityType};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The label of commands that the handlers do not know.
const UNKNOWN: &str = "(unknown)";
/// From when on a command is slow.
const SLOW: Duration = Duration::from_secs(1);
/// For how long slow commands of a type are gathered for one line of the log.
const GATHERED_FOR: Duration = Duration::from_secs(5);

/// What became of a command, as it is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommandOutcome {
    /// Committed.
    Accepted,
    /// Committed as a rejection.
    Rejected,
    /// Answered with what an earlier try made.
    Replayed,
    /// Refused before it ran: unknown, not valid, the wrong version, a full queue.
    Refused,
    /// The handler failed, or what it made is not valid.
    HandlerFailed,
    /// The database is away, the node is stopping, or quokka has a fault.
    Unavailable,
    /// It may have happened.
    Unknown,
}

impl CommandOutcome {
    const ALL: [CommandOutcome; 7] = [
        CommandOutcome::Accepted,
        CommandOutcome::Rejected,
        CommandOutcome::Replayed,
        CommandOutcome::Refused,
        CommandOutcome::HandlerFailed,
        CommandOutcome::Unavailable,
        CommandOutcome::Unknown,
    ];

    /// The value of the `outcome` label.
    pub fn label(self) -> &'static str {
        match self {
            CommandOutcome::Accepted => "accepted",
            CommandOutcome::Rejected => "rejected",
            CommandOutcome::Replayed => "replayed",
            CommandOutcome::Refused => "refused",
            CommandOutcome::HandlerFailed => "handler_failed",
            CommandOutcome::Unavailable => "unavailable",
            CommandOutcome::Unknown => "unknown",
        }
    }
}

/// The counters of one entity type's commands. Make them again when its handlers change; counts go
/// on.
#[derive(Debug)]
pub struct CommandCounters {
    entity_type: EntityType,
    known: HashMap<CommandName, OfCommand>,
    /// Of all commands that the handlers do not know.
    unknown: OfCommand,
    seconds: Histogram,
    slowest: Arc<Mutex<Option<Slowest>>>,
}

#[derive(Debug)]
struct OfCommand {
    outcomes: [Counter; CommandOutcome::ALL.len()],
    seconds: Histogram,
}

#[derive(Debug)]
struct Slowest {
    entity_id: EntityId,
    command: CommandName,
    time: Duration,
    /// How many were slow.
    among: u64,
}

impl OfCommand {
    fn new(entity_type: &EntityType, command: &str) -> OfCommand {
        let labels = [("type", entity_type.to_string()), ("command", command.to_owned())];
        let outcomes = CommandOutcome::ALL.map(|outcome| {
            let [of_type, command] = labels.clone();
            counter!(COMMANDS_TOTAL, &[of_type, command, ("outcome", outcome.label().to_owned())])
        });
        OfCommand { outcomes, seconds: histogram!(COMMAND_DURATION, &labels) }
    }
}

impl CommandCounters {
    /// For the commands that the handlers know.
    pub fn new<'a>(
        entity_type: &EntityType,
        commands: impl IntoIterator<Item = &'a CommandName>,
    ) -> CommandCounters {
        let of = |command: &CommandName| {
            (command.clone(), OfCommand::new(entity_type, command.as_str()))
        };
        CommandCounters {
            entity_type: entity_type.clone(),
            known: commands.into_iter().map(of).collect(),
            unknown: OfCommand::new(entity_type, UNKNOWN),
            seconds: histogram!(COMMAND_SECONDS),
            slowest: Arc::default(),
        }
    }

    /// Counts an answered command and the time since it was taken.
    pub fn count(&self, command: &CommandName, outcome: CommandOutcome, time: Duration) {
        let of_command = self.known.get(command).unwrap_or(&self.unknown);
        of_command.outcomes[outcome as usize].increment(1);
        of_command.seconds.record(time);
        self.seconds.record(time);
    }

    /// Has a slow command named in the log, unless a slower one comes within a few seconds.
    pub fn name_if_slow(&self, entity_id: &EntityId, command: &CommandName, time: Duration) {
        if time < SLOW {
            return;
        }
        let mut slowest = self.slowest.lock();
        let among = slowest.as_ref().map_or(0, |slowest| slowest.among) + 1;
        *slowest = Some(match slowest.take() {
            Some(slower) if slower.time > time => Slowest { among, ..slower },
            _ => Slowest { entity_id: entity_id.clone(), command: command.clone(), time, among },
        });
        if among == 1
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(name_slowest(self.entity_type.clone(), self.slowest.clone()));
        }
    }
}

async fn name_slowest(entity_type: EntityType, slowest: Arc<Mutex<Option<Slowest>>>) {
    tokio::time::sleep(GATHERED_FOR).await;
    let Some(Slowest { entity_id, command, time, among }) = slowest.lock().take() else { return };
    let milliseconds = time.as_millis() as u64;
    tracing::info!(target: "quokka::slow", %entity_type, %entity_id, %command, milliseconds, among, "the slowest command");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_count_where_their_label_stands() {
        for (index, outcome) in CommandOutcome::ALL.into_iter().enumerate() {
            assert_eq!(index, outcome as usize);
        }
    }
}
