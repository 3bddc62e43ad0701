//! Migrates a table from an earlier format while other servers write to it.
//!
//! Adding columns is quick once no one else uses the table. A dump can use it for minutes, and all
//! commands queue behind a waiting ALTER. So the ALTER gives up quickly and is retried.

use super::failures::{read_error, setup_error};
use super::pool::{Abort, Failure, Pool};
use super::rows::Cells;
use super::statement;
use crate::store::error::{StoreError, mysql_is_interrupted};
use quokka_core::EntityType;
use std::time::Duration;

/// How long an attempt may block other statements.
const LOCK_TIMEOUT: Duration = Duration::from_millis(100);
/// Some attempts wait longer, because commits on a slow disk may never leave a gap soon enough.
const LONG_LOCK_TIMEOUT: Duration = Duration::from_secs(1);
const LONG_EVERY: u32 = 20;
/// The step and the maximum of the linear backoff between attempts.
const PAUSE: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// Adds the missing columns, retrying for as long as the table is locked.
pub(super) async fn migrate(pool: &Pool, entity_type: &EntityType) -> Result<(), StoreError> {
    let mut attempts = 0;
    let mut missing = missing_columns(pool, entity_type).await?;
    while !missing.is_empty() {
        attempts += 1;
        let add = statement::add_columns(entity_type, &missing);
        let lock_timeout =
            if attempts % LONG_EVERY == 0 { LONG_LOCK_TIMEOUT } else { LOCK_TIMEOUT };
        let added = pool.query_within(add.as_bytes(), Abort::Locks(lock_timeout)).await;
        let left = missing_columns(pool, entity_type).await?;
        match added {
            Ok(_) => tracing::info!(table = %entity_type, "the table was migrated"),
            // Another process has added some or all of them.
            Err(_) if left.len() < missing.len() => {}
            Err(Failure::Sent(error)) if mysql_is_interrupted(&error) => {
                if attempts % LONG_EVERY == 1 {
                    tracing::warn!(
                        table = %entity_type,
                        "a backup or a long transaction is locking the table, which needs new \
                         columns; this server waits for it, and running servers continue"
                    );
                }
                tokio::time::sleep(PAUSE_MAX.min(PAUSE * attempts)).await;
            }
            Err(failure) => {
                let reason = match setup_error(failure) {
                    StoreError::Unavailable(reason) => reason,
                    error => error.to_string(),
                };
                return Err(StoreError::Unavailable(format!(
                    "cannot add the missing columns to table {entity_type}: {reason}: {}",
                    String::from_utf8_lossy(add.as_bytes())
                )));
            }
        }
        missing = left;
    }
    Ok(())
}

/// The names and definitions of the columns that were introduced after the table was created.
async fn missing_columns(
    pool: &Pool,
    entity_type: &EntityType,
) -> Result<Vec<(&'static str, &'static str)>, StoreError> {
    let mut missing = statement::ADDED.to_vec();
    for row in pool.query(statement::columns(entity_type).as_bytes()).await.map_err(read_error)? {
        let there = Cells::new(row).text("COLUMN_NAME")?;
        missing.retain(|(name, _)| !there.eq_ignore_ascii_case(name));
    }
    Ok(missing)
}
