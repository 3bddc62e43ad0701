//! Starts and ends a node's part in its cluster, and answers the rest of the server about it.
//!
//! A node that stops says so first ([`Cluster::say_farewell`]), and waits a moment for the map
//! without it. Then the others send new commands elsewhere, while it finishes what it has.

use super::election::Leadership;
use super::heartbeat::{Heartbeat, NodeStatus, PATH, Question, Refusal, Reply, is_of_schema_2};
use super::leader;
use super::link::{self, LinkContext};
use super::member::{ClusterState, Joining, Membership};
use super::options::{FAREWELL, Options, Topology};
use super::peer::{FORWARDED, Peer, SCHEMA};
use super::reach::{Identity, JoinError};
use super::router::Router;
use super::status::{NodeEntry, Status};
use crate::partition::Partitions;
use bytes::Bytes;
use futures_util::future::join_all;
use hyper::http::request::Parts;
use quokka_core::{Member, NodeId, ShardId, ShardMap};
use quokka_platform::metrics::ForwardMetrics;
use quokka_platform::program::Program;
use quokka_storage::store::Store;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long other nodes are given to say what they run.
const PROGRAMS_WITHIN: Duration = Duration::from_millis(250);

/// A node's part in its cluster; a clone shares it.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

struct Inner {
    membership: Arc<Membership>,
    /// Cancelled to end all tasks.
    stop: CancellationToken,
    tasks: TaskTracker,
    /// Cancelled to end links from other nodes.
    closing: CancellationToken,
    /// Whether a leader is elected, to which this node sends heartbeats.
    is_elected: bool,
}

impl Cluster {
    /// Begins to take part. The node must take requests by now or very soon, since others may send
    /// some at once, and since it looks for itself first.
    pub fn start(
        options: Options,
        topology: Topology,
        partitions: Partitions,
        store: Arc<dyn Store>,
    ) -> Cluster {
        let Options { own, heartbeat, forward_timeout, connector } = options;
        let peer = Peer::new(&own.id, store.identity(), connector);
        let context = Arc::new(LinkContext {
            partitions,
            peer: peer.clone(),
            silence_max: forward_timeout,
            metrics: ForwardMetrics::new(),
        });
        let map = match &topology {
            Topology::Single => {
                leader::static_map(&[(own.id.clone(), own.url.clone())].into(), store.shards())
            }
            Topology::Static(nodes) => leader::static_map(nodes, store.shards()),
            Topology::Elected(_) => ShardMap::unowned(store.shards()),
        };
        let is_single = matches!(topology, Topology::Single);
        let is_elected = matches!(topology, Topology::Elected(_));
        let router = if is_single {
            Router::alone(own.id.clone(), context)
        } else {
            let router = Router::among_others(own.id.clone(), context);
            router.follow(&map);
            router
        };
        let router = Arc::new(router);
        let membership = Arc::new(Membership::new(own, heartbeat, &topology, map, router, peer));
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        if !is_single {
            tasks.spawn(membership.clone().watch_storage(store, stop.clone()));
            tasks.spawn(take_part(membership.clone(), topology, stop.clone()));
        }
        let closing = CancellationToken::new();
        Cluster(Arc::new(Inner { membership, stop, tasks, closing, is_elected }))
    }

    /// Takes commands and bundles, and has them handled here or at their owners.
    pub fn router(&self) -> &Arc<Router> {
        &self.0.membership.router
    }

    /// Whether this node handles what falls into a shard: it owns it, or nobody does.
    pub fn handles(&self, shard: ShardId) -> bool {
        self.0
            .membership
            .state
            .load()
            .map
            .owner(shard)
            .is_none_or(|owner| owner.id == self.0.membership.own.id)
    }

    /// Asks the owner of a shard something, where that is another node; none where it gives no
    /// answer.
    pub async fn ask_owner<T: Serialize, R: DeserializeOwned>(
        &self,
        shard: ShardId,
        path: &str,
        question: &T,
    ) -> Option<R> {
        let membership = &self.0.membership;
        let owner = membership
            .state
            .load()
            .map
            .owner(shard)
            .filter(|owner| owner.id != membership.own.id)?
            .clone();
        self.ask(&owner, path, question).await
    }

