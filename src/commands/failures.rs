//! `quokka failures`: lists the recent failures of all nodes.

use super::tasks::escaped;
use crate::tools::client::RemoteFlags;
use crate::tools::terminal::{counted, print_response};
use clap::Args;
use quokka_engine::failures::{Group, Kind};
use quokka_server_http::FailureList;

pub(super) const EXAMPLES: &str = "\
Nodes keep their failures in memory, for up to a day.

Examples:
  # List all failures, grouped by command and cause
  quokka failures
  # List those that touched an entity, even as a callee
  quokka failures --entity order/712";

/// The arguments of `quokka failures`.
#[derive(Debug, Args)]
pub(crate) struct FailuresArgs {
    /// Only failures that touched this entity, given as type/id
    #[arg(long)]
    entity: Option<String>,
    #[command(flatten)]
    server: RemoteFlags,
}

pub(super) async fn run(FailuresArgs { entity, server }: FailuresArgs) -> anyhow::Result<()> {
    let query = entity.map(|entity| format!("?entity={}", escaped(&entity))).unwrap_or_default();
    let client = server.client()?;
    let list: FailureList = client.get(&format!("/v1/admin/failures{query}")).await?;
    let mut parts = Vec::from_iter(list.failures.iter().map(describe));
    let hint = if query.is_empty() { "" } else { "; also check the entities that it waits for" };
    parts.extend(parts.is_empty().then(|| format!("no recent failures{hint}")));
    parts.extend(list.missing_nodes.iter().map(|it| format!("warning: node {it} did not respond")));
    print_response(server.json, &list, parts.join("\n\n"))
}

fn describe(Group { kind, count, first_at, last_at, examples }: &Group) -> String {
    let Kind { command, sender, cause, detail, failed_in, source } = kind;
    let mut text = format!("{command} ({sender}): {cause}");
    for (prefix, part) in [(": ", detail), (" in ", failed_in), (" at ", source)] {
        text.extend(part.iter().map(|part| format!("{prefix}{part}")));
    }
    text += &format!("\n  {}, from {first_at:.19}Z to {last_at:.19}Z", counted(count, "time"));
    for example in examples {
        text += format!("\n  {}\n    {}", example.entities.join(" "), example.message).trim_end();
    }
    text
}
