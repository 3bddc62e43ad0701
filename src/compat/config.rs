//! The settings as programs see them: a frozen [`Config`], and [`Extended`] for all later settings.
//!
//! A new setting needs no change here. It travels inside `Extended`, and [`load`] refuses it.

mod mirror;
mod sections;

pub use sections::{
    Admin, Archive, Call, Cluster, Commands, Config, Console, Entities, Feed, Handlers, Http,
    Limits, Log, Shutdown, Sink, Storage, Tasks, Tls, Traces, Views,
};

use mirror::Mirror;
use quokka_core::CollectTree;
use quokka_server::config::{
    self as internal, ConfigError, Delivery, Hook, Overrides, Problem, Settings,
};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

/// The settings that [`Config`] has no field for. It also carries those that have no field here.
#[derive(Clone)]
#[non_exhaustive]
pub struct Extended {
    /// `views.scan_max`: the most documents or rows that a query without a suitable index examines.
    pub scan_max: usize,
    /// `handlers.deploy`: whether this node accepts uploads of code. Rust servers never do.
    pub deploy: bool,
    /// `[hooks.NAME]`: the senders of incoming webhooks.
    pub hooks: BTreeMap<String, Hook>,
    /// `[deliveries.NAME]`: the parts of the feed that are posted to HTTP endpoints.
    pub deliveries: BTreeMap<String, Delivery>,
    /// `calls.NAME.methods`: the allowed HTTP methods of each destination that sets them.
    pub methods: BTreeMap<String, Vec<String>>,
    /// All settings as they were loaded. The fields above, and those of `Config`, override them.
    loaded: Box<Settings>,
}

impl From<Settings> for Extended {
    fn from(settings: Settings) -> Extended {
        let methods =
            |(name, call): (&String, &internal::Call)| Some((name.clone(), call.methods.clone()?));
        Extended {
            scan_max: settings.views.scan_max,
            deploy: settings.handlers.deploy,
            hooks: settings.hooks.clone(),
            deliveries: settings.deliveries.clone(),
            methods: settings.calls.iter().filter_map(methods).collect_tree(),
            loaded: Box::new(settings),
        }
    }
}

impl Default for Extended {
    fn default() -> Extended {
        Settings::default().into()
    }
}

impl PartialEq for Extended {
    fn eq(&self, other: &Extended) -> bool {
        // With every destination of both, because `[calls]` has settings that are extended.
        let names = self.loaded.calls.keys().chain(other.loaded.calls.keys());
        let calls = names.map(|name| (name.clone(), Call::default())).collect_tree();
        let config = Config { calls, ..Config::default() };
        self.methods == other.methods
            && self.clone().join(config.clone()) == other.clone().join(config)
    }
}

impl Eq for Extended {}

impl fmt::Debug for Extended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Extended")
            .field("scan_max", &self.scan_max)
            .field("deploy", &self.deploy)
            .field("hooks", &self.hooks)
            .field("deliveries", &self.deliveries)
            .field("methods", &self.methods)
            .finish_non_exhaustive()
    }
}

impl Extended {
    /// All settings.
    pub(super) fn join(mut self, config: Config) -> Settings {
        let mut settings = *self.loaded;
        config.write(&mut settings);
        settings.views.scan_max = self.scan_max;
        settings.handlers.deploy = self.deploy;
        settings.hooks = self.hooks;
        settings.deliveries = self.deliveries;
        for (name, call) in &mut settings.calls {
            call.methods = self.methods.remove(name);
        }
        settings
    }
}

impl From<Config> for Settings {
    fn from(config: Config) -> Settings {
        Extended::default().join(config)
    }
}

impl Config {
    /// The configuration as TOML that [`load`] reads back, with the secrets in URLs masked.
    pub fn to_toml(&self) -> Result<String, toml::ser::Error> {
        internal::to_toml(&Config::from(Settings::from(self.clone()).masked()))
    }

    /// Like [`Config::to_toml`], but also with the extended settings.
    pub fn to_toml_with(&self, extended: &Extended) -> Result<String, toml::ser::Error> {
        extended.clone().join(self.clone()).to_toml()
    }
}

/// Reads the file, the process's environment and the command line. A setting of [`Extended`] is an
/// error unless it has its default, because it would have no effect: use [`load_extended`].
pub fn load(file: Option<&Path>, overrides: &Overrides) -> Result<Config, ConfigError> {
    without_extended(internal::load(file, overrides)?)
}