    /// Asks a node something; none where it gives no answer.
    pub async fn ask<T: Serialize, R: DeserializeOwned>(
        &self,
        node: &Member,
        path: &str,
        question: &T,
    ) -> Option<R> {
        self.0.membership.peer.post(&node.url, path, question).await.ok()
    }

    /// Takes a heartbeat.
    pub async fn hear(&self, beat: &Heartbeat) -> Result<Reply, Refusal> {
        self.0.membership.hear(beat).await
    }

    /// Which process this is.
    pub fn identity(&self) -> Identity {
        self.0.membership.identity()
    }

    /// Waits until this node can be reached under its own URL, as far as it can tell itself. False
    /// where it turns out not to be, or leaves before.
    pub async fn is_reachable(&self) -> bool {
        let membership = &self.0.membership;
        let mut joining = membership.joining.subscribe();
        let known = joining.wait_for(|joining| *joining != Joining::Trying);
        let known = membership.leaving.run_until_cancelled(known).await;
        known.and_then(Result::ok).is_some_and(|joining| *joining == Joining::Reachable)
    }

    /// Waits until it turns out that this node cannot be part of its cluster, and has to be
    /// stopped: never, where its settings are right.
    pub async fn refused(&self) -> JoinError {
        let mut joining = self.0.membership.joining.subscribe();
        if let Ok(joining) =
            joining.wait_for(|joining| matches!(joining, Joining::Refused(_))).await
            && let Joining::Refused(error) = &*joining
        {
            return error.clone();
        }
        std::future::pending().await
    }

    /// Whether whoever sent this request is a node of this cluster.
    pub fn is_of_this_cluster(&self, request: &Parts) -> bool {
        self.0.membership.peer.is_of_this_cluster(request)
    }

    /// Whether this node can take links now; one that cannot reach its database cannot.
    pub fn takes_links(&self) -> bool {
        *self.0.membership.is_storage_ready.borrow() && !self.0.closing.is_cancelled()
    }

    /// Whether the node that asks for a link is known to read its frames as this one does.
    pub async fn is_understood_by(&self, request: &Parts) -> bool {
        if request.headers.contains_key(SCHEMA) {
            return true;
        }
        let is_asker = |node: &NodeEntry| {
            request.headers.get(FORWARDED).is_some_and(|name| name == node.id.as_str())
        };
        let Some(node) = self.status().nodes.into_iter().find(is_asker) else { return false };
        let membership = &self.0.membership;
        let asked = is_of_schema_2(&membership.peer, &node.url);
        matches!(tokio::time::timeout(membership.router.silence_max(), asked).await, Ok(Ok(false)))
    }

    /// Serves a link from another node, until either end closes it.
    pub async fn serve_link(&self, chunks: mpsc::Receiver<Bytes>, answers: mpsc::Sender<Bytes>) {
        let inner = &self.0;
        let ready = inner.membership.is_storage_ready.subscribe();
        link::server::serve(
            inner.membership.router.partitions().clone(),
            chunks,
            answers,
            ready,
            inner.membership.router.silence_max(),
            inner.closing.clone(),
        )
        .await;
    }

    /// Whether this node owns no shards because it does not get on with the leader.
    pub fn is_left_out(&self) -> bool {
        let state = self.0.membership.state.load();
        state.is_left_out && state.map.owned_by(&self.0.membership.own.id) == 0
    }

    /// As [`Cluster::status`]. Nodes whose program no leader has told are asked for it.
    pub async fn status_with_programs(&self) -> Status {
        let mut status = self.status();
        let unknown = status.nodes.iter_mut().filter(|node| node.program.is_none());
        let asking = unknown.map(|node| async {
            let peer = &self.0.membership.peer;
            let asked = peer.post::<_, Identity>(&node.url, PATH, &Question::Identity).await;
            node.program = asked.ok().and_then(|identity| identity.program);
        });
        let _ = tokio::time::timeout(PROGRAMS_WITHIN, join_all(asking)).await;
        status
    }

