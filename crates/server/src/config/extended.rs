//! The settings that [`Config`](super::Config) has no field for. Programs construct its structs,
//! and would no longer compile if one gained a field.

use super::{Delivery, Hook};
use figment::Figment;
use figment::value::{Dict, Value};
use quokka_views::scan::ROWS_DEFAULT_MAX;
use std::collections::BTreeMap;

/// The settings that are newer than the fields of [`Config`](super::Config).
#[derive(Debug, Clone, PartialEq, Eq)]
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
}

impl Default for Extended {
    fn default() -> Extended {
        let (hooks, deliveries, methods) = Default::default();
        Extended { scan_max: ROWS_DEFAULT_MAX, deploy: false, hooks, deliveries, methods }
    }
}

impl Extended {
    /// The section, the name and the value of each setting outside the named sections.
    pub(super) fn entries(&self) -> [(&'static str, &'static str, Value); 2] {
        [("views", "scan_max", self.scan_max.into()), ("handlers", "deploy", self.deploy.into())]
    }

    /// The keys of the settings that differ from their defaults.
    pub(super) fn changed(&self) -> Vec<String> {
        let entries = self.entries().into_iter().zip(Extended::default().entries());
        (entries.filter(|(entry, default)| entry != default))
            .map(|((section, name, _), _)| format!("{section}.{name}"))
            .chain(self.hooks.keys().map(|name| format!("hooks.{name}")))
            .chain(self.deliveries.keys().map(|name| format!("deliveries.{name}")))
            .chain(self.methods.keys().map(|name| format!("calls.{name}.methods")))
            .collect()
    }

    /// Returns these settings, and all others.
    pub(super) fn extract(figment: &Figment) -> Result<(Extended, Dict), Box<figment::Error>> {
        let mut extended = Extended {
            scan_max: figment.extract_inner("views.scan_max")?,
            deploy: figment.extract_inner("handlers.deploy")?,
            hooks: figment.extract_inner("hooks")?,
            deliveries: figment.extract_inner("deliveries")?,
            methods: BTreeMap::new(),
        };
        let mut rest: Dict = figment.extract()?;
        rest.remove("hooks");
        rest.remove("deliveries");
        for (section, name, _) in extended.entries() {
            if let Some(Value::Dict(_, section)) = rest.get_mut(section) {
                section.remove(name);
            }
        }
        if let Some(Value::Dict(_, calls)) = rest.get_mut("calls") {
            for (name, section) in calls {
                if let Value::Dict(_, section) = section
                    && let Some(methods) = section.remove("methods")
                {
                    extended.methods.insert(name.clone(), methods.deserialize()?);
                }
            }
        }
        Ok((extended, rest))
    }
}
