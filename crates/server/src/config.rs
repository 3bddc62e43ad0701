//! Configuration: every setting and its default. The allowed ranges and their descriptions are in
//! `load/ranges.rs`.
//!
//! Settings are layered: defaults, then a TOML file, then `QUOKKA_SECTION__KEY` environment
//! variables, then flags. A later layer overrides an earlier one key by key. [`load`] returns
//! either a valid [`Config`] or every error in it, and never repairs a value silently. The
//! [`Config`] is passed to the code that needs it; nothing here is global.
//!
//! Most settings apply to one node. Those that all nodes on a database must share
//! (`storage.shards`) are recorded in the database at first use, and a node with a different value
//! does not start.
//!
//! `config/quokka.toml` documents every key. A test checks it against the defaults and ranges.

mod calls;
mod deliveries;
mod hooks;
mod load;
mod print;
mod units;

pub use calls::{Call, Tasks};
pub use deliveries::{Delivery, Start};
pub use hooks::{Hook, Verify};
pub(crate) use load::misleading::in_sqlite_url;
pub(crate) use load::within_ranges;
pub use load::{ConfigError, Overrides, Problem, load, load_from};
pub use units::{Secret, Size, StorageUrl};

use quokka_platform::access::settings::Auth;
use quokka_platform::logging;
use quokka_views::query::scan::ScanLimits;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

/// The whole configuration of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The `address:port` to listen on. Port 0 lets the system choose one.
    pub listen: String,
    /// `[admin]`
    pub admin: Admin,
    /// `[auth]`
    pub auth: Auth,
    /// `[sinks.NAME]`
    pub sinks: BTreeMap<String, Sink>,
    /// `[calls.NAME]`
    pub calls: BTreeMap<String, Call>,
    /// `[hooks.NAME]`
    pub hooks: BTreeMap<String, Hook>,
    /// `[deliveries.NAME]`
    pub deliveries: BTreeMap<String, Delivery>,
    /// `[http]`
    pub http: Http,
    /// `[console]`
    pub console: Console,
    /// `[tls]`
    pub tls: Tls,
    /// `[storage]`
    pub storage: Storage,
    /// `[entities]`
    pub entities: Entities,
    /// `[views]`
    pub views: Views,
    /// `[archive]`
    pub archive: Archive,
    /// `[commands]`
    pub commands: Commands,
    /// `[background]`
    pub background: Background,
    /// `[tasks]`
    pub tasks: Tasks,
    /// `[handlers]`
    pub handlers: Handlers,
    /// `[limits]`
    pub limits: Limits,
    /// `[feed]`
    pub feed: Feed,
    /// `[cluster]`
    pub cluster: Cluster,
    /// `[shutdown]`
    pub shutdown: Shutdown,
    /// `[log]`
    pub log: Log,
    /// `[traces]`
    pub traces: Traces,
}

/// `[admin]`: the listener for administration endpoints.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Admin {
    /// `address:port`. If unset, `listen` serves these endpoints.
    pub listen: Option<String>,
}

/// `[http]`: access from browsers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Http {
    /// The origins allowed to send cross-origin requests (CORS); `*` allows all.
    pub origins: Vec<String>,
    /// Additional host names of a server that listens only on loopback, or that has the console
    /// enabled without authentication; `*` allows all.
    pub hosts: Vec<String>,
}

/// `[console]`: the web console.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Console {
    /// Whether `/console` is served.
    pub enabled: bool,
}

/// `[tls]`: server and client certificates.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tls {
    /// The server's certificate, followed by any intermediates. If unset, TLS is off.
    pub certificate: Option<PathBuf>,
    /// Its private key.
    pub key: Option<PathBuf>,
    /// The certificate authorities trusted for client certificates.
    pub client_ca: Option<PathBuf>,
}

/// `[storage]`: the database that holds the events.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Storage {
    /// `mysql://user:password@host:port/database` or `sqlite:PATH`. Read from `url_file` if that is
    /// set.
    pub url: StorageUrl,
    /// A file that holds the URL, for secrets that are mounted as files.
    pub url_file: Option<PathBuf>,
    /// The URL of a read-only replica. Read from `replica_url_file` if that is set.
    pub replica_url: Option<StorageUrl>,
    /// A file that holds the replica's URL.
    pub replica_url_file: Option<PathBuf>,
    /// The maximum replication lag at which the replica is still read.
    #[serde(with = "humantime_serde")]
    pub replica_lag_max: Duration,
    /// Number of shards. The whole cluster must agree on it, and it is fixed when the database is
    /// first used.
    pub shards: u16,
    /// The maximum number of database connections.
    pub pool: usize,
    /// How long one statement may take before its outcome counts as unknown.
    #[serde(with = "humantime_serde")]
    pub statement_timeout: Duration,
    /// How long a batch that definitely did not commit is retried before its callers get 503.
    #[serde(with = "humantime_serde")]
    pub retry_for: Duration,
    /// Whether a database server may be used although its settings can lose commits.
    pub allow_weak_durability: bool,
}

