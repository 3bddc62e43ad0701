//! Applies the `[auth]` settings, at startup and on reload.

use super::error::ServeError;
use super::storage::{retry_within, store_options};
use crate::config::{ConfigError, Settings};
use quokka_platform::access::settings::Auth;
use quokka_platform::access::{self, Callers};
use quokka_platform::task;
use quokka_storage::store;
use std::sync::Arc;

/// Reloads the configuration.
pub type Reread = Arc<dyn Fn() -> Result<Settings, ConfigError> + Send + Sync>;

/// Fails if a new database would be exposed to the network without authentication. An existing
/// database is still served, with a warning.
pub(super) async fn refuse_open(config: &Settings) -> Result<(), ServeError> {
    if !config.auth.is_open() || config.auth.allow_open {
        return Ok(());
    }
    let mut reachable = None;
    for address in [Some(&config.listen), config.admin.listen.as_ref()].into_iter().flatten() {
        if reachable.is_none() && !is_local(address).await {
            reachable = Some(address.clone());
        }
    }
    let Some(address) = reachable else { return Ok(()) };
    let options = store_options(config)?;
    let is_transient = |error: &store::OpenError| matches!(error, store::OpenError::Unavailable(_));
    let lookup = async || store::inspect(&options).await;
    if retry_within(config.storage.retry_for, is_transient, lookup).await?.tables.is_empty() {
        return Err(ServeError::Open { address });
    }
    tracing::warn!(
        address,
        "authentication is off, so any client that reaches this server can read, change and erase \
         all data; create tokens (`quokka token new`), or set auth.allow_open = true if this is \
         intended"
    );
    Ok(())
}

/// Whether the address is known to be reachable only from this machine.
async fn is_local(listen: &str) -> bool {
    match tokio::net::lookup_host(listen).await {
        Ok(addresses) => addresses.into_iter().all(|address| address.ip().is_loopback()),
        // Binding will fail too, and report the error.
        Err(_) => false,
    }
}

/// Logs the active access settings.
pub(super) fn announce(auth: &Auth) {
    match auth.is_open() {
        true => tracing::info!("auth: none, every client has full access"),
        false => tracing::info!(
            tokens = auth.tokens.len(),
            certificates = auth.certificates.len(),
            jwt = auth.jwt.as_ref().map(|jwt| jwt.issuer.as_str()),
            "auth: required"
        ),
    }
    for warning in access::warnings(auth) {
        tracing::warn!("{warning}");
    }
}

/// Keeps the JWT signing keys up to date.
pub(super) fn follow_keys(callers: &Callers) {
    if let Some(by_jwt) = callers.by_jwt() {
        task::spawn(async move { by_jwt.follow_keys().await });
    }
}

/// Reloads the configuration and activates `[auth]`. On any error, the previous settings remain.
pub(super) fn reload_auth(callers: &Callers, reread: Option<&Reread>) -> Option<Settings> {
    let Some(reread) = reread else {
        tracing::info!("[auth] not reloaded: this binary has no reload function");
        return None;
    };
    let replaced = reread().map_err(|error| error.to_string()).and_then(|config| {
        callers.replace(&config.auth).map_err(|(key, reason)| format!("{key}: {reason}"))?;
        Ok(config)
    });
    match &replaced {
        Ok(config) => {
            follow_keys(callers);
            announce(&config.auth);
        }
        Err(reason) => {
            tracing::error!(reason, "cannot reload [auth]; keeping the previous settings")
        }
    }
    replaced.ok()
}
