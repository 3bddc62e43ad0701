//! The [source index](crate::sink::source_index) of a generation, in the table `quokka_sN_NAME`.
//!
//! Its offsets are in the same table, so that they cannot outlive the entries. They are the rows
//! with an empty source, whose keys name the partitions.

use super::tables::text_type;
use super::{Database, OFFSETS_MAX, ORIGIN, replaced_words};
use crate::collection::documents;
use crate::definition::KEY;
use crate::fence;
use crate::rows::change::KEY_MAX;
use crate::rows::merge::Document;
use crate::sink::contract::parse_partition;
use crate::sink::query::Index;
use crate::sink::{Contribution, Offset, Scanned, SinkError, SourceIndex, Written};
use async_trait::async_trait;
use quokka_core::Partition;
use quokka_storage::store::table::{exists, name, number, text};
use quokka_storage::store::{Cells, Dialect, Sql, SqlStore, StoreError};
use sea_query::{ColumnDef, Expr, ExprTrait, OnConflict, Order, Query as Statement, Table};
use std::collections::{HashMap, HashSet};

const PREFIX: &str = "quokka_s";
pub(super) const SOURCE: &str = "source";
/// An offset, or 0 in an entry.
const EVENT_ID: &str = "event_id";
/// More than the longest `type/id`.
const SOURCE_MAX: usize = 128;
/// The most entries in one statement, and the most rows in one page of a scan.
const ENTRIES_MAX: usize = 500;
const SCANNED_MAX: u64 = 1000;

/// The approximate size of entries in a statement.
pub(super) fn weight(entries: &[Contribution]) -> usize {
    entries.iter().map(|entry| entry.key.len() + entry.source.len() + 10).sum()
}

/// The tables of the indexes, and of the [`replaced_words`], whose rows are gone.
pub(crate) async fn orphaned_indexes(store: &dyn SqlStore) -> Result<Vec<String>, StoreError> {
    let list = match store.dialect() {
        Dialect::Sqlite => "SELECT name FROM sqlite_schema WHERE type = 'table'",
        Dialect::MySql | Dialect::MariaDb => {
            "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE()"
        }
    };
    let rows = store.select(Sql::plain(list), usize::MAX).await?;
    let tables: HashSet<String> = rows.into_iter().flatten().flatten().collect();
    let mut orphans = Vec::new();
    for table in &tables {
        let generation =
            [PREFIX, replaced_words::PREFIX].iter().find_map(|it| table.strip_prefix(it));
        let Some(generation) = generation else { continue };
        let is_index = generation.starts_with(|first: char| first.is_ascii_digit());
        let rows = format!("quokka_v{generation}");
        // The list is no snapshot, and another node may be creating both tables.
        if is_index && !tables.contains(&rows) && !exists(store, &rows).await? {
            orphans.push(table.clone());
        }
    }
    Ok(orphans)
}

impl Database {
    /// A generated view needs no index, because its keys are the ids.
    pub(super) fn has_source_index(&self) -> bool {
        documents::type_of(self.view.as_str()).is_none()
    }

    pub(super) fn source_table(&self) -> String {
        format!("{PREFIX}{}_{}", self.generation, self.view)
    }

    pub(super) fn create_source_table(&self) -> Sql {
        let dialect = self.store.dialect();
        let mut table = Table::create();
        table.table(name(&self.source_table())).if_not_exists();
        for (column, length) in [(SOURCE, SOURCE_MAX), (KEY, KEY_MAX)] {
            table.col(ColumnDef::new(column).custom(text_type(dialect, Some(length))).not_null());
        }
        table.col(ColumnDef::new(EVENT_ID).big_integer().not_null());
        table.primary_key(sea_query::Index::create().col(SOURCE).col(KEY));
        table.extra(match dialect {
            Dialect::Sqlite => "WITHOUT ROWID",
            Dialect::MySql | Dialect::MariaDb => "ENGINE=InnoDB ROW_FORMAT=DYNAMIC",
        });
        dialect.schema(&table)
    }

    /// The statements that add entries. Like writes of rows, they fail if the fence was raised.
    pub(super) fn insert_entries(&self, entries: &[&Contribution]) -> Vec<Sql> {
        let dialect = self.store.dialect();
        let statement = |entries: &[&Contribution]| {
            let mut insert = Statement::insert();
            insert.into_table(name(&self.source_table())).columns([SOURCE, KEY, EVENT_ID]);
            let mut check = self.fence.map(|number| fence::value_if_at(dialect, number, 0));
            for Contribution { key, source } in entries {
                let zero = check.take().map_or_else(|| Expr::cust("0"), Expr::cust);
                insert.values_panic([Expr::val(text(source)), Expr::val(text(key)), zero]);
            }
            let keep = OnConflict::columns([SOURCE, KEY]).do_nothing_on([EVENT_ID]).to_owned();
            dialect.query(insert.on_conflict(keep))
        };
        entries.chunks(ENTRIES_MAX).map(statement).collect()
    }