/// `[entities]`: the entity types.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entities {
    /// The directory of entity modules. If unset, the built-in examples are served.
    pub path: Option<PathBuf>,
    /// The shortest `retention` that the node's own code may give each type, as `TYPE:PERIOD`.
    pub allow_retention: Vec<String>,
    /// The code whose `expires` may delete stored documents at once, as `TYPE:VERSION` or `*`.
    pub allow_expiry: Vec<String>,
}

/// `[views]`: projections of events.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Views {
    /// How long a query without a suitable index may scan.
    #[serde(with = "humantime_serde")]
    pub scan_timeout: Duration,
    /// The most documents or rows that a query without a suitable index examines.
    pub scan_max: usize,
    /// The most queries that run concurrently. If unset, it follows the cores and the pool.
    pub queries_max: Option<usize>,
    /// The directory of view modules. If unset, there are no views.
    pub path: Option<PathBuf>,
    /// The interval at which the database is polled for events that other nodes committed.
    #[serde(with = "humantime_serde")]
    pub poll: Duration,
}

/// `[archive]`: old events in files.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Archive {
    /// `file:///directory` or `s3://bucket/prefix`. If unset, nothing is archived.
    pub url: Option<String>,
    /// The age at which an event is archived.
    #[serde(with = "humantime_serde")]
    pub after: Duration,
    /// The interval between archive runs.
    #[serde(with = "humantime_serde")]
    pub every: Duration,
    /// Whether to remove the last rows of deleted entities, and to merge small files.
    pub compact: bool,
    /// The most memory for the filters of archive files.
    pub filters_max: Size,
    /// How long a file is kept after retention has dropped its events.
    #[serde(with = "humantime_serde")]
    pub keep_dropped: Duration,
    /// Whether an erasure may succeed although a versioned bucket keeps the erased data.
    pub allow_old_versions: bool,
}

/// `[sinks.NAME]`: an external store for the rows of views.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sink {
    /// The kind of server.
    pub kind: SinkKind,
    /// The server's URL. Read from `url_file` if that is set.
    #[serde(default = "no_url")]
    pub url: StorageUrl,
    /// A file that holds the URL.
    #[serde(default)]
    pub url_file: Option<PathBuf>,
    /// The prefix of key and index names; `quokka` by default.
    #[serde(default)]
    pub prefix: Option<String>,
}

/// The kinds of [`Sink`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SinkKind {
    /// Redis or Valkey.
    Redis,
    /// Elasticsearch or OpenSearch.
    Elasticsearch,
}

impl SinkKind {
    /// The URL schemes of this kind.
    pub fn schemes(self) -> &'static [&'static str] {
        match self {
            SinkKind::Redis => &["redis", "rediss"],
            SinkKind::Elasticsearch => &["http", "https"],
        }
    }
}

fn no_url() -> StorageUrl {
    StorageUrl::new("")
}

/// `[commands]`: queues and batches.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Commands {
    /// How long a caller waits for a response.
    #[serde(with = "humantime_serde")]
    pub timeout: Duration,
    /// The response to a command id that was already used with a different command or request.
    pub reuse: Reuse,
    /// The maximum number of queued commands in one partition.
    pub queue_max: usize,
    /// The maximum size of the commands that a node has queued or is running.
    pub queue_bytes_max: Size,
    /// The maximum number of commands in a batch.
    pub batch_rows_max: usize,
    /// The maximum size of the rows in a batch.
    pub batch_bytes_max: Size,
    /// The maximum number of commands in a bundle.
    pub bundle_max: usize,
    /// How long one bundle may take.
    #[serde(with = "humantime_serde")]
    pub bundle_timeout: Duration,
    /// The size of the cache of states and responses.
    pub cache_max: Size,
}

/// `[background]`: the pacing of background work.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Background {
    /// The latency that it may add to the requests of clients.
    #[serde(with = "humantime_serde")]
    pub added_latency: Duration,
}

/// The response to a reused command id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reuse {
    /// The original response, marked with `Idempotency-Mismatch`.
    Replay,
    /// 422 `command-id-reused`.
    Refuse,
}

/// `[handlers]`: handler processes and their resource limits.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Handlers {
    /// Whether this node accepts uploads of code. Rust servers never do.
    pub deploy: bool,
    /// The CPU time limit of one command.
    #[serde(with = "humantime_serde")]
    pub time_limit: Duration,
    /// The memory limit for documents and code in one handler process.
    pub memory_limit: Size,
    /// How many processes run handlers; by default one per CPU core.
    pub processes: usize,
    /// Whether handlers may run if the operating system cannot sandbox them.
    pub sandbox: Sandbox,
    /// Development mode: 500 responses include the exception, and a rejection that does not match
    /// `rejects` fails the command.
    pub dev: bool,
}

