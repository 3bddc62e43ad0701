//! Writes event rows outside of appends: restored archived events, replacements for lost events,
//! and imported events.
//!
//! [`insert`] is the only INSERT into event tables that ignores a duplicate key. An existing row is
//! the same event, left by an interrupted call.

use super::events::outcome_column;
use super::format;
use super::table::{self, IfExists, number, text};
use super::{ADDED_COLUMNS, Dialect, EVENT_COLUMNS, Sql, SqlStore, StoreError, Whereabouts};
use jiff::Timestamp;
use quokka_core::event::ROW_OVERHEAD;
use quokka_core::{Json, Partition, StoredEvent};
use sea_query::{CaseStatement, Expr, ExprTrait, Query, SelectStatement, Value};

/// The approximate size of one statement, in bytes.
const BYTES_MAX: usize = 1 << 20;
/// SQLite's page cache during an import.
const SQLITE_CACHE_KIB: usize = 64 << 10;

/// Writes event rows as they were before archiving, newest first. Existing rows are unchanged.
pub async fn insert(
    store: &dyn SqlStore,
    partition: &Partition,
    events: &[StoredEvent],
) -> Result<(), StoreError> {
    insert_if(store, partition, events, None).await
}

/// Like [`insert`], but fails unless `condition` holds in the database.
pub async fn insert_if(
    store: &dyn SqlStore,
    partition: &Partition,
    events: &[StoredEvent],
    condition: Option<&Expr>,
) -> Result<(), StoreError> {
    let (keys, others) = EVENT_COLUMNS.split_at(2);
    let others = [others, &ADDED_COLUMNS].concat();
    let is_lean = format::stored(store).await? >= format::LEAN;
    let (mut rows, mut bytes) = (Vec::new(), 0);
    for (at, stored) in events.iter().enumerate().rev() {
        let values = row(store.dialect(), is_lean, partition, stored)?;
        let mut row = Vec::from_iter(values.into_iter().map(Expr::val));
        if let Some(condition) = condition.filter(|_| rows.is_empty()) {
            // The event id is NOT NULL, so one row can fail the whole statement.
            row[1] = Expr::case(condition.clone(), stored.event.event_id).into();
        }
        rows.push(row);
        bytes += stored.event.weight();
        if bytes >= BYTES_MAX || rows.len() == table::ROWS_MAX || at == 0 {
            let (dialect, rows) = (store.dialect(), std::mem::take(&mut rows));
            let table = table::of_events(dialect, &partition.entity_type);
            let inserts = table::inserts(dialect, &table, keys, &others, &rows, IfExists::Keep);
            store.execute_at(Whereabouts::Shard(partition.shard), inserts).await?;
            bytes = 0;
        }
    }
    Ok(())
}

/// The most events, and their size in bytes, that one call of [`append`] should write.
#[derive(Debug, Clone, Copy)]
pub struct AppendLimits {
    /// The number of events.
    pub events: usize,
    /// Their size, by [`quokka_core::Event::weight`].
    pub bytes: usize,
}

/// Prepares a store for many calls of [`append`].
///
/// SQLite writes every changed page at each commit. Random command ids change one index page per
/// row once the index is larger than a transaction, so its transactions are large, and so is its
/// cache. MySQL keeps changed pages in its buffer pool.
pub async fn prepare_appends(store: &dyn SqlStore) -> Result<AppendLimits, StoreError> {
    if store.dialect() != Dialect::Sqlite {
        return Ok(AppendLimits { events: 1000, bytes: BYTES_MAX.min(store.write_bytes_max()) });
    }
    store.execute(vec![Sql::plain(format!("PRAGMA cache_size = -{SQLITE_CACHE_KIB}"))]).await?;
    Ok(AppendLimits { events: usize::MAX, bytes: store.write_bytes_max() })
}

