//! Configuration: every setting and its default. Ranges, and what is said of a value that is out of
//! its range, are in `load/rules.rs`.
//!
//! Settings are layered: defaults, then a TOML file, then `QUOKKA_SECTION__KEY` environment
//! variables, then flags; a later layer wins key by key. [`load`] either gives a whole [`Config`]
//! or all that is wrong with it, never one silently repaired. A [`Config`] is passed in where it is
//! needed; nothing here is global.
//!
//! Most settings belong to one node. Those that all nodes on one database must agree on say so
//! (`storage.shards`); they are recorded in the database at first use, and a node that disagrees
//! does not start.
//!
//! `config/quokka.toml` shows every key; a test holds it to defaults and ranges.

mod calls;
mod load;
mod units;

pub use calls::{Call, Tasks};
pub(crate) use load::misleading::in_sqlite_url;
pub use load::{ConfigError, Overrides, Problem, load, load_from};
pub use units::{Secret, Size, StorageUrl};

use quokka_platform::access::settings::Auth;
use quokka_platform::logging;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

/// The whole configuration of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Where to listen: `address:port`. Port 0 lets the system choose one.
    pub listen: String,
    /// `[admin]`
    pub admin: Admin,
    /// `[auth]`
    pub auth: Auth,
    /// `[sinks.NAME]`
    pub sinks: BTreeMap<String, Sink>,
    /// `[calls.NAME]`
    pub calls: BTreeMap<String, Call>,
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

/// `[admin]`: where operators are answered.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Admin {
    /// `address:port`; none for `listen`.
    pub listen: Option<String>,
}

/// `[http]`: who may ask from a browser.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Http {
    /// Sites whose pages may send requests from a browser and read the answers; `*` for all.
    pub origins: Vec<String>,
    /// Further names of a server that listens on loopback only, or is open and has the console on;
    /// `*` for all.
    pub hosts: Vec<String>,
}

/// `[console]`: pages for people.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Console {
    /// Whether `/console` is served.
    pub enabled: bool,
}

/// `[tls]`: how clients know the server, and the server its clients.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tls {
    /// The server's certificate, followed by those between it and its authority; none for a server
    /// without TLS.
    pub certificate: Option<PathBuf>,
    /// Its private key.
    pub key: Option<PathBuf>,
    /// The authorities whose certificates clients may show.
    pub client_ca: Option<PathBuf>,
}

/// `[storage]`: the database that holds the events.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Storage {
    /// `mysql://user:password@host:port/database` or `sqlite:PATH`; the content of `url_file`,
    /// where that is set.
    pub url: StorageUrl,
    /// A file that holds the URL, for secrets that are mounted as files.
    pub url_file: Option<PathBuf>,
    /// A read-only replica of that database; the content of `replica_url_file`, where that is set.
    pub replica_url: Option<StorageUrl>,
    /// A file that holds the replica's URL.
    pub replica_url_file: Option<PathBuf>,
    /// How far the replica may be behind and still be read.
    #[serde(with = "humantime_serde")]
    pub replica_lag_max: Duration,
    /// Number of shards. The whole cluster must agree on it, and it is fixed when the database is
    /// first used.
    pub shards: u16,
    /// The most connections that are open to the database at once.
    pub pool: usize,
    /// How long one statement may take before its outcome counts as unknown.
    #[serde(with = "humantime_serde")]
    pub statement_timeout: Duration,
    /// How long a batch that surely did not happen is tried again before its callers are told 503.
    #[serde(with = "humantime_serde")]
    pub retry_for: Duration,
}

/// `[entities]`: the entity types.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entities {
    /// The folder of entity modules; none for the built-in examples.
    pub path: Option<PathBuf>,
}

/// `[views]`: documents derived from events.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Views {
    /// The folder of view modules; none for no views.
    pub path: Option<PathBuf>,
    /// The interval at which the database is polled for events that other nodes committed.
    #[serde(with = "humantime_serde")]
    pub poll: Duration,
}

/// `[archive]`: old events in files.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Archive {
    /// Where the files are: `file:///folder` or `s3://bucket/folder`; none for no archive.
    pub url: Option<String>,
    /// How old an event has to be to be archived.
    #[serde(with = "humantime_serde")]
    pub after: Duration,
    /// How often to look for such events.
    #[serde(with = "humantime_serde")]
    pub every: Duration,
}

