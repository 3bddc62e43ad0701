//! The settings that `quokka verify` shares with a server.

use super::code::js_options_without_secret;
use super::error::ServeError;
use super::options::sinks;
use crate::config::Settings;
use quokka_handler::js;
use quokka_maintenance::verify::DerivedOptions;

/// How to check derived data under this configuration, with or without views.
pub fn derived_options(config: &Settings, views: bool) -> Result<DerivedOptions, ServeError> {
    // Verification replaces the key with that of the database.
    let js = js_options_without_secret(config);
    let mut options = DerivedOptions::new(js::Options { dev: false, is_quiet: true, ..js });
    options.views = views.then(|| sinks(config)).transpose()?;
    Ok(options)
}
