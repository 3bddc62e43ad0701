//! Export and import of the tasks of a type.

use super::change::servers;
use super::row::Row;
use crate::store::table::{self, IfExists, number, text};
use crate::store::{Dialect, Sql, SqlStore, Store, StoreError, Whereabouts};
use quokka_core::{EntityType, ShardId};
use sea_query::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The row and size limits of one read.
const ROWS_MAX: usize = 2000;
const BYTES_MAX: usize = 8 << 20;

const KEYS: [&str; 3] = ["entity_type", "entity_id", "name"];
const OTHERS: [&str; 12] = [
    "shard",
    "version",
    "address",
    "planned_at",
    "due_at",
    "attempts",
    "reason",
    "first_at",
    "origin",
    "webhook_id",
    "options",
    "answer",
];

/// Calls `take` for each task set by an entity of this type.
pub async fn each<E: From<StoreError>>(
    store: &dyn Store,
    entity_type: &EntityType,
    mut take: impl FnMut(Row) -> Result<(), E>,
) -> Result<(), E> {
    for shard in servers(store) {
        let (mut id, mut name) = (String::new(), String::new());
        loop {
            let select = Sql {
                text: format!(
                    "{} WHERE entity_type = ? AND entity_id >= ? AND (entity_id > ? OR name > ?) \
                     ORDER BY entity_id, name LIMIT {ROWS_MAX}",
                    Row::select(store.dialect())
                ),
                values: [entity_type.as_str(), &id, &id, &name].map(text).into(),
            };
            let page = store.select_at(Whereabouts::Shard(shard), select, BYTES_MAX).await?;
            if page.is_empty() {
                break;
            }
            for cells in page {
                let row = Row::read(cells)?;
                (id, name) = (row.task.entity.entity_id.to_string(), row.task.name.to_string());
                take(row)?;
            }
        }
    }
    Ok(())
}

/// The types whose entities have tasks. Takes one index dive for each.
pub async fn owners(store: &dyn Store) -> Result<BTreeSet<EntityType>, StoreError> {
    let mut owners = BTreeSet::new();
    for shard in servers(store) {
        let mut after = String::new();
        loop {
            let next = "SELECT entity_type FROM quokka_tasks WHERE entity_type > ? \
                ORDER BY entity_type LIMIT 1";
            let next = Sql { text: next.into(), values: vec![text(&after)] };
            let rows = store.select_at(Whereabouts::Shard(shard), next, BYTES_MAX).await?;
            let Some(name) = rows.into_iter().flatten().flatten().next() else { break };
            owners.insert(EntityType::trusted(&name));
            after = name;
        }
    }
    Ok(owners)
}

/// Writes rows unchanged.
pub async fn put(store: &dyn Store, rows: &[Row]) -> Result<(), StoreError> {
    write(store, rows, IfExists::Update).await
}

pub(super) async fn write(
    store: &dyn Store,
    rows: &[Row],
    if_exists: IfExists,
) -> Result<(), StoreError> {
    let mut by_server: BTreeMap<usize, (ShardId, Vec<Vec<Value>>)> = BTreeMap::new();
    for row in rows {
        let shard = store.shards().shard_of(&row.task.entity.entity_id);
        let mut values = super::row::key_values(&row.task);
        values.extend([
            number(shard.0.into()),
            number(row.version),
            text(&row.address),
            row.planned_at.into(),
            row.due_at.into(),
            row.attempts.into(),
            Value::String(row.reason.clone()),
            row.first_at.into(),
            row.origin.cast_signed().into(),
            Value::String(row.webhook_id.clone()),
            text(row.options.as_str()),
            Value::String(row.answer.as_ref().map(ToString::to_string)),
        ]);
        by_server.entry(store.server_of(shard)).or_insert((shard, Vec::new())).1.push(values);
    }
    for (shard, rows) in by_server.into_values() {
        let inserts =
            table::inserts(store.dialect(), "quokka_tasks", &KEYS, &OTHERS, &rows, if_exists);
        store.execute_at(Whereabouts::Shard(shard), inserts).await?;
    }
    Ok(())
}

/// Removes all tasks of a type.
pub async fn clear(store: &dyn Store, entity_type: &EntityType) -> Result<(), StoreError> {
    let limit = if store.dialect() == Dialect::Sqlite { "" } else { "LIMIT 5000" };
    let delete = Sql {
        text: format!("DELETE FROM quokka_tasks WHERE entity_type = ? {limit}"),
        values: vec![text(entity_type.as_str())],
    };
    for shard in servers(store) {
        while SqlStore::execute_at(store, Whereabouts::Shard(shard), vec![delete.clone()]).await?
            > 0
        {}
    }
    Ok(())
}
