//! Tells Vitess where the rows of each table go when it splits a shard: to the database shard that
//! quokka will look for them in.

use crate::store::EVENT_COLUMNS;
use crate::store::error::StoreError;
use crate::store::mysql::failures::setup_error;
use crate::store::mysql::pool::{Failure, Pool};
use crate::store::mysql::rows::Cells;
use crate::store::mysql::statement;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The tables beside the log whose rows are with the events of a shard, and the column that has its
/// number. All others stay in the first database shard.
const WITH_EVENTS: [(&str, &str); 4] = [
    ("quokka_tasks", "shard"),
    ("quokka_editions", "shard"),
    ("quokka_archive_files", "shard"),
    ("quokka_barrier", "slot"),
];
const OWN_TABLES: &str = "SELECT TABLE_NAME, COLUMN_NAME FROM information_schema.STATISTICS \
    WHERE TABLE_SCHEMA = DATABASE() AND INDEX_NAME = 'PRIMARY' AND SEQ_IN_INDEX = 1 \
    AND LEFT(TABLE_NAME, 7) = 'quokka_'";
/// How long vtgate may take to show a change, and how often it is asked meanwhile.
const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);
/// What vtgate answers a user whom `--vschema-ddl-authorized-users` does not name.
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

/// Gives each of quokka's tables its vindex, and takes those of dropped ones away. Fails where one
/// has another vindex. A keyspace that is not sharded has none.
pub(super) async fn keep(gateway: &Pool, first: &Pool) -> Result<(), StoreError> {
    let keyspace = &gateway.address().database;
    let keyspaces = rows(gateway, "SHOW VSCHEMA KEYSPACES").await?;
    if !keyspaces.iter().any(|row| row[0] == *keyspace && row[1] == "true") {
        return Ok(());
    }
    // Before the tables: a vindex is added after its table, and dropped after it.
    let named: Vec<String> = rows(gateway, "SHOW VSCHEMA TABLES").await?.concat();
    let wanted = wanted(first).await?;
    for (table, vindex) in &wanted {
        give(gateway, table, vindex).await?;
    }
    for gone in named.iter().filter(|name| name.starts_with("quokka_v")) {
        if !wanted.contains_key(gone) {
            // One that stays does no harm.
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
    let of_events = statement::tables(EVENT_COLUMNS);
    for table in rows(first, &String::from_utf8_lossy(of_events.as_bytes())).await?.concat() {
        wanted.insert(table, Vindex::by_shard("shard"));
    }
    Ok(wanted)
}

/// Several processes may do this at once: then some are refused, and see what the others did.
async fn give(gateway: &Pool, table: &str, wanted: &Vindex) -> Result<(), StoreError> {
    let Vindex { name, kind, column } = wanted;
    let add = format!("ALTER VSCHEMA ON `{table}` ADD VINDEX {name} (`{column}`) USING `{kind}`");
    let (gives_up, mut refusal) = (Instant::now() + PATIENCE, None);
    while Instant::now() < gives_up {
        // vtgate fails for a table that it has not heard of.
        let shown = rows(gateway, &format!("SHOW VSCHEMA VINDEXES ON `{table}`")).await;
        if let Some(primary) = shown.unwrap_or_default().first() {
            let is_in_place = *kind == "null" || primary[0] == *column;
            return if primary[2] == *kind && is_in_place {
                Ok(())
            } else {
                Err(StoreError::Corrupt(format!(
                    "the primary vindex of table {table} is {} on {}, and a split would put its \
                     rows where quokka does not look; it has to be {kind} on {column}",
                    primary[2], primary[0]
                )))
            };
        }
        match gateway.query(add.as_bytes()).await {
            Err(Failure::Sent(error)) if error.to_string().contains(NOT_ALLOWED) => {
                tracing::warn!(statement = add, "shards cannot be split until somebody runs this");
                return Ok(());
            }
            outcome => refusal = outcome.err().map(setup_error),
        }
        sleep(PAUSE).await;
    }
    Err(refusal.unwrap_or_else(|| {
        StoreError::Unavailable(format!("vtgate does not show the vindex of table {table}"))
    }))
}

async fn rows(pool: &Pool, statement: &str) -> Result<Vec<Vec<String>>, StoreError> {
    let mut rows = Vec::new();
    for row in pool.query(statement.as_bytes()).await.map_err(setup_error)? {
        rows.push(Cells::texts(row)?.into_iter().map(Option::unwrap_or_default).collect());
    }
    Ok(rows)
}