/// Whether handlers must run in the operating system's sandbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Sandbox {
    /// The server does not start without the sandbox.
    Required,
    /// The server logs that the sandbox is unavailable, and starts.
    Optional,
}

/// `[limits]`: limits on requests and connections.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Limits {
    /// The largest request body.
    pub body_max: Size,
    /// The largest event: request, response and state of one command together.
    pub document_max: Size,
    /// The maximum total size of bulk responses buffered in temporary files.
    pub bulk_spill_max: Size,
    /// The maximum total size of CSV downloads buffered in temporary files.
    pub csv_spill_max: Size,
    /// The maximum total size of large read responses that clients have not yet received.
    pub unread_max: Size,
    /// The rate limit of each caller, in requests and commands per second.
    pub caller_rate: Option<NonZeroU32>,
    /// The maximum number of open connections.
    pub connections_max: usize,
    /// How long a client may take to send the request headers.
    #[serde(with = "humantime_serde")]
    pub header_timeout: Duration,
    /// The maximum size of the request line and headers.
    pub header_bytes_max: Size,
    /// How long a client may take for each KiB of the body of a request.
    #[serde(with = "humantime_serde")]
    pub body_timeout: Duration,
    /// How long a connection may be idle.
    #[serde(with = "humantime_serde")]
    pub idle_timeout: Duration,
}

/// `[feed]`: the change feed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Feed {
    /// The maximum number of concurrent feed requests.
    pub followers_max: usize,
    /// The size of the cache of recent events.
    pub memory_max: Size,
    /// The interval at which the database is polled for events that other nodes committed.
    #[serde(with = "humantime_serde")]
    pub poll: Duration,
}

/// `[cluster]`: this node's part in a cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// The node's name; by default the host name.
    pub node: String,
    /// The URL at which other nodes reach this one. By default `listen`, with `https://` if
    /// `tls.certificate` is set and `http://` otherwise.
    pub advertise: Option<String>,
    /// How nodes find each other.
    pub topology: Topology,
    /// How the leader is elected if the topology is [`Topology::Elected`].
    pub election: Election,
    /// The endpoints of etcd.
    pub etcd: Vec<String>,
    /// The etcd user, if etcd requires authentication.
    pub etcd_user: Option<String>,
    /// The user's password. Read from `etcd_password_file` if that is set.
    pub etcd_password: Option<Secret>,
    /// A file that holds the password.
    pub etcd_password_file: Option<PathBuf>,
    /// All nodes, if the topology is [`Topology::Static`].
    pub nodes: Vec<Node>,
    /// The cluster's certificate authority. If set, every node needs a certificate signed by it.
    pub ca: Option<PathBuf>,
    /// The certificate that this node presents to other nodes; by default `tls.certificate`.
    pub certificate: Option<PathBuf>,
    /// The private key of that certificate.
    pub key: Option<PathBuf>,
    /// The interval of heartbeats to the leader. It should be the same on all nodes.
    #[serde(with = "humantime_serde")]
    pub heartbeat: Duration,
    /// How long the owner of a shard may send nothing before this node handles the shard's commands
    /// itself.
    #[serde(with = "humantime_serde")]
    pub forward_timeout: Duration,
}

/// How nodes find each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Topology {
    /// There are no other nodes: this one handles every request itself.
    Single,
    /// The nodes are listed in `cluster.nodes`.
    Static,
    /// The nodes send heartbeats to an elected leader.
    Elected,
}

/// How the leader is elected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Election {
    /// A lease in the database.
    Database,
    /// etcd.
    Etcd,
}

/// One node of the list `cluster.nodes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// Its `cluster.node`.
    pub id: String,
    /// The URL at which other nodes reach it.
    pub url: String,
}

/// `[shutdown]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Shutdown {
    /// How long a node keeps serving after SIGTERM, while its readiness check fails.
    #[serde(with = "humantime_serde")]
    pub delay: Duration,
    /// How long a node may then take to drain the commands that it has accepted.
    #[serde(with = "humantime_serde")]
    pub grace: Duration,
}

/// `[log]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Log {
    /// Human-readable lines, or JSON.
    pub format: logging::Format,
    /// A level, or directives such as `info,quokka::store=debug`.
    pub level: String,
}

