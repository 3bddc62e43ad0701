//! Queries for due tasks. Each scans an index from a start time, so its cost does not depend on the
//! total number of tasks.

use super::row::{Row, now, select_all};
use crate::store::table::text;
use crate::store::{Dialect, Reader, Sql, SqlStore, StoreError};
use quokka_core::{ShardId, expiry};
use quokka_platform::clock::now_micros;

/// The size limit of one poll of one server.
const BYTES_MAX: usize = 32 << 20;

/// Selects the tasks to poll.
#[derive(Debug, Clone, Copy)]
pub struct Due<'d> {
    /// Only tasks with this address.
    pub address: &'d str,
    /// Only tasks in these shards (at least one), or `None` for all shards.
    pub shards: Option<&'d [ShardId]>,
    /// Only tasks due at or after this time.
    pub from: i64,
}

impl Due<'_> {
    /// The index hint and WHERE clause.
    fn condition(&self, dialect: Dialect) -> String {
        format!("{} WHERE address = ? AND due_at >= {}{}", by(dialect), self.from, self.shards())
    }

    /// The part of the WHERE clause that selects the shards.
    pub(super) fn shards(&self) -> String {
        let Some(shards) = self.shards else { return String::new() };
        let shards: Vec<String> = shards.iter().map(ToString::to_string).collect();
        // The `+ 0` prevents the servers from planning a range for each shard.
        format!(" AND shard + 0 IN ({})", shards.join(","))
    }
}

/// The hint that forces the index on due times.
pub(super) fn by(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::Sqlite => "INDEXED BY quokka_tasks_due",
        Dialect::MySql | Dialect::MariaDb => "FORCE INDEX (quokka_tasks_due)",
    }
}

/// For each database server, its current time and the due time of its first task, if any.
pub async fn first_due(
    store: &dyn SqlStore,
    wanted: Due<'_>,
) -> Result<Vec<(i64, Option<i64>)>, StoreError> {
    let (now, condition) = (now(store.dialect()), wanted.condition(store.dialect()));
    let select = format!(
        "SELECT {now}, (SELECT due_at FROM quokka_tasks {condition} ORDER BY due_at LIMIT 1)"
    );
    let mut found = Vec::new();
    for cells in select_all(store, select, vec![text(wanted.address)]).await? {
        let mut cells = Reader(cells.into_iter());
        found.push((cells.number("now")?, cells.optional("due_at")?));
    }
    Ok(found)
}

/// Tasks that have been due for `since` milliseconds, earliest first, and at most `limit` per
/// server. An expiry also waits for this node's clock, unless an operator runs it early.
pub async fn due(
    store: &dyn SqlStore,
    wanted: Due<'_>,
    since: i64,
    limit: usize,
) -> Result<Vec<Row>, StoreError> {
    let dialect = store.dialect();
    let (select, condition, now) = (Row::select(dialect), wanted.condition(dialect), now(dialect));
    let (expiry, here) = (expiry::TASK, now_micros() / 1000);
    let select = Sql {
        text: format!(
            "{select} {condition} AND due_at <= {now} - {since} \
             AND (name <> '{expiry}' OR planned_at <= {here} OR due_at < planned_at) \
             ORDER BY due_at LIMIT {limit}"
        ),
        values: vec![text(wanted.address)],
    };
    let found = store.select_everywhere(select, BYTES_MAX).await?.into_iter().flatten();
    let mut rows = found.map(Row::read).collect::<Result<Vec<_>, _>>()?;
    rows.sort_by_key(|row| (row.due_at, row.planned_at, row.version));
    Ok(rows)
}

/// The addresses of pending calls, sorted.
pub async fn addresses(store: &dyn SqlStore) -> Result<Vec<String>, StoreError> {
    let (by, mut addresses) = (by(store.dialect()), Vec::<String>::new());
    loop {
        let select = format!(
            "SELECT address FROM quokka_tasks {by} WHERE address > ? ORDER BY address LIMIT 1"
        );
        let values = vec![text(addresses.last().map_or("", String::as_str))];
        match select_all(store, select, values).await?.into_iter().flatten().flatten().min() {
            Some(next) => addresses.push(next),
            None => return Ok(addresses),
        }
    }
}
