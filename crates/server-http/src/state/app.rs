//! The components and shared state that endpoints use.

use super::coalesced::Coalesced;
use super::deploy_turns::DeployTurns;
use super::disk_budget::DiskBudget;
use super::health::Health;
use super::quotas::{CallerSlot, Quotas};
use super::releases::ReleaseService;
use super::reload::{Reload, Reloaded};
use super::spaced_reads::SpacedReads;
use super::subscriptions::Subscriptions;
use crate::options::Options;
use crate::policy::{Rates, Types};
use crate::protocol::{Problem, RequestBody, read_body};
use bytes::Bytes;
use hyper::header::HeaderValue;
use hyper::http::request::Parts;
use metrics_exporter_prometheus::PrometheusHandle;
use quokka_core::{CommandName, EntityType, LogIdentity};
use quokka_engine::cluster::peer::FORWARDED;
use quokka_engine::cluster::{Cluster, RequestSender};
use quokka_engine::delivery::Deliveries;
use quokka_engine::feed::Feed;
use quokka_engine::partition::Partitions;
use quokka_engine::rules::Migrator;
use quokka_engine::tasks::Tasks;
use quokka_maintenance::archive::status::Operation;
use quokka_maintenance::archive::{Archiver, Stopped};
use quokka_maintenance::erasure::Eraser;
use quokka_platform::access::{Access, Callers};
use quokka_platform::hooks::Hooks;
use quokka_platform::metrics::RequestMetrics;
use quokka_storage::log::archive::Archive;
use quokka_views::Views;
use std::io;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// The maximum number of concurrent erasures. Others wait for as long as their callers do.
const ERASURES_MAX: usize = 64;
/// The maximum number of CSV downloads with several pages. Each keeps one page in memory.
const DOWNLOADS_MAX: usize = 8;
/// The maximum total bytes of the bodies of webhooks that are not verified yet. Anybody can send
/// those.
const UNVERIFIED_BYTES_MAX: usize = 64 << 20;

/// The components that handle requests.
pub struct App {
    /// Authentication and permissions.
    pub callers: Arc<Callers>,
    /// The queues and workers.
    pub partitions: Partitions,
    /// Routes commands to the partitions of this node and of other nodes.
    pub cluster: Cluster,
    /// Settings.
    pub options: Options,
    /// The change feed.
    pub feed: Feed,
    /// Projections of events.
    pub views: Views,
    /// Reads archived events.
    pub archive: Arc<Archive>,
    /// Moves events to the archive. `None` if `archive.url` is not set.
    pub archiver: Option<Arc<Archiver>>,
    /// Erases entities.
    pub eraser: Arc<Eraser>,
    /// Reads documents in the newest schema version.
    pub migrator: Migrator,
    /// Timers and calls.
    pub tasks: Tasks,
    /// Whether the node should get requests.
    pub health: Health,
    /// Reloads handlers. `None` if they are compiled into the binary.
    pub reload: Option<Reload>,
    /// Renders the metrics.
    pub metrics: PrometheusHandle,
    /// The log's identity at startup, for entity ids and cursors. A token of a position needs the
    /// current one, which changes with every rollback.
    pub identity: LogIdentity,
    /// The admin listener, if `admin.listen` is set.
    pub operators: Option<TcpListener>,
    /// Deploys releases, unless the server was assembled without that.
    pub releases: Option<Arc<dyn ReleaseService>>,
    /// The incoming webhooks.
    pub hooks: Arc<Hooks>,
    /// The deliveries of the feed, unless the server was assembled without them.
    pub deliveries: Option<Arc<Deliveries>>,
}