/// `[sinks.NAME]`: a place for the documents of views besides the database.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sink {
    /// What is there.
    pub kind: SinkKind,
    /// Where it is; the content of `url_file`, where that is set.
    #[serde(default = "no_url")]
    pub url: StorageUrl,
    /// A file that holds the URL.
    #[serde(default)]
    pub url_file: Option<PathBuf>,
    /// What the names of its keys or indices begin with, in place of `quokka`.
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
    /// What its URLs begin with.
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
    /// How long a caller waits for an answer.
    #[serde(with = "humantime_serde")]
    pub timeout: Duration,
    /// How a command id that was used for another command or request is answered.
    pub reuse: Reuse,
    /// The most commands that wait in the queue of one partition.
    pub queue_max: usize,
    /// The most commands in one batch.
    pub batch_rows_max: usize,
    /// The most bytes of rows in one batch.
    pub batch_bytes_max: Size,
    /// The most commands in one bundle.
    pub bundle_max: usize,
    /// How long one bundle may take.
    #[serde(with = "humantime_serde")]
    pub bundle_timeout: Duration,
    /// The most bytes of states and answers kept in memory.
    pub cache_max: Size,
}

/// How a reused command id is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reuse {
    /// The first answer, marked with `Idempotency-Mismatch`.
    Replay,
    /// 422 `command-id-reused`.
    Refuse,
}

/// `[handlers]`: what one handler may use, and the processes that run them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Handlers {
    /// CPU time of one command.
    #[serde(with = "humantime_serde")]
    pub time_limit: Duration,
    /// Memory of one handler process's documents and code.
    pub memory_limit: Size,
    /// How many processes run handlers; by default one per CPU core.
    pub processes: usize,
    /// Whether handlers run where the system does not confine them.
    pub sandbox: Sandbox,
    /// For the development of handlers: 500 answers say what went wrong, and a rejection that is
    /// not thrown fails the command.
    pub dev: bool,
}

/// Whether the system has to confine handlers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Sandbox {
    /// Else the server does not start.
    Required,
    /// Else the log says so.
    Optional,
}

/// `[limits]`: what clients may send and hold.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Limits {
    /// The largest request body.
    pub body_max: Size,
    /// The largest event: request, response and state of one command together.
    pub document_max: Size,
    /// The most bytes of answers to many commands that wait in temporary files, of all requests
    /// together.
    pub bulk_spill_max: Size,
    /// How many commands of a stream are under way while others send single ones.
    pub bulk_window: usize,
    /// The most bytes of large answers to reads that wait for their clients to read them.
    pub unread_max: Size,
    /// How much one caller may ask for in a second.
    pub caller_rate: Option<NonZeroU32>,
    /// The most connections that are open at once.
    pub connections_max: usize,
    /// How long a client may take to send the head of a request.
    #[serde(with = "humantime_serde")]
    pub header_timeout: Duration,
    /// The largest head of a request.
    pub header_bytes_max: Size,
    /// How long a client may take for each KiB of the body of a request.
    #[serde(with = "humantime_serde")]
    pub body_timeout: Duration,
    /// How long a connection may be idle.
    #[serde(with = "humantime_serde")]
    pub idle_timeout: Duration,
}

/// `[feed]`: reading and following the log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Feed {
    /// The most requests for the feed at once.
    pub followers_max: usize,
    /// The most bytes of newest events that are kept in memory for them.
    pub memory_max: Size,
    /// The interval at which the database is polled for events that other nodes committed.
    #[serde(with = "humantime_serde")]
    pub poll: Duration,
}

/// `[cluster]`: this node's part in a cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// The node's name; by default the host's.
    pub node: String,
    /// The URL under which other nodes reach this one; by default `http://` and `listen`, or
    /// `https://` where there is a `tls.certificate`.
    pub advertise: Option<String>,
    /// How nodes find each other.
    pub topology: Topology,
    /// Who elects the leader, where the topology is [`Topology::Elected`].
    pub election: Election,
    /// The endpoints of etcd.
    pub etcd: Vec<String>,
    /// The user that etcd knows; none where it asks for none.
    pub etcd_user: Option<String>,
    /// The user's password; the content of `etcd_password_file`, where that is set.
    pub etcd_password: Option<Secret>,
    /// A file that holds the password.
    pub etcd_password_file: Option<PathBuf>,
    /// All nodes, where the topology is [`Topology::Static`].
    pub nodes: Vec<Node>,
    /// The authority of nodes; with it, nobody is a node without its certificate.
    pub ca: Option<PathBuf>,
    /// What this node shows to others; by default `tls.certificate`.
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

