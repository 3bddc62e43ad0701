//! The allowed values of each setting, as described in error messages and `config/quokka.toml`.

use super::PROCESSES_MAX;
use crate::config::{Node, Sink, Size, hooks};
use figment::value::{Dict, Value};
use humantime_serde::re::humantime::format_duration;
use quokka_core::NodeId;
use quokka_core::tasks::{METHODS, is_header_name};
use quokka_engine::cluster::peer::is_node_url;
use quokka_platform::access::settings::{Certificate, Jwt, Role, Token};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// Which values a key may have.
#[derive(Clone, Copy)]
pub(in crate::config) enum Rule {
    /// An integer in an inclusive range.
    Count(u64, u64),
    /// A number from 0 to 1.
    Ratio,
    /// A duration in an inclusive range.
    Time(Duration, Duration),
    /// A size in an inclusive range.
    Bytes(Size, Size),
    /// A boolean.
    Switch,
    /// One of these words.
    Word(&'static [&'static str]),
    /// A string that passes the check, and a description of the allowed values.
    Text(fn(&str) -> bool, &'static str),
    /// A list of such strings.
    Texts(fn(&str) -> bool, &'static str),
    /// Named sections, and their description. [`SECTION_RULES`] has the keys of each.
    Named(&'static str),
    /// Sections that pass the check, and their description.
    Sections(fn(&Value) -> bool, &'static str),
}

use Rule::{Bytes, Count, Named, Ratio, Sections, Switch, Text, Texts, Time, Word};

pub(super) const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

const fn s(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Every key and its rule, in the order of `config/quokka.toml`.
pub(in crate::config) const RULES: &[(&str, Rule)] = &[
    ("listen", Text(is_address, "address:port, such as 127.0.0.1:9865 or 0.0.0.0:80")),
    (
        "sinks",
        Sections(
            are_sinks,
            "sections such as [sinks.cache], each with kind = \"redis\" or \"elasticsearch\", and url or url_file",
        ),
    ),
    (
        "calls",
        Named(
            "sections such as [calls.mail], named by a-z, 0-9 and _, each with url or any = true",
        ),
    ),
    (
        "hooks",
        Named("sections such as [hooks.stripe], named by a-z, 0-9 and _, each with verify and run"),
    ),
    (
        "deliveries",
        Named("sections such as [deliveries.crm], named by a-z, 0-9 and _, each with types and to"),
    ),
    ("http.origins", Texts(is_origin, "a list such as [\"https://app.example.com\"], or [\"*\"]")),
    ("http.hosts", Texts(is_host, "a list such as [\"api.example.com\"], or [\"*\"]")),
    ("console.enabled", Switch),
    ("admin.listen", Text(is_address, "address:port, such as 127.0.0.1:9866")),
    ("auth.allow_open", Switch),
    (
        "auth.tokens",
        Sections(
            parses_as::<BTreeMap<String, Token>>,
            "sections such as [auth.tokens.shop], each with sha256 and roles, and claims if a role \
             needs them",
        ),
    ),
    (
        "auth.certificates",
        Sections(
            parses_as::<BTreeMap<String, Certificate>>,
            "sections such as [auth.certificates.\"shop.internal\"], each with roles, and claims \
             if a role needs them",
        ),
    ),
    (
        "auth.jwt",
        Sections(
            parses_as::<Jwt>,
            "issuer, audience and keys, and optionally roles, roles_claim and claims",
        ),
    ),
    (
        "auth.roles",
        Sections(
            parses_as::<BTreeMap<String, Role>>,
            "sections such as [auth.roles.customer], each with rules = [\"command:account.*\", \
             \"read:account\"], and optionally entity = \"{sub}\" to limit them to some entities",
        ),
    ),
    ("tls.certificate", Text(is_given, "the path of a readable file")),
    ("tls.key", Text(is_given, "the path of a readable file")),
    ("tls.client_ca", Text(is_given, "the path of a readable file")),
    (
        "storage.url",
        Text(is_storage_url, "mysql://user:password@host:port/database or sqlite:PATH"),
    ),
    ("storage.url_file", Text(is_given, "the path of a readable file")),
    ("storage.replica_url", Text(is_replica_url, REPLICA_URL)),
    ("storage.replica_url_file", Text(is_given, "the path of a readable file")),
    ("storage.replica_lag_max", Time(s(2), s(3600))),
    ("storage.shards", Count(1, quokka_core::ShardCount::MAX as u64)),
    ("storage.pool", Count(1, 1000)),
    ("storage.statement_timeout", Time(ms(100), s(600))),
    ("storage.retry_for", Time(s(0), s(600))),
    ("storage.allow_weak_durability", Switch),
    ("entities.path", Text(is_given, "the path of a directory")),
    ("entities.allow_retention", Texts(is_retention, "a list such as [\"cart:90days\"]")),
    ("entities.allow_expiry", Texts(is_code, "a list such as [\"cart:5f0c2a9d41e7b386\"]")),
    ("views.path", Text(is_given, "the path of a directory")),
    ("views.poll", Time(ms(10), s(60))),
    ("views.scan_timeout", Time(ms(1), s(3600))),
    ("views.scan_max", Count(1, 1_000_000_000)),
    ("views.queries_max", Count(2, 1000)),
    ("archive.url", Text(is_archive_url, "file:///directory or s3://bucket/prefix")),
    ("archive.after", Time(s(0), s(100 * 31_557_600))),
    ("archive.every", Time(ms(100), s(86_400))),
    ("archive.compact", Switch),
    ("archive.filters_max", Bytes(Size::kibibytes(0), Size::gibibytes(1024))),
    ("archive.keep_dropped", Time(s(0), s(100 * 31_557_600))),
    ("archive.allow_old_versions", Switch),
    ("commands.timeout", Time(ms(10), s(600))),
    ("commands.reuse", Word(&["replay", "refuse"])),
    ("commands.queue_max", Count(1, 1_000_000)),
    ("commands.queue_bytes_max", Bytes(Size::mebibytes(1), Size::gibibytes(1024))),
    ("commands.batch_rows_max", Count(1, 10_000)),
    ("commands.batch_bytes_max", Bytes(Size::kibibytes(64), Size::mebibytes(8))),
    ("commands.bundle_max", Count(1, 10_000)),
    ("commands.bundle_timeout", Time(ms(10), s(600))),
    ("commands.cache_max", Bytes(Size::kibibytes(0), Size::gibibytes(1024))),
    ("background.added_latency", Time(ms(1), s(60))),
    ("tasks.running_max", Count(1, 10_000)),
    ("handlers.time_limit", Time(ms(1), s(60))),
    ("handlers.memory_limit", Bytes(Size::megabytes(4), Size::gibibytes(4))),
    ("handlers.processes", Count(1, PROCESSES_MAX as u64)),
    ("handlers.sandbox", Word(&["required", "optional"])),
    ("handlers.dev", Switch),
    ("handlers.deploy", Switch),
    ("limits.body_max", Bytes(Size::kibibytes(1), Size::mebibytes(4))),
    ("limits.document_max", Bytes(Size::kibibytes(1), Size::mebibytes(4))),
    ("limits.bulk_spill_max", Bytes(Size::kibibytes(0), Size::gibibytes(1024))),
    ("limits.csv_spill_max", Bytes(Size::kibibytes(0), Size::gibibytes(1024))),
    ("limits.unread_max", Bytes(Size::mebibytes(16), Size::gibibytes(1024))),
    ("limits.caller_rate", Count(1, 1_000_000)),
    ("limits.connections_max", Count(1, 1_000_000)),
    ("limits.header_timeout", Time(ms(100), s(600))),
    ("limits.header_bytes_max", Bytes(Size::kibibytes(8), Size::kibibytes(256))),
    ("limits.body_timeout", Time(ms(100), s(3600))),
    ("limits.idle_timeout", Time(ms(100), s(86_400))),
    ("feed.followers_max", Count(1, 1_000_000)),
    ("feed.memory_max", Bytes(Size::kibibytes(0), Size::gibibytes(1024))),
    ("feed.poll", Time(ms(10), s(60))),
    ("cluster.node", Text(is_node_name, "1 to 64 letters, digits, '.', '_' and '-'")),
    (
        "cluster.advertise",
        Text(is_node_url, "an http URL such as http://10.0.0.1:9865, or an https URL"),
    ),
    ("cluster.topology", Word(&["single", "static", "elected"])),
    ("cluster.election", Word(&["database", "etcd"])),
    ("cluster.etcd", Texts(is_etcd_url, "a list of http URLs such as [\"http://10.0.0.1:2379\"]")),
    ("cluster.etcd_user", Text(is_given, "a name")),
    ("cluster.etcd_password", Text(is_given, "a string")),
    ("cluster.etcd_password_file", Text(is_given, "the path of a readable file")),
    (
        "cluster.nodes",
        Sections(
            are_nodes,
            "a list such as [{ id = \"node-1\", url = \"http://10.0.0.1:9865\" }], each id and each URL once",
        ),
    ),
    ("cluster.ca", Text(is_given, "the path of a readable file")),
    ("cluster.certificate", Text(is_given, "the path of a readable file")),
    ("cluster.key", Text(is_given, "the path of a readable file")),
    ("cluster.heartbeat", Time(ms(50), s(10))),
    ("cluster.forward_timeout", Time(ms(50), s(10))),
    ("shutdown.delay", Time(s(0), s(600))),
    ("shutdown.grace", Time(s(0), s(600))),
    ("log.format", Word(&["human", "json"])),
    (
        "log.level",
        Text(
            is_log_level,
            "error, warn, info, debug, trace, or directives such as info,quokka::store=debug",
        ),
    ),
    ("traces.url", Text(is_http_url, "an http or https URL such as http://collector:4318")),
    ("traces.headers", Text(are_headers, HEADERS)),
    ("traces.headers_file", Text(is_given, "the path of a readable file")),
    ("traces.service", Text(is_given, "a name")),
    ("traces.ratio", Ratio),
    ("traces.ids", Switch),
    ("traces.queue_max", Count(100, 1_000_000)),
];

pub(in crate::config) type Rules = &'static [(&'static str, Rule)];

/// The keys of each `[calls.NAME]`, `[hooks.NAME]` and `[deliveries.NAME]`.
pub(in crate::config) const SECTION_RULES: [(&str, Rules); 3] =
    [("calls", CALL_RULES), ("hooks", HOOK_RULES), ("deliveries", DELIVERY_RULES)];

const DELIVERY_RULES: Rules = &[
    ("types", Texts(is_section_name, "a list of entity types, such as [\"account\"]")),
    ("since", Word(&["beginning", "oldest", "now"])),
    ("to", Text(is_section_name, "the name of a section [calls.NAME]")),
    ("format", Word(&["json", "jsonl", "kafka"])),
    ("batch_max", Count(1, 10_000)),
];

const HOOK_RULES: Rules = &[
    ("verify", Word(&["standard", "stripe", "slack", "paddle", "hmac"])),
    ("header", Text(is_header_name, "the name of a header, such as x-hub-signature-256")),
    ("secret", Text(is_given, "a string that is not empty")),
    ("secret_file", Text(is_given, "the path of a readable file")),
    ("run", Text(is_command, "an entity type and a command, such as stripe_event.receive")),
    ("expose", Texts(is_header_name, "a list of header names, such as [\"x-github-event\"]")),
    ("id_headers", Texts(is_header_name, "a list of header names, such as [\"x-shopify-topic\"]")),
    ("tolerance", Time(s(1), s(86_400))),
];

const CALL_RULES: Rules = &[
    ("url", Text(is_http_url, "an http or https URL such as https://mail.internal/send")),
    ("any", Switch),
    ("share_secret", Switch),
    ("methods", Texts(is_method, "a list of GET, POST, PUT, PATCH and DELETE")),
    ("secret", Text(are_secrets, SECRETS)),
    ("secret_file", Text(is_given, "the path of a readable file")),
    ("headers", Text(are_headers, HEADERS)),
    ("headers_file", Text(is_given, "the path of a readable file")),
    ("ca", Text(is_given, "the path of a readable file")),
    ("timeout", Time(ms(100), s(600))),
    ("give_up", Time(s(1), s(30 * 86_400))),
    ("running_max", Count(1, 1000)),
];

/// Describes the allowed values.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Count(from, to) => write!(f, "a whole number from {from} to {to}"),
            Time(from, to) => {
                write!(f, "\"{}\" to \"{}\"", format_duration(*from), format_duration(*to))
            }
            Bytes(from, to) => write!(f, "\"{from}\" to \"{to}\""),
            Ratio => f.write_str("a number from 0 to 1"),
            Switch => f.write_str("true or false"),
            Word(words) => write!(f, "\"{}\"", words.join("\" or \"")),
            Text(_, words) | Texts(_, words) | Named(words) | Sections(_, words) => {
                f.write_str(words)
            }
        }
    }
}

