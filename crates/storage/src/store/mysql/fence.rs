//! Makes a table reject the INSERTs of older binaries.

use super::failures::setup_error;
use super::pool::{Abort, Failure, Pool};
use super::rows::Cells;
use super::statement;
use crate::store::error::{StoreError, mysql_is_denied};
use quokka_core::EntityType;
use std::time::Duration;

/// How long the ALTER waits for a dump that reads the table. Commands queue behind it meanwhile.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Rejects INSERTs that omit `bundle_size`. Binaries of table format 2 do not recognize either
/// engine's error, so they report an unknown outcome. That is correct for a command that may be
/// archived.
pub(super) async fn fence(pool: &Pool, entity_type: &EntityType) -> Result<(), StoreError> {
    let table = statement::table(entity_type);
    if !has_default(column(pool, &table, "bundle_size").await?) {
        return Ok(());
    }
    // MariaDB uses NULL if there is no default, so give it a default that is out of range.
    let is_mariadb = pool.server().is_some_and(|server| server.is_mariadb());
    let change = if is_mariadb { "SET DEFAULT (0 - version)" } else { "DROP DEFAULT" };
    let statement = format!("ALTER TABLE {table} ALTER COLUMN bundle_size {change}");
    alter(
        pool,
        entity_type,
        &statement,
        "servers of table format 2 cannot be prevented from running archived commands again",
    )
    .await
}

/// Rejects INSERTs that leave `shape` NULL, using a column whose default is out of range in that
/// case. A CHECK would scan all rows, and a trigger needs more privileges.
pub(super) async fn fence_shapeless(
    pool: &Pool,
    entity_type: &EntityType,
) -> Result<(), StoreError> {
    let table = statement::table(entity_type);
    let danger = "servers before 0.3.0 cannot be prevented from ignoring reshape and unique";
    let there = async || column(pool, &table, "needs_shape").await;
    if there().await?.is_none() {
        let add = format!(
            "ALTER TABLE {table} ADD COLUMN needs_shape TINYINT UNSIGNED NULL \
             COMMENT 'always NULL: its default refuses quokka before 0.3.0'"
        );
        let added = alter(pool, entity_type, &add, danger).await;
        // Another server may have added it first.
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
    match pool.query_within(statement.as_bytes(), Abort::Locks(LOCK_TIMEOUT)).await {
        Ok(_) => Ok(()),
        // If an administrator creates the tables, serving has never required this privilege.
        Err(Failure::Sent(error)) if mysql_is_denied(&error) => {
            tracing::warn!(
                statement,
                "without the privilege ALTER, {danger}; stop those servers or run this statement"
            );
            Ok(())
        }
        Err(failure) => Err(StoreError::Unavailable(format!(
            "cannot alter table {entity_type}; a dump or a long transaction may be \
             locking it: {}",
            setup_error(failure)
        ))),
    }
}

fn has_default(column: Option<String>) -> bool {
    column.is_none_or(|column| column.contains("DEFAULT NULL"))
}

/// The definition of a column. MySQL's `information_schema` does not distinguish a NULL default
/// from no default.
async fn column(pool: &Pool, table: &str, name: &str) -> Result<Option<String>, StoreError> {
    let show = format!("SHOW CREATE TABLE {table}");
    let row = pool.query(show.as_bytes()).await.map_err(setup_error)?.pop();
    let definition = row.map(Cells::texts).transpose()?.and_then(|mut cells| cells.pop()?);
    let definition = definition.unwrap_or_default();
    let mut lines = definition.lines().map(|line| line.trim_start_matches([' ', '`']));
    Ok(lines.find(|line| line.starts_with(name)).map(str::to_owned))
}
