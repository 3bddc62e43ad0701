//! The released types and functions of access, TLS, metrics and calls.

use hyper::header::HeaderMap;
use jiff::civil::Date;
use metrics_exporter_prometheus::{BuildError, PrometheusHandle};
use quokka::access::bound::{Bound, Template};
use quokka::access::caller::{Access, Caller, Reach};
use quokka::access::callers::{Callers, Credentials, Unrecognised};
use quokka::access::jwt::JwtCallers;
use quokka::access::jwt::keys::{Change, Key, Keys};
use quokka::access::role::{Grant, Roles};
use quokka::access::rule::{Area, Right, Rule};
use quokka::access::settings::{Auth, Certificate, Jwt, Role, Token};
use quokka::access::token::Hash;
use quokka::calls::{Body, Call, Destination, Failure, Options, Reply};
use quokka::core::{CommandName, EntityId, EntityType, Json};
use quokka::logging::{Format, LoggingError};
use quokka::metrics::node::Figure;
use quokka::metrics::{
    Answered, ArchiveMetrics, BatchMetrics, ClusterMetrics, CommandCounters, CommandOutcome,
    Conflict, Fallback, FeedMetrics, ForwardMetrics, ReplicaMetrics, RequestMetrics, TailMetrics,
    TaskFigures, TaskOutcome, ViewMetrics,
};
use quokka::program::Program;
use quokka::tls::issue::{Holder, Issued};
use quokka::tls::{
    Acceptor, Address, Certificates, Connector, FileError, Files, Pair, Shown, Stream,
};
use quokka::{access, calls, logging, metrics, tls};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use url::Url;

structs! {
    Credentials { authorization: Option<&[u8]>, certificate: &[String] }
    Grant { rule: Arc<Rule>, entity: Option<Bound> }
    Auth { allow_open: bool, tokens: BTreeMap<String, Token>, certificates: BTreeMap<String,
        Certificate>, jwt: Option<Jwt>, roles: BTreeMap<String, Role> }
    Token { sha256: String, roles: Vec<String>, claims: BTreeMap<String, String> }
    Certificate { roles: Vec<String>, claims: BTreeMap<String, String> }
    Jwt { issuer: String, audience: String, keys: String, roles: Vec<String>, roles_claim:
        Option<String>, claims: Vec<String> }
    Role { rules: Vec<String>, entity: Option<String> }
    Shown { names: Option<Arc<[String]>>, is_node: bool }
    Pair { certificate: PathBuf, key: PathBuf }
    Files { server: Option<Pair>, clients: Option<PathBuf>, node: Option<Pair>, nodes:
        Option<PathBuf> }
    Issued { certificate: PathBuf, key: PathBuf, until: Date }
    FileError { file: String, reason: String }
    ArchiveMetrics { events: _, bytes: _, failures: _, hits: _, misses: _, oldest: _ }
    FeedMetrics { followers: _, events: _ }
    TailMetrics { faults: _, memory: _ }
    ReplicaMetrics { in_use: _, lag: _, pages: Answered, reads: Answered }
    TaskFigures { overdue: Duration, stuck: u64, are_calls_held: bool }
    Options { url: Option<Url>, keys: Option<calls::Keys>, headers: HeaderMap, ca: Option<PathBuf>,
        timeout: Duration, give_up: Duration, running_max: usize }
    Call { id: &str, version: u64, path: Option<&str>, url: Option<&str>, body: &str }
    Reply { status: u16, retry_after: Option<Duration>, body: Body }
    logging::Options { format: Format, level: String }
    Program { version: String, commit: String, schema: u32 }
}

enums! {
    Bound { Exactly(_), Prefix(_) }
    Access { Nobody, Open(_), Of(_) }
    Reach { Nothing, Everything, Only(_) }
    Unrecognised { Unknown, NotYet }
    Change { None, Withdrawn }
    Right { Command { entity_type, name }, SomeCommand(_), Read(_), History(_), Feed(_), Erase(_),
        View(_), Admin(_), Metrics }
    Area { Views, Archive, Handlers, Cluster, Tasks }
    Holder { Node(_), Client }
    Stream { Plain(_), Tls(_) }
    Fallback { Unreachable, HandedBack }
    Conflict { Position, Key, Interrupted, Unknown }
    CommandOutcome { Accepted, Rejected, Replayed, Refused, HandlerFailed, Unavailable, Unknown }
    TaskOutcome { Done, Rejected, Dropped, Failed, Stuck }
    Failure { Refused(_), Unanswered(_) }
    Body { Whole(_), Cut(_), Broken }
    Format { Human, Json }
    LoggingError { Level(_), Started(_) }
}