impl Rule {
    pub(in crate::config) fn allows(&self, value: &Value) -> bool {
        match self {
            Count(from, to) => {
                value.deserialize::<u64>().is_ok_and(|count| (from..=to).contains(&&count))
            }
            Time(from, to) => value
                .deserialize::<humantime_serde::Serde<Duration>>()
                .is_ok_and(|time| (*from..=*to).contains(&time.into_inner())),
            Bytes(from, to) => {
                value.deserialize::<Size>().is_ok_and(|size| (from..=to).contains(&&size))
            }
            Ratio => value.deserialize::<f64>().is_ok_and(|ratio| (0.0..=1.0).contains(&ratio)),
            Switch => value.deserialize::<bool>().is_ok(),
            Word(words) => {
                value.deserialize::<String>().is_ok_and(|word| words.contains(&word.as_str()))
            }
            Text(check, _) => value.deserialize::<String>().is_ok_and(|text| check(&text)),
            Texts(check, _) => value
                .deserialize::<Vec<String>>()
                .is_ok_and(|texts| texts.iter().all(|text| check(text))),
            Named(_) => value
                .deserialize::<BTreeMap<String, Dict>>()
                .is_ok_and(|all| all.keys().all(|name| is_section_name(name))),
            Sections(check, _) => check(value),
        }
    }
}

