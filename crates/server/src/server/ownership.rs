//! Joins the cluster. Shard ownership decides which node handles commands, updates a view or
//! archives a partition.

use super::releases::Loader;
use crate::config::{self, Settings};
use async_trait::async_trait;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quokka_core::{CollectTree, EntityType, Member, NodeId, ShardId};
use quokka_engine::cluster::election::{DatabaseElection, Election};
use quokka_engine::cluster::{self, Cluster};
use quokka_engine::feed::Feed;
use quokka_engine::partition::Partitions;
use quokka_platform::tls::Connector;
use quokka_server_http as http;
use quokka_storage::store::Store;
use quokka_views::{Changes, ChangesRequest, Sinks};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

struct ViewOwners {
    cluster: Cluster,
    /// How long a list of nodes is trusted after a leader has confirmed it.
    map_age_max: Duration,
}

impl ViewOwners {
    fn shard(&self, view: &EntityType) -> ShardId {
        self.cluster.shard_of_job(view.as_str())
    }
}

#[async_trait]
impl quokka_views::Owners for ViewOwners {
    fn is_own(&self, view: &EntityType) -> bool {
        self.cluster.owns(view.as_str())
    }

    async fn ask(&self, request: &quokka_views::ProgressRequest) -> Option<bool> {
        self.cluster.ask_owner(self.shard(&request.view), http::VIEW_PATH, request).await
    }

    async fn ask_all(&self, request: &quokka_views::ProgressRequest) -> Option<bool> {
        let age = self.cluster.status().map_age_ms.map(Duration::from_millis);
        let mut all = age.is_some_and(|age| age <= self.map_age_max).then_some(true);
        let others = self.cluster.others();
        let requests = others.iter().map(|node| self.cluster.ask(node, http::VIEW_PATH, request));
        let mut responses = FuturesUnordered::from_iter(requests);
        while let Some(response) = responses.next().await {
            match response {
                Some(true) => {}
                Some(false) => return Some(false),
                None => all = None,
            }
        }
        all
    }

    async fn changes(&self, request: &ChangesRequest) -> Option<Changes> {
        self.cluster.ask_owner(self.shard(&request.view), http::CHANGES_PATH, request).await?
    }
}

/// The dependencies of views. A view's name is hashed to a shard, so views are spread over the
/// nodes like entities.
pub(super) fn view_parts(
    Loader { config, options, store }: &Loader,
    feed: &Feed,
    cluster: &Cluster,
    sinks: Sinks,
) -> quokka_views::Parts {
    quokka_views::Parts {
        store: store.clone(),
        tail: feed.tail().clone(),
        partitions: cluster.router().partitions().clone(),
        owners: Arc::new(ViewOwners {
            cluster: cluster.clone(),
            map_age_max: config.cluster.heartbeat * cluster::HEARTBEATS_MISSED_MAX,
        }),
        sinks,
        js: options.clone(),
        scan_max: config.views.scan_max,
        queries_max: config.queries_max(),
        poll: config.views.poll,
    }
}

/// Where the server listens, as a URL.
pub(super) fn own_url(config: &Settings, address: SocketAddr) -> String {
    let scheme = if config.tls.certificate.is_some() { "https" } else { "http" };
    format!("{scheme}://{address}")
}

/// Joins the configured cluster.
pub(super) fn join_cluster(
    config: &Settings,
    address: SocketAddr,
    partitions: &Partitions,
    store: &Arc<dyn Store>,
    connector: Connector,
) -> Cluster {
    let settings = &config.cluster;
    let named = |node: &config::Node| {
        (NodeId::trusted(&node.id), node.url.trim_end_matches('/').to_owned())
    };
    let nodes: BTreeMap<NodeId, String> = settings.nodes.iter().map(named).collect_tree();
    let id = NodeId::trusted(&settings.node);
    let listed = nodes.get(&id).filter(|_| settings.topology == config::Topology::Static).cloned();
    let url =
        listed.or_else(|| settings.advertise.clone()).unwrap_or_else(|| own_url(config, address));
    let own = Member { id, url: url.trim_end_matches('/').to_owned() };
    let topology = match settings.topology {
        config::Topology::Single => cluster::Topology::Single,
        config::Topology::Static => cluster::Topology::Static(nodes),
        config::Topology::Elected => cluster::Topology::Elected(election(config, &own, store)),
    };
    let is_alone = matches!(topology, cluster::Topology::Single);
    if config.tls.certificate.is_some() && settings.ca.is_none() && !is_alone {
        tracing::warn!("nodes do not verify each other's certificates; set cluster.ca");
    }
    let options = cluster::Options {
        own,
        heartbeat: settings.heartbeat,
        forward_timeout: settings.forward_timeout,
        connector,
    };
    Cluster::start(options, topology, partitions.clone(), store.clone())
}

/// The configured leader election.
fn election(config: &Settings, own: &Member, store: &Arc<dyn Store>) -> Box<dyn Election> {
    // One heartbeat less than a node may miss, so that a failed leader is replaced by the time its
    // shards are reassigned.
    let ttl = config.cluster.heartbeat * (cluster::HEARTBEATS_MISSED_MAX - 1);
    // Without the `etcd` feature, loading a configuration that needs it fails.
    #[cfg(feature = "etcd")]
    if config.cluster.election == config::Election::Etcd {
        use quokka_engine::cluster::election::etcd::{EtcdElection, Options};
        let settings = &config.cluster;
        let password = settings.etcd_password.as_ref().map(|password| password.expose().to_owned());
        return Box::new(EtcdElection::new(Options {
            endpoints: settings.etcd.clone(),
            user: settings.etcd_user.clone().zip(password),
            own: own.clone(),
            ttl,
            log: store.identity().clone(),
        }));
    }
    Box::new(DatabaseElection::new(store.clone(), own.clone(), ttl))
}
