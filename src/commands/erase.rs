//! `quokka erase`: erases entities or a caller.

use super::cluster::ClusterArgs;
use super::tasks::escaped;
use crate::tools::terminal::print_response;
use anyhow::Context;
use clap::Args;
use serde_json::Value;

pub(super) const EXAMPLES: &str = "\
An erasure cannot be undone. The command returns once it is complete, and is safe to repeat.

Examples:
  # Erase two entities, with their histories
  quokka erase customer/alice cart/alice
  # Also remove the caller alice from the events of all other entities
  quokka erase customer/alice --caller alice";

/// The arguments of `quokka erase`.
#[derive(Debug, Args)]
pub struct EraseArgs {
    /// Entities to erase, each as type/id
    #[arg(value_name = "ENTITY", required_unless_present = "caller", value_parser = entity)]
    entities: Vec<(String, String)>,
    /// Remove the name and the claims of this caller from all events
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    caller: Option<String>,
    #[command(flatten)]
    server: ClusterArgs,
}

fn entity(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.split_once('/').filter(|(name, id)| !name.is_empty() && !id.is_empty());
    parts.map(|(name, id)| (name.into(), id.into())).ok_or("expected type/id, such as order/o-1")
}

pub(super) async fn run(EraseArgs { entities, caller, server }: EraseArgs) -> anyhow::Result<()> {
    let client = server.trust.client(&server.url)?;
    let entities = entities.iter().map(|(name, id)| {
        (format!("{name}/{id}"), format!("/v1/entities/{}/{}", escaped(name), escaped(id)))
    });
    let caller = caller
        .map(|name| (format!("the caller {name}"), format!("/v1/callers/{}", escaped(&name))));
    for (what, path) in entities.chain(caller) {
        let response: Value =
            client.delete(&path).await.with_context(|| format!("cannot erase {what}"))?;
        print_response(server.json, &response, format!("{what} was erased"))?;
    }
    Ok(())
}
