//! Commands: how many there were, how long they took, and which one was the slowest.

use super::names::{COMMAND_DURATION, COMMAND_SECONDS, COMMANDS_TOTAL};
use super::timeline;
use crate::task;
use metrics::{Counter, Histogram, counter, histogram};
use parking_lot::Mutex;
use quokka_core::{CommandName, EntityId, EntityType};
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The label of commands that the handlers do not know.
const UNKNOWN: &str = "(unknown)";
/// The threshold for a slow command.
const SLOW: Duration = Duration::from_secs(1);
/// How long the slow commands of a type are collected for one log line.
const GATHERED_FOR: Duration = Duration::from_secs(5);

/// The outcome of a command, as a metric label.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommandOutcome {
    /// Committed.
    Accepted,
    /// Committed as a rejection.
    Rejected,
    /// The original response of an earlier attempt was replayed.
    Replayed,
    /// Not run: an unknown command, an invalid request, a version mismatch or a full queue.
    Refused,
    /// The handler failed, or its result is invalid.
    HandlerFailed,
    /// It timed out, the database is unavailable, the node is shutting down, or an internal error
    /// occurred.
    Unavailable,
    /// It may or may not have been committed.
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

    /// The outcomes for which the caller is not responsible.
    pub const FAILURES: [CommandOutcome; 3] =
        [CommandOutcome::HandlerFailed, CommandOutcome::Unavailable, CommandOutcome::Unknown];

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

/// The counters of one entity type's commands. Recreate them when its handlers change; the counts
/// are preserved.
#[derive(Debug)]
pub struct CommandCounters {
    entity_type: EntityType,
    known: HashMap<CommandName, PerCommand>,
    /// Shared by all unknown commands.
    unknown: PerCommand,
    seconds: Histogram,
    slowest: Arc<Mutex<Option<Slowest>>>,
}

#[derive(Debug)]
struct PerCommand {
    labels: [(&'static str, String); 2],
    outcomes: [Counter; CommandOutcome::ALL.len()],
    /// Registered on first use, because it has twice as many series as the counters.
    seconds: OnceLock<Histogram>,
}

#[derive(Debug)]
struct Slowest {
    entity_id: EntityId,
    command: CommandName,
    time: Duration,
    /// How many were slow.
    among: u64,
}

impl PerCommand {
    fn new(entity_type: &EntityType, command: &str) -> PerCommand {
        let labels = [("type", entity_type.to_string()), ("command", command.to_owned())];
        let outcomes = CommandOutcome::ALL.map(|outcome| {
            let [of_type, command] = labels.clone();
            counter!(COMMANDS_TOTAL, &[of_type, command, ("outcome", outcome.label().to_owned())])
        });
        PerCommand { labels, outcomes, seconds: OnceLock::new() }
    }

    fn seconds(&self) -> &Histogram {
        self.seconds.get_or_init(|| histogram!(COMMAND_DURATION, &self.labels))
    }
}

impl CommandCounters {
    /// For the commands that the handlers know.
    pub fn new<'a>(
        entity_type: &EntityType,
        commands: impl IntoIterator<Item = &'a CommandName>,
    ) -> CommandCounters {
        let of = |command: &CommandName| {
            (command.clone(), PerCommand::new(entity_type, command.as_str()))
        };
        let unknown = PerCommand::new(entity_type, UNKNOWN);
        // Dashboards must find the metric before the first command.
        let _ = unknown.seconds();
        CommandCounters {
            entity_type: entity_type.clone(),
            known: commands.into_iter().map(of).collect(),
            unknown,
            seconds: histogram!(COMMAND_SECONDS),
            slowest: Arc::default(),
        }
    }

    /// Counts a completed command and records its latency.
    pub fn count(&self, command: &CommandName, outcome: CommandOutcome, time: Duration) {
        let of_command = self.known.get(command).unwrap_or(&self.unknown);
        of_command.outcomes[outcome as usize].increment(1);
        of_command.seconds().record(time);
        self.seconds.record(time);
        timeline::count(time, CommandOutcome::FAILURES.contains(&outcome));
    }

    /// Counts an accepted command that another one has run. It has no latency of its own.
    pub fn count_callee(&self, command: &CommandName) {
        let of_command = self.known.get(command).unwrap_or(&self.unknown);
        of_command.outcomes[CommandOutcome::Accepted as usize].increment(1);
    }

    /// Logs a slow command, unless a slower one follows within a few seconds.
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
            task::spawn_on(&runtime, name_slowest(self.entity_type.clone(), self.slowest.clone()));
        }
    }
}

/// Renders the CPU time and the runs of each handler. The recorder's counters hold only integers.
pub fn handler_usage<'u>(
    usage: impl Iterator<Item = (&'u (EntityType, CommandName), Duration, u64)>,
) -> String {
    let (cpu, runs) = ("quokka_handler_cpu_seconds", "quokka_handler_runs_total");
    let header = |name, kind, help| format!("\n# HELP {name} {help}\n# TYPE {name} {kind}\n");
    // It is a counter, but Prometheus expects the name of one to end with `_total`.
    let mut times = header(cpu, "untyped", "CPU time of a handler, without that of its callees.");
    let mut counts =
        header(runs, "counter", "Runs of a handler, including those that were discarded.");
    for ((entity_type, command), time, count) in usage {
        let labels = format!("{{type=\"{entity_type}\",command=\"{command}\"}}");
        times += &format!("{cpu}{labels} {}\n", time.as_secs_f64());
        counts += &format!("{runs}{labels} {count}\n");
    }
    times + &counts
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
    fn outcomes_are_listed_in_discriminant_order() {
        for (index, outcome) in CommandOutcome::ALL.into_iter().enumerate() {
            assert_eq!(index, outcome as usize);
        }
    }
}