/// Like [`load`], but with an explicit environment.
pub fn load_from(
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
    overrides: &Overrides,
) -> Result<Config, ConfigError> {
    without_extended(internal::load_from(file, environment, overrides)?)
}

/// Like [`load`], but also returns the extended settings.
pub fn load_extended(
    file: Option<&Path>,
    overrides: &Overrides,
) -> Result<(Config, Extended), ConfigError> {
    let settings = internal::load(file, overrides)?;
    Ok((settings.clone().into(), settings.into()))
}

/// Fails if the conversion would lose a setting.
fn without_extended(settings: Settings) -> Result<Config, ConfigError> {
    let config = Config::from(settings.clone());
    let [all, kept] = [settings, config.clone().into()].map(serde_json::to_value);
    let problem = |key| Problem {
        key,
        source: "all layers".into(),
        message: "has no effect unless the program calls config::load_extended".into(),
    };
    let lost = differing_keys("", &all.unwrap_or_default(), &kept.unwrap_or_default());
    let problems: Vec<Problem> = lost.into_iter().map(problem).collect();
    if problems.is_empty() { Ok(config) } else { Err(ConfigError(problems)) }
}

/// The keys, at or below `key`, whose values in `kept` differ from those in `all`.
fn differing_keys(key: &str, all: &Value, kept: &Value) -> Vec<String> {
    match (all, kept) {
        _ if all == kept => Vec::new(),
        (Value::Object(section), Value::Object(_)) => (section.iter())
            .flat_map(|(name, value)| differing_keys(&format!("{key}.{name}"), value, &kept[name]))
            .collect(),
        _ => vec![key.trim_start_matches('.').to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXTENDED: [(&str, &str); 9] = [
        ("QUOKKA_CALLS__PAY__URL", "https://pay.test"),
        ("QUOKKA_CALLS__PAY__METHODS", "GET,POST"),
        ("QUOKKA_DELIVERIES__COPY__TYPES", "account"),
        ("QUOKKA_DELIVERIES__COPY__TO", "pay"),
        ("QUOKKA_HANDLERS__DEPLOY", "true"),
        ("QUOKKA_HOOKS__CARD__VERIFY", "stripe"),
        ("QUOKKA_HOOKS__CARD__RUN", "event.receive"),
        ("QUOKKA_HOOKS__CARD__SECRET", "whsec_hush1234"),
        ("QUOKKA_VIEWS__SCAN_MAX", "7"),
    ];

    fn environment(variables: &[(&str, &str)]) -> Vec<(String, String)> {
        variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn settings(variables: &[(&str, &str)]) -> Settings {
        internal::load_from(None, environment(variables), &Overrides::default()).unwrap()
    }

    #[test]
    fn an_extended_setting_is_never_ignored() {
        let ConfigError(problems) =
            load_from(None, environment(&EXTENDED), &Overrides::default()).unwrap_err();
        let mut keys = Vec::from_iter(problems.iter().map(|problem| problem.key.as_str()));
        keys.sort_unstable();
        assert_eq!(
            keys.join(" "),
            "calls.pay.methods deliveries.copy handlers.deploy hooks.card views.scan_max"
        );
    }

    #[test]
    fn both_parts_together_are_all_settings() {
        let all = settings(&EXTENDED);
        let (mut config, mut extended) = (Config::from(all.clone()), Extended::from(all.clone()));
        assert_eq!(extended.clone().join(config.clone()), all);
        (config.storage.pool, extended.scan_max) = (3, 9);
        config.calls.clear();
        let joined = extended.join(config);
        assert_eq!((joined.storage.pool, joined.views.scan_max, joined.calls.len()), (3, 9, 0));
    }

    #[test]
    fn extended_settings_are_equal_whatever_the_others_are() {
        let others = settings(&[EXTENDED[0], ("QUOKKA_STORAGE__POOL", "3")]);
        assert_eq!(Extended::from(others), Extended::default());
        assert_ne!(Extended::from(settings(&EXTENDED[..2])), Extended::default());
    }

    #[test]
    fn a_printed_config_has_only_its_own_fields() {
        let printed = Config::default().to_toml().unwrap();
        assert_eq!(toml::from_str::<Config>(&printed).unwrap(), Config::default());
    }
}
