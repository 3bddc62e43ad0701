//! The released types and functions of settings, the server and the command line.

use metrics_exporter_prometheus::PrometheusHandle;
use quokka::access::Callers;
use quokka::access::settings::Auth;
use quokka::api::Declared;
use quokka::archive::Archiver;
use quokka::bench::{BenchError, Disagreement, Options, Outcome, Report};
use quokka::cli::{
    ArchiveAction, ArchiveArgs, BenchArgs, CertArgs, CertHolder, CheckArgs, Cli, ClientArgs,
    ClusterArgs, Command, Database, DevArgs, ExportArgs, Folders, ImportArgs, Language, NamedTask,
    NewArgs, ReplayArgs, SendArgs, Settings, TaskFilter, TasksAction, TasksArgs, TestArgs,
    TokenAction, TokenArgs, Trust, TypesArgs, VerifyArgs, ViewAction, ViewArgs,
};
use quokka::config::{
    Admin, Archive, Call, Cluster, Commands, Config, ConfigError, Console, Election, Entities,
    Feed, Handlers, Http, Limits, Log, Node, Overrides, Problem, Reuse, Sandbox, Secret, Shutdown,
    Sink, SinkKind, Size, Storage, StorageUrl, Tasks, Tls, Topology, Traces, Views,
};
use quokka::core::LogIdentity;
use quokka::erasure::Eraser;
use quokka::handler::native::Entity;
use quokka::http::{App, HandlerError, Health, Reload, ReloadError};
use quokka::logging::Format;
use quokka::partition::Partitions;
use quokka::rules::Reshaper;
use quokka::server::{Builder, Reread, ServeError};
use quokka::store::Store;
use quokka::tls::Acceptor;
use quokka::view::View;
use quokka::{
    bench, cluster, config, develop, feed, http, log, send, server, store, tasks, transfer, view,
};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;

