//! Stored totals: a table for each, with one row for each group of the view's rows.
//!
//! They equal `GROUP BY` over the rows at every commit. Each transaction that changes rows first
//! subtracts those rows as they are stored, and afterwards adds them as they are stored then. So it
//! does not matter which rows pass their revision check, or how often the transaction is repeated.

use super::{DELETED, Database};
use crate::collection::documents;
use crate::definition::KEY;
use crate::definition::value::Kind;
use crate::definition::{Definition, Total};
use crate::sink::SinkError;
use crate::sink::query::{Aggregate, Field, GroupQuery};
use quokka_core::EntityType;
use quokka_storage::store::table::name;
use quokka_storage::store::{Dialect, Sql, StoreError};
use sea_query::{ColumnDef, Index, Table, Value as SqlValue};

/// Identifies a group. The grouping columns cannot be the key, because they may be null.
const GROUP: &str = "_group";
pub(super) const COUNT: &str = "_count";
/// The row that the lock table has once a total has dropped the remainder of a tiny number.
const REMAINDERS_ID: u8 = 2;

/// The table of one total. Columns of the view are given by their positions.
#[derive(Clone)]
pub(super) struct TotalTable {
    pub(crate) name: String,
    by: Vec<usize>,
    sum: Vec<usize>,
}

/// The column with the number of values in a summed column that are not null.
pub(super) fn values_column(column: usize) -> String {
    format!("_values{column}")
}

/// The column with the sum of one of [`Database::total_terms`].
pub(super) fn sum_column(column: usize, term: usize) -> String {
    format!("_sum{column}_{term}")
}

impl TotalTable {
    /// One for each total of a generation.
    pub(super) fn all(view: &EntityType, generation: u32, definition: &Definition) -> Vec<Self> {
        let positions = |names: &[String]| {
            names.iter().filter_map(|name| Some(definition.column(name)?.0)).collect()
        };
        let table = |(number, Total { by, sum }): (usize, &Total)| TotalTable {
            name: format!("quokka_t{number}_{generation}_{view}"),
            by: positions(by),
            sum: positions(sum),
        };
        definition.totals.iter().enumerate().map(table).collect()
    }
}

impl Database {
    /// Writers take turns by locking its first row, which exists once the totals are computed.
    fn lock_table(&self) -> String {
        format!("quokka_l{}_{}", self.generation, self.view)
    }

    /// In the order in which they are dropped, so that an interrupted removal is detected.
    pub(super) fn tables_of_totals(&self) -> Vec<String> {
        let lock = self.totals.first().map(|_| self.lock_table());
        lock.into_iter().chain(self.totals.iter().map(|total| total.name.clone())).collect()
    }

    /// The total with the fewest grouping columns that has all that a query needs.
    pub(super) fn total_for(&self, query: &GroupQuery) -> Option<&TotalTable> {
        let serves = |total: &&TotalTable| {
            let tests =
                query.filter.tests.iter().chain(self.restrictions.iter().flatten().flatten());
            let mut fields =
                tests.map(|it| it.0).chain(query.by.iter().copied().map(Field::Column));
            fields.all(|field| matches!(field, Field::Column(it) if total.by.contains(&it)))
                && query.figures.iter().all(|(aggregate, column)| {
                    matches!(aggregate, Aggregate::Sum | Aggregate::Average)
                        && total.sum.contains(column)
                })
        };
        let usable = self.totals.iter().filter(serves);
        usable
            .min_by_key(|total| total.by.len())
            .filter(|_| query.filter.words.is_none() && self.branches.is_empty())
    }

