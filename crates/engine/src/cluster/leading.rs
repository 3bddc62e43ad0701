//! What a node does while it leads: it accepts heartbeats, tries all nodes at their URLs, and
//! assigns the shards of those that are gone to others.

use super::election::Leadership;
use super::heartbeat::{Heartbeat, Refusal, Reply};
use super::leader::{Leader, RequiredCheck};
use super::member::Membership;
use super::reach::{self, ProbeResult};
use futures_util::future::join_all;
use std::sync::Arc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

impl Membership {
    /// Accepts a heartbeat, where this node leads.
    pub async fn hear(&self, heartbeat: &Heartbeat) -> Result<Reply, Refusal> {
        let check = self
            .leader
            .lock()
            .as_ref()
            .ok_or(Refusal::NotLeading)?
            .required_check(heartbeat, Instant::now());
        if let Some(check) = &check {
            self.check_process(heartbeat, check).await?;
        }
        let now = Instant::now();
        let mut leader = self.leader.lock();
        let leader = leader.as_mut().ok_or(Refusal::NotLeading)?;
        leader.accept(heartbeat, check.as_ref(), now)?;
        Ok(Reply { map: leader.map().clone(), nodes: leader.nodes(now) })
    }

    /// Finds out whether a process answers where it says that it is, and what became of the earlier
    /// one of its name.
    async fn check_process(
        &self,
        heartbeat: &Heartbeat,
        check: &RequiredCheck,
    ) -> Result<(), Refusal> {
        let probe = async |url: &str, instance: &str| match instance == self.instance {
            true => ProbeResult::Expected,
            false => reach::probe(&self.peer, url, instance, self.heartbeat_interval).await,
        };
        let earlier = async {
            match &check.earlier {
                Some(earlier) => Some((earlier, probe(&earlier.url, &earlier.instance).await)),
                None => None,
            }
        };
        let (new, earlier) = tokio::join!(probe(&heartbeat.node.url, &heartbeat.instance), earlier);
        match earlier {
            Some((earlier, ProbeResult::Expected)) => {
                return Err(Refusal::NameTaken { url: earlier.url.clone() });
            }
            Some((earlier, ProbeResult::Unknown(_))) => {
                return Err(Refusal::NameHeld { url: earlier.url.clone() });
            }
            Some((
                _,
                ProbeResult::OtherProcess(_)
                | ProbeResult::ForeignServer
                | ProbeResult::NothingListens,
            ))
            | None => {}
        }
        match new {
            ProbeResult::Expected => Ok(()),
            found @ (ProbeResult::OtherProcess(_)
            | ProbeResult::ForeignServer
            | ProbeResult::NothingListens
            | ProbeResult::Unknown(_)) => Err(Refusal::Unreachable {
                url: heartbeat.node.url.clone(),
                reason: found.to_string(),
            }),
        }
    }

    /// Begins or ends this node's term as leader, as the election says.
    pub(super) fn follow_election(&self, leadership: &Leadership) {
        let mut leader = self.leader.lock();
        match leadership {
            Leadership::Mine(term)
                if leader.as_ref().is_some_and(|leader| leader.term() == *term) => {}
            Leadership::Mine(term) => {
                tracing::info!(term = term.0, "this node leads the cluster");
                let map = self.state.load().map.clone();
                *leader = Some(Leader::new(*term, map, self.timeouts, Instant::now()));
            }
            Leadership::Other(_) | Leadership::Unknown => {
                if leader.take().is_some() {
                    tracing::info!("this node no longer leads the cluster");
                }
            }
        }
        self.metrics.lead(leader.is_some());
    }

    /// Looks for all nodes at their URLs, while this node leads, until `stop`.
    pub(super) async fn probe_nodes(self: Arc<Self>, stop: CancellationToken) {
        while stop.run_until_cancelled(tokio::time::sleep(self.heartbeat_interval)).await.is_some()
        {
            let nodes = self.leader.lock().as_ref().map(Leader::processes).unwrap_or_default();
            let patience = self.timeouts.silence_max / 2;
            let probes = nodes.into_iter().map(async |(id, process)| {
                // This node is not judged by what lies between it and its own URL.
                let is_reached = process.instance == self.instance
                    || reach::probe(&self.peer, &process.url, &process.instance, patience).await
                        == ProbeResult::Expected;
                is_reached.then_some((id, process))
            });
            let Some(reached) = stop.run_until_cancelled(join_all(probes)).await else { return };
            let mut leader = self.leader.lock();
            if let Some(leader) = leader.as_mut() {
                for (id, process) in reached.into_iter().flatten() {
                    leader.mark_reached(&id, &process, Instant::now());
                }
            }
        }
    }

    /// Lets the leader notice silent nodes, also when no heartbeat comes, until `stop`.
    pub(super) async fn reassign_shards(self: Arc<Self>, stop: CancellationToken) {
        let interval = self.heartbeat_interval / 4;
        while stop.run_until_cancelled(tokio::time::sleep(interval)).await.is_some() {
            if let Some(leader) = self.leader.lock().as_mut() {
                leader.reassign_shards(Instant::now());
            }
        }
    }
}
