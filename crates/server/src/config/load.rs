//! Reads the layers of the configuration, and reports every error with the key, the value, its
//! source and what is allowed.
//!
//! [`RULES`] holds one rule for each key. A key without a rule cannot exist: a test compares the
//! table with [`Config`].

mod calls;
mod certificates;
mod cluster;
pub(super) mod misleading;
mod ranges;
mod traces;

use super::units::has_secret_path;
use super::{Config, StorageUrl};
use calls::{finish_call, finish_hook, keys_of_sections};
use certificates::check_certificates;
use cluster::finish_cluster;
use figment::providers::{Format, Serialized, Toml};
use figment::value::{Dict, Map, Value};
use figment::{Figment, Metadata, Profile, Provider};
use quokka_platform::access::Callers;
use quokka_platform::text_file;
pub(super) use ranges::{RULES, SECTION_RULES};
use ranges::{Rule, is_storage_url};
use std::fmt;
use std::path::{Path, PathBuf};
use traces::finish_traces;

/// The maximum number of handler processes.
pub(super) const PROCESSES_MAX: usize = 256;

/// The prefix of environment variables that hold settings.
const ENVIRONMENT_PREFIX: &str = "QUOKKA_";
/// Variables that the CLI's client commands read. They are not server settings.
const CLIENT_VARIABLES: [&str; 3] = ["QUOKKA_TOKEN", "QUOKKA_CA", "QUOKKA_URL"];
/// The sections whose contents are not listed in the defaults.
const NAMED_SECTIONS: [&str; 8] = [
    "sinks",
    "calls",
    "hooks",
    "deliveries",
    "auth.tokens",
    "auth.certificates",
    "auth.jwt",
    "auth.roles",
];
const DEFAULTS: &str = "the defaults";
const TOGETHER: &str = "all layers together";
const COMMAND_LINE: &str = "the command line";
const PROGRAM: &str = "the program";

/// The settings from the command line, which are the last layer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overrides {
    /// `listen`
    pub listen: Option<String>,
    /// `storage.url`
    pub storage: Option<String>,
    /// `entities.path`
    pub entities: Option<PathBuf>,
    /// `views.path`
    pub views: Option<PathBuf>,
}

/// One configuration error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The full key, such as `storage.pool`. Empty if a whole layer cannot be read.
    pub key: String,
    /// Where the value came from: a file, an environment variable, the command line.
    pub source: String,
    /// What is wrong and what is allowed.
    pub message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.key.is_empty() {
            return write!(f, "{}: {}", self.source, self.message);
        }
        write!(f, "{} (from {}): {}", self.key, self.source, self.message)
    }
}

/// Every error in a configuration; never empty.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid configuration:{}", String::from_iter(.0.iter().map(|it| format!("\n  {it}"))))]
pub struct ConfigError(pub Vec<Problem>);

/// One source of settings.
struct Layer {
    name: String,
    settings: Dict,
}

impl Provider for &Layer {
    fn metadata(&self) -> Metadata {
        Metadata::named(self.name.clone())
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Ok(Profile::Default.collect(self.settings.clone()))
    }
}

/// Reads the file, the process's environment and the command line.
pub fn load(file: Option<&Path>, overrides: &Overrides) -> Result<Config, ConfigError> {
    load_from(file, environment(), overrides)
}

/// Invalid UTF-8 becomes U+FFFD, which no setting may contain.
fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().map(|(name, value)| {
        (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned())
    })
}

