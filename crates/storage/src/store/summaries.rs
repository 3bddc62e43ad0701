//! Reads what decides whether a row of an event table can be removed, without its documents.

use super::scan::COMMIT_MICROS;
use super::table::{of_events, text};
use super::{Cells, Dialect, Reader, Sql, SqlStore, StoreError, Whereabouts};
use quokka_core::event::ERASED;
use quokka_core::{EntityId, Partition, Version};
use std::ops::RangeInclusive;

/// What a row stores of the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holds {
    /// The full state.
    State,
    /// A patch against the previous version.
    Patch,
    /// Nothing, because the entity does not exist.
    Absence,
    /// Nothing, because the entity was erased.
    Erasure,
}

/// A row without its documents.
#[derive(Debug, Clone)]
pub struct Summary {
    /// Its position in the partition.
    pub event_id: u64,
    /// Its entity.
    pub id: EntityId,
    /// The entity's version.
    pub version: Version,
    /// Its commit time.
    pub committed_at: i64,
    /// The time that its handler saw, in milliseconds since 1970.
    pub handled_at: i64,
    /// What it stores.
    pub holds: Holds,
}

/// The first rows in a range of event ids.
pub async fn in_range(
    store: &dyn SqlStore,
    partition: &Partition,
    ids: RangeInclusive<u64>,
    limit: usize,
) -> Result<Vec<Summary>, StoreError> {
    let (shard, (first, last)) = (partition.shard, ids.into_inner());
    let rest = format!(
        "shard = {shard} AND event_id BETWEEN {first} AND {last} ORDER BY event_id LIMIT {limit}"
    );
    select(store, partition, "PRIMARY", Sql::plain(rest)).await
}

/// The rows of those versions that have one.
pub async fn of_versions(
    store: &dyn SqlStore,
    partition: &Partition,
    versions: &[(EntityId, Version)],
) -> Result<Vec<Summary>, StoreError> {
    if versions.is_empty() {
        return Ok(Vec::new());
    }
    let values = versions.iter().map(|(id, _)| text(id.as_str())).collect();
    let each = versions.iter().map(|(_, it)| format!("(entity_id = ? AND version = {it})"));
    let text = Vec::from_iter(each).join(" OR ");
    select(store, partition, "unique_version", Sql { text, values }).await
}

async fn select(
    store: &dyn SqlStore,
    partition: &Partition,
    index: &str,
    Sql { text: rest, values }: Sql,
) -> Result<Vec<Summary>, StoreError> {
    let table = of_events(store.dialect(), &partition.entity_type);
    let (time, by) = match store.dialect() {
        Dialect::Sqlite => ("committed_at", String::new()),
        Dialect::MySql | Dialect::MariaDb => (COMMIT_MICROS, format!("FORCE INDEX ({index})")),
    };
    let text = format!(
        "SELECT event_id, entity_id, version, {time}, handled_at, \
         CASE WHEN state_base IS NOT NULL THEN 0 \
         WHEN state IS NOT NULL THEN 1 WHEN command_name = '{ERASED}' THEN 2 ELSE 3 END \
         FROM `{table}` {by} WHERE {rest}"
    );
    let read = |cells: Cells| {
        let mut cells = Reader(cells.into_iter());
        Ok(Summary {
            event_id: cells.number("event_id")?,
            id: cells.entity_id()?,
            version: cells.number("version")?,
            committed_at: cells.number("committed_at")?,
            handled_at: cells.optional("handled_at")?.unwrap_or(0),
            holds: [Holds::Patch, Holds::State, Holds::Erasure, Holds::Absence]
                [cells.number::<usize>("state")?],
        })
    };
    let rows =
        store.select_at(Whereabouts::Shard(partition.shard), Sql { text, values }, usize::MAX);
    rows.await?.into_iter().map(read).collect()
}