    /// The nodes that are found to run a program before 0.3.0. 0.1.0 answers, and names none.
    pub async fn nodes_without_rules(&self) -> Vec<NodeId> {
        let asking = self.status().nodes.into_iter().map(|mut node| async move {
            if node.program.is_none() {
                let peer = &self.0.membership.peer;
                node.program = peer
                    .post::<_, Identity>(&node.url, PATH, &Question::Identity)
                    .await
                    .ok()?
                    .program;
            }
            node.program.is_none_or(|program| program.version == "0.2.0").then_some(node.id)
        });
        let asking = asking.map(|asked| tokio::time::timeout(PROGRAMS_WITHIN * 4, asked));
        join_all(asking).await.into_iter().flatten().flatten().collect()
    }

    /// What operators see.
    pub fn status(&self) -> Status {
        let membership = &self.0.membership;
        let state = membership.state.load();
        let age = state.confirmed.map(|confirmed| confirmed.elapsed());
        let leader = match &state.leadership {
            Leadership::Mine(_) => Some(membership.own.id.clone()),
            Leadership::Other(leader) => Some(leader.id.clone()),
            Leadership::Unknown => None,
        };
        let milliseconds = |time: Duration| time.as_millis() as u64;
        // What the leader reported has aged since.
        let heard = |status: &NodeStatus| {
            status.last_heartbeat.map(|since| milliseconds(since + age.unwrap_or_default()))
        };
        let mut nodes: Vec<NodeEntry> = state
            .nodes
            .iter()
            .map(|status| NodeEntry {
                id: status.id.clone(),
                url: status.url.clone(),
                shards: state.map.owned_by(&status.id),
                last_heartbeat_ms: heard(status),
                is_cut_off: status.is_cut_off,
                program: status.program.clone(),
            })
            .collect();
        for Member { id, url } in &state.map.members {
            if nodes.iter().all(|node| node.id != *id) {
                nodes.push(NodeEntry {
                    id: id.clone(),
                    url: url.clone(),
                    shards: state.map.owned_by(id),
                    last_heartbeat_ms: None,
                    is_cut_off: false,
                    program: None,
                });
            }
        }
        if let Some(own) = nodes.iter_mut().find(|node| node.id == membership.own.id) {
            own.program = Some(Program::this());
        }
        nodes.sort_by(|one, other| one.id.cmp(&other.id));
        let shards = (0..state.map.owners.len())
            .map(|shard| {
                state.map.owner(quokka_core::ShardId(shard as u16)).map(|owner| owner.id.clone())
            })
            .collect();
        let map_age_ms = if self.0.is_elected { age.map(milliseconds) } else { Some(0) };
        Status {
            node: membership.own.id.clone(),
            leader,
            epoch: state.map.epoch.0,
            map_age_ms,
            nodes,
            shards,
        }
    }

    /// Has the leader hear that this node leaves, so that others take its shards while it finishes
    /// what it has. Takes a second at most.
    pub async fn say_farewell(&self) {
        let membership = &self.0.membership;
        membership.leaving.cancel();
        if !self.0.is_elected {
            return;
        }
        let owned = |state: &ClusterState| state.map.owned_by(&membership.own.id);
        membership.send_now.notify_one();
        let _ = tokio::time::timeout(FAREWELL, async {
            // Alone there is nobody to take them.
            while owned(&membership.state.load()) > 0
                && membership.state.load().map.members.len() > 1
            {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
    }

    /// Takes no more commands from other nodes; those that were taken are still answered.
    pub fn close_links(&self) {
        self.0.closing.cancel();
    }

    /// Accepts no more commands from other nodes and releases the leadership; commands that were
    /// accepted are still answered, so the queues must run until this returns.
    pub async fn leave(&self) {
        self.close_links();
        self.0.membership.router.close();
        self.0.stop.cancel();
        self.0.tasks.close();
        let _ = tokio::time::timeout(FAREWELL, self.0.tasks.wait()).await;
    }
}

/// Takes part in the election and in what follows from it, once the node has found itself at its
/// own URL.
async fn take_part(membership: Arc<Membership>, topology: Topology, stop: CancellationToken) {
    if !membership.check_own_url(&stop).await {
        return;
    }
    if let Topology::Elected(election) = topology {
        let (reported, leadership) = watch::channel(Leadership::Unknown);
        tokio::join!(
            membership.clone().send_heartbeats(leadership, stop.clone()),
            membership.clone().reassign_shards(stop.clone()),
            membership.clone().probe_nodes(stop.clone()),
            election.take_part(reported, membership.candidacy.subscribe(), stop),
        );
    }
}
