//! `quokka erase`: erases entities or a caller.

use crate::commands::tasks::escaped;
use crate::tools::client::{RemoteFlags, RequestError};
use crate::tools::terminal::{counted, print_response};
use clap::Args;
use serde_json::{Value, json};

pub(crate) const EXAMPLES: &str = "\
An erasure cannot be undone. The command returns once all are complete, and is safe to repeat. An
entity that never existed is reported, but is no error. After an error, it still tries the others.

Examples:
  # Erase two entities, with their histories
  quokka erase customer/alice cart/alice
  # Also remove the caller alice from the events of all other entities
  quokka erase customer/alice --caller alice";

/// The arguments of `quokka erase`.
#[derive(Debug, Args)]
pub(crate) struct EraseArgs {
    /// Entities to erase, each as type/id
    #[arg(value_name = "ENTITY", required_unless_present = "caller", value_parser = entity)]
    entities: Vec<(String, String)>,
    /// Remove the name and the claims of this caller from all events
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    caller: Option<String>,
    #[command(flatten)]
    server: RemoteFlags,
}

pub(crate) fn entity(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.split_once('/').filter(|(name, id)| !name.is_empty() && !id.is_empty());
    parts.map(|(name, id)| (name.into(), id.into())).ok_or("expected type/id, such as order/o-1")
}

pub(crate) async fn run(EraseArgs { entities, caller, server }: EraseArgs) -> anyhow::Result<()> {
    let client = server.client()?;
    let mut failed = 0;
    let mut fail = |what: &str, error: RequestError| {
        eprintln!("quokka: cannot erase {what}: {error}");
        failed += 1;
    };
    for (name, id) in entities {
        let what = format!("{name}/{id}");
        let path = format!("/v1/entities/{}/{}", escaped(&name), escaped(&id));
        match client.delete::<Value>(&path).await {
            Ok(response) => print_response(server.json, &response, format!("{what} was erased"))?,
            Err(error) if error.problem()["code"] == "entity-not-found" => {
                let response = json!({"entity_type": name, "entity_id": id, "erased": false});
                print_response(server.json, &response, format!("{what} never existed"))?;
            }
            Err(error) => fail(&what, error),
        }
    }
    if let Some(name) = caller {
        let what = format!("the caller {name}");
        match client.delete::<Value>(&format!("/v1/callers/{}", escaped(&name))).await {
            Ok(response) if response["found"] == false => {
                print_response(server.json, &response, format!("no event names {what}"))?;
            }
            Ok(response) => print_response(server.json, &response, format!("{what} was erased"))?,
            Err(error) => fail(&what, error),
        }
    }
    anyhow::ensure!(failed == 0, "{} failed", counted(failed, "erasure"));
    Ok(())
}