/// Like [`load`], but with an explicit environment.
pub fn load_from(
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
    overrides: &Overrides,
) -> Result<Config, ConfigError> {
    let known = known_keys();
    let mut problems = Vec::new();
    let mut layers = Vec::new();
    match file.map(read_file).transpose() {
        Ok(layer) => layers.extend(layer),
        Err(problem) => problems.push(problem),
    }
    let environment: Vec<(String, String)> = environment.into_iter().collect();
    problems.extend(environment.iter().filter_map(|(name, _)| hidden_variable(name)));
    layers.extend(environment_layers(environment, &known));
    layers.push(command_line_layer(overrides));
    for layer in &layers {
        find_unknown(&layer.name, "", &layer.settings, &known, &mut problems);
    }
    let defaults = Figment::from(Serialized::defaults(&known));
    let figment = layers.iter().fold(defaults, |figment, layer| figment.merge(layer));
    // A lookup in the figment copies all settings, so there is only this one.
    let merged = figment.find_value("").map_err(of_all_layers)?;
    let of_sections = keys_of_sections(&merged);
    let of_sections = of_sections.iter().map(|(key, rule)| (key.as_str(), *rule));
    for (key, rule) in RULES.iter().map(|(key, rule)| (*key, Ok(rule))).chain(of_sections) {
        let value = merged.find_ref(key).filter(|value| value.to_empty().is_none());
        let Some(value) = value else { continue };
        let source_of = |key: &str| {
            let metadata = figment.get_metadata(merged.find_ref(key)?.tag());
            metadata.map(|metadata| metadata.name.to_string())
        };
        let (source, before) = (source_of(key).unwrap_or_else(|| DEFAULTS.into()), problems.len());
        let rule = match rule {
            Ok(rule) => rule,
            Err(known) => {
                let keys: Vec<&str> = known.iter().map(|(key, _)| *key).collect();
                let message = format!("unknown key; expected one of {}", keys.join(", "));
                problems.push(Problem { key: key.into(), source, message });
                continue;
            }
        };
        let is_allowed = rule.allows(value);
        if !is_allowed || !matches!(rule, Rule::Time(..) | Rule::Bytes(..) | Rule::Named(_)) {
            misleading::find(key, value, &mut |key, message| {
                let source = source_of(key).unwrap_or_else(|| source.clone());
                problems.push(Problem { key: key.into(), source, message });
            });
        }
        if !is_allowed && problems.len() == before {
            problems.push(Problem {
                key: key.into(),
                source,
                message: format!(
                    "is {}; allowed: {rule}",
                    if is_secret(key) { "not allowed".into() } else { shown(key, value) }
                ),
            });
        }
    }
    if !problems.is_empty() {
        return Err(ConfigError(problems));
    }
    finish(figment.extract().map_err(of_all_layers)?, &layers)
}

/// Returns the configuration if every number, duration and size is within its range. It is for a
/// [`Config`] whose fields a program has assigned.
pub(crate) fn within_ranges(config: Config) -> Result<Config, ConfigError> {
    let settings = Value::serialize(&config).map_err(of_all_layers)?;
    let of_sections = keys_of_sections(&settings);
    let of_sections = of_sections.iter().filter_map(|(key, rule)| Some((key.as_str(), rule.ok()?)));
    let mut problems = Vec::new();
    for (key, rule) in RULES.iter().map(|(key, rule)| (*key, rule)).chain(of_sections) {
        // The other rules cannot be applied here, because secrets are not serialized.
        if !matches!(rule, Rule::Count(..) | Rule::Ratio | Rule::Time(..) | Rule::Bytes(..)) {
            continue;
        }
        let value = settings.find_ref(key).filter(|value| value.to_empty().is_none());
        let Some(value) = value else { continue };
        if !rule.allows(value) {
            let message = format!("is {}; allowed: {rule}", shown(key, value));
            problems.push(Problem { key: key.into(), source: PROGRAM.into(), message });
        }
    }
    if problems.is_empty() { Ok(config) } else { Err(ConfigError(problems)) }
}

fn of_all_layers(error: figment::Error) -> ConfigError {
    let (key, message) = (error.path.join("."), error.kind.to_string());
    ConfigError(vec![Problem { key, source: "all layers".into(), message }])
}

/// The tree of all keys with their defaults, including the keys without one.
pub(super) fn known_keys() -> Dict {
    let defaults = Value::serialize(Config::default()).ok();
    defaults.and_then(Value::into_dict).unwrap_or_default()
}

fn read_file(path: &Path) -> Result<Layer, Problem> {
    let name = path.display().to_string();
    let fail = |message: String| Problem { key: String::new(), source: name.clone(), message };
    let text = text_file::read(path)
        .map_err(|error| fail(format!("the configuration file cannot be read: {error}")))?;
    let settings = Toml::from_str::<Dict>(&text)
        .map_err(|error| fail(error.to_string().trim_end().to_string()))?;
    Ok(Layer { name, settings })
}

/// Detects a byte-order mark before the first name of an .env file, which would hide the variable.
fn hidden_variable(name: &str) -> Option<Problem> {
    let visible = name.trim_start_matches(misleading::is_invisible).trim_start();
    (visible != name && visible.starts_with(ENVIRONMENT_PREFIX)).then(|| Problem {
        key: String::new(),
        source: format!("the environment variable {visible}"),
        message: "has an invisible character before its name, such as a byte-order mark".into(),
    })
}