impl App {
    /// The entity types that are visible to the caller.
    pub(crate) fn types<'a>(&self, access: &'a Access) -> Types<'a> {
        Types::new(self.partitions.handlers(), access)
    }

    /// Whether clients cannot send a command, because of its code or because a hook runs it.
    pub(crate) fn is_internal(&self, entity_type: &EntityType, command: &CommandName) -> bool {
        self.hooks.runs(entity_type, command)
            || self.partitions.handlers().get(entity_type).is_some_and(|it| it.is_internal(command))
    }

    /// Renames a client's command if a hook runs it, so that it fails like any unknown command. The
    /// engine does the same for commands that are internal by their code.
    pub(crate) fn hide_if_of_hook(&self, entity_type: &EntityType, command: &mut CommandName) {
        if self.hooks.runs(entity_type, command) {
            *command = CommandName::trusted("");
        }
    }

    /// Whether a request comes from a client or was forwarded by another node.
    ///
    /// A forwarded request is handled here regardless of the shard map. The sender must therefore
    /// prove that it is a node: two nodes that handle commands of one entity cause conflicts.
    pub(crate) fn sender<'a>(&self, parts: &Parts, trace_id: Option<&'a str>) -> RequestSender<'a> {
        if parts.headers.contains_key(FORWARDED) && self.cluster.is_of_this_cluster(parts) {
            RequestSender::Node
        } else {
            RequestSender::Client { trace_id }
        }
    }
}

/// The state that all requests share: the app, and the state that only HTTP needs.
pub(crate) struct Shared {
    pub(crate) app: App,
    /// The name of this node, for `Quokka-Handled-By`.
    pub(crate) node: HeaderValue,
    pub(crate) requests: RequestMetrics,
    pub(crate) disk_budget: Arc<DiskBudget>,
    pub(crate) rates: Arc<Rates>,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) quotas: Arc<Quotas>,
    /// The archive jobs, indexed by task.
    pub(crate) archive_tasks: [Arc<Coalesced<Result<Operation, Stopped>>>; 3],
    /// Limits concurrent erasures.
    pub(crate) erasures: Arc<Semaphore>,
    /// Limits concurrent CSV downloads.
    pub(crate) downloads: Arc<Semaphore>,
    /// Limits those that hold a snapshot, to leave snapshots to other queries.
    pub(crate) download_turns: Arc<Semaphore>,
    pub(crate) download_budget: Arc<DiskBudget>,
    /// Held during a search for the events of a bundle, which takes many reads.
    pub(crate) bundle_searches: tokio::sync::Mutex<()>,
    pub(crate) reloads: Arc<Coalesced<Reloaded>>,
    /// Has a permit for each byte.
    pub(crate) unverified_bytes: Semaphore,
    pub(crate) deploys: DeployTurns,
    /// Confirms the active release.
    pub(crate) catalog_reads: SpacedReads,
    /// Cancelled when shutdown begins.
    pub(crate) stop: CancellationToken,
    /// Cancelled shortly afterwards, to abandon request bodies that are still incomplete.
    pub(crate) stop_reading: CancellationToken,
}

impl Shared {
    /// Fails if the node's name is not a valid header value.
    pub(crate) fn new(
        app: App,
        requests: RequestMetrics,
        stop: CancellationToken,
        stop_reading: CancellationToken,
    ) -> io::Result<Shared> {
        let options = &app.options;
        let node = HeaderValue::try_from(&options.node).map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidInput, format!("invalid node name: {error}"))
        })?;
        Ok(Shared {
            node,
            requests,
            disk_budget: Arc::new(DiskBudget::new(options.bulk_spill_max)),
            rates: Arc::new(Rates::new(options.caller_rate)),
            subscriptions: Subscriptions::default(),
            quotas: Quotas::new(options.unread_max),
            archive_tasks: Default::default(),
            erasures: Arc::new(Semaphore::new(ERASURES_MAX)),
            downloads: Arc::new(Semaphore::new(DOWNLOADS_MAX)),
            download_turns: Arc::new(Semaphore::new(options.csv_snapshots_max)),
            download_budget: Arc::new(DiskBudget::new(options.csv_spill_max)),
            bundle_searches: Default::default(),
            reloads: Arc::default(),
            unverified_bytes: Semaphore::new(UNVERIFIED_BYTES_MAX),
            deploys: DeployTurns::default(),
            catalog_reads: SpacedReads::default(),
            stop,
            stop_reading,
            app,
        })
    }

    /// Admits a feed request or live query, if its caller has not reached its share.
    pub(crate) fn caller_slot(&self, access: &Access) -> Result<CallerSlot, Problem> {
        self.quotas.slot(access, self.app.feed.free_slots())
    }

    /// Reads a whole body of at most `bytes_max` bytes.
    pub(crate) async fn read_body(
        &self,
        body: impl RequestBody,
        bytes_max: usize,
    ) -> Result<Bytes, Problem> {
        read_body(body, bytes_max, self.app.options.body_timeout, &self.stop_reading).await
    }
}
