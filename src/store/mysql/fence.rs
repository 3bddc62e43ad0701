//! Has a table refuse an INSERT that leaves out `bundle_size`.
//!
//! Programs of table format 2 do not know either engine's error, so they tell their callers that
//! the outcome is unknown. That is true of a command that may be archived.

use super::failures::setup_error;
use super::pool::{Failure, Patience, Pool};
use super::rows::Cells;
use super::statement;
use crate::core::EntityType;
use crate::store::error::{StoreError, mysql_is_denied};
use std::time::Duration;

/// How long the change waits for a dump that reads the table: commands queue behind it meanwhile.
const PATIENCE: Duration = Duration::from_secs(1);

pub(super) async fn fence(pool: &Pool, entity_type: &EntityType) -> Result<(), StoreError> {
    let table = statement::table(entity_type);
    if !has_default(pool, &table).await? {
        return Ok(());
    }
    // MariaDB takes NULL where there is no default, so it gets one that is out of range.
    let is_mariadb = pool.server().is_some_and(|server| server.is_mariadb());
    let change = if is_mariadb { "SET DEFAULT (0 - version)" } else { "DROP DEFAULT" };
    let statement = format!("ALTER TABLE {table} ALTER COLUMN bundle_size {change}");
    match pool.query_within(statement.as_bytes(), Patience::Locks(PATIENCE)).await {
        Ok(_) => Ok(()),
        // Where an administrator makes the tables, archiving has never needed this privilege.
        Err(Failure::Sent(error)) if mysql_is_denied(&error) => {
            tracing::warn!(
                statement,
                "without the privilege ALTER, servers of table format 2 cannot be kept from handling archived commands again: stop those, or run this statement"
            );
            Ok(())
        }
        Err(failure) => Err(StoreError::Unavailable(format!(
            "table {entity_type} cannot be changed now; a dump or a long transaction may hold it: {}",
            setup_error(failure)
        ))),
    }
}

/// MySQL's `information_schema` does not tell a default of NULL from none.
async fn has_default(pool: &Pool, table: &str) -> Result<bool, StoreError> {
    let show = format!("SHOW CREATE TABLE {table}");
    let row = pool.query(show.as_bytes()).await.map_err(setup_error)?.pop();
    let definition = row.map(Cells::texts).transpose()?.and_then(|mut cells| cells.pop()?);
    let definition = definition.unwrap_or_default();
    let mut lines = definition.lines().map(|line| line.trim_start_matches([' ', '`']));
    let column = lines.find(|line| line.starts_with("bundle_size"));
    Ok(column.is_none_or(|column| column.contains("DEFAULT NULL")))
}