/// Who elects the leader.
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
    /// The URL under which others reach it.
    pub url: String,
}

/// `[shutdown]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Shutdown {
    /// How long a node goes on serving after SIGTERM, while it tells balancers that it is not
    /// ready.
    #[serde(with = "humantime_serde")]
    pub delay: Duration,
    /// How long a stopping node may take to finish the commands that it has accepted.
    #[serde(with = "humantime_serde")]
    pub grace: Duration,
}

/// `[log]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Log {
    /// Lines for people, or JSON.
    pub format: logging::Format,
    /// A level, or directives such as `info,quokka::store=debug`.
    pub level: String,
}

/// `[traces]`: spans for a collector of OpenTelemetry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Traces {
    /// The collector; none for no traces.
    pub url: Option<StorageUrl>,
    /// `name=value,name=value` for each request to it; the content of `headers_file`, where that is
    /// set.
    pub headers: Option<Secret>,
    /// A file that holds them.
    pub headers_file: Option<PathBuf>,
    /// The name of the service; by default `OTEL_SERVICE_NAME`, else `quokka`.
    pub service: Option<String>,
    /// Which part of the requests without a `traceparent` is traced, from 0 to 1.
    pub ratio: f64,
    /// Whether spans tell paths, and ids of entities and commands.
    pub ids: bool,
    /// The most spans that wait for the collector.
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
            admin: Admin { listen: None },
            auth: Auth::default(),
            sinks: BTreeMap::new(),
            calls: BTreeMap::new(),
            http: Http { origins: Vec::new(), hosts: Vec::new() },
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
            },
            entities: Entities { path: None },
            views: Views { path: None, poll: Duration::from_millis(100) },
            archive: Archive {
                url: None,
                after: Duration::from_secs(90 * 86_400),
                every: Duration::from_secs(600),
            },
            commands: Commands {
                timeout: Duration::from_secs(10),
                reuse: Reuse::Replay,
                queue_max: 10_000,
                batch_rows_max: 1000,
                batch_bytes_max: Size::mebibytes(8),
                bundle_max: 1000,
                bundle_timeout: Duration::from_secs(10),
                cache_max: Size::mebibytes(128),
            },
            tasks: Tasks { running_max: 256 },
            handlers: Handlers {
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
                bulk_window: 8,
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
    /// The configuration as TOML that [`load`] reads back, with the secrets in URLs masked.
    pub fn to_toml(&self) -> Result<String, toml::ser::Error> {
        let mut shown = self.clone();
        let keys = shown.auth.jwt.iter_mut().map(|jwt| &mut jwt.keys);
        for url in shown.archive.url.iter_mut().chain(keys) {
            *url = StorageUrl::new(url.as_str()).to_string();
        }
        let calls = shown.calls.values_mut().flat_map(|call| &mut call.url);
        for url in calls.chain(&mut shown.traces.url) {
            *url = url.origin_only();
        }
        shown.traces.headers = None;
        let mut text = toml::to_string(&shown)?;
        // Such a URL came from its file; a configuration that gives both is refused.
        let lines: Vec<&str> = text.split_inclusive('\n').collect();
        let is_file = |line: &&str| line.trim_start_matches("replica_").starts_with("url_file = ");
        let has_file = |at: usize| lines.get(at + 1).is_some_and(is_file);
        text = (0..lines.len()).filter(|at| !has_file(*at)).map(|at| lines[at]).collect();
        // The password is hidden when it is serialized, and the hidden form could not be read back.
        text = text
            .split_inclusive('\n')
            .filter(|line| !line.starts_with("etcd_password = "))
            .collect();
        if self.entities.path.is_none() {
            text = text.replace(
                "[entities]\n",
                "[entities]\n# path is not set: the built-in example entity types\n",
            );
        }
        Ok(text)
    }
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(load::PROCESSES_MAX)
}

/// The host's name, with whatever a node name may not hold replaced.
fn host_name() -> String {
    let system = rustix::system::uname();
    let name: String =
        system.nodename().to_string_lossy().chars().take(quokka_core::ids::NODE_ID_MAX).collect();
    let name = name.replace(|character| !quokka_core::NodeId::allows(character), "-");
    if name.is_empty() { "node".into() } else { name }
}

#[cfg(test)]
mod tests;
