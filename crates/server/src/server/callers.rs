//! Who may ask, as the configuration says: at the start, and after it has changed.

use super::error::ServeError;
use super::storage::{store_options, try_for};
use crate::config::{Config, ConfigError};
use quokka_platform::access::settings::Auth;
use quokka_platform::access::{self, Callers};
use quokka_storage::store;
use std::sync::Arc;

/// Reads the configuration again.
pub type Reread = Arc<dyn Fn() -> Result<Config, ConfigError> + Send + Sync>;

/// Refuses to serve a new database to everybody who reaches this machine. One that was used before
/// is served as ever, with a warning.
pub(super) async fn refuse_open(config: &Config) -> Result<(), ServeError> {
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
    let is_passing = |error: &store::OpenError| matches!(error, store::OpenError::Unavailable(_));
    let look = async || store::inspect(&options).await;
    if try_for(config.storage.retry_for, is_passing, look).await?.tables.is_empty() {
        return Err(ServeError::Open { address });
    }
    tracing::warn!(
        address,
        "everybody who reaches this server may read, change and erase everything: give it tokens (`quokka token new`), or set auth.allow_open = true where that is meant"
    );
    Ok(())
}

/// Whether only this machine can connect, as far as that is known.
async fn is_local(listen: &str) -> bool {
    match tokio::net::lookup_host(listen).await {
        Ok(addresses) => addresses.into_iter().all(|address| address.ip().is_loopback()),
        // Listening fails as well, and says why.
        Err(_) => false,
    }
}

/// Says what is in force.
pub(super) fn announce(auth: &Auth) {
    match auth.is_open() {
        true => tracing::info!("auth: none, everybody who reaches this server may do everything"),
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

/// Keeps the keys up to date that JWTs are signed with.
pub(super) fn follow_keys(callers: &Callers) {
    if let Some(by_jwt) = callers.by_jwt() {
        tokio::spawn(async move { by_jwt.follow_keys().await });
    }
}

/// Puts in force what the configuration says now. Whatever is wrong with it, those before it stay.
pub(super) fn read_again(callers: &Callers, reread: Option<&Reread>) -> Option<Config> {
    let Some(reread) = reread else {
        tracing::info!("[auth] is not read again: this program does not say how");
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
            tracing::error!(reason, "[auth] could not be read again; what was in force stays")
        }
    }
    replaced.ok()
}
