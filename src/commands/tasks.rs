//! `quokka tasks`: lists, runs or cancels pending timers and calls. The table is the `Display` of
//! [`TaskList`].

use crate::tools::client::{Client, Trust};
use crate::tools::terminal::print_response;
use anyhow::Context;
use clap::{Args, Subcommand};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quokka_engine::tasks::status::TaskList;
use serde_json::Value;

/// The most tasks that a server returns in one page.
const PAGE_MAX: usize = 1000;
/// Ordinary names and ids are not escaped, so that they are readable in the server's log.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

pub(super) const EXAMPLES: &str = "\
Examples:
  quokka tasks list                             stuck ones with their reasons, then the others as they are due
  quokka tasks list --state stuck --type order
  quokka tasks list --entity order/o-1
  quokka tasks run order/o-1 expire             now, in the place of its next time
  quokka tasks cancel order/o-1 expire
  quokka tasks release                          after a backup was restored";

/// The arguments of `quokka tasks`.
#[derive(Debug, Clone, Args)]
pub struct TasksArgs {
    /// The action
    #[command(subcommand)]
    pub action: TasksAction,
    /// The server; its admin.listen, where that is set
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865", global = true)]
    pub url: String,
    /// Credentials
    #[command(flatten)]
    pub trust: Trust,
    /// Print what the server answers as one line of JSON
    #[arg(long, global = true)]
    pub json: bool,
}

/// The actions of `quokka tasks`.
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

pub(super) async fn run(args: &TasksArgs) -> anyhow::Result<()> {
    let client = args.trust.client(&args.url)?;
    let response: Value;
    let text = match &args.action {
        TasksAction::List(filter) => {
            let list = list(&client, filter).await?;
            return print_response(args.json, &list, &list);
        }
        TasksAction::Run(task) => {
            response = client.post(&format!("{}/run", path(task)?), &()).await?;
            let then = match response["held"].as_bool() {
                Some(true) => "calls are held until `quokka tasks release`",
                Some(false) | None => "`quokka tasks list` shows it for as long as it is pending",
            };
            format!("{} of {} is due now; {then}", task.name, task.entity)
        }
        TasksAction::Cancel(task) => {
            response = client.delete(&path(task)?).await?;
            let version = &response["version"];
            format!("{} of {} is cancelled, by version {version}", task.name, task.entity)
        }
        TasksAction::Release => {
            response = client.post("/v1/admin/tasks/release", &()).await?;
            if response["released"] == true { "calls go on" } else { "no calls were held" }.into()
        }
    };
    print_response(args.json, &response, text)
}

fn path(NamedTask { entity, name }: &NamedTask) -> anyhow::Result<String> {
    let parts = entity.split_once('/').context("name the entity as type/id, such as order/o-1")?;
    let [entity_type, id, name] = [parts.0, parts.1, name].map(escaped);
    Ok(format!("/v1/entities/{entity_type}/{id}/tasks/{name}"))
}

/// Fetches pages up to the limit, and joins them.
async fn list(client: &Client, filter: &TaskFilter) -> anyhow::Result<TaskList> {
    let TaskFilter { state, entity_type, entity, before, limit } = filter;
    let mut list = TaskList::default();
    loop {
        let left = limit.get() - list.tasks.len();
        let mut path = format!("/v1/tasks?limit={}", left.min(PAGE_MAX));
        let names = ["state", "type", "entity", "before", "cursor"];
        for (name, value) in names.iter().zip([state, entity_type, entity, before, &list.next]) {
            path.extend(value.iter().map(|value| format!("&{name}={}", escaped(value))));
        }
        let page: TaskList = client.get(&path).await?;
        list.tasks.extend(page.tasks);
        (list.next, list.calls_held) = (page.next, page.calls_held);
        if list.next.is_none() || list.tasks.len() >= limit.get() {
            return Ok(list);
        }
    }
}

/// Escapes a path segment or a query value.
fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}