    /// Reads two columns of the rows of these sources.
    async fn select_sources(
        &self,
        columns: [&'static str; 2],
        sources: &[String],
    ) -> Result<Vec<(String, String)>, SinkError> {
        let mut select = Statement::select();
        select.from(name(&self.source_table())).columns(columns);
        select.and_where(Expr::col(SOURCE).is_in(sources.iter().map(|source| text(source))));
        let rows = self.store.select(self.store.dialect().query(&select), usize::MAX).await?;
        rows.into_iter().map(|cells| self.pair(cells)).collect()
    }

    fn pair(&self, cells: Cells) -> Result<(String, String), SinkError> {
        match <[Option<String>; 2]>::try_from(cells) {
            Ok([Some(first), Some(second)]) => Ok((first, second)),
            _ => Err(self.unreadable()),
        }
    }
}

#[async_trait]
impl SourceIndex for Database {
    async fn write_indexed(
        &self,
        documents: &[Document],
        added: &[Contribution],
    ) -> Result<Written, SinkError> {
        let of_stored_rows = crate::sink::source_index::of_other_rows(added, documents);
        let of_stored_rows: Vec<&Contribution> = of_stored_rows.into_iter().flatten().collect();
        if !of_stored_rows.is_empty() {
            self.store.execute(self.insert_entries(&of_stored_rows)).await?;
        }
        self.write_rows(documents, added, None).await
    }

    async fn entries(&self, sources: &[String]) -> Result<Vec<Contribution>, SinkError> {
        let mut entries = Vec::new();
        for sources in sources.chunks(ENTRIES_MAX) {
            let rows = self.select_sources([KEY, SOURCE], sources).await?;
            entries.extend(rows.into_iter().map(|(key, source)| Contribution { key, source }));
        }
        Ok(entries)
    }

    async fn remove_entries(&self, source: &str, keys: &[&str]) -> Result<(), SinkError> {
        for keys in keys.chunks(ENTRIES_MAX) {
            let mut delete = Statement::delete();
            delete.from_table(name(&self.source_table()));
            delete.and_where(Expr::col(SOURCE).eq(source));
            delete.and_where(Expr::col(KEY).is_in(keys.iter().copied()));
            self.store.execute(vec![self.store.dialect().query(&delete)]).await?;
        }
        Ok(())
    }

    async fn remove_unused(&self, entries: &[Contribution]) -> Result<(), SinkError> {
        let (index, rows, key) = (self.source_table(), &self.table, self.quoted(KEY));
        let (source, lock) = match self.store.dialect() {
            Dialect::Sqlite => (format!(r#"'"' || {index}.{SOURCE} || '"'"#), ""),
            Dialect::MySql | Dialect::MariaDb => {
                (format!(r#"CONCAT('"', {index}.{SOURCE}, '"')"#), " LOCK IN SHARE MODE")
            }
        };
        for entries in entries.chunks(ENTRIES_MAX) {
            let values = Vec::from_iter(entries.iter().map(|entry| text(&entry.source)));
            let text = format!(
                "DELETE FROM {index} WHERE {SOURCE} IN ({}) AND NOT EXISTS (SELECT 1 FROM {rows} \
                 WHERE {rows}.{key} = {index}.{key} AND INSTR({ORIGIN}, {source}) > 0{lock})",
                vec!["?"; values.len()].join(",")
            );
            self.store.execute(vec![Sql { text, values }]).await?;
        }
        Ok(())
    }

    async fn scan(&self, cursor: Option<&str>) -> Result<Scanned, SinkError> {
        let mut select = Statement::select();
        select.from(name(&self.table)).columns([KEY, ORIGIN]);
        select.and_where(Expr::col(KEY).gt(cursor.unwrap_or_default()));
        select.order_by(KEY, Order::Asc).limit(SCANNED_MAX);
        let (rows, _) = self.select(self.forced(select, Some(Index::Key))).await?;
        let mut scanned = Scanned { keys: Vec::new(), entries: Vec::new(), next: None };
        for cells in rows {
            let (key, origin) = self.pair(cells)?;
            let origin =
                self.origins.decode(&origin, &key, &[]).ok_or_else(|| self.unreadable())?;
            scanned.entries.extend(Contribution::all(&key, &origin));
            scanned.keys.push(key);
        }
        scanned.next = scanned.keys.last().cloned();
        scanned.entries.sort_unstable();
        Ok(scanned)
    }

    async fn indexed_offsets(&self) -> Result<HashMap<Partition, u64>, SinkError> {
        let rows = self.select_sources([KEY, EVENT_ID], &[String::new()]).await?;
        let read = |(key, event_id): (String, String)| {
            parse_partition(&key).zip(event_id.parse().ok()).ok_or_else(|| self.unreadable())
        };
        rows.into_iter().map(read).collect()
    }

    async fn save_indexed_offsets(&self, offsets: &[(Partition, Offset)]) -> Result<(), SinkError> {
        let dialect = self.store.dialect();
        let latest = match dialect {
            Dialect::Sqlite => "max(excluded.event_id, event_id)",
            Dialect::MySql | Dialect::MariaDb => "GREATEST(VALUES(event_id), event_id)",
        };
        let mut if_later = OnConflict::columns([SOURCE, KEY]);
        if_later.value(EVENT_ID, Expr::cust(latest));
        let statement = |offsets: &[(Partition, Offset)]| {
            let mut insert = Statement::insert();
            insert.into_table(name(&self.source_table())).columns([SOURCE, KEY, EVENT_ID]);
            for (partition, offset) in offsets {
                let row = [text(""), text(&partition.to_string()), number(offset.event_id)];
                insert.values_panic(row.map(Expr::val));
            }
            dialect.query(insert.on_conflict(if_later.clone()))
        };
        self.store.execute(offsets.chunks(OFFSETS_MAX).map(statement).collect()).await?;
        Ok(())
    }
}
