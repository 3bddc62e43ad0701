//! Joins the cluster. Shard ownership decides which node handles commands, updates a view or
//! archives a partition.

use super::error::ServeError;
use super::releases::Loader;
use super::storage::{retry_within, store_options};
use crate::config::{self, Config};
use async_trait::async_trait;
use quokka_core::{CollectTree, EntityType, LogIdentity, Member, NodeId, ShardId};
use quokka_engine::cluster::election::{DatabaseElection, Election};
use quokka_engine::cluster::peer::Peer;
use quokka_engine::cluster::{self, Cluster};
use quokka_engine::feed::Feed;
use quokka_engine::partition::Partitions;
use quokka_platform::tls::Connector;
use quokka_server_http as http;
use quokka_storage::store::owner::Owner;
use quokka_storage::store::{self, OpenError, Store};
use quokka_views::query::scan::ScanLimits;
use quokka_views::{Changes, ChangesRequest, Sinks};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

struct ViewOwners {
    cluster: Cluster,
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

    async fn changes(&self, request: &ChangesRequest) -> Option<Changes> {
        self.cluster.ask_owner(self.shard(&request.view), http::CHANGES_PATH, request).await?
    }

    async fn until_no_old_peer(&self) {
        self.cluster.until_no_old_peer().await;
    }

    fn has_no_earlier_version(&self) -> bool {
        self.cluster.has_no_earlier_version()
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
        owners: Arc::new(ViewOwners { cluster: cluster.clone() }),
        sinks,
        js: options.clone(),
        scan_limits: ScanLimits {
            timeout: config.views.scan_timeout,
            rows_max: config.views.scan_max,
        },
        queries_max: config.queries_max(),
        poll: config.views.poll,
    }
}

/// Where the server listens, as a URL.
pub(super) fn own_url(config: &Config, address: SocketAddr) -> String {
    let scheme = if config.tls.certificate.is_some() { "https" } else { "http" };
    format!("{scheme}://{address}")
}

/// This node, and how it finds the others. `listen_url` is its URL unless one is configured.
fn membership(
    config: &Config,
    listen_url: String,
    store: &Arc<dyn Store>,
    owner: Option<&Arc<Owner>>,
) -> (Member, cluster::Topology) {
    let settings = &config.cluster;
    let named = |node: &config::Node| {
        (NodeId::trusted(&node.id), node.url.trim_end_matches('/').to_owned())
    };
    let nodes: BTreeMap<NodeId, String> = settings.nodes.iter().map(named).collect_tree();
    let id = NodeId::trusted(&settings.node);
    let listed = nodes.get(&id).filter(|_| settings.topology == config::Topology::Static).cloned();
    let url = listed.or_else(|| settings.advertise.clone()).unwrap_or(listen_url);
    let own = Member { id, url: url.trim_end_matches('/').to_owned() };
    let topology = match settings.topology {
        config::Topology::Single => cluster::Topology::Single,
        config::Topology::Static => cluster::Topology::Static(nodes),
        config::Topology::Elected => {
            let log = cluster_identity(store.identity(), owner);
            cluster::Topology::Elected(election(config, &own, store, log))
        }
    };
    (own, topology)
}

/// Fails if the cluster has a node that is too old. It only reads the database, so that the tables
/// of running nodes stay as they are.
pub(super) async fn refuse_old_peers(
    config: &Config,
    connector: Connector,
) -> Result<(), ServeError> {
    if config.cluster.topology == config::Topology::Single {
        return Ok(());
    }
    let options = store_options(config)?;
    let is_transient = |error: &OpenError| matches!(error, OpenError::Unavailable(_));
    let inspect = async || store::inspect(&options).await;
    if let Err(error @ OpenError::Unavailable(_)) =
        retry_within(config.storage.retry_for, is_transient, inspect).await
    {
        return Err(error.into());
    }
    // No node runs on a new database. Opening it for writing reports any other failure.
    let Ok(store) = store::open_as_it_is(&options).await else { return Ok(()) };
    // The node takes no part in the election yet, so it needs no URL.
    let (own, topology) = membership(config, String::new(), &store, None);
    let peer = Peer::new(&own.id, store.identity(), connector);
    Ok(cluster::refuse_old_peers(&peer, &topology).await?)
}

/// Joins the configured cluster.
pub(super) fn join_cluster(
    config: &Config,
    address: SocketAddr,
    partitions: &Partitions,
    store: &Arc<dyn Store>,
    owner: Option<&Arc<Owner>>,
    connector: Connector,
) -> Cluster {
    let settings = &config.cluster;
    let (own, topology) = membership(config, own_url(config, address), store, owner);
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

/// Names the cluster in etcd. A copy or an import has the secret of its original, but must not join
/// the nodes of that one.
fn cluster_identity(log: &LogIdentity, owner: Option<&Arc<Owner>>) -> LogIdentity {
    match owner.map(|it| it.cluster_salt()).filter(|salt| !salt.is_empty()) {
        Some(salt) => LogIdentity::new(log.derive("copy", &[salt.as_bytes()])),
        None => log.clone(),
    }
}

/// The configured leader election.
fn election(
    config: &Config,
    own: &Member,
    store: &Arc<dyn Store>,
    #[cfg_attr(not(feature = "etcd"), allow(unused_variables))] log: LogIdentity,
) -> Box<dyn Election> {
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
            log,
        }));
    }
    Box::new(DatabaseElection::new(store.clone(), own.clone(), ttl))
}
