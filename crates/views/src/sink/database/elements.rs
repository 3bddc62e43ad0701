//! Indexes of the elements of arrays: a table for each, with an entry for each element of each row.
//!
//! The entries change in the transaction that writes their row. An entry is identified by a hash of
//! its values, so one that stays the same is not written again.

use super::cells::read_cell;
use super::tables::text_type;
use super::{DELETED, Database, REVISION};
use crate::collection::paths;
use crate::definition::KEY;
use crate::definition::value::{Kind, Value};
use crate::rows::merge::Document;
use crate::sink::query::{Index, Query};
use crate::sink::{Fetch, Sink, SinkError};
use quokka_core::ids::ENTITY_ID_LIMIT;
use quokka_storage::store::table::{name, text};
use quokka_storage::store::{Cells, Dialect, Sql};
use sea_query::{
    ColumnDef, Expr, ExprTrait, OnConflict, Query as Statement, Table, Value as SqlValue,
};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

const ROW_KEY: &str = "_key";
const HASH: &str = "_hash";
/// Always null. It keeps the index from covering `SELECT *`, which fixes the plan of a page. Some
/// stored tables lack it, so no query may name it.
const UNINDEXED: &str = "_unindexed";
/// How many rows are compared with their entries at once.
const COMPARED_MAX: usize = 100;

/// The table of one index.
pub(super) struct ElementTable {
    /// Builds SQL with the names of this table. They differ from those of the rows, for joins.
    pub(crate) sql: Database,
    /// The position of the index.
    pub(crate) number: usize,
    /// The positions of its columns, and of the array among them.
    pub(crate) columns: Vec<usize>,
    pub(crate) array: usize,
}

/// An entry of the index with this number: its key, its hash and its columns.
pub(super) struct Entry {
    number: usize,
    pub(crate) values: Vec<SqlValue>,
}

impl Database {
    pub(super) fn element_tables(&self) -> impl Iterator<Item = ElementTable> {
        self.definition.indexes.iter().enumerate().filter_map(|(number, index)| {
            let array = self.definition.array_of(index)?;
            let columns = index.iter().filter_map(|name| Some(self.definition.column(name)?.0));
            let sql = Database {
                table: format!("quokka_x{number}_{}_{}", self.generation, self.view),
                key: ROW_KEY,
                columns: (0..self.columns.len()).map(|at| format!("_column{at}")).collect(),
                branches: Vec::new(),
                ..self.clone()
            };
            Some(ElementTable { sql, number, columns: columns.collect(), array })
        })
    }

    /// The statements that delete the entries of a row, if it is gone.
    pub(super) fn delete_elements_of(&self, key: &str) -> Vec<Sql> {
        let delete = |ElementTable { sql, .. }| Sql {
            text: format!(
                "DELETE FROM {} WHERE {ROW_KEY} = ? AND NOT EXISTS (SELECT 1 FROM {} WHERE {} = ?)",
                self.quoted(&sql.table),
                self.table,
                self.quoted(KEY)
            ),
            values: vec![text(key); 2],
        };
        self.element_tables().map(delete).collect()
    }

    /// The revisions of those of the rows that are stored.
    pub(super) async fn revisions(
        &self,
        keys: &[&str],
    ) -> Result<BTreeMap<String, u64>, SinkError> {
        let mut select = Statement::select();
        select.from(name(&self.table)).columns([KEY, REVISION]);
        select.and_where(Expr::col(KEY).is_in(keys.iter().copied()));
        let rows = self.store.select(self.forced(select, Some(Index::Key)), usize::MAX).await?;
        let read = |cells: Cells| Some((cells[0].clone()?, cells[1].as_ref()?.parse().ok()?));
        rows.into_iter().map(|cells| read(cells).ok_or_else(|| self.unreadable())).collect()
    }

    /// Describes each index that differs from the rows.
    pub(super) async fn compare_elements(&self) -> Result<Vec<String>, SinkError> {
        let mut differences = Vec::new();
        for table in Vec::from_iter(self.element_tables()) {
            let count = table.count_wrong_rows(self).await? + self.count_orphans(&table).await?;
            let index = &self.definition.indexes[table.number];
            if count > 0 {
                differences
                    .push(format!("the index {index:?} differs from the rows; rows: {count}"));
            }
        }
        Ok(differences)
    }

    /// The number of rows that have entries, but do not exist.
    async fn count_orphans(&self, table: &ElementTable) -> Result<usize, SinkError> {
        let select = Sql::plain(format!(
            "SELECT COUNT(DISTINCT {ROW_KEY}) FROM {} LEFT JOIN {} ON {} = {ROW_KEY} \
             WHERE COALESCE({DELETED}, 1) <> 0",
            table.sql.table,
            self.table,
            self.quoted(KEY)
        ));
        let rows = self.select_from_whole_tables(select).await?;
        let count = rows.concat().pop().flatten();
        count.and_then(|count| count.parse().ok()).ok_or_else(|| self.unreadable())
    }
}

impl ElementTable {
    fn names(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(|column| self.sql.columns[*column].as_str())
    }