structs! {
    Config { listen: String, admin: Admin, auth: Auth, sinks: BTreeMap<String, Sink>, calls:
        BTreeMap<String, Call>, http: Http, console: Console, tls: Tls, storage: Storage, entities:
        Entities, views: Views, archive: Archive, commands: Commands, tasks: Tasks, handlers:
        Handlers, limits: Limits, feed: Feed, cluster: Cluster, shutdown: Shutdown, log: Log,
        traces: Traces }
    Admin { listen: Option<String> }
    Http { origins: Vec<String>, hosts: Vec<String> }
    Console { enabled: bool }
    Tls { certificate: Option<PathBuf>, key: Option<PathBuf>, client_ca: Option<PathBuf> }
    Storage { url: StorageUrl, url_file: Option<PathBuf>, replica_url: Option<StorageUrl>,
        replica_url_file: Option<PathBuf>, replica_lag_max: Duration, shards: u16, pool: usize,
        statement_timeout: Duration, retry_for: Duration }
    Entities { path: Option<PathBuf> }
    Views { path: Option<PathBuf>, poll: Duration }
    Archive { url: Option<String>, after: Duration, every: Duration }
    Sink { kind: SinkKind, url: StorageUrl, url_file: Option<PathBuf>, prefix: Option<String> }
    Commands { timeout: Duration, reuse: Reuse, queue_max: usize, batch_rows_max: usize,
        batch_bytes_max: Size, bundle_max: usize, bundle_timeout: Duration, cache_max: Size }
    Handlers { time_limit: Duration, memory_limit: Size, processes: usize, sandbox: Sandbox, dev:
        bool }
    Limits { body_max: Size, document_max: Size, bulk_spill_max: Size, bulk_window: usize,
        unread_max: Size, caller_rate: Option<NonZeroU32>, connections_max: usize, header_timeout:
        Duration, header_bytes_max: Size, body_timeout: Duration, idle_timeout: Duration }
    Feed { followers_max: usize, memory_max: Size, poll: Duration }
    Cluster { node: String, advertise: Option<String>, topology: Topology, election: Election, etcd:
        Vec<String>, etcd_user: Option<String>, etcd_password: Option<Secret>, etcd_password_file:
        Option<PathBuf>, nodes: Vec<Node>, ca: Option<PathBuf>, certificate: Option<PathBuf>, key:
        Option<PathBuf>, heartbeat: Duration, forward_timeout: Duration }
    Node { id: String, url: String }
    Shutdown { delay: Duration, grace: Duration }
    Log { format: Format, level: String }
    Traces { url: Option<StorageUrl>, headers: Option<Secret>, headers_file: Option<PathBuf>,
        service: Option<String>, ratio: f64, ids: bool, queue_max: usize }
    Call { url: Option<StorageUrl>, any: bool, secret: Option<Secret>, secret_file: Option<PathBuf>,
        headers: Option<Secret>, headers_file: Option<PathBuf>, ca: Option<PathBuf>, timeout:
        Duration, give_up: Duration, running_max: usize }
    Tasks { running_max: usize }
    Overrides { listen: Option<String>, storage: Option<String>, entities: Option<PathBuf>, views:
        Option<PathBuf> }
    Problem { key: String, source: String, message: String }
    App { callers: Arc<Callers>, partitions: Partitions, cluster: cluster::Cluster, options:
        http::Options, feed: feed::Feed, views: view::Views, archive: Arc<log::archive::Archive>,
        archiver: Option<Arc<Archiver>>, eraser: Arc<Eraser>, reshaper: Reshaper, tasks:
        tasks::Tasks, health: Health, reload: Option<Reload>, metrics: PrometheusHandle, identity:
        LogIdentity, operators: Option<TcpListener> }
    http::Options { node: String, origins: Vec<String>, hosts: Vec<String>, has_console: bool,
        tells_causes: bool, body_max: usize, bulk_line_max: usize, bulk_spill_max: u64, bulk_window:
        usize, bundle_max: usize, unread_max: usize, header_timeout: Duration, header_bytes_max:
        usize, body_timeout: Duration, caller_rate: Option<NonZeroU32>, connections_max: usize,
        files_reserved: u64, idle_timeout: Duration, grace: Duration, tls: Option<Acceptor> }
    HandlerError { file: Option<String>, line: Option<u32>, message: String }
    Cli { command: Command }
    Trust { token: Option<String>, ca: Option<PathBuf> }
    ArchiveArgs { action: ArchiveAction, url: String, trust: Trust, json: bool }
    TokenArgs { action: TokenAction }
    ViewArgs { action: ViewAction, url: String, trust: Trust, json: bool }
    ClusterArgs { url: String, trust: Trust, json: bool }
    CheckArgs { settings: Settings, documents: bool, url: Option<String>, trust: Trust }
    Settings { config: Option<PathBuf>, listen: Option<String>, storage: Option<String>, entities:
        Option<PathBuf>, views: Option<PathBuf> }
    BenchArgs { url: String, trust: Trust, entities: usize, connections: usize, duration: Duration,
        entity_type: String, command: String, request: String, bulk: bool, bundle: bool, view:
        Option<String>, json: bool }
    CertArgs { holder: CertHolder, folder: PathBuf }
    Folders { config: Option<PathBuf>, entities: Option<PathBuf>, views: Option<PathBuf> }
    NewArgs { name: PathBuf, template: String }
    DevArgs { folders: Folders, listen: Option<String>, fresh: bool, timeout: Duration }
    TestArgs { filters: Vec<String>, folders: Folders, watch: bool, junit: Option<PathBuf>, timeout:
        Duration, seed: bool, program: Vec<OsString> }
    TypesArgs { folders: Folders, check: bool }
    ClientArgs { language: Language, to: PathBuf, types: TypesArgs }
    ReplayArgs { types: Vec<String>, folders: Folders, storage: Option<String>, last: Option<u64>,
        show: u64 }
    SendArgs { file: PathBuf, command: Option<String>, id_from: Option<String>, command_id_from:
        Option<String>, batch: Option<String>, skip: Vec<String>, encoding: Option<String>,
        deadline: Duration, url: String, trust: Trust }
    TasksArgs { action: TasksAction, url: String, trust: Trust, json: bool }
    TaskFilter { state: Option<String>, entity_type: Option<String>, entity: Option<String>, before:
        Option<String>, limit: NonZeroUsize }
    NamedTask { entity: String, name: String }
    Database { config: Option<PathBuf>, storage: Option<String> }
    ExportArgs { what: Vec<String>, to: Option<PathBuf>, database: Database }
    ImportArgs { file: PathBuf, database: Database }
    VerifyArgs { config: Option<PathBuf>, storage: Option<String>, save: Option<PathBuf>, against:
        Option<PathBuf>, sample: Option<f64>, mend: bool, yes: bool }
    Options { url: String, token: Option<String>, ca: Option<PathBuf>, entities: usize, connections:
        usize, duration: Duration, entity_type: String, command: String, request: String, bulk:
        bool, bundle: bool, view: Option<String> }
    Outcome { report: Report, errors: Vec<(String, u64)>, checked: usize, disagreements:
        Vec<Disagreement> }
    Report { tps: f64, p50_ms: f64, p99_ms: f64, committed: u64, errors: u64, seconds: f64,
        connections: usize, entities: usize, view_lag_p50_ms: Option<f64>, view_lag_p99_ms:
        Option<f64> }
    Disagreement { entity: String, answered: u64, unresolved: u64, found: Result<u64, String> }
}

