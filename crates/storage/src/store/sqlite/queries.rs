//! Queries shared by several methods.

use super::rows::integer;
use crate::store::error::StoreError;
use crate::store::table::of_events;
use crate::store::{Dialect, LogNow};
use quokka_core::EntityType;
use rusqlite::{Connection, OptionalExtension, Row};

/// The quoted name of an entity type's table. SQLite reserves names that start with `sqlite_`, so
/// those get a leading underscore, which no entity type has.
pub(super) fn table(entity_type: &EntityType) -> String {
    format!("\"{}\"", of_events(Dialect::Sqlite, entity_type))
}

/// Returns the first id in the result that has a state, or else the last id, with the number of
/// rows skipped. Returns `None` if there are no rows.
pub(super) fn first_there(
    next: &mut rusqlite::CachedStatement<'_>,
    after: &str,
) -> Result<Option<(String, usize)>, rusqlite::Error> {
    let mut rows = next.query([after])?;
    let (mut last, mut passed) = (None, 0);
    while let Some(row) = rows.next()? {
        if row.get::<_, bool>(1)? {
            return Ok(Some((row.get(0)?, passed)));
        }
        last = Some(row.get_ref(0)?.as_str()?.to_owned());
        passed += 1;
    }
    Ok(last.map(|last| (last, passed)))
}

/// Reads at most one row.
pub(super) fn one<T>(
    connection: &Connection,
    sql: &str,
    parameters: impl rusqlite::Params,
    read: fn(&Row) -> Result<T, StoreError>,
) -> Result<Option<T>, StoreError> {
    let mut statement = connection.prepare_cached(sql)?;
    statement.query_row(parameters, |row| Ok(read(row))).optional()?.transpose()
}

/// Reads rows up to the one that reaches `bytes_max`.
pub(super) fn many<T>(
    connection: &Connection,
    sql: &str,
    parameters: impl rusqlite::Params,
    bytes_max: usize,
    read: fn(&Row) -> Result<T, StoreError>,
    weight: fn(&T) -> usize,
) -> Result<Vec<T>, StoreError> {
    let mut statement = connection.prepare_cached(sql)?;
    let mut rows = statement.query(parameters)?;
    let (mut found, mut bytes) = (Vec::new(), 0);
    while bytes < bytes_max {
        let Some(row) = rows.next()? else { break };
        let one = read(row)?;
        bytes += weight(&one);
        found.push(one);
    }
    Ok(found)
}

/// Selects the largest event id of the shard `?1`, or 0 if it has no events.
pub(super) fn select_last_id(entity_type: &EntityType) -> String {
    format!("SELECT COALESCE(MAX(event_id), 0) FROM {} WHERE shard = ?1", table(entity_type))
}

/// Reads the current state of the log.
pub(super) fn log_now(connection: &Connection) -> Result<LogNow, StoreError> {
    let mut statement = connection
        .prepare_cached("SELECT erased, restored, edition FROM quokka_log WHERE id = 1")?;
    let numbers = statement.query_row([], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)));
    let (erased, restored, fence): (i64, i64, i64) = numbers?;
    Ok(LogNow {
        erased: integer(erased, "erased")?,
        restored: integer(restored, "restored")?,
        edition: fence.unsigned_abs(),
    })
}

pub(super) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
