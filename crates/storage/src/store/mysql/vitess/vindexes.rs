//! Maintains the vindexes, so that a shard split moves each row to the database shard where quokka
//! expects it.

use crate::store::EVENT_COLUMNS;
use crate::store::error::StoreError;
use crate::store::mysql::failures::setup_error;
use crate::store::mysql::pool::{Failure, Pool};
use crate::store::mysql::rows::Cells;
use crate::store::mysql::statement;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The auxiliary tables whose rows are stored with the events of a shard, and their shard column.
/// All other auxiliary tables stay in the first database shard.
const WITH_EVENTS: [(&str, &str); 4] = [
    ("quokka_tasks", "shard"),
    ("quokka_editions", "shard"),
    ("quokka_archive_files", "shard"),
    ("quokka_barrier", "slot"),
];
const OWN_TABLES: &str = "SELECT TABLE_NAME, COLUMN_NAME FROM information_schema.STATISTICS \
    WHERE TABLE_SCHEMA = DATABASE() AND INDEX_NAME = 'PRIMARY' AND SEQ_IN_INDEX = 1 \
    AND LEFT(TABLE_NAME, 7) = 'quokka_'";
/// How long to wait for vtgate to show a change, and the polling interval.
const VSCHEMA_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);
/// A change that vtgate does not show after this time is published again.
const REPUBLISH_AFTER: Duration = Duration::from_secs(1);
/// The error that vtgate returns to a user who is not in `--vschema-ddl-authorized-users`.
const NOT_ALLOWED: &str = "not authorized";

/// The primary vindex of a table.
struct Vindex {
    name: &'static str,
    kind: &'static str,
    column: String,
}

impl Vindex {
    fn by_shard(column: &str) -> Vindex {
        Vindex { name: "quokka_shard", kind: "reverse_bits", column: column.into() }
    }

    fn first_shard(column: &str) -> Vindex {
        Vindex { name: "quokka_first", kind: "null", column: column.into() }
    }
}

/// Adds the vindex of each of quokka's tables, and removes those of dropped tables. Fails if a
/// table has a different vindex. An unsharded keyspace has none.
pub(super) async fn keep(gateway: &Pool, first: &Pool) -> Result<(), StoreError> {
    let keyspace = &gateway.address().database;
    let keyspaces = rows(gateway, "SHOW VSCHEMA KEYSPACES").await?;
    if !keyspaces.iter().any(|row| row[0] == *keyspace && row[1] == "true") {
        return Ok(());
    }
    // Read this before the tables: a vindex is both added and dropped after its table.
    let named: Vec<String> = rows(gateway, "SHOW VSCHEMA TABLES").await?.concat();
    let wanted = wanted(first).await?;
    for (table, vindex) in &wanted {
        give(gateway, table, vindex).await?;
    }
    for gone in named.iter().filter(|name| name.starts_with("quokka_v")) {
        if !wanted.contains_key(gone) {
            // A leftover vindex is harmless.
            let drop = format!("ALTER VSCHEMA ON `{gone}` DROP VINDEX quokka_first");
            let _ = gateway.query(drop.as_bytes()).await;
        }
    }
    Ok(())
}

async fn wanted(first: &Pool) -> Result<BTreeMap<String, Vindex>, StoreError> {
    let mut wanted = BTreeMap::new();
    for row in rows(first, OWN_TABLES).await? {
        let vindex = match WITH_EVENTS.iter().find(|(table, _)| *table == row[0]) {
            Some((_, column)) => Vindex::by_shard(column),
            None => Vindex::first_shard(&row[1]),
        };
        wanted.insert(row[0].clone(), vindex);
    }
    let of_events = statement::tables(EVENT_COLUMNS, &[]);
    for table in rows(first, &String::from_utf8_lossy(of_events.as_bytes())).await?.concat() {
        wanted.insert(table, Vindex::by_shard("shard"));
    }
    Ok(wanted)
}

/// Adds a vindex. If several processes do so concurrently, some fail and then see the others'
/// result.
async fn give(gateway: &Pool, table: &str, wanted: &Vindex) -> Result<(), StoreError> {
    let Vindex { name, kind, column } = wanted;
    let add = format!("ALTER VSCHEMA ON `{table}` ADD VINDEX {name} (`{column}`) USING `{kind}`");
    let (gives_up, mut refusal) = (Instant::now() + VSCHEMA_TIMEOUT, None);
    let mut published = Instant::now();
    while Instant::now() < gives_up {
        // This fails for a table that vtgate does not know yet.
        let shown = rows(gateway, &format!("SHOW VSCHEMA VINDEXES ON `{table}`")).await;
        if let Some(primary) = shown.unwrap_or_default().first() {
            let column_matches = *kind == "null" || primary[0] == *column;
            return if primary[2] == *kind && column_matches {
                Ok(())
            } else {
                Err(StoreError::Corrupt(format!(
                    "the primary vindex of table {table} is {} on {}, so a shard split would \
                     misplace its rows; it must be {kind} on {column}",
                    primary[2], primary[0]
                )))
            };
        }
        match gateway.query(add.as_bytes()).await {
            Err(Failure::Sent(error)) if error.to_string().contains(NOT_ALLOWED) => {
                tracing::warn!(statement = add, "run this statement before splitting shards");
                return Ok(());
            }
            outcome => refusal = outcome.err().map(setup_error),
        }
        if refusal.is_some() && published.elapsed() >= REPUBLISH_AFTER {
            republish(gateway).await;
            published = Instant::now();
        }
        sleep(PAUSE).await;
    }
    Err(refusal.unwrap_or_else(|| {
        StoreError::Unavailable(format!("vtgate does not show the vindex of table {table}"))
    }))
}

/// Makes vtgate serve the stored VSchema, by a change that has no effect.
///
/// Vitess stores a change, and then publishes it without comparing versions. After concurrent or
/// interrupted changes, vtgate may lack a vindex that it refuses to add, until the next change.
async fn republish(gateway: &Pool) {
    // Either is enough. One fails if another process does the same, or has died between the two.
    for change in ["CREATE VINDEX quokka_refresh USING `null`", "DROP VINDEX quokka_refresh"] {
        let _ = gateway.query(format!("ALTER VSCHEMA {change}").as_bytes()).await;
    }
}

async fn rows(pool: &Pool, statement: &str) -> Result<Vec<Vec<String>>, StoreError> {
    let mut rows = Vec::new();
    for row in pool.query(statement.as_bytes()).await.map_err(setup_error)? {
        rows.push(Cells::texts(row)?.into_iter().map(Option::unwrap_or_default).collect());
    }
    Ok(rows)
}
