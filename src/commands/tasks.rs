//! The arguments of `quokka tasks`.

use super::Trust;
use clap::{Args, Subcommand};

pub(super) const EXAMPLES: &str = "\
Examples:
  quokka tasks list                             stuck ones with their reasons, then the others as they are due
  quokka tasks list --state stuck --type order
  quokka tasks list --entity order/o-1
  quokka tasks run order/o-1 expire             now, in the place of its next time
  quokka tasks cancel order/o-1 expire
  quokka tasks release                          after a backup was restored";

/// What to do with timers and calls.
#[derive(Debug, Clone, Args)]
pub struct TasksArgs {
    /// Which question
    #[command(subcommand)]
    pub action: TasksAction,
    /// The server; its admin.listen, where that is set
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865", global = true)]
    pub url: String,
    /// Who asks, and whom to trust
    #[command(flatten)]
    pub trust: Trust,
    /// Print what the server answers as one line of JSON
    #[arg(long, global = true)]
    pub json: bool,
}

/// The commands for timers and calls.
#[derive(Debug, Clone, Subcommand)]
pub enum TasksAction {
    /// Show pending tasks
    List(TaskFilter),
    /// Have a task run now, also one that is stuck
    Run(NamedTask),
    /// Cancel a task, by an event in the history of its entity
    Cancel(NamedTask),
    /// Let the calls go that wait since a backup was restored
    Release,
}

/// Which tasks to show.
#[derive(Debug, Clone, Args)]
pub struct TaskFilter {
    /// Only those that stand so
    #[arg(long, value_parser = ["stuck", "overdue", "waiting"])]
    pub state: Option<String>,
    /// Only those of one entity type
    #[arg(long = "type", value_name = "TYPE")]
    pub entity_type: Option<String>,
    /// Only those of one entity: type/id
    #[arg(long, value_name = "ENTITY")]
    pub entity: Option<String>,
    /// Only those that are due before this time, such as 2027-01-01T00:00:00Z
    #[arg(long, value_name = "TIME")]
    pub before: Option<String>,
    /// At most so many
    #[arg(long, value_name = "N", default_value = "100")]
    pub limit: std::num::NonZeroUsize,
}

/// One task.
#[derive(Debug, Clone, Args)]
pub struct NamedTask {
    /// The entity that set it: type/id
    pub entity: String,
    /// Its name
    pub name: String,
}
