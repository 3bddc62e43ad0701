//! `quokka delivery`: shows the deliveries of the feed, or resets or drops one.

use super::tasks::escaped;
use crate::tools::client::RemoteFlags;
use crate::tools::terminal::{counted, print_response};
use clap::Subcommand;
use quokka_engine::delivery::{Status, Statuses};
use serde_json::Value;

pub(super) const EXAMPLES: &str = "\
Examples:
  # Show the lag of each delivery, and why one fails
  quokka delivery list
  # Send all events again, after emptying the receiver
  quokka delivery reset warehouse --since beginning
  # Continue after a failover that is known to have lost nothing
  quokka delivery reset warehouse --since stored
  # Skip all events up to now
  quokka delivery reset warehouse --since now";

/// The actions of `quokka delivery`.
#[derive(Debug, Subcommand)]
pub(crate) enum DeliveryAction {
    /// List all deliveries and their status
    List(RemoteFlags),
    /// Make a delivery continue at another position
    #[command(after_help = EXAMPLES)]
    Reset {
        /// Name of the delivery
        name: String,
        /// The new position: beginning, oldest, now, stored, or a feed token
        #[arg(long, value_name = "POSITION")]
        since: String,
        #[command(flatten)]
        server: RemoteFlags,
    },
    /// Forget the position of a delivery whose section was removed, so that retention continues
    Drop {
        /// Name of the delivery
        name: String,
        #[command(flatten)]
        server: RemoteFlags,
    },
}

pub(super) async fn run(action: DeliveryAction) -> anyhow::Result<()> {
    match action {
        DeliveryAction::List(server) => {
            let all: Statuses = server.client()?.get("/v1/admin/deliveries").await?;
            print_response(server.json, &all, table(&all.deliveries))
        }
        DeliveryAction::Reset { name, since, server } => {
            let path =
                format!("/v1/admin/deliveries/{}/reset?since={}", escaped(&name), escaped(&since));
            let response: Value = server.client()?.post(&path, &()).await?;
            let left = counted(&response["lag_events"], "event");
            print_response(server.json, &response, format!("{name} was reset; {left} left"))
        }
        DeliveryAction::Drop { name, server } => {
            let path = format!("/v1/admin/deliveries/{}", escaped(&name));
            let response: Value = server.client()?.delete(&path).await?;
            print_response(server.json, &response, format!("{name} was dropped"))
        }
    }
}

fn table(all: &[Status]) -> String {
    if all.is_empty() {
        return "no deliveries are configured".into();
    }
    let name = all.iter().map(|it| it.delivery.len()).fold("DELIVERY".len(), usize::max);
    let to = all.iter().map(|it| it.to.len()).fold("TO".len(), usize::max);
    let line = |[delivery, destination, status, left]: [&str; 4]| {
        format!("{delivery:name$}  {destination:to$}  {status:7}  {left:>11}")
    };
    let mut lines = vec![line(["DELIVERY", "TO", "STATUS", "EVENTS LEFT"])];
    for one in all {
        let status = format!("{:?}", one.status).to_lowercase();
        let left = one.lag_events.map_or("-".into(), |left| left.to_string());
        lines.push(line([&one.delivery, &one.to, &status, &left]));
    }
    lines.extend(
        all.iter().filter_map(|it| Some(format!("\n{}: {}", it.delivery, it.reason.as_ref()?))),
    );
    lines.join("\n")
}
