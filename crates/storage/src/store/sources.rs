//! The table `quokka_handlers`: the source code of entity types, by handler version.
//!
//! Rows whose version starts with `view-` belong to views.

use super::table::{self, IfExists, number, text};
use super::{Sql, SqlStore, StoreError};
use quokka_core::{EntityType, HandlerVersion};
use sea_query::Value;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

const TABLE: &str = "quokka_handlers";
const ON_SERVERS: &str = include_str!("../../assets/schema/mysql/quokka_handlers.sql");
const ON_SQLITE: &str = include_str!("../../assets/schema/sqlite/quokka_handlers.sql");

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
    cell(store, "revision", entity_type, version).await
}

/// The files of a version, or `None` if they were not stored.
pub async fn files(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    version: &HandlerVersion,
) -> Result<Option<Files>, StoreError> {
    cell(store, "files", entity_type, version).await
}

async fn cell<T: DeserializeOwned>(
    store: &dyn SqlStore,
    column: &str,
    entity_type: &EntityType,
    version: &HandlerVersion,
) -> Result<Option<T>, StoreError> {
    if !table::exists(store, TABLE).await? {
        return Ok(None);
    }
    let values = vec![text(entity_type.as_str()), text(&version.0)];
    let text =
        format!("SELECT {column} FROM {TABLE} WHERE entity_type = ? AND handler_version = ?");
    let cell = store
        .select(Sql { text, values }, usize::MAX)
        .await?
        .into_iter()
        .flatten()
        .flatten()
        .next();
    cell.map(|cell| serde_json::from_str(&cell).map_err(|_| StoreError::unreadable(column)))
        .transpose()
}