enums! {
    SinkKind { Redis, Elasticsearch }
    Reuse { Replay, Refuse }
    Sandbox { Required, Optional }
    Topology { Single, Static, Elected }
    Election { Database, Etcd }
    ServeError { Storage(_), Replica(_), ReplicaUrl(_), Tables(_), Handlers(_), Rules(_),
        NotUpgraded, Entity(_), View(_), EntityTwice(_), Sink { name, reason }, Call(_), Callers {
        key, reason }, Archive(_), Certificates(_), Listen { address, source }, Open { address },
        System(_), Cluster(_), Metrics(_) }
    ReloadError { Invalid(_), Unavailable(_) }
    Command { Serve(_), New(_), Dev(_), Test(_), Types(_), Client(_), Replay(_), Check(_), Explain {
        code }, Reshape(_), Config(_), Bench(_), Send(_), Cluster(_), Archive(_), Verify(_),
        Export(_), Import(_), Token(_), View(_), Tasks(_), Cert(_) }
    ArchiveAction { Run, Verify, List { files }, Restore }
    TokenAction { New { name, roles } }
    ViewAction { List, Rebuild { name }, Retry { name, entity }, Skip { name, entity } }
    CertHolder { Ca, Node { name, hosts }, Client { name } }
    Language { Typescript, Python, Go, Rust }
    TasksAction { List(_), Run(_), Cancel(_), Release }
    BenchError { Argument(_), Unreachable { url, reason }, Start(_) }
}

functions! {
    SinkKind::schemes(SinkKind) -> &'static [&'static str];
    Config::to_toml(&Config) -> Result<String, toml::ser::Error>;
    config::load(Option<&Path>, &Overrides) -> Result<Config, ConfigError>;
    Secret::expose(&Secret) -> &str;
    Size::kibibytes(u64) -> Size;
    Size::mebibytes(u64) -> Size;
    Size::gibibytes(u64) -> Size;
    Size::megabytes(u64) -> Size;
    Size::bytes(Size) -> u64;
    Size::as_usize(Size) -> usize;
    StorageUrl::expose(&StorageUrl) -> &str;
    server::check(Config).await -> Result<String, ServeError>;
    server::declared(&Config, &Declared).await -> Result<Declared, ServeError>;
    server::check_documents(&Config).await -> Result<(String, u64), ServeError>;
    server::serve(Config).await -> Result<(), ServeError>;
    server::serve_again(Config, Option<Reread>).await -> Result<(), ServeError>;
    Builder::entity(Builder, Entity) -> Builder;
    Builder::view(Builder, View) -> Builder;
    Builder::reread(Builder, Reread) -> Builder;
    Builder::serve(Builder, Config).await -> Result<(), ServeError>;
    server::store_options(&Config) -> Result<store::Options, ServeError>;
    Health::new(Arc<dyn Store>) -> Health;
    Health::drain(&Health) -> ();
    Health::is_draining(&Health) -> bool;
    Health::measure(&Health).await -> ();
    Health::is_storage_ready(&Health).await -> bool;
    Settings::overrides(&Settings) -> Overrides;
    BenchArgs::options(&BenchArgs) -> Options;
    bench::run(&Options) -> Result<Outcome, BenchError>;
    Outcome::failure(&Outcome) -> Option<String>;
    develop::dev(&DevArgs).await -> anyhow::Result<()>;
    develop::types(&TypesArgs).await -> anyhow::Result<()>;
    develop::client(&ClientArgs).await -> anyhow::Result<()>;
    develop::new(&NewArgs).await -> anyhow::Result<()>;
    develop::find(&Folders, Overrides) -> anyhow::Result<Config>;
    develop::passed_over(&Config) -> Option<&'static str>;
    develop::replay(&ReplayArgs).await -> anyhow::Result<()>;
    send::send(&SendArgs).await -> anyhow::Result<()>;
    transfer::export(&ExportArgs).await -> anyhow::Result<()>;
    transfer::import(&ImportArgs).await -> anyhow::Result<()>;
}