/// Makes one layer per variable, so that an error can name the variable.
fn environment_layers(
    environment: impl IntoIterator<Item = (String, String)>,
    known: &Dict,
) -> Vec<Layer> {
    let mut layers: Vec<Layer> = environment
        .into_iter()
        .filter_map(|(name, value)| {
            let key = name.strip_prefix(ENVIRONMENT_PREFIX)?;
            if key.is_empty() || is_service_link(&name) || CLIENT_VARIABLES.contains(&name.as_str())
            {
                return None;
            }
            let path: Vec<String> = key.split("__").map(str::to_ascii_lowercase).collect();
            // A named section is written in TOML syntax.
            let in_named = |section: &&str| path.join(".").starts_with(*section);
            let is_toml =
                value.trim().starts_with(['{', '[']) && NAMED_SECTIONS.iter().any(in_named);
            let value = match known_value(known, &path) {
                _ if is_toml => parse_toml_value(&value).unwrap_or_else(|| Value::from(value)),
                Some(Value::Array(..)) => list(&value),
                // A key without a default gets its type from its rule.
                _ if matches!(section_rule(&path), Some(Rule::Texts(..))) => list(&value),
                _ if is_number(&path.join("."))
                    || matches!(section_rule(&path), Some(Rule::Count(..) | Rule::Switch)) =>
                {
                    scalar(value.trim())
                }
                Some(Value::Bool(..)) => scalar(value.trim()),
                _ => Value::from(value),
            };
            let settings = path
                .iter()
                .rev()
                .fold(value, |value, part| Value::from(Dict::from([(part.clone(), value)])))
                .into_dict()?;
            Some(Layer { name: format!("the environment variable {name}"), settings })
        })
        .collect();
    layers.sort_by(|a, b| a.name.cmp(&b.name));
    layers
}

fn is_number(key: &str) -> bool {
    RULES.iter().any(|(known, rule)| *known == key && matches!(rule, Rule::Count(..) | Rule::Ratio))
}

/// The rule of a key such as `calls.mail.timeout`.
fn section_rule(path: &[String]) -> Option<&'static Rule> {
    let [section, _, key] = path else { return None };
    let (_, rules) = SECTION_RULES.iter().find(|(known, _)| known == section)?;
    rules.iter().find(|(known, _)| known == key).map(|(_, rule)| rule)
}

/// Parses a boolean or a number in a variable. Anything else stays a string.
fn scalar(text: &str) -> Value {
    let number = || match text.contains('.') {
        true => text.parse::<f64>().ok().map(Value::from),
        false => {
            text.parse::<usize>().map(Value::from).or(text.parse::<isize>().map(Value::from)).ok()
        }
    };
    text.parse::<bool>().ok().map(Value::from).or_else(number).unwrap_or_else(|| Value::from(text))
}

/// Parses a list in a variable: a TOML array, or comma-separated strings.
fn list(text: &str) -> Value {
    let texts = || {
        text.split(',')
            .map(str::trim)
            .filter(|text| !text.is_empty())
            .map(Value::from)
            .collect::<Vec<Value>>()
            .into()
    };
    match text.trim().starts_with('[') {
        true => parse_toml_value(text).unwrap_or_else(|| Value::from(text)),
        false => texts(),
    }
}

/// Parses a value in TOML syntax.
fn parse_toml_value(text: &str) -> Option<Value> {
    Toml::from_str::<Dict>(&format!("value = {text}")).ok()?.remove("value")
}

/// Kubernetes sets variables for each service, such as `QUOKKA_SERVICE_HOST` and
/// `QUOKKA_PORT_9865_TCP_ADDR` for a service named quokka. They are not settings.
fn is_service_link(name: &str) -> bool {
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.ends_with("_PORT")
        || name
            .split_once("_PORT_")
            .is_some_and(|(_, rest)| rest.starts_with(|first: char| first.is_ascii_digit()))
}

fn known_value<'a>(known: &'a Dict, path: &[String]) -> Option<&'a Value> {
    let (first, rest) = path.split_first()?;
    let value = known.get(first)?;
    if rest.is_empty() { Some(value) } else { known_value(value.as_dict()?, rest) }
}

fn command_line_layer(overrides: &Overrides) -> Layer {
    let mut settings = Dict::new();
    let mut set = |section: &str, key: &str, value: Option<String>| {
        if let Some(value) = value {
            settings
                .insert(section.into(), Dict::from([(key.to_string(), Value::from(value))]).into());
        }
    };
    set("storage", "url", overrides.storage.clone());
    set("entities", "path", overrides.entities.as_ref().map(|path| path.display().to_string()));
    set("views", "path", overrides.views.as_ref().map(|path| path.display().to_string()));
    if let Some(listen) = &overrides.listen {
        settings.insert("listen".into(), Value::from(listen.clone()));
    }
    Layer { name: COMMAND_LINE.into(), settings }
}

