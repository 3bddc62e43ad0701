//! The sections of the settings as they were released. Programs construct these structs.

use super::mirror::{Mirror, mirror};
use quokka_core::CollectTree;
use quokka_platform::access::settings::Auth;
use quokka_platform::logging;
use quokka_server::config::{
    self as internal, Election, Node, Reuse, Sandbox, Secret, SinkKind, Size, StorageUrl, Topology,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

mirror! {
    /// The settings of a node. Those that have no field here are in [`Extended`](super::Extended).
    #[serde(deny_unknown_fields)]
    pub struct Config of internal::Settings {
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

    /// `[admin]`: the listener for administration endpoints.
    #[serde(deny_unknown_fields)]
    pub struct Admin of internal::Admin {
        /// `address:port`. If unset, `listen` serves these endpoints.
        pub listen: Option<String>,
    }

    /// `[http]`: access from browsers.
    #[serde(deny_unknown_fields)]
    pub struct Http of internal::Http {
        /// The origins allowed to send cross-origin requests (CORS); `*` allows all.
        pub origins: Vec<String>,
        /// Additional host names of a server that listens only on loopback, or that has the console
        /// enabled without authentication; `*` allows all.
        pub hosts: Vec<String>,
    }

    /// `[console]`: the web console.
    #[serde(deny_unknown_fields)]
    pub struct Console of internal::Console {
        /// Whether `/console` is served.
        pub enabled: bool,
    }

    /// `[tls]`: server and client certificates.
    #[serde(deny_unknown_fields)]
    pub struct Tls of internal::Tls {
        /// The server's certificate, followed by any intermediates. If unset, TLS is off.
        pub certificate: Option<PathBuf>,
        /// Its private key.
        pub key: Option<PathBuf>,
        /// The certificate authorities trusted for client certificates.
        pub client_ca: Option<PathBuf>,
    }

    /// `[storage]`: the database that holds the events.
    #[serde(deny_unknown_fields)]
    pub struct Storage of internal::Storage {
        /// `mysql://user:password@host:port/database` or `sqlite:PATH`. Read from `url_file` if
        /// that is set.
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
        /// Number of shards. The whole cluster must agree on it, and it is fixed when the database
        /// is first used.
        pub shards: u16,
        /// The maximum number of database connections.
        pub pool: usize,
        /// How long one statement may take before its outcome counts as unknown.
        #[serde(with = "humantime_serde")]
        pub statement_timeout: Duration,
        /// How long a batch that definitely did not commit is retried before its callers get 503.
        #[serde(with = "humantime_serde")]
        pub retry_for: Duration,
    }

    /// `[entities]`: the entity types.
    #[serde(deny_unknown_fields)]
    pub struct Entities of internal::Entities {
        /// The directory of entity modules. If unset, the built-in examples are served.
        pub path: Option<PathBuf>,
    }

    /// `[views]`: projections of events.
    #[serde(deny_unknown_fields)]
    pub struct Views of internal::Views {
        /// The directory of view modules. If unset, there are no views.
        pub path: Option<PathBuf>,
        /// The interval at which the database is polled for events that other nodes committed.
        #[serde(with = "humantime_serde")]
        pub poll: Duration,
    }

    /// `[archive]`: old events in files.
    #[serde(deny_unknown_fields)]
    pub struct Archive of internal::Archive {
        /// `file:///directory` or `s3://bucket/prefix`. If unset, nothing is archived.
        pub url: Option<String>,
        /// The age at which an event is archived.
        #[serde(with = "humantime_serde")]
        pub after: Duration,
        /// The interval between archive runs.
        #[serde(with = "humantime_serde")]
        pub every: Duration,
    }

    /// `[sinks.NAME]`: an external store for the rows of views.
    #[serde(deny_unknown_fields)]
    pub struct Sink of internal::Sink {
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

    /// `[calls.NAME]`: a destination of outgoing HTTP calls.
    #[serde(deny_unknown_fields, default)]
    pub struct Call of internal::Call {
        /// The base URL, to which the handler's `path` is appended.
        pub url: Option<StorageUrl>,
        /// Whether the handler gives the URL instead.
        pub any: bool,
        /// The signing secrets, separated by spaces. Read from `secret_file` if that is set.
        #[serde(skip_serializing)]
        pub secret: Option<Secret>,
        /// A file that holds it.
        pub secret_file: Option<PathBuf>,
        /// Headers for each call, as `name=value,name=value`. Read from `headers_file` if that is
        /// set.
        #[serde(skip_serializing)]
        pub headers: Option<Secret>,
        /// A file that holds them.
        pub headers_file: Option<PathBuf>,
        /// The certificate authorities to trust instead of the system's.
        pub ca: Option<PathBuf>,
        /// The timeout of one attempt.
        #[serde(with = "humantime_serde")]
        pub timeout: Duration,
        /// How long a call is retried.
        #[serde(with = "humantime_serde")]
        pub give_up: Duration,
        /// The maximum number of concurrent attempts per node.
        pub running_max: usize,
    }

    /// `[commands]`: queues and batches.
    #[serde(deny_unknown_fields)]
    pub struct Commands of internal::Commands {
        /// How long a caller waits for a response.
        #[serde(with = "humantime_serde")]
        pub timeout: Duration,
        /// The response to a command id that was already used with a different command or request.
        pub reuse: Reuse,
        /// The maximum number of queued commands in one partition.
        pub queue_max: usize,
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

    /// `[tasks]`: timers.
    #[serde(deny_unknown_fields)]
    pub struct Tasks of internal::Tasks {
        /// The maximum number of timer commands in flight per node.
        pub running_max: usize,
    }

    /// `[handlers]`: handler processes and their resource limits.
    #[serde(deny_unknown_fields)]
    pub struct Handlers of internal::Handlers {
        /// The CPU time limit of one command.
        #[serde(with = "humantime_serde")]
        pub time_limit: Duration,
        /// The memory limit for documents and code in one handler process.
        pub memory_limit: Size,
        /// How many processes run handlers; by default one per CPU core.
        pub processes: usize,
        /// Whether handlers may run if the operating system cannot sandbox them.
        pub sandbox: Sandbox,
        /// Development mode: 500 responses include the exception, and a rejection that is created
        /// but not thrown fails the command.
        pub dev: bool,
    }

    /// `[limits]`: limits on requests and connections.
    #[serde(deny_unknown_fields)]
    pub struct Limits of internal::Limits {
        /// The largest request body.
        pub body_max: Size,
        /// The largest event: request, response and state of one command together.
        pub document_max: Size,
        /// The maximum total size of bulk responses buffered in temporary files.
        pub bulk_spill_max: Size,
        /// How many commands of a bulk request are in flight while other clients send single
        /// commands.
        pub bulk_window: usize,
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
    #[serde(deny_unknown_fields)]
    pub struct Feed of internal::Feed {
        /// The maximum number of concurrent feed requests.
        pub followers_max: usize,
        /// The size of the cache of recent events.
        pub memory_max: Size,
        /// The interval at which the database is polled for events that other nodes committed.
        #[serde(with = "humantime_serde")]
        pub poll: Duration,
    }

    /// `[cluster]`: this node's part in a cluster.
    #[serde(deny_unknown_fields)]
    pub struct Cluster of internal::Cluster {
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
        /// The cluster's certificate authority. If set, every node needs a certificate signed by
        /// it.
        pub ca: Option<PathBuf>,
        /// The certificate that this node presents to other nodes; by default `tls.certificate`.
        pub certificate: Option<PathBuf>,
        /// The private key of that certificate.
        pub key: Option<PathBuf>,
        /// The interval of heartbeats to the leader. It should be the same on all nodes.
        #[serde(with = "humantime_serde")]
        pub heartbeat: Duration,
        /// How long the owner of a shard may send nothing before this node handles the shard's
        /// commands itself.
        #[serde(with = "humantime_serde")]
        pub forward_timeout: Duration,
    }

    /// `[shutdown]`
    #[serde(deny_unknown_fields)]
    pub struct Shutdown of internal::Shutdown {
        /// How long a node keeps serving after SIGTERM, while its readiness check fails.
        #[serde(with = "humantime_serde")]
        pub delay: Duration,
        /// How long a node may then take to drain the commands that it has accepted.
        #[serde(with = "humantime_serde")]
        pub grace: Duration,
    }

    /// `[log]`
    #[serde(deny_unknown_fields)]
    pub struct Log of internal::Log {
        /// Human-readable lines, or JSON.
        pub format: logging::Format,
        /// A level, or directives such as `info,quokka::store=debug`.
        pub level: String,
    }

    /// `[traces]`: OpenTelemetry tracing.
    #[serde(deny_unknown_fields)]
    pub struct Traces of internal::Traces {
        /// The collector's URL. If unset, tracing is off.
        pub url: Option<StorageUrl>,
        /// Headers for the collector, as `name=value,name=value`. Read from `headers_file` if that
        /// is set.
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
}

fn no_url() -> StorageUrl {
    StorageUrl::new("")
}

/// Implements [`Mirror`] for a map of named sections. A new section starts as `$new`.
macro_rules! named_sections {
    ($($name:ident: $new:expr;)+) => {
        $(impl Mirror<BTreeMap<String, internal::$name>> for BTreeMap<String, $name> {
            fn read(internal: BTreeMap<String, internal::$name>) -> Self {
                internal.into_iter().map(|(name, section)| (name, section.into())).collect_tree()
            }

            fn write(self, internal: &mut BTreeMap<String, internal::$name>) {
                internal.retain(|name, _| self.contains_key(name));
                for (name, section) in self {
                    section.write(internal.entry(name).or_insert_with(|| $new));
                }
            }
        })+
    };
}

named_sections! {
    Call: internal::Call::default();
    Sink: internal::Sink {
        kind: SinkKind::Redis,
        url: no_url(),
        url_file: None,
        prefix: None,
    };
}

/// Implements `Default` with the defaults of the internal struct.
macro_rules! defaults {
    ($($name:ident of $internal:ty),+) => {
        $(impl Default for $name {
            fn default() -> $name {
                <$internal>::default().into()
            }
        })+
    };
}

defaults! {
    Config of internal::Settings,
    Console of internal::Console,
    Tls of internal::Tls,
    Call of internal::Call,
    Traces of internal::Traces
}