    pub(super) fn create(&self) -> Vec<Sql> {
        let (dialect, mut table) = (self.sql.store.dialect(), Table::create());
        table.table(name(&self.sql.table)).if_not_exists();
        let key = text_type(dialect, Some(ENTITY_ID_LIMIT));
        table.col(ColumnDef::new(ROW_KEY).custom(key).not_null());
        let hash = if dialect == Dialect::Sqlite { "TEXT" } else { "BINARY(22)" };
        table.col(ColumnDef::new(HASH).custom(name(hash)).not_null());
        for column in &self.columns {
            table.col(self.sql.column_of_kind(*column, self.sql.kind(*column)));
        }
        // Each engine appends it to the index.
        table.primary_key(sea_query::Index::create().col(ROW_KEY).col(HASH));
        let mut index = sea_query::Index::create();
        index.name(self.sql.index_name(self.number));
        self.names().for_each(|column| _ = index.col(name(column)));
        if dialect == Dialect::Sqlite {
            let index = dialect.schema(index.table(name(&self.sql.table)).if_not_exists());
            return vec![dialect.schema(table.extra("WITHOUT ROWID")), index];
        }
        table.col(ColumnDef::new(UNINDEXED).boolean().null());
        vec![dialect.schema(table.index(&mut index).extra("ENGINE=InnoDB ROW_FORMAT=DYNAMIC"))]
    }

    /// The values of the columns in each entry of a row.
    fn values_of(&self, row: &Document) -> Vec<Vec<Value>> {
        let Value::Json(array) = &row.values[self.array] else { return Vec::new() };
        let kind = self.sql.kind(self.array).unwrap_or(Kind::Json);
        let entry = |element: Value| {
            let value = |at: &usize| if *at == self.array { &element } else { &row.values[*at] };
            self.columns.iter().map(value).cloned().collect()
        };
        paths::elements(array).filter_map(|json| kind.from_json(json).ok()).map(entry).collect()
    }

    pub(super) fn entries(&self, row: &Document) -> Vec<Entry> {
        let entry = |values: Vec<Value>| {
            let first = [text(&row.key), text(&hash(&row.key, &values))];
            let cells = values.iter().map(|value| self.sql.cell(value));
            let values = first.into_iter().chain(cells).collect();
            Entry { number: self.number, values }
        };
        self.values_of(row).into_iter().map(entry).collect()
    }

    /// The statements after which the rows with these keys have exactly these entries. Entries of
    /// other indexes are ignored.
    pub(super) fn replace(&self, keys: &[SqlValue], entries: &[&Entry]) -> Vec<Sql> {
        let own = || entries.iter().filter(|entry| entry.number == self.number);
        let (dialect, table) = (self.sql.store.dialect(), || name(&self.sql.table));
        let mut delete = Statement::delete();
        delete.from_table(table()).and_where(Expr::col(ROW_KEY).is_in(keys.iter().cloned()));
        // As an expression, so that the database plans no range for each pair of key and hash.
        let hash = if dialect == Dialect::Sqlite { "+_hash" } else { "CONCAT(_hash)" };
        delete.and_where(Expr::cust(hash).is_not_in(own().map(|entry| entry.values[1].clone())));
        let mut insert = Statement::insert();
        insert
            .into_table(table())
            .columns([ROW_KEY, HASH].into_iter().chain(self.names()).map(name));
        own()
            .for_each(|entry| _ = insert.values_panic(entry.values.iter().cloned().map(Expr::val)));
        insert.on_conflict(OnConflict::columns([ROW_KEY, HASH]).do_nothing_on([HASH]).to_owned());
        let insert = own().next().map(|_| dialect.query(&insert));
        [dialect.query(&delete)].into_iter().chain(insert).collect()
    }

    /// The number of rows whose entries differ from their columns. Rows that change meanwhile are
    /// skipped.
    async fn count_wrong_rows(&self, rows: &Database) -> Result<usize, SinkError> {
        let mut query = Query::all_by_key(COMPARED_MAX);
        let mut count = 0;
        loop {
            let page = rows.find(&query, Fetch::All).await?.documents;
            let Some(last) = page.last() else { return Ok(count) };
            query.after = Some(vec![Value::Text(last.key.clone())]);
            let keys = Vec::from_iter(page.iter().map(|row| row.key.as_str()));
            let (mut stored, revisions) = (self.hashes(&keys).await?, rows.revisions(&keys).await?);
            for row in page.iter().filter(|row| revisions.get(&row.key) == Some(&row.revision)) {
                let expected = self.values_of(row).into_iter().map(|it| hash(&row.key, &it));
                let expected = BTreeSet::from_iter(expected.map(|hash| [hash.clone(), hash]));
                count += usize::from(stored.remove(&row.key).unwrap_or_default() != expected);
            }
        }
    }

    /// For each entry of these rows, its stored hash and that of its stored values.
    async fn hashes(
        &self,
        keys: &[&str],
    ) -> Result<BTreeMap<String, BTreeSet<[String; 2]>>, SinkError> {
        let (store, mut select) = (&self.sql.store, Statement::select());
        select.from(name(&self.sql.table)).columns([ROW_KEY, HASH]).columns(self.names().map(name));
        select.and_where(Expr::col(ROW_KEY).is_in(keys.iter().copied()));
        let read = |cells: Cells| {
            let mut cells = cells.into_iter();
            let (key, stored) = (cells.next()??, cells.next()??);
            let values =
                cells.zip(&self.columns).map(|(it, at)| read_cell(it, self.sql.kind(*at)?));
            let computed = hash(&key, &values.collect::<Option<Vec<_>>>()?);
            Some((key, [stored, computed]))
        };
        let mut found: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for cells in store.select(store.dialect().query(&select), usize::MAX).await? {
            let (key, hashes) = read(cells).ok_or_else(|| self.sql.unreadable())?;
            found.entry(key).or_default().insert(hashes);
        }
        Ok(found)
    }
}

/// 128 bits in 22 characters. It is stored, so it must not change.
fn hash(key: &str, values: &[Value]) -> String {
    let mut text = key.to_owned();
    for value in values {
        text.push(',');
        value.write(&mut text);
    }
    data_encoding::BASE64URL_NOPAD.encode(&Sha256::digest(text)[..16])
}
