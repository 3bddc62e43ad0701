//! Finds and opens the database for commands that read its events without a server.

use super::project::{self, DATA};
use crate::cli::{Database, Folders};
use anyhow::{anyhow, ensure};
use quokka_core::EntityType;
use quokka_server::config::{Config, Overrides, StorageUrl};
use quokka_server::server::store_options;
use quokka_storage::log::Log;
use quokka_storage::log::archive::Archive;
use quokka_storage::log::archive::folder::Folder;
use quokka_storage::store::scan::Table;
use quokka_storage::store::{self, OpenError, Store};
use std::path::Path;
use std::sync::Arc;

/// The configuration, and whether it or `storage` names a database.
fn settings(folders: &Folders, storage: Option<String>) -> anyhow::Result<(Config, bool)> {
    quokka_platform::tls::install_provider();
    let is_named = storage.is_some();
    let config = project::find(folders, Overrides { storage, ..Overrides::default() })?;
    let is_named = is_named || config.storage.url != Config::default().storage.url;
    Ok((config, is_named))
}

fn of_dev(mut config: Config) -> Config {
    config.storage.url = StorageUrl::new(format!("sqlite:{DATA}/quokka.sqlite"));
    config.archive.url = None;
    config
}

/// With the database of `quokka dev`, where there is one and no other is named.
pub fn find_in(folders: &Folders, storage: Option<String>) -> anyhow::Result<Config> {
    let (config, is_named) = settings(folders, storage)?;
    Ok(if !is_named && Path::new(DATA).exists() { of_dev(config) } else { config })
}

/// For a command that runs no modules; `--config` means the database that it means to a server.
/// Where none is named, `guess` decides. What goes wrong beside the command's way is logged.
pub fn find(
    Database { config: file, storage }: &Database,
    guess: fn(Config) -> anyhow::Result<Config>,
) -> anyhow::Result<Config> {
    let folders = Folders { config: file.clone(), entities: None, views: None };
    let (config, is_named) = settings(&folders, storage.clone())?;
    project::start_log(&config)?;
    if is_named || file.is_some() { Ok(config) } else { guess(config) }
}

/// That of `quokka dev` or of `quokka serve`, unless this folder has both.
pub fn the_one_here(config: Config) -> anyhow::Result<Config> {
    if !Path::new(DATA).exists() {
        return Ok(config);
    }
    let (served, config) = (config.storage.url.to_string(), of_dev(config));
    ensure!(
        !served.strip_prefix("sqlite:").is_some_and(|file| Path::new(file).exists()),
        "there are two databases here: name {served} or {} by --storage",
        config.storage.url
    );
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