    /// Creates the tables, and computes their contents unless that was done.
    pub(super) async fn prepare_totals(&self) -> Result<(), StoreError> {
        if self.totals.is_empty() {
            return Ok(());
        }
        let (lock, dialect) = (self.lock_table(), self.store.dialect());
        let engine = if dialect == Dialect::Sqlite { "" } else { " ENGINE=InnoDB" };
        let mut tables = Vec::from_iter(self.totals.iter().flat_map(|it| self.create_total(it)));
        tables.push(Sql::plain(format!(
            "CREATE TABLE IF NOT EXISTS {lock} \
             (id INTEGER NOT NULL PRIMARY KEY, writes BIGINT NOT NULL DEFAULT 0){engine}"
        )));
        self.store.execute(tables).await?;
        if self.store.select(Sql::plain(format!("SELECT id FROM {lock}")), 1).await?.is_empty() {
            let first = self.upsert(&lock, "(id) VALUES (1)", "writes = writes + 1");
            let mut all = vec![Sql::plain(first)];
            for total in &self.totals {
                all.push(Sql::plain(format!("DELETE FROM {}", self.quoted(&total.name))));
                all.extend([self.add(total, "", None), self.delete_empty(total)]);
            }
            all.extend(self.note_remainders(None));
            self.store.execute_atomically(all, 0..0).await?;
        }
        Ok(())
    }

    fn create_total(&self, total: &TotalTable) -> Vec<Sql> {
        let dialect = self.store.dialect();
        let (key, aggregate) = if dialect == Dialect::Sqlite {
            ("TEXT", "INTEGER")
        } else {
            ("BINARY(32)", "DECIMAL(40)")
        };
        let mut table = Table::create();
        table.table(name(&total.name)).if_not_exists();
        table.col(ColumnDef::new(name(GROUP)).custom(name(key)).not_null().primary_key());
        total.by.iter().for_each(|column| _ = table.col(self.column_definition(*column)));
        for (column, _) in self.aggregates(total) {
            let is_decimal = |summed: &usize| {
                self.kind(*summed) == Some(Kind::Decimal) && column == sum_column(*summed, 0)
            };
            let has_fraction = self.has_decimal_type() && total.sum.iter().any(is_decimal);
            let kind = if has_fraction { "DECIMAL(65,18)" } else { aggregate };
            table.col(ColumnDef::new(name(&column)).custom(name(kind)).not_null());
        }
        let by = Vec::from_iter(total.by.iter().map(|column| self.columns[*column].as_str()));
        let mut further = Vec::new();
        for (prefix, columns) in [("quokka_e", vec![COUNT]), ("quokka_g", by)] {
            let mut index = Index::create();
            index.name(total.name.replacen("quokka_t", prefix, 1));
            columns.iter().for_each(|column| _ = index.col(name(column)));
            match dialect {
                _ if columns.is_empty() => {}
                Dialect::Sqlite => {
                    further.push(dialect.schema(index.table(name(&total.name)).if_not_exists()));
                }
                Dialect::MySql | Dialect::MariaDb => _ = table.index(&mut index),
            }
        }
        if dialect != Dialect::Sqlite {
            table.extra("ENGINE=InnoDB ROW_FORMAT=DYNAMIC");
        }
        [vec![dialect.schema(&table)], further].concat()
    }

    /// Runs statements that change only the rows with these keys, atomically with those that change
    /// their `entries` in other tables. Returns the number of rows that `changes` affected.
    pub(super) async fn change_rows(
        &self,
        keys: &[SqlValue],
        changes: Vec<Sql>,
        entries: Vec<Sql>,
    ) -> Result<u64, StoreError> {
        if self.totals.is_empty() && entries.is_empty() {
            return self.store.execute(changes).await;
        }
        let mut all = self.subtract_from_totals(keys);
        let counted = all.len()..all.len() + changes.len();
        all.extend(changes);
        all.extend(entries);
        all.extend(self.add_to_totals(keys));
        self.store.execute_atomically(all, counted).await
    }

    /// The statements that precede a change of the rows with these keys. They lock the totals.
    pub(super) fn subtract_from_totals(&self, keys: &[SqlValue]) -> Vec<Sql> {
        let lock = self.quoted(&self.lock_table());
        let lock = Sql::plain(format!("UPDATE {lock} SET writes = writes + 1 WHERE id = 1"));
        let mut all = Vec::from_iter(self.totals.first().map(|_| lock));
        all.extend(self.totals.iter().map(|total| self.add(total, "-", Some(keys))));
        all
    }