fn are_sinks(value: &Value) -> bool {
    let sinks = value.deserialize::<BTreeMap<String, Sink>>();
    sinks.is_ok_and(|sinks| sinks.keys().all(|name| is_sink_name(name)))
}

fn are_nodes(value: &Value) -> bool {
    let is_node = |node: &Node| is_node_name(&node.id) && is_node_url(&node.url);
    value.deserialize::<Vec<Node>>().is_ok_and(|nodes| nodes.iter().all(is_node))
}

fn parses_as<T: DeserializeOwned>(value: &Value) -> bool {
    value.deserialize::<T>().is_ok()
}

pub(super) fn is_archive_url(url: &str) -> bool {
    url::Url::parse(url).is_ok_and(|url| match url.scheme() {
        "file" => url.host_str().is_none() && url.path().len() > 1,
        "s3" => url.host_str().is_some_and(|bucket| !bucket.is_empty()),
        _ => false,
    })
}

fn is_http_url(url: &str) -> bool {
    url::Url::parse(url).is_ok_and(|url| matches!(url.scheme(), "http" | "https"))
}

pub(super) const HEADERS: &str =
    "comma-separated name=value pairs, such as \"authorization=Bearer abc\"";

pub(super) fn are_headers(text: &str) -> bool {
    quokka_platform::traces::parse_headers(text).is_some()
}

