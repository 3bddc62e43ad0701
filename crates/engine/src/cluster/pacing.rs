//! Adjusts the pace of this node's background work to the clients of all nodes.

use super::Cluster;
use futures_util::future::join_all;
use quokka_platform::pacing::{Activity, Controller, Impact, Pace, TICK};
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// The path at which a node assesses the [`Activity`] of another one.
pub const PATH: &str = "/v1/cluster/impact";

impl Cluster {
    /// Never returns. Background work may add the `allowance` to the latency of clients.
    pub async fn pace_background(&self, allowance: Duration) {
        let pacer = self.router().partitions().log().pacer();
        pacer.set_pace(Pace::FULL);
        let mut controller = Controller::new(allowance);
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let activity = pacer.activity(allowance);
            let mut impacts = Vec::from_iter(pacer.assess(&activity));
            if activity.is_empty() {
                // The next work may be of another kind, so it starts with short steps.
                controller = Controller::new(allowance);
            } else {
                impacts.extend(self.impacts_on_others(&activity).await);
            }
            pacer.set_pace(controller.adjust(&impacts));
        }
    }

    /// A node that does not respond in time is left out.
    async fn impacts_on_others(&self, activity: &Activity) -> Vec<Impact> {
        let nodes = self.others();
        let request = |node| timeout(TICK, self.ask::<_, Option<Impact>>(node, PATH, activity));
        let responses = join_all(nodes.iter().map(request)).await;
        responses.into_iter().filter_map(|response| response.ok().flatten().flatten()).collect()
    }
}