    /// The statements that follow that change.
    pub(super) fn add_to_totals(&self, keys: &[SqlValue]) -> Vec<Sql> {
        let mut all = Vec::new();
        for total in &self.totals {
            all.extend([self.add(total, "", Some(keys)), self.delete_empty(total)]);
        }
        all.extend(self.note_remainders(Some(keys)));
        all
    }

    /// The summed columns that may have numbers of which a total holds only a part. In the index of
    /// a type, such a number does not fit its column.
    fn columns_with_remainders(&self) -> impl Iterator<Item = usize> {
        let is_type = documents::type_of(self.view.as_str()).is_some();
        let summed = self.totals.iter().flat_map(|total| total.sum.iter().copied());
        summed.filter(move |column| !is_type && self.kind(*column) == Some(Kind::Number))
    }

    /// The statement that records whether the rows with these keys, or any rows, have such numbers.
    fn note_remainders(&self, keys: Option<&[SqlValue]>) -> Option<Sql> {
        let has_remainder = |column: usize| {
            let number = self.quoted(&self.columns[column]);
            format!("{} <> 0", self.float_sql(&number).remainder())
        };
        let any = Vec::from_iter(self.columns_with_remainders().map(has_remainder)).join(" OR ");
        if any.is_empty() {
            return None;
        }
        let lock = self.lock_table();
        let rows = self.grouped_rows(&[], keys.map(<[_]>::len));
        let found = format!("(id) SELECT {REMAINDERS_ID} FROM {rows} AND ({any}) LIMIT 1");
        let text = self.upsert(&lock, &found, &format!("writes = {lock}.writes"));
        Some(Sql { text, values: keys.unwrap_or_default().to_vec() })
    }

    /// Whether a total may lack the remainders of some numbers.
    pub(super) async fn has_dropped_remainders(&self) -> Result<bool, SinkError> {
        if self.columns_with_remainders().next().is_none() {
            return Ok(false);
        }
        let select = format!("SELECT id FROM {} WHERE id = {REMAINDERS_ID}", self.lock_table());
        let (rows, _) = self.select(Sql::plain(select)).await?;
        Ok(!rows.is_empty())
    }

    /// The values of an empty group must not remain, because they may be personal data.
    fn delete_empty(&self, total: &TotalTable) -> Sql {
        Sql::plain(format!("DELETE FROM {} WHERE {COUNT} = 0", self.quoted(&total.name)))
    }

    /// The columns that accumulate, each with its aggregate over rows.
    fn aggregates(&self, total: &TotalTable) -> Vec<(String, String)> {
        let mut aggregates = vec![(COUNT.to_owned(), "COUNT(*)".to_owned())];
        for &column in &total.sum {
            let values = self.quoted(&self.columns[column]);
            aggregates.push((values_column(column), format!("COUNT({values})")));
            let sum = |(at, term)| (sum_column(column, at), format!("COALESCE(SUM({term}), 0)"));
            aggregates.extend(self.total_terms(column).into_iter().enumerate().map(sum));
        }
        aggregates
    }

    /// The statement that adds the rows with these keys, or all rows, to their groups. With the
    /// sign `-`, it subtracts them.
    fn add(&self, total: &TotalTable, sign: &str, keys: Option<&[SqlValue]>) -> Sql {
        let (is_sqlite, TotalTable { name, .. }) = (self.store.dialect() == Dialect::Sqlite, total);
        let by = self.grouping_columns(total);
        let (mut columns, mut values) = (vec![GROUP.to_owned()], vec![self.group_id(&by)]);
        columns.extend_from_slice(&by);
        values.extend_from_slice(&by);
        let mut updates = Vec::new();
        for (column, aggregate) in self.aggregates(total) {
            let new =
                if is_sqlite { format!("excluded.{column}") } else { format!("VALUES({column})") };
            updates.push(format!("{column} = {name}.{column} + {new}"));
            values.push(format!("{sign}{aggregate}"));
            columns.push(column);
        }
        let rows = self.grouped_rows(&by, keys.map(<[_]>::len));
        let [columns, values, updates] = [columns, values, updates].map(|it| it.join(", "));
        let text = self.upsert(name, &format!("({columns}) SELECT {values} FROM {rows}"), &updates);
        Sql { text, values: keys.unwrap_or_default().to_vec() }
    }