/// `[traces]`: OpenTelemetry tracing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Traces {
    /// The collector's URL. If unset, tracing is off.
    pub url: Option<StorageUrl>,
    /// Headers for the collector, as `name=value,name=value`. Read from `headers_file` if that is
    /// set.
    pub headers: Option<Secret>,
    /// A file that holds them.
    pub headers_file: Option<PathBuf>,
    /// The name of the service; by default `OTEL_SERVICE_NAME`, else `quokka`.
    pub service: Option<String>,
    /// The sampling ratio for requests without a `traceparent`, from 0 to 1.
    pub ratio: f64,
    /// Whether spans include paths, entity ids and command ids.
    pub ids: bool,
    /// The maximum number of spans queued for the collector.
    pub queue_max: usize,
}

impl Default for Traces {
    fn default() -> Traces {
        Traces {
            url: None,
            headers: None,
            headers_file: None,
            service: None,
            ratio: 1.0,
            ids: false,
            queue_max: 20_000,
        }
    }
}

impl Default for Config {
    fn default() -> Config {
        Config {
            listen: "127.0.0.1:9865".into(),
            admin: Admin::default(),
            auth: Auth::default(),
            sinks: BTreeMap::new(),
            calls: BTreeMap::new(),
            hooks: BTreeMap::new(),
            deliveries: BTreeMap::new(),
            http: Http::default(),
            console: Console::default(),
            tls: Tls::default(),
            storage: Storage {
                url: StorageUrl::new("sqlite:quokka-data/quokka.sqlite"),
                url_file: None,
                replica_url: None,
                replica_url_file: None,
                replica_lag_max: Duration::from_secs(5),
                shards: 64,
                pool: 16,
                statement_timeout: Duration::from_secs(8),
                retry_for: Duration::from_secs(2),
                allow_weak_durability: false,
            },
            entities: Entities::default(),
            views: Views {
                scan_timeout: ScanLimits::default().timeout,
                scan_max: ScanLimits::default().rows_max,
                queries_max: None,
                path: None,
                poll: Duration::from_millis(100),
            },
            archive: Archive {
                url: None,
                after: Duration::from_secs(90 * 86_400),
                every: Duration::from_secs(600),
                compact: true,
                filters_max: Size::gibibytes(2),
                keep_dropped: Duration::from_secs(7 * 86_400),
                allow_old_versions: false,
            },
            commands: Commands {
                timeout: Duration::from_secs(10),
                reuse: Reuse::Refuse,
                queue_max: 10_000,
                queue_bytes_max: Size::mebibytes(256),
                batch_rows_max: 1000,
                batch_bytes_max: Size::mebibytes(8),
                bundle_max: 1000,
                bundle_timeout: Duration::from_secs(10),
                cache_max: Size::mebibytes(128),
            },
            background: Background { added_latency: Duration::from_millis(10) },
            tasks: Tasks { running_max: 256 },
            handlers: Handlers {
                deploy: false,
                time_limit: Duration::from_millis(100),
                memory_limit: Size::megabytes(64),
                processes: cores(),
                sandbox: Sandbox::Required,
                dev: false,
            },
            limits: Limits {
                body_max: Size::mebibytes(1),
                document_max: Size::mebibytes(4),
                bulk_spill_max: Size::mebibytes(256),
                csv_spill_max: Size::mebibytes(512),
                unread_max: Size::mebibytes(256),
                caller_rate: None,
                connections_max: 20_000,
                header_timeout: Duration::from_secs(5),
                header_bytes_max: Size::kibibytes(16),
                body_timeout: Duration::from_secs(30),
                idle_timeout: Duration::from_secs(75),
            },
            cluster: Cluster {
                node: host_name(),
                advertise: None,
                topology: Topology::Single,
                election: Election::Database,
                etcd: Vec::new(),
                etcd_user: None,
                etcd_password: None,
                etcd_password_file: None,
                nodes: Vec::new(),
                ca: None,
                certificate: None,
                key: None,
                heartbeat: Duration::from_millis(500),
                forward_timeout: Duration::from_millis(500),
            },
            feed: Feed {
                followers_max: 10_000,
                memory_max: Size::mebibytes(32),
                poll: Duration::from_millis(100),
            },
            shutdown: Shutdown { delay: Duration::ZERO, grace: Duration::from_secs(10) },
            log: Log { format: logging::Format::Human, level: "info".into() },
            traces: Traces::default(),
        }
    }
}

impl Config {
    /// `views.queries_max`, or its default on this machine.
    pub fn queries_max(&self) -> usize {
        let default = || quokka_views::default_queries_max(cores(), self.storage.pool);
        self.views.queries_max.unwrap_or_else(default)
    }
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(load::PROCESSES_MAX)
}

/// The host name, with characters that are invalid in a node name replaced.
fn host_name() -> String {
    let system = rustix::system::uname();
    let name: String =
        system.nodename().to_string_lossy().chars().take(quokka_core::ids::NODE_ID_MAX).collect();
    let name = name.replace(|character| !quokka_core::NodeId::allows(character), "-");
    if name.is_empty() { "node".into() } else { name }
}

#[cfg(test)]
mod tests;
