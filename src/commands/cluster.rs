//! `quokka cluster`: shows the cluster as one node sees it. The table is the `Display` of
//! [`Status`].

use crate::tools::client::{QUICK_RESPONSE_WITHIN, Trust};
use crate::tools::terminal::print_response;
use anyhow::Context;
use clap::Args;
use quokka_engine::cluster::Status;
use tokio::time::timeout;

pub(super) const EXAMPLES: &str = "\
Each node tells what it knows: the map that it follows, its number (the epoch) and its age, and when the leader last heard each node. A map that
grows old means that there is no leader to confirm it; requests are served all the same.

Examples:
  quokka cluster
  quokka cluster --url http://10.0.0.2:9865 --json";

/// The arguments of `quokka cluster` and `quokka reshape`.
#[derive(Debug, Clone, Args)]
pub struct ClusterArgs {
    /// The node
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865")]
    pub url: String,
    /// Credentials
    #[command(flatten)]
    pub trust: Trust,
    /// Print what the node answers as one line of JSON
    #[arg(long)]
    pub json: bool,
}

pub(super) async fn run(args: &ClusterArgs) -> anyhow::Result<()> {
    let client = args.trust.client(&args.url)?;
    let response = timeout(QUICK_RESPONSE_WITHIN, client.get::<Status>("/v1/cluster")).await;
    let status = response.context("the node gave no answer in time")??;
    print_response(args.json, &status, &status)
}