    /// Describes each total that differs from the rows. One statement reads both, so concurrent
    /// writes cannot cause a difference.
    pub(super) async fn compare_totals(&self) -> Result<Vec<String>, StoreError> {
        let mut differences = Vec::new();
        for (number, total) in self.totals.iter().enumerate() {
            let found = self.select_from_whole_tables(self.count_wrong_groups(total)).await?;
            if let Some(count) = found.into_iter().flatten().flatten().find(|count| count != "0") {
                differences
                    .push(format!("totals[{number}] differs from the rows; groups: {count}"));
            }
        }
        Ok(differences)
    }

    /// The query that subtracts the rows from their stored groups, and counts those that remain.
    fn count_wrong_groups(&self, total: &TotalTable) -> Sql {
        let by = self.grouping_columns(total);
        let (id, table, rows) = (self.group_id(&by), &total.name, self.grouped_rows(&by, None));
        let aggregates = self.aggregates(total);
        let each = |text: fn(&str, &str) -> String| {
            String::from_iter(aggregates.iter().map(|(column, aggregate)| text(column, aggregate)))
        };
        let stored = each(|column, _| format!(", {column}"));
        let computed = each(|_, aggregate| format!(", -{aggregate}"));
        let remains = each(|column, _| format!(" OR SUM({column}) <> 0"));
        Sql::plain(format!(
            "SELECT COUNT(*) FROM (SELECT 1 FROM (\
                SELECT {id} AS _id, ({GROUP} <> {id} OR {COUNT} = 0) AS _stray{stored} \
                FROM {table} UNION ALL SELECT {id}, 0{computed} FROM {rows}\
             ) AS _both GROUP BY _id HAVING SUM(_stray) <> 0{remains}) AS _wrong"
        ))
    }

    fn grouping_columns(&self, total: &TotalTable) -> Vec<String> {
        total.by.iter().map(|column| self.quoted(&self.columns[*column])).collect()
    }

    /// What follows `FROM` to group all rows, or those whose keys are this many parameters.
    fn grouped_rows(&self, by: &[String], keys: Option<usize>) -> String {
        let mut rows = format!("{} WHERE {DELETED} = 0", self.table);
        if let Some(count) = keys {
            let index = match self.store.dialect() {
                Dialect::Sqlite => format!("INDEXED BY sqlite_autoindex_{}_1", self.table),
                Dialect::MySql | Dialect::MariaDb => "FORCE INDEX (PRIMARY)".to_owned(),
            };
            let (key, marks) = (self.quoted(KEY), vec!["?"; count].join(", "));
            rows = format!("{} {index} WHERE {key} IN ({marks}) AND {DELETED} = 0", self.table);
        }
        if by.is_empty() { rows } else { format!("{rows} GROUP BY {}", by.join(", ")) }
    }

    /// Inserts or updates rows. It cannot name an event table, where a conflict must be an error.
    pub(super) fn upsert(&self, table: &str, rows: &str, updates: &str) -> String {
        let start = format!("INSERT INTO quokka_{} {rows}", &table["quokka_".len()..]);
        match self.store.dialect() {
            Dialect::Sqlite => format!("{start} ON CONFLICT DO UPDATE SET {updates}"),
            Dialect::MySql | Dialect::MariaDb => {
                format!("{start} ON DUPLICATE KEY UPDATE {updates}")
            }
        }
    }

    /// An expression that differs for any two groups.
    fn group_id(&self, by: &[String]) -> String {
        if self.store.dialect() == Dialect::Sqlite {
            let parts = by.iter().map(|column| format!(" || ',' || quote(CAST({column} AS BLOB))"));
            return format!("''{}", String::from_iter(parts));
        }
        let parts =
            by.iter().map(|column| format!(", COALESCE(HEX(CAST({column} AS BINARY)), '-')"));
        format!("UNHEX(SHA2(CONCAT_WS(',', ''{}), 256))", String::from_iter(parts))
    }
}