fn find_unknown(
    source: &str,
    above: &str,
    settings: &Dict,
    known: &Dict,
    problems: &mut Vec<Problem>,
) {
    for (name, value) in settings {
        let key = if above.is_empty() { name.clone() } else { format!("{above}.{name}") };
        let problem =
            |message: String| Problem { key: key.clone(), source: source.into(), message };
        match (known.get(name), value) {
            // The user chooses the names in these sections, and their rules check the contents.
            (Some(_), Value::Dict(..)) if NAMED_SECTIONS.contains(&key.as_str()) => {}
            (None, _) => problems.push(problem(match nearest(&key) {
                Some(known) => format!("unknown key; did you mean {known}?"),
                None => "unknown key; if it was valid before, see the upgrade guide".into(),
            })),
            (Some(Value::Dict(_, known)), Value::Dict(_, settings)) => {
                find_unknown(source, &key, settings, known, problems)
            }
            (Some(Value::Dict(..)), _) => problems.push(problem(format!(
                "is a section, not a value: set its keys, such as {}",
                first_below(&key)
            ))),
            (Some(_), Value::Dict(..)) => {
                problems.push(problem("is a value, not a section".into()))
            }
            (Some(_), _) => {}
        }
    }
}

fn first_below(section: &str) -> &'static str {
    RULES
        .iter()
        .map(|(key, _)| *key)
        .find(|key| key.split_once('.').is_some_and(|(above, _)| above == section))
        .unwrap_or_default()
}

/// The key that the user most likely meant: one that differs only in separators, in its section, or
/// by a few letters.
fn nearest(key: &str) -> Option<&'static str> {
    let squeeze = |key: &str| key.replace(['_', '.', '-'], "");
    let name = key.rsplit('.').next().unwrap_or(key);
    let keys = || RULES.iter().map(|(key, _)| *key);
    let within_two_edits = 1.0 - 2.0 / key.len().max(6) as f64;
    keys()
        .find(|known| squeeze(known) == squeeze(key))
        .or_else(|| keys().find(|known| known.rsplit('.').next() == Some(name)))
        .or_else(|| quokka_core::spelling::nearest(key, keys(), within_two_edits))
}

/// Whether a key may hold a secret, if only by mistake.
fn is_secret(key: &str) -> bool {
    ["password", ".headers", ".secret"].iter().any(|end| key.ends_with(end))
        || ["auth.tokens", "calls", "hooks"].contains(&key)
}

/// Formats a value for an error message, masking secrets in URLs.
fn shown(key: &str, value: &Value) -> String {
    let all = |shown: Vec<String>| shown.join(", ");
    let shown = |value| shown(key, value);
    match value {
        Value::String(_, text) if has_secret_path(key) => {
            format!("{:?}", StorageUrl::new(text.clone()).origin_only())
        }
        Value::String(_, text) => format!("{:?}", StorageUrl::new(text.clone())),
        Value::Array(_, values) => format!("[{}]", all(values.iter().map(shown).collect())),
        Value::Dict(_, values) => format!(
            "{{{}}}",
            all(values.iter().map(|(key, value)| format!("{key:?}: {}", shown(value))).collect())
        ),
        other => serde_json::to_string(other).unwrap_or_else(|_| "unprintable".into()),
    }
}