/// Writes event rows as another database had them, atomically.
pub async fn append(
    store: &dyn SqlStore,
    partition: &Partition,
    events: &[StoredEvent],
) -> Result<(), StoreError> {
    let (dialect, mut insert) = (store.dialect(), Query::insert());
    insert
        .into_table(table::name(&table::of_events(dialect, &partition.entity_type)))
        .columns(EVENT_COLUMNS.iter().copied().chain(ADDED_COLUMNS).map(table::name));
    let is_lean = format::stored(store).await? >= format::LEAN;
    let rows = events.iter().map(|stored| row(dialect, is_lean, partition, stored));
    let rows = rows.collect::<Result<Vec<_>, _>>()?;
    let inserts = match rows.first() {
        // One statement per row: SQLite runs them in one transaction, and parses their text once.
        Some(first) if dialect == Dialect::Sqlite => {
            insert.values_panic(first.iter().cloned().map(Expr::val));
            let text = dialect.query(&insert).text;
            rows.into_iter().map(|values| Sql { text: text.clone(), values }).collect()
        }
        _ => {
            for row in rows {
                insert.values_panic(row.into_iter().map(Expr::val));
            }
            vec![dialect.query(&insert)]
        }
    };
    store.execute_at(Whereabouts::Shard(partition.shard), inserts).await.map(drop)
}

/// Replaces the patches in the rows with these event ids with full states.
pub async fn store_full_states(
    store: &dyn SqlStore,
    partition: &Partition,
    states: &[(u64, Json)],
) -> Result<(), StoreError> {
    let (bytes_max, mut bytes) = (BYTES_MAX.min(store.write_bytes_max()), 0);
    let fits = |one: &(u64, Json), next: &(u64, Json)| {
        bytes += one.1.len() + ROW_OVERHEAD;
        let fits = bytes + next.1.len() + ROW_OVERHEAD <= bytes_max;
        bytes = if fits { bytes } else { 0 };
        fits
    };
    for states in Vec::from_iter(states.chunk_by(fits)) {
        let cases = states.iter().fold(CaseStatement::new(), |cases, (event_id, state)| {
            cases.case(Expr::col("event_id").eq(*event_id), state.as_str())
        });
        let mut update = Query::update();
        update
            .table(table::name(&table::of_events(store.dialect(), &partition.entity_type)))
            .value("state", cases)
            .value("state_base", Value::BigUnsigned(None))
            .and_where(Expr::col("shard").eq(partition.shard.0))
            .and_where(Expr::col("event_id").is_in(states.iter().map(|(event_id, _)| *event_id)))
            // It may have been erased since it was read.
            .and_where(Expr::col("state_base").is_not_null());
        let update = store.dialect().query(&update);
        store.execute_at(Whereabouts::Shard(partition.shard), vec![update]).await?;
    }
    Ok(())
}

/// A subquery that counts the rows in a range of a partition's events.
pub fn count(dialect: Dialect, partition: &Partition, first: u64, last: u64) -> SelectStatement {
    let mut events = Query::select();
    events
        .expr(Expr::cust("COUNT(*)"))
        .from(table::name(&table::of_events(dialect, &partition.entity_type)))
        .and_where(Expr::col("shard").eq(partition.shard.0))
        .and_where(Expr::col("event_id").between(first, last));
    events
}

fn row(
    dialect: Dialect,
    is_lean: bool,
    partition: &Partition,
    StoredEvent { event, committed_at }: &StoredEvent,
) -> Result<Vec<Value>, StoreError> {
    let committed_at = if dialect == Dialect::Sqlite {
        Value::BigInt(Some(*committed_at))
    } else {
        let time = Timestamp::from_microsecond(*committed_at)
            .map_err(|error| StoreError::Corrupt(error.to_string()))?;
        text(&time.strftime("%Y-%m-%d %H:%M:%S%.6f").to_string())
    };
    let bundle = event.bundle.as_ref();
    let optional = |value: Option<&str>| Value::String(value.map(str::to_owned));
    Ok(vec![
        number(partition.shard.0.into()),
        number(event.event_id),
        text(event.entity_id.as_str()),
        number(event.version),
        text(event.command_id.as_str()),
        text(event.command.as_str()),
        text(outcome_column(event.outcome)),
        text(&event.handler_version.0),
        optional(event.request_column(is_lean)),
        text(event.response.as_str()),
        optional(event.state_column().map(Json::as_str)),
        Value::BigInt(Some(event.handled_at)),
        committed_at,
        Value::BigUnsigned(event.patch.as_ref().map(|patch| patch.base)),
        optional(bundle.map(|part| part.id.0.as_str())),
        Value::Unsigned(bundle.map(|part| part.size)),
        Value::Unsigned(bundle.map(|part| part.index)),
        optional(event.caller.as_ref().map(Json::as_str)),
        number(event.shape.into()),
        optional(event.tasks.as_ref().map(Json::as_str)),
    ])
}