pub(super) const SECRETS: &str =
    "whsec_ and at least 16 random bytes in Base64, or two such secrets separated by a space";

pub(super) fn are_secrets(text: &str) -> bool {
    quokka_platform::calls::Keys::parse(text).is_some()
}

fn is_retention(text: &str) -> bool {
    text.split_once(':').and_then(|(_, it)| quokka_core::lifetime::parse_period(it)).is_some()
}

fn is_code(text: &str) -> bool {
    text == "*" || text.split_once(':').is_some_and(|(name, it)| is_given(name) && is_given(it))
}

fn is_method(text: &str) -> bool {
    METHODS.contains(&text)
}

fn is_command(text: &str) -> bool {
    hooks::target(text).is_some()
}

fn is_section_name(name: &str) -> bool {
    quokka_core::CommandName::new(name).is_ok()
}

pub(super) fn is_sink_name(name: &str) -> bool {
    name != quokka_views::definition::DATABASE
        && !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_')
}

/// Whether both Redis and Elasticsearch accept the prefix in names.
pub(super) fn is_sink_prefix(prefix: &str) -> bool {
    prefix.len() <= 48
        && prefix.starts_with(|first: char| first.is_ascii_lowercase())
        && prefix.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-'))
}

pub(super) fn is_given(text: &str) -> bool {
    !text.is_empty()
}

pub(super) fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        let is_host = if host.contains(':') {
            text.parse::<std::net::SocketAddr>().is_ok()
        } else {
            !host.is_empty() && !host.contains(['/', ' '])
        };
        is_host && port.parse::<u16>().is_ok()
    })
}

pub(super) const REPLICA_URL: &str =
    "mysql://user:password@host:port/database; SQLite has no replicas";

pub(super) fn is_replica_url(text: &str) -> bool {
    text.starts_with("mysql://")
}

pub(super) fn is_storage_url(text: &str) -> bool {
    match text.split_once(':') {
        Some(("mysql", rest)) => rest.starts_with("//"),
        Some(("sqlite", path)) => !path.is_empty(),
        _ => false,
    }
}

pub(super) fn is_node_name(text: &str) -> bool {
    NodeId::new(text).is_ok()
}

/// Whether the string is an `Origin` as browsers send it, or `*`.
pub(super) fn is_origin(text: &str) -> bool {
    let is_site = |(scheme, host): (&str, &str)| {
        !scheme.is_empty() && !host.is_empty() && !host.contains(['/', '?', '#', '@', '*', ' '])
    };
    text == "*" || text.split_once("://").is_some_and(is_site)
}

/// Whether the string is a host name without a port, or `*`.
pub(super) fn is_host(text: &str) -> bool {
    text == "*" || !text.is_empty() && !text.contains(['/', ':', '*', ' '])
}

/// The etcd client is built without TLS.
pub(super) fn is_etcd_url(text: &str) -> bool {
    is_node_url(text) && url::Url::parse(text).is_ok_and(|url| url.scheme() == "http")
}

pub(super) fn is_log_level(text: &str) -> bool {
    // A bare word that is not a level would be parsed as a module name, which would silence all
    // other modules.
    let is_lone_word = |directive: &str| !directive.contains(['=', '[']);
    let is_level =
        |directive: &str| directive.parse::<tracing_subscriber::filter::LevelFilter>().is_ok();
    let are_known =
        text.split(',').all(|directive| !is_lone_word(directive) || is_level(directive));
    !text.is_empty() && are_known && tracing_subscriber::EnvFilter::try_new(text).is_ok()
}
