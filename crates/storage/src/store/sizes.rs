//! The sizes of event tables, for operators.

use super::table::{of_events, text};
use super::{Dialect, Sql, SqlStore, StoreError};
use quokka_core::EntityType;
use serde::{Deserialize, Serialize};

/// The most rows that are counted on one database server.
const COUNTED_MAX: u64 = 100_000;

/// The size of an event table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableSize {
    /// The number of rows.
    pub rows: u64,
    /// Whether that number comes from the database's statistics.
    pub rows_estimated: bool,
    /// The size of the table and its indexes, according to the database.
    pub bytes: u64,
}

/// Measures the table of a type.
pub async fn of(store: &dyn SqlStore, entity_type: &EntityType) -> Result<TableSize, StoreError> {
    let table = of_events(store.dialect(), entity_type);
    let sum = async |select: Sql| {
        let cells = store.select_everywhere(select, usize::MAX).await?.concat().concat();
        Ok::<u64, StoreError>(cells.iter().flatten().filter_map(|it| it.parse::<u64>().ok()).sum())
    };
    let of_table = |select: String| Sql { text: select, values: vec![text(&table)] };
    if store.dialect() == Dialect::Sqlite {
        let pages = "SELECT (SELECT pgsize FROM dbstat WHERE name = part.name AND aggregate = 1) \
            FROM sqlite_schema AS part WHERE tbl_name = ?";
        let rows = sum(Sql::plain(format!("SELECT COUNT(*) FROM `{table}`"))).await?;
        return Ok(TableSize {
            rows,
            rows_estimated: false,
            bytes: sum(of_table(pages.into())).await?,
        });
    }
    let statistic = |column: &str| {
        of_table(format!(
            "SELECT {column} FROM information_schema.TABLES \
             WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = ?"
        ))
    };
    let count =
        format!("SELECT COUNT(*) FROM (SELECT 1 FROM `{table}` LIMIT {COUNTED_MAX}) AS part");
    let mut rows = sum(Sql::plain(count)).await?;
    let rows_estimated = rows >= COUNTED_MAX;
    if rows_estimated {
        rows = rows.max(sum(statistic("TABLE_ROWS")).await?);
    }
    Ok(TableSize {
        rows,
        rows_estimated,
        bytes: sum(statistic("DATA_LENGTH + INDEX_LENGTH")).await?,
    })
}
