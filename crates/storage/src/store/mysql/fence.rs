//! Has a table refuse the INSERTs of older programs.

use super::failures::setup_error;
use super::pool::{Failure, Patience, Pool};
use super::rows::Cells;
use super::statement;
use crate::store::error::{StoreError, mysql_is_denied};
use quokka_core::EntityType;
use std::time::Duration;

/// How long the change waits for a dump that reads the table: commands queue behind it meanwhile.
const PATIENCE: Duration = Duration::from_secs(1);

/// Refuses those that leave out `bundle_size`. Programs of table format 2 do not know either
/// engine's error, so they tell their callers that the outcome is unknown. That is true of a
/// command that may be archived.
pub(super) async fn fence(pool: &Pool, entity_type: &EntityType) -> Result<(), StoreError> {
    let table = statement::table(entity_type);
    if !has_default(column(pool, &table, "bundle_size").await?) {
        return Ok(());
    }
    // MariaDB takes NULL where there is no default, so it gets one that is out of range.
    let is_mariadb = pool.server().is_some_and(|server| server.is_mariadb());
    let change = if is_mariadb { "SET DEFAULT (0 - version)" } else { "DROP DEFAULT" };
    let statement = format!("ALTER TABLE {table} ALTER COLUMN bundle_size {change}");
    alter(
        pool,
        entity_type,
        &statement,
        "servers of table format 2 cannot be kept from handling archived commands again",
    )
    .await
}

/// Refuses those that leave `shape` NULL, by a column whose default is out of range then. A CHECK
/// would read all rows, and a trigger needs more privileges.
pub(super) async fn fence_shapeless(
    pool: &Pool,
    entity_type: &EntityType,
) -> Result<(), StoreError> {
    let table = statement::table(entity_type);
    let danger = "servers before 0.3.0 cannot be kept from ignoring reshape and unique";
    let there = async || column(pool, &table, "needs_shape").await;
    if there().await?.is_none() {
        let add = format!(
            "ALTER TABLE {table} ADD COLUMN needs_shape TINYINT UNSIGNED NULL \
             COMMENT 'always NULL: its default refuses quokka before 0.3.0'"
        );
        let added = alter(pool, entity_type, &add, danger).await;
        // Another server may have been faster.
        if there().await?.is_none() {
            added?;
        }
    }
    if has_default(there().await?) {
        let set = format!(
            "ALTER TABLE {table} ALTER COLUMN needs_shape SET DEFAULT (IF(shape IS NULL, -1, NULL))"
        );
        alter(pool, entity_type, &set, danger).await?;
    }
    Ok(())
}

async fn alter(
    pool: &Pool,
    entity_type: &EntityType,
    statement: &str,
    danger: &str,
) -> Result<(), StoreError> {
    match pool.query_within(statement.as_bytes(), Patience::Locks(PATIENCE)).await {
        Ok(_) => Ok(()),
        // Where an administrator makes the tables, serving has never needed this privilege.
        Err(Failure::Sent(error)) if mysql_is_denied(&error) => {
            tracing::warn!(
                statement,
                "without the privilege ALTER, {danger}: stop those, or run this statement"
            );
            Ok(())
        }
        Err(failure) => Err(StoreError::Unavailable(format!(
            "table {entity_type} cannot be changed now; a dump or a long transaction may hold it: {}",
            setup_error(failure)
        ))),
    }
}

fn has_default(column: Option<String>) -> bool {
    column.is_none_or(|column| column.contains("DEFAULT NULL"))
}

/// The definition of a column. MySQL's `information_schema` does not tell a default of NULL from
/// none.
async fn column(pool: &Pool, table: &str, name: &str) -> Result<Option<String>, StoreError> {
    let show = format!("SHOW CREATE TABLE {table}");
    let row = pool.query(show.as_bytes()).await.map_err(setup_error)?.pop();
    let definition = row.map(Cells::texts).transpose()?.and_then(|mut cells| cells.pop()?);
    let definition = definition.unwrap_or_default();
    let mut lines = definition.lines().map(|line| line.trim_start_matches([' ', '`']));
    Ok(lines.find(|line| line.starts_with(name)).map(str::to_owned))
}
