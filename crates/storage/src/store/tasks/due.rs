//! Looks for tasks whose time has come. Each follows the index from a time on, so it takes as long
//! with ten million tasks as with ten.

use super::row::{Row, now, select_all};
use crate::store::scan::Reader;
use crate::store::table::text;
use crate::store::{Dialect, Sql, SqlStore, StoreError};
use quokka_core::ShardId;

/// The most bytes that one look reads from one server.
const BYTES_MAX: usize = 32 << 20;

/// Which tasks are looked for.
#[derive(Debug, Clone, Copy)]
pub struct Due<'d> {
    /// Those that wait for this address.
    pub address: &'d str,
    /// Those of these shards, at least one; none for all.
    pub shards: Option<&'d [ShardId]>,
    /// None that was due before this time.
    pub from: i64,
}

impl Due<'_> {
    /// What follows the name of the table.
    fn condition(&self, dialect: Dialect) -> String {
        format!("{} WHERE address = ? AND due_at >= {}{}", by(dialect), self.from, self.shards())
    }

    /// The part of it that names the shards.
    pub(super) fn shards(&self) -> String {
        let Some(shards) = self.shards else { return String::new() };
        let shards: Vec<String> = shards.iter().map(ToString::to_string).collect();
        // The sum keeps the servers from planning a range for each shard.
        format!(" AND shard + 0 IN ({})", shards.join(","))
    }
}

/// Has a statement follow the index of times.
pub(super) fn by(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::Sqlite => "INDEXED BY quokka_tasks_due",
        Dialect::MySql | Dialect::MariaDb => "FORCE INDEX (quokka_tasks_due)",
    }
}

/// For each server of the database its time, and when its first task is due, if it has one.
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

/// Tasks that have been due for `since` milliseconds, the earliest first: at most `limit` of each
/// server.
pub async fn due(
    store: &dyn SqlStore,
    wanted: Due<'_>,
    since: i64,
    limit: usize,
) -> Result<Vec<Row>, StoreError> {
    let dialect = store.dialect();
    let (select, condition, now) = (Row::select(dialect), wanted.condition(dialect), now(dialect));
    let select = Sql {
        text: format!(
            "{select} {condition} AND due_at <= {now} - {since} ORDER BY due_at LIMIT {limit}"
        ),
        values: vec![text(wanted.address)],
    };
    let found = store.select_everywhere(select, BYTES_MAX).await?.into_iter().flatten();
    let mut rows = found.map(Row::read).collect::<Result<Vec<_>, _>>()?;
    rows.sort_by_key(|row| (row.due_at, row.planned_at, row.version));
    Ok(rows)
}

/// The addresses that calls wait for, in their order.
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
