//! `quokka get`: prints a document.

use super::erase::entity;
use crate::commands::tasks::escaped;
use crate::tools::client::RemoteFlags;
use crate::tools::terminal::print;
use clap::Args;
use hyper::Method;

pub(crate) const EXAMPLES: &str = "\
Examples:
  # Print a document with its version
  quokka get order/712
  # Print an earlier version, on one line
  quokka get order/712 --version 3 --json";

/// The arguments of `quokka get`.
#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    /// Entity, as type/id
    #[arg(value_parser = entity)]
    entity: (String, String),
    /// Version to print [default: the newest]
    #[arg(long, value_name = "N")]
    version: Option<u64>,
    #[command(flatten)]
    server: RemoteFlags,
}

pub(crate) async fn run(GetArgs { entity, version, server }: GetArgs) -> anyhow::Result<()> {
    let client = server.client()?;
    let query = version.map(|version| format!("?version={version}")).unwrap_or_default();
    let path = format!("/v1/entities/{}/{}{query}", escaped(&entity.0), escaped(&entity.1));
    let (_, text) = client.text(client.request(Method::GET, &path, None)?).await?;
    match serde_json::from_str::<serde_json::Value>(&text) {
        Ok(document) if !server.json => print(format!("{document:#}")),
        _ => print(text),
    }
}
