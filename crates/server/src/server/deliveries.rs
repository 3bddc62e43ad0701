//! Applies the `[deliveries]` settings.

use super::error::ServeError;
use crate::config::{self, Settings};
use quokka_engine::delivery::Delivery;
use std::collections::BTreeMap;

/// An application may have built its settings without `load`.
pub(super) fn build(config: &Settings) -> Result<BTreeMap<String, Delivery>, ServeError> {
    let build = |(name, delivery): (&String, &config::Delivery)| {
        let invalid = |(key, _)| ServeError::Setting(format!("deliveries.{name}.{key}"));
        Ok((name.clone(), delivery.build(&config.calls).map_err(invalid)?))
    };
    config.deliveries.iter().map(build).collect()
}
