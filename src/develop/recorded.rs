//! Finds and opens the database for commands that read its events without a server.

use super::project::{self, DATA};
use crate::cli::{Database, Folders};
use crate::config::{Config, Overrides, StorageUrl};
use crate::core::EntityType;
use crate::log::Log;
use crate::log::archive::Archive;
use crate::log::archive::folder::Folder;
use crate::server::store_options;
use crate::store::scan::Table;
use crate::store::{self, OpenError, Store};
use anyhow::{anyhow, ensure};
use std::path::Path;
use std::sync::Arc;

/// The configuration; with the database of `quokka dev`, where there is one and no other is named.
pub fn find_in(folders: &Folders, storage: Option<String>) -> anyhow::Result<Config> {
    let is_named = storage.is_some();
    let mut config = project::find(folders, Overrides { storage, ..Overrides::default() })?;
    let is_named = is_named || config.storage.url != Config::default().storage.url;
    if !is_named && Path::new(DATA).exists() {
        config.storage.url = StorageUrl::new(format!("sqlite:{DATA}/quokka.sqlite"));
        config.archive.url = None;
    }
    crate::tls::install_provider();
    Ok(config)
}

/// The same for a command that runs no modules. What goes wrong beside its way is logged.
pub fn find(Database { config, storage }: &Database) -> anyhow::Result<Config> {
    let folders = Folders { config: config.clone(), entities: None, views: None };
    let config = find_in(&folders, storage.clone())?;
    project::start_log(&config)?;
    Ok(config)
}

/// With the number of shards that it has, which matters to writers only.
pub async fn open(config: &mut Config) -> anyhow::Result<Arc<dyn Store>> {
    match store::open_as_it_is(&store_options(config)?).await {
        Err(OpenError::Shards { stored, .. }) => config.storage.shards = stored,
        opened => return Ok(opened?),
    }
    Ok(store::open_as_it_is(&store_options(config)?).await?)
}

/// Its log with the archive, for reading these types.
pub async fn log(
    store: &Arc<dyn Store>,
    config: &Config,
    types: &[EntityType],
) -> anyhow::Result<Log> {
    for name in types {
        let is_outdated = Table::of(&**store, name).await?.is_outdated;
        ensure!(
            !is_outdated,
            "the tables are of an earlier version: first serve them with this one"
        );
    }
    let folder = config.archive.url.as_deref().map(Folder::as_it_is).transpose();
    let archive = Archive::new(store.clone(), folder.map_err(|why| anyhow!("archive.url: {why}"))?);
    archive.refresh_all().await?;
    Ok(Log::with_archive(store.clone(), Arc::new(archive)))
}