functions! {
    Template::parse(&str) -> Result<Template, String>;
    Template::fill(&Template, &BTreeMap<String, String>) -> Option<Bound>;
    Bound::start(&Bound) -> &str;
    Bound::holds(&Bound, &str) -> bool;
    Caller::new(&BTreeMap<String, String>, &[String], Vec<Grant>) -> Option<Caller>;
    Caller::until(Caller, SystemTime, CancellationToken) -> Caller;
    Caller::is_same(&Caller, &Caller) -> bool;
    Caller::end(&Caller) -> ();
    Access::open() -> Access;
    Access::caller(&Access) -> Option<&Json>;
    Access::name(&Access) -> Option<&str>;
    Access::reach(&Access, Right<'_>) -> Reach<'_>;
    Access::knows_type(&Access, &str) -> bool;
    Access::allows(&Access, Right<'_>) -> bool;
    Access::allows_on(&Access, Right<'_>, &str) -> bool;
    Access::has_ended(&Access) -> bool;
    Access::ended(&Access).await -> ();
    Callers::new(&Auth) -> Result<Callers, (String, String)>;
    Callers::replace(&Callers, &Auth) -> Result<(), (String, String)>;
    Callers::recognise(&Callers, Credentials<'_>) -> Result<Access, Unrecognised>;
    Callers::by_jwt(&Callers) -> Option<Arc<JwtCallers>>;
    Keys::new(&str) -> Result<Keys, String>;
    Keys::are_known(&Keys) -> bool;
    Keys::find(&Keys, Option<&str>) -> Option<Arc<Key>>;
    Keys::take_over(&Keys, &Keys) -> ();
    Keys::read(&Keys).await -> Result<Change, String>;
    Keys::pause(&Keys).await -> ();
    Roles::new(&BTreeMap<String, Role>) -> Result<Roles, (String, String)>;
    Roles::is_own(&Roles, &str) -> bool;
    Roles::grants(&Roles, &[String], &BTreeMap<String, String>) -> Vec<Grant>;
    Roles::check(&Roles, &[String]) -> Result<(), String>;
    Rule::parse(&str) -> Result<Rule, String>;
    Rule::is_of_entities(&Rule) -> bool;
    Rule::names(&Rule) -> (&'static str, Option<&str>, Option<&str>);
    Rule::column(&Rule) -> Option<&str>;
    Rule::knows_type(&Rule, &str) -> bool;
    Rule::allows(&Rule, Right<'_>) -> bool;
    Auth::is_open(&Auth) -> bool;
    access::token::make() -> String;
    access::token::hash(&[u8]) -> Hash;
    access::token::write_hash(&Hash) -> String;
    access::token::section(&str, &Hash, &[String]) -> std::io::Result<String>;
    access::token::read_hash(&str) -> Option<Hash>;
    Acceptor::accept(&Acceptor, TcpStream).await -> std::io::Result<(Stream, Shown)>;
    Certificates::load(Files) -> Result<Certificates, FileError>;
    Certificates::acceptor(&Certificates) -> Option<&Acceptor>;
    Certificates::connector(&Certificates) -> &Connector;
    Certificates::reload(&Certificates) -> ();
    Certificates::follow(Arc<Certificates>).await -> ();
    tls::objection(&(dyn std::error::Error + 'static)) -> Option<String>;
    Address::of(&Url) -> Option<Address>;
    Connector::plain() -> Connector;
    Connector::to_server(&str, Option<&Path>) -> Result<Connector, FileError>;
    Connector::to_servers(Option<&Path>) -> Result<Connector, FileError>;
    Connector::is_mutual(&Connector) -> bool;
    Connector::connect(&Connector, &Address).await -> std::io::Result<Stream>;
    tls::issue::authority(&Path) -> Result<Issued, FileError>;
    tls::issue::certificate(&Path, &str, &Holder) -> Result<Issued, FileError>;
    tls::install_provider() -> ();
    Stream::socket(&mut Stream) -> &mut TcpStream;
    metrics::install() -> Result<PrometheusHandle, BuildError>;
    metrics::render(&PrometheusHandle) -> String;
    metrics::upkeep(PrometheusHandle).await -> ();
    metrics::log_went_back() -> _;
    metrics::queue_depth() -> _;
    metrics::oldest_append() -> _;
    metrics::connections() -> _;
    ForwardMetrics::new() -> ForwardMetrics;
    ForwardMetrics::forwarded(&ForwardMetrics) -> ();
    ForwardMetrics::fell_back(&ForwardMetrics, Fallback) -> ();
    ClusterMetrics::new() -> ClusterMetrics;
    ClusterMetrics::follow(&ClusterMetrics, u64, usize) -> ();
    ClusterMetrics::lead(&ClusterMetrics, bool) -> ();
    ClusterMetrics::age(&ClusterMetrics, Duration) -> ();
    ViewMetrics::new(&EntityType) -> ViewMetrics;
    ViewMetrics::set(&ViewMetrics, u64, Duration, u64) -> ();
    ArchiveMetrics::new() -> ArchiveMetrics;
    BatchMetrics::new() -> BatchMetrics;
    BatchMetrics::conflict(&BatchMetrics, Conflict) -> ();
    FeedMetrics::new() -> FeedMetrics;
    TailMetrics::new() -> TailMetrics;
    metrics::count_call(&str, Option<u16>) -> ();
    metrics::expect_calls(&str) -> ();
    CommandCounters::count(&CommandCounters, &CommandName, CommandOutcome, Duration) -> ();
    CommandCounters::name_if_slow(&CommandCounters, &EntityId, &CommandName, Duration) -> ();
    metrics::node::build(String, String, u32) -> ();
    metrics::node::measure_process() -> ();
    Figure::set(&Figure, f64) -> ();
    ReplicaMetrics::new() -> ReplicaMetrics;
    RequestMetrics::new(&[&'static str]) -> RequestMetrics;
    RequestMetrics::count(&RequestMetrics, &'static str, u16, Duration) -> ();
    metrics::count_failed_task_command() -> ();
    TaskFigures::show(TaskFigures) -> ();
    TaskOutcome::count(TaskOutcome) -> ();
    Destination::new(Options) -> Destination;
    Destination::options(&Destination) -> &Options;
    Destination::url_of(&Destination, &Call<'_>) -> Result<Url, &'static str>;
    Destination::send(&Destination, &Call<'_>).await -> Result<Reply, Failure>;
    calls::Keys::parse(&str) -> Option<calls::Keys>;
    logging::init(&logging::Options) -> Result<(), LoggingError>;
    logging::end() -> ();
    Program::this() -> Program;
}
