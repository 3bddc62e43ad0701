//! Reads an event table directly. [`Table`] accepts any table format, and continues past unreadable
//! rows.

use super::reader::{self, Reader};
use super::table::of_events;
use super::{ADDED_COLUMNS, Cells, Dialect, Sql, SqlStore, StoreError, Whereabouts};
use quokka_core::{EntityId, EntityType, Partition, ShardCount, ShardId, StoredEvent};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The size limit of one read.
const BYTES_MAX: usize = 8 << 20;
/// A row's commit time in microseconds, on MySQL and MariaDB.
pub(super) const COMMIT_MICROS: &str =
    "TIMESTAMPDIFF(MICROSECOND, '1970-01-01 00:00:00', committed_at)";

/// The event id of a row, and its event or the decoding error.
type Row = (u64, Result<StoredEvent, StoreError>);

/// A table of events.
#[derive(Debug, Clone)]
pub struct Table {
    name: String,
    columns: String,
    /// Whether it lacks columns that this binary would add.
    pub is_outdated: bool,
}

impl Table {
    /// Inspects the columns of a type's table.
    pub async fn of(store: &dyn SqlStore, entity_type: &EntityType) -> Result<Table, StoreError> {
        let name = of_events(store.dialect(), entity_type);
        let is_sqlite = store.dialect() == Dialect::Sqlite;
        let present = super::table::columns(store, &name).await?;
        let has = |column| present.iter().any(|it| it == column);
        let is_missing = |column| ADDED_COLUMNS.contains(&column) && !has(column);
        let columns = reader::EVENT.split(", ").map(|it| if is_missing(it) { "NULL" } else { it });
        let mut columns = Vec::from_iter(columns).join(", ");
        if !is_sqlite {
            columns = columns.replace("committed_at", COMMIT_MICROS);
        }
        Ok(Table { name, columns, is_outdated: !ADDED_COLUMNS.into_iter().all(has) })
    }

    /// Reads the first rows in a range of event ids, in order. Returns at least one if any exists.
    pub async fn rows(
        &self,
        store: &dyn SqlStore,
        shard: ShardId,
        ids: RangeInclusive<u64>,
        limit: usize,
    ) -> Result<Vec<Row>, StoreError> {
        self.rows_where(store, shard, &format!("BETWEEN {} AND {}", ids.start(), ids.end()), limit)
            .await
    }

    /// Like [`Table::rows`], for these event ids.
    pub async fn rows_at(
        &self,
        store: &dyn SqlStore,
        shard: ShardId,
        ids: &[u64],
    ) -> Result<Vec<Row>, StoreError> {
        let list = Vec::from_iter(ids.iter().map(u64::to_string)).join(",");
        self.rows_where(store, shard, &format!("IN ({list})"), ids.len()).await
    }

    async fn rows_where(
        &self,
        store: &dyn SqlStore,
        shard: ShardId,
        ids: &str,
        limit: usize,
    ) -> Result<Vec<Row>, StoreError> {
        let Table { name, columns, .. } = self;
        let select = format!(
            "SELECT {columns} FROM `{name}` WHERE shard = {shard} \
             AND event_id {ids} ORDER BY event_id LIMIT {limit}"
        );
        let rows =
            store.select_at(Whereabouts::Shard(shard), Sql::plain(select), BYTES_MAX).await?;
        rows.into_iter().map(row).collect()
    }

    /// The shard and event id of some rows whose shard is out of range.
    pub async fn strays(
        &self,
        store: &dyn SqlStore,
        shards: ShardCount,
    ) -> Result<Vec<Cells>, StoreError> {
        let select = format!(
            "SELECT shard, event_id FROM `{}` WHERE shard >= {} LIMIT 100",
            self.name,
            shards.get()
        );
        Ok(store.select_everywhere(Sql::plain(select), BYTES_MAX).await?.concat())
    }
}

/// The highest entity id that has a row, or the empty one.
pub async fn last_id(
    store: &dyn SqlStore,
    entity_type: &EntityType,
) -> Result<EntityId, StoreError> {
    let select =
        format!("SELECT MAX(entity_id) FROM `{}`", of_events(store.dialect(), entity_type));
    let cells = store.select_everywhere(Sql::plain(select), usize::MAX).await?.concat().concat();
    Ok(EntityId::trusted(&cells.into_iter().flatten().max().unwrap_or_default()))
}

/// The heads of all non-empty partitions of a single-server database. One statement reads them, so
/// they form a consistent snapshot.
pub async fn heads_at_once(
    store: &dyn SqlStore,
    types: &[EntityType],
    shards: ShardCount,
) -> Result<BTreeMap<Partition, u64>, StoreError> {
    let dialect = store.dialect();
    let each = |row: fn(u16) -> String| (0..shards.get()).map(row).collect::<Vec<_>>();
    let (wanted, by) = match dialect {
        Dialect::Sqlite => {
            let rows = each(|shard| format!("({shard})")).join(", ");
            (format!("SELECT column1 AS shard FROM (VALUES {rows})"), "")
        }
        Dialect::MySql | Dialect::MariaDb => {
            let rows = each(|shard| format!("SELECT {shard} AS shard"));
            (rows.join(" UNION ALL "), "FORCE INDEX (PRIMARY)")
        }
    };
    let mut select = String::from("SELECT wanted.shard");
    for name in types.iter().map(|entity_type| of_events(dialect, entity_type)) {
        select += &format!(
            ", (SELECT event_id FROM `{name}` AS log {by} WHERE log.shard = wanted.shard \
             ORDER BY log.shard DESC, log.event_id DESC LIMIT 1)"
        );
    }
    select += &format!(" FROM ({wanted}) AS wanted");
    let mut heads = BTreeMap::new();
    for cells in store.select(Sql::plain(select), usize::MAX).await? {
        let mut cells = Reader(cells.into_iter());
        let shard = ShardId(cells.number("shard")?);
        for entity_type in types.iter().cloned() {
            if let Some(head) = cells.optional("event_id")? {
                heads.insert(Partition { entity_type, shard }, head);
            }
        }
    }
    Ok(heads)
}

/// The entities with events in this range of ids, each with the time of its last such event.
pub async fn changed(
    store: &dyn SqlStore,
    partition: &Partition,
    ids: RangeInclusive<u64>,
) -> Result<Vec<(i64, EntityId)>, StoreError> {
    let name = of_events(store.dialect(), &partition.entity_type);
    let (shard, (first, last)) = (partition.shard, ids.into_inner());
    // The inner LIMIT prevents the engines from scanning an index on entity ids.
    let select = format!(
        "SELECT MAX(handled_at), entity_id FROM (SELECT handled_at, entity_id FROM `{name}` \
         WHERE shard = {shard} AND event_id BETWEEN {first} AND {last} LIMIT {last}) AS part \
         GROUP BY entity_id"
    );
    let mut changed = Vec::new();
    for cells in store.select_at(Whereabouts::Shard(shard), Sql::plain(select), usize::MAX).await? {
        let mut cells = Reader(cells.into_iter());
        changed.push((cells.number("handled_at")?, cells.entity_id()?));
    }
    Ok(changed)
}

fn row(cells: Cells) -> Result<Row, StoreError> {
    let event_id = Reader(cells.iter().cloned()).number("event_id")?;
    Ok((event_id, Reader(cells.into_iter()).event()))
}
