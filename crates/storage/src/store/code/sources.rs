//! The table `quokka_handlers`: the source code of entity types, by handler version.
//!
//! Rows whose version starts with `view-` belong to views.

use crate::store::table::{self, IfExists, number, text};
use crate::store::{Sql, SqlStore, StoreError};
use quokka_core::{EntityType, HandlerVersion};
use quokka_platform::task::BoxFuture;
use sea_query::Value;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, HashMap};

const TABLE: &str = "quokka_handlers";
const ON_SERVERS: &str = include_str!("../../../assets/schema/mysql/quokka_handlers.sql");
const ON_SQLITE: &str = include_str!("../../../assets/schema/sqlite/quokka_handlers.sql");
/// The maximum number of versions in one statement.
const VERSIONS_MAX: usize = 200;

/// File contents by path.
pub type Files = BTreeMap<String, String>;

/// Records that a version is served under this revision of its type's rules.
pub async fn keep(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    version: &HandlerVersion,
    revision: u64,
    files: Option<&Files>,
) -> Result<(), StoreError> {
    insert(store, entity_type, version, revision, files, IfExists::Update).await
}

/// Stores a version that may never be served, unless it is stored already. Its revision is later
/// than any real one.
pub async fn add(
    store: &dyn SqlStore,
    name: &EntityType,
    version: &HandlerVersion,
    files: Option<&Files>,
) -> Result<(), StoreError> {
    if revision(store, name, version).await?.is_some() {
        return Ok(());
    }
    insert(store, name, version, i64::MAX.unsigned_abs(), files, IfExists::Keep).await
}

async fn insert(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    version: &HandlerVersion,
    revision: u64,
    files: Option<&Files>,
    if_exists: IfExists,
) -> Result<(), StoreError> {
    table::create(store, TABLE, ON_SERVERS, &[ON_SQLITE]).await?;
    let files = Value::String(files.and_then(|files| serde_json::to_string(files).ok()));
    let row = vec![text(entity_type.as_str()), text(&version.0), number(revision), files];
    let (keys, others) = (["entity_type", "handler_version"], ["revision", "files"]);
    table::insert(store, TABLE, &keys, &others, vec![row], if_exists).await
}

/// The revision under which a version was last served, or `None` if it never was.
pub async fn revision(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    version: &HandlerVersion,
) -> Result<Option<u64>, StoreError> {
    Ok(revisions(store, &[(entity_type, version)]).await?.pop().flatten())
}

/// Like [`revision`], for many versions at once, in the order given.
pub fn revisions<'a>(
    store: &'a dyn SqlStore,
    versions: &'a [(&'a EntityType, &'a HandlerVersion)],
) -> BoxFuture<'a, Result<Vec<Option<u64>>, StoreError>> {
    Box::pin(async move { cells(store, "revision", versions).await })
}

/// The files of a version, or `None` if they were not stored.
pub fn files<'a>(
    store: &'a dyn SqlStore,
    entity_type: &'a EntityType,
    version: &'a HandlerVersion,
) -> BoxFuture<'a, Result<Option<Files>, StoreError>> {
    Box::pin(
        async move { Ok(cells(store, "files", &[(entity_type, version)]).await?.pop().flatten()) },
    )
}

async fn cells<T: DeserializeOwned>(
    store: &dyn SqlStore,
    column: &str,
    versions: &[(&EntityType, &HandlerVersion)],
) -> Result<Vec<Option<T>>, StoreError> {
    let mut found = HashMap::new();
    let exists = !versions.is_empty() && table::exists(store, TABLE).await?;
    for versions in versions.chunks(VERSIONS_MAX).filter(|_| exists) {
        let keys = vec!["(entity_type = ? AND handler_version = ?)"; versions.len()].join(" OR ");
        let values = versions.iter().flat_map(|(name, it)| [text(name.as_str()), text(&it.0)]);
        let text =
            format!("SELECT entity_type, handler_version, {column} FROM {TABLE} WHERE {keys}");
        for row in store.select(Sql { text, values: values.collect() }, usize::MAX).await? {
            if let Ok([Some(name), Some(version), Some(cell)]) = <[_; 3]>::try_from(row) {
                found.insert((name, version), cell);
            }
        }
    }
    let parse =
        |cell: &String| serde_json::from_str(cell).map_err(|_| StoreError::unreadable(column));
    let cell = |(name, version): &(&EntityType, &HandlerVersion)| {
        found.get(&(name.to_string(), version.0.to_string())).map(parse).transpose()
    };
    versions.iter().map(cell).collect()
}
