//! Applies the `[deliveries]` settings.

use super::error::ServeError;
use crate::config::{self, Config, Extended};
use quokka_engine::delivery::Delivery;
use std::collections::BTreeMap;

/// An application may have built its settings without `load_extended`.
pub(super) fn build(
    config: &Config,
    extended: &Extended,
) -> Result<BTreeMap<String, Delivery>, ServeError> {
    let build = |(name, delivery): (&String, &config::Delivery)| {
        let invalid = |(key, _)| ServeError::Call(format!("deliveries.{name}.{key}"));
        Ok((name.clone(), delivery.build(&config.calls).map_err(invalid)?))
    };
    extended.deliveries.iter().map(build).collect()
}
