//! `quokka cluster`: shows the cluster as one node sees it. The table is the `Display` of
//! [`Status`].

use crate::tools::client::{QUICK_RESPONSE_WITHIN, Trust};
use crate::tools::terminal::print_response;
use anyhow::Context;
use clap::Args;
use quokka_engine::cluster::Status;
use tokio::time::timeout;

pub(super) const EXAMPLES: &str = "\
The node reports the shard map that it follows, the map's number (the epoch) and age, and when the
leader last received a heartbeat from each node. If the age keeps growing, there is no leader to
confirm the map. Requests are still served.

Examples:
  # Query the local node
  quokka cluster
  # Query another node, and print JSON
  quokka cluster --url http://10.0.0.2:9865 --json";

/// The arguments of `quokka cluster` and `quokka reshape`.
#[derive(Debug, Clone, Args)]
pub struct ClusterArgs {
    /// URL of any node
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865")]
    pub url: String,
    /// Credentials
    #[command(flatten)]
    pub trust: Trust,
    /// Print the response as one line of JSON
    #[arg(long)]
    pub json: bool,
}

pub(super) async fn run(args: &ClusterArgs) -> anyhow::Result<()> {
    let client = args.trust.client(&args.url)?;
    let response = timeout(QUICK_RESPONSE_WITHIN, client.get::<Status>("/v1/cluster")).await;
    let status = response.context("the request to the node timed out")??;
    print_response(args.json, &status, &status)
}