/// Checks rules that span several keys, and reads the URL from its file.
fn finish(mut config: Config, layers: &[Layer]) -> Result<Config, ConfigError> {
    let mut problems = Vec::new();
    let mut refuse = |key: &str, source: &str, message: String| {
        problems.push(Problem { key: key.into(), source: source.into(), message })
    };
    let storage = &mut config.storage;
    let allowed = "mysql://user:password@host:port/database or sqlite:PATH";
    if let Some(url) =
        url_of_file("url", &mut storage.url_file, (is_storage_url, allowed), layers, &mut refuse)
    {
        storage.url = url;
    }
    let allowed = (ranges::is_replica_url as fn(&str) -> bool, ranges::REPLICA_URL);
    if let Some(url) =
        url_of_file("replica_url", &mut storage.replica_url_file, allowed, layers, &mut refuse)
    {
        storage.replica_url = Some(url);
    }
    let mut conflict = |key: &str, message: String| refuse(key, TOGETHER, message);
    if storage.replica_url.is_some() && storage.url.expose().starts_with("sqlite:") {
        let message = "is set, but storage.url is SQLite, which has no replicas";
        conflict("storage.replica_url", message.into());
    }
    if config.limits.document_max < config.limits.body_max {
        let message = format!(
            "is {}, less than limits.body_max ({}): an event must be able to hold its request",
            config.limits.document_max, config.limits.body_max
        );
        conflict("limits.document_max", message);
    }
    if config.storage.retry_for > config.commands.timeout {
        let message =
            "is longer than commands.timeout: callers would time out before the retries end";
        conflict("storage.retry_for", message.into());
    }
    finish_cluster(&mut config, &mut conflict);
    finish_traces(&mut config.traces, &mut conflict);
    if let Err((key, reason)) = Callers::new(&config.auth) {
        conflict(&key, reason);
    }
    check_certificates(&config, &mut conflict);
    for (name, call) in &mut config.calls {
        finish_call(call, &mut |key, message| conflict(&format!("calls.{name}.{key}"), message));
    }
    for (name, hook) in &mut config.hooks {
        if let Err((key, message)) = finish_hook(name, hook) {
            conflict(&format!("hooks.{name}.{key}"), message);
        }
    }
    for (name, delivery) in &config.deliveries {
        if let Err((key, message)) = delivery.build(&config.calls) {
            conflict(&format!("deliveries.{name}.{key}"), message);
        }
    }
    for (name, sink) in &mut config.sinks {
        let key = |key: &str| format!("sinks.{name}.{key}");
        match sink.url_file.as_ref().map(|path| (path, text_file::read(path))) {
            Some(_) if !sink.url.expose().is_empty() => {
                refuse(&key("url_file"), TOGETHER, "url is also set; set only one of them".into())
            }
            Some((path, Ok(url))) => {
                if let Some(reason) = misleading::in_setting("url", &url) {
                    refuse(&key("url"), &path.display().to_string(), reason);
                }
                sink.url = StorageUrl::new(url.trim());
            }
            Some((path, Err(error))) => {
                let message = format!("{} cannot be read: {error}", path.display());
                refuse(&key("url_file"), TOGETHER, message);
            }
            None => {}
        }
        if sink.prefix.as_deref().is_some_and(|prefix| !ranges::is_sink_prefix(prefix)) {
            let message =
                "must be 1 to 48 characters from a-z, 0-9, _ and -, starting with a letter";
            refuse(&key("prefix"), TOGETHER, message.into());
        }
        let schemes = sink.kind.schemes();
        if !url::Url::parse(sink.url.expose()).is_ok_and(|url| schemes.contains(&url.scheme())) {
            let message = format!("must be a URL that starts with {}://", schemes.join(":// or "));
            refuse(&key("url"), TOGETHER, message);
        }
    }
    if problems.is_empty() { Ok(config) } else { Err(ConfigError(problems)) }
}

/// Reads the URL from the file in `storage.NAME_file`. If a later layer sets the URL itself, the
/// file is ignored.
fn url_of_file(
    name: &str,
    file: &mut Option<PathBuf>,
    (is_allowed, allowed): (fn(&str) -> bool, &str),
    layers: &[Layer],
    refuse: &mut impl FnMut(&str, &str, String),
) -> Option<StorageUrl> {
    let path = file.clone()?;
    let sets = |layer: &Layer, key: &str| {
        let storage = layer.settings.get("storage").and_then(|storage| storage.as_dict());
        storage.is_some_and(|storage| storage.contains_key(key))
    };
    let rank = |key: &str| {
        layers.iter().rposition(|layer| sets(layer, key)).map(|at| (layer_rank(&layers[at]), at))
    };
    let (of_url, of_file) = (rank(name), rank(&format!("{name}_file")));
    let source = of_file.map_or(DEFAULTS, |(_, at)| &layers[at].name);
    let (key, shown) = (format!("storage.{name}"), path.display().to_string());
    let message = match (of_url, of_file) {
        (Some((of_url, _)), Some((of_file, _))) if of_url == of_file => {
            format!("{key} is also set; set only one of them")
        }
        (Some((of_url, _)), Some((of_file, _))) if of_url > of_file => {
            *file = None;
            return None;
        }
        _ => match text_file::read(&path).map(|text| text.trim().to_string()) {
            Ok(url) if is_allowed(&url) => {
                let Some(reason) = misleading::in_setting("url", &url) else {
                    return Some(StorageUrl::new(url));
                };
                refuse(&key, &shown, reason);
                return None;
            }
            Ok(_) => format!("{shown} does not contain a storage URL; expected {allowed}"),
            Err(error) => format!("{shown} cannot be read: {error}"),
        },
    };
    refuse(&format!("{key}_file"), source, message);
    None
}

/// The precedence of a source. All environment variables have the same.
fn layer_rank(layer: &Layer) -> u8 {
    match layer.name.as_str() {
        COMMAND_LINE => 3,
        name if name.starts_with("the environment variable ") => 2,
        _ => 1,
    }
}
