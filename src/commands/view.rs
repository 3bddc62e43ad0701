//! `quokka view`: lists or rebuilds views, and retries or skips their dead letters. The table is
//! the `Display` of [`ViewsStatus`].

use crate::tools::client::{Client, Trust};
use crate::tools::terminal::{PROGRESS_EVERY, print_response, progress_bar};
use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use quokka_views::status::ViewsStatus;
use serde_json::Value;
use std::time::{Duration, Instant};

/// How long a rebuild may be stopped before this command gives up waiting for it.
const STUCK_MAX: Duration = Duration::from_secs(5);

pub(super) const EXAMPLES: &str = "\
Examples:
  quokka view list                              how far each view is, and what stopped it
  quokka view rebuild account_by_owner          from the first event on, beside the one that readers see
  quokka view retry account_by_owner            once the cause is fixed: events that the view could not take
  quokka view skip account_by_owner --entity account/alice";

/// The arguments of `quokka view`.
#[derive(Debug, Clone, Args)]
pub struct ViewArgs {
    /// The action
    #[command(subcommand)]
    pub action: ViewAction,
    /// The server
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865", global = true)]
    pub url: String,
    /// Credentials
    #[command(flatten)]
    pub trust: Trust,
    /// Print what the server answers as one line of JSON
    #[arg(long, global = true)]
    pub json: bool,
}

/// The actions of `quokka view`.
#[derive(Debug, Clone, Subcommand)]
pub enum ViewAction {
    /// Show all views
    List,
    /// Rebuild a view, and wait until readers see the new generation
    Rebuild {
        /// The view
        name: String,
    },
    /// Try events again that a view could not take
    Retry {
        /// The view
        name: String,
        /// Only those of one entity: type/id
        #[arg(long, value_name = "ENTITY")]
        entity: Option<String>,
    },
    /// Leave events out for good that a view could not take
    Skip {
        /// The view
        name: String,
        /// Only those of one entity: type/id
        #[arg(long, value_name = "ENTITY")]
        entity: Option<String>,
    },
}

pub(super) async fn run(args: &ViewArgs) -> anyhow::Result<()> {
    let client = args.trust.client(&args.url)?;
    let (response, text) = match &args.action {
        ViewAction::List => {
            let status: ViewsStatus = client.get("/v1/views").await?;
            return print_response(args.json, &status, &status);
        }
        ViewAction::Rebuild { name } => rebuild(&client, name).await?,
        ViewAction::Retry { name, entity } => dead_letters(&client, name, "retry", entity).await?,
        ViewAction::Skip { name, entity } => dead_letters(&client, name, "skip", entity).await?,
    };
    print_response(args.json, &response, text)
}

async fn dead_letters(
    client: &Client,
    name: &str,
    action: &str,
    entity: &Option<String>,
) -> anyhow::Result<(Value, String)> {
    let query = entity.as_ref().map(|entity| format!("?entity={entity}")).unwrap_or_default();
    let path = format!("/v1/admin/views/{name}/dead-letters/{action}{query}");
    let response: Value = client.post(&path, &()).await?;
    let count = &response["dead_letters"];
    let text = format!("{count} events wait now; `quokka view list` shows what becomes of them");
    Ok((response, text))
}

/// Starts a rebuild, and waits until readers see the new generation.
async fn rebuild(client: &Client, name: &str) -> anyhow::Result<(Value, String)> {
    let response: Value = client.post(&format!("/v1/admin/views/{name}/rebuild"), &()).await?;
    let bar = progress_bar(Some(0), "{pos} of {len} events, {per_sec}");
    let mut stuck_since = None;
    loop {
        let ViewsStatus { views } = client.get("/v1/views").await?;
        let view = views.into_iter().find(|view| view.view == name);
        let view = view.context("the server has lost the view")?;
        if Some(u64::from(view.generation)) >= response["generation"].as_u64() {
            let text = format!("{name} was rebuilt; readers see generation {}", view.generation);
            return Ok((response, text));
        }
        match view.reason {
            None => stuck_since = None,
            Some(reason) => ensure!(
                stuck_since.get_or_insert_with(Instant::now).elapsed() <= STUCK_MAX,
                "the new version has stopped, and replaces the current one once this is fixed: \
                 {reason}"
            ),
        }
        if let Some(left) = view.building_lag_events {
            let total = bar.length().unwrap_or(0).max(left);
            bar.set_length(total);
            bar.set_position(total - left);
        }
        tokio::time::sleep(PROGRESS_EVERY).await;
    }
}
