//! Brings a table of an earlier format up to date, beside servers that write to it.
//!
//! Adding columns takes a moment, once nobody else uses the table. A dump uses it for minutes, and
//! all commands queue behind an ALTER that waits for it. So the ALTER gives way, and comes again.

use super::failures::{read_error, setup_error};
use super::pool::{Failure, Patience, Pool};
use super::rows::Cells;
use super::statement;
use crate::store::error::{StoreError, mysql_is_interrupted};
use quokka_core::EntityType;
use std::time::Duration;

/// How long a try holds others up.
const PATIENCE: Duration = Duration::from_millis(100);
/// Now and then one waits longer: commits to a slow disk may never leave a gap so soon.
const LONG_PATIENCE: Duration = Duration::from_secs(1);
const LONG_EVERY: u32 = 20;
/// The pause between two tries grows by this, up to the longest.
const PAUSE: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// Waits as long as others hold the table.
pub(super) async fn migrate(pool: &Pool, entity_type: &EntityType) -> Result<(), StoreError> {
    let mut tries = 0;
    let mut missing = missing_columns(pool, entity_type).await?;
    while !missing.is_empty() {
        tries += 1;
        let add = statement::add_columns(entity_type, &missing);
        let patience = if tries % LONG_EVERY == 0 { LONG_PATIENCE } else { PATIENCE };
        let added = pool.query_within(add.as_bytes(), Patience::Locks(patience)).await;
        let left = missing_columns(pool, entity_type).await?;
        match added {
            Ok(_) => tracing::info!(table = %entity_type, "the table was brought up to date"),
            // Another process was faster, if only with some of them.
            Err(_) if left.len() < missing.len() => {}
            Err(Failure::Sent(error)) if mysql_is_interrupted(&error) => {
                if tries % LONG_EVERY == 1 {
                    tracing::warn!(
                        table = %entity_type,
                        "a backup or a long transaction holds the table, which needs new columns: \
                         this server waits for its end, and those that run go on"
                    );
                }
                tokio::time::sleep(PAUSE_MAX.min(PAUSE * tries)).await;
            }
            Err(failure) => {
                let reason = match setup_error(failure) {
                    StoreError::Unavailable(reason) => reason,
                    error => error.to_string(),
                };
                return Err(StoreError::Unavailable(format!(
                    "table {entity_type} lacks columns, and this failed: {reason}: {}",
                    String::from_utf8_lossy(add.as_bytes())
                )));
            }
        }
        missing = left;
    }
    Ok(())
}

/// The columns, with their definitions, that came to the schema after the table was made.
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
