//! `[deliveries.NAME]`.

use super::Call;
use quokka_core::EntityType;
use quokka_engine::delivery::{self, Format};
use quokka_engine::feed::Since;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// `[deliveries.NAME]`: a part of the feed that is posted to an HTTP endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct Delivery {
    /// The entity types whose events are delivered.
    pub types: Vec<String>,
    /// Where it starts the first time.
    pub since: Start,
    /// The name of the `[calls.NAME]` section with the URL.
    pub to: String,
    /// How a batch is encoded.
    pub format: Format,
    /// The most events in a batch.
    pub batch_max: usize,
}

impl Default for Delivery {
    fn default() -> Delivery {
        let (types, since, to, format) = Default::default();
        Delivery { types, since, to, format, batch_max: 500 }
    }
}

/// Where a new delivery starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Start {
    /// At the first event.
    #[default]
    Beginning,
    /// After the newest event.
    Now,
    /// At the oldest event that retention has left.
    Oldest,
}

impl Delivery {
    /// Validates the section. An error has the key and what is wrong.
    #[doc(hidden)]
    pub fn build(
        &self,
        calls: &BTreeMap<String, Call>,
    ) -> Result<delivery::Delivery, (&'static str, String)> {
        let types: Result<BTreeSet<_>, _> =
            self.types.iter().map(|name| EntityType::new(name)).collect();
        let types = Vec::from_iter(types.map_err(|error| ("types", error.to_string()))?);
        if types.is_empty() {
            return Err(("types", "is missing; list the entity types to deliver".into()));
        }
        if calls.get(&self.to).is_none_or(|call| call.url.is_none()) {
            return Err(("to", "must name a section [calls.NAME] that has a url".into()));
        }
        if self.batch_max == 0 {
            return Err(("batch_max", "must be at least 1".into()));
        }
        let (format, batch_max) = (self.format, self.batch_max);
        let since = match self.since {
            Start::Beginning => Since::Start,
            Start::Oldest => Since::oldest(),
            Start::Now => Since::Now,
        };
        Ok(delivery::Delivery { types, since, to: self.to.clone(), format, batch_max })
    }
}
