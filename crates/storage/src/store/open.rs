//! Opens the store that a URL names.

use super::database::{Inspection, Options, Store};
use super::error::OpenError;
#[cfg(any(test, feature = "testing"))]
use super::memory;
use super::mysql;
use super::sqlite;
use std::sync::Arc;

/// Opens the store that the URL names, and makes its own tables; [`EventStore::create_type`] makes
/// and migrates those of entity types.
pub async fn open(options: &Options) -> Result<Arc<dyn Store>, OpenError> {
    match options.url.split_once(':') {
        Some(("mysql", _)) => mysql::open_store(options).await,
        Some(("sqlite", _)) => Ok(Arc::new(sqlite::SqliteStore::open(options).await?)),
        #[cfg(any(test, feature = "testing"))]
        Some(("memory", name)) => Ok(memory::open(name, options)?),
        _ => Err(OpenError::Url("it starts with neither mysql: nor sqlite:".into())),
    }
}

/// Opens a database that quokka has used, of whatever earlier format, to read it. Changes nothing,
/// so a backup or a replica will do.
pub async fn open_as_it_is(options: &Options) -> Result<Arc<dyn Store>, OpenError> {
    check_url(&options.url)?;
    if options.url.starts_with("mysql:") {
        return mysql::open_store_as_it_is(options).await;
    }
    Ok(Arc::new(sqlite::SqliteStore::open_as_it_is(options).await?))
}

/// Checks a URL, as far as that is possible without opening it.
pub fn check_url(url: &str) -> Result<(), OpenError> {
    match url.split_once(':') {
        Some(("mysql", _)) => mysql::check_url(url),
        Some(("sqlite", _)) => Ok(()),
        _ => Err(OpenError::Url("it starts with neither mysql: nor sqlite:".into())),
    }
}

/// Looks whether a database can be used with these options, and changes nothing.
pub async fn inspect(options: &Options) -> Result<Inspection, OpenError> {
    match options.url.split_once(':') {
        Some(("mysql", _)) => mysql::inspect(options).await,
        Some(("sqlite", _)) => sqlite::inspect(options).await,
        _ => Err(OpenError::Url("it starts with neither mysql: nor sqlite:".into())),
    }
}
