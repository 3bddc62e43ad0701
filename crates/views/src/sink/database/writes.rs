//! Writes rows, each only if it is still at the revision that was read. The row of a document has
//! one source, so it can also be written unread, if the stored row is of an older version.
//!
//! A single write skips the rows that another writer has changed. A transaction fails instead.

use super::elements::Entry;
use super::replaced_words::NewWords;
use super::{DELETED, Database, ORIGIN, REVISION, WORDS, source_index};
use crate::collection::documents::{self, VERSION};
use crate::definition::KEY;
use crate::definition::value::Value;
use crate::fence;
use crate::rows::merge::Document;
use crate::sink::source_index::of_row;
use crate::sink::{Contribution, SinkError, Staged, Transactional, Written};
use async_trait::async_trait;
use futures_util::future::try_join_all;
use quokka_storage::store::table::{name, number, text};
use quokka_storage::store::{Dialect, Sql, StoreError};
use sea_query::{Expr, Func, InsertStatement, OnConflict, Query as Statement, Value as SqlValue};

/// The most bytes and values in one write statement.
const WRITE_BYTES_MAX: usize = 4 << 20;
const WRITE_VALUES_MAX: usize = 30_000;
/// How many rows are written concurrently when each needs its own statement.
const WRITES: usize = 4;
/// The fewest rows that are written as two halves.
const SPLIT_ROWS_MIN: usize = 200;
/// The most rows of a transaction in which each needs its own statement.
const STATEMENTS_MAX: usize = 50;
/// The most rows whose revisions are read at once.
const REVISIONS_MAX: usize = 1000;

/// What a statement does if a stored row is not the one that it expects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnStale {
    Skip,
    /// It sets the revision to NULL, which the column rejects.
    Fail,
}

/// A row to write.
struct Row<'e> {
    /// The values of [`Database::written`]. The first is the key.
    values: Vec<SqlValue>,
    /// The value of [`WORDS`], if the table has that column.
    words: Option<String>,
    /// Its new entries in the source index.
    entries: &'e [Contribution],
    /// All its entries in indexes of elements.
    elements: Vec<Entry>,
    /// The size of its values and entries.
    size: usize,
    document: &'e Document,
    /// If the stored row was not read, the column with the version of the document.
    version: Option<usize>,
}

impl Row<'_> {
    fn is_new(&self) -> bool {
        match self.version {
            Some(column) => self.document.values[column] == Value::Integer(1),
            None => self.document.revision <= 1,
        }
    }

    fn count_values(&self) -> usize {
        self.values.len() + self.elements.iter().map(|entry| entry.values.len()).sum::<usize>()
    }
}

impl Database {
    /// See [`crate::sink::SourceIndex::write_indexed`]. Ignores the entries of other rows. For
    /// `version`, see [`Row::version`].
    pub(super) async fn write_rows(
        &self,
        documents: &[Document],
        added: &[Contribution],
        version: Option<usize>,
    ) -> Result<Written, SinkError> {
        let (mut written, mut rows) = (Written::default(), Vec::new());
        for document in documents {
            let row = self.row(document, of_row(added, &document.key), version);
            match self.too_large(&row) {
                Some(reason) => _ = written.refused.insert(document.key.clone(), reason),
                None => rows.push(row),
            }
        }
        // MySQL and MariaDB count a changed row twice. No row can count more than expected, so none
        // makes up for one that was skipped.
        let per_change = if self.store.dialect() == Dialect::Sqlite { 1 } else { 2 };
        let expected: u64 = rows.iter().map(|row| if row.is_new() { 1 } else { per_change }).sum();
        let mut touched = 0;
        if !self.writes_separately() {
            for rows in self.for_statements(rows) {
                touched += self.write_batch(&rows).await?;
            }
        } else if self.totals.is_empty() {
            touched = self.write_separately(rows).await?;
        } else {
            for batch in self.for_statements(rows) {
                for rows in batch.chunks(STATEMENTS_MAX) {
                    let upserts = rows.chunks(1).map(|row| self.upsert_rows(row, self.on_stale()));
                    touched += self.commit(rows, upserts.collect()).await?;
                }
            }
        }
        written.has_conflicts = touched != expected;
        Ok(written)
    }

    /// See [`crate::sink::Sink::replace`].
    pub(super) async fn replace_rows(&self, documents: &[Document]) -> Result<bool, SinkError> {
        let Some(version) = self.version_column() else { return Ok(false) };
        Ok(self.write_rows(documents, &[], Some(version)).await? == Written::default())
    }

    /// The column with the version of the document, if rows can be written unread. Those on which
    /// other tables or a full-text index depend cannot.
    fn version_column(&self) -> Option<usize> {
        let is_plain =
            self.totals.is_empty() && !self.has_words() && self.definition.elements.is_empty();
        let is_generated = documents::type_of(self.view.as_str()).is_some();
        let (column, _) = self.definition.column(VERSION)?;
        (is_plain && is_generated).then_some(column)
    }

    /// The reason, if a row does not fit in a statement.
    fn too_large(&self, row: &Row<'_>) -> Option<String> {
        let (size, bytes_max) = (row.size, self.store.write_bytes_max());
        (size > bytes_max)
            .then(|| format!("the row is {size} bytes, over the database's limit of {bytes_max}"))
    }

    /// See [`Database::write_separately`].
    fn writes_separately(&self) -> bool {
        self.has_words() && self.store.dialect() == Dialect::MySql
    }

    /// Writes rows that fit in one statement, and returns the number of affected rows. A server
    /// runs a statement on one core, so many rows are written as two concurrent halves.
    async fn write_batch(&self, rows: &[Row<'_>]) -> Result<u64, StoreError> {
        // Writers take turns in SQLite, and on the lock of the totals.
        let is_concurrent = self.store.dialect() != Dialect::Sqlite && self.totals.is_empty();
        if rows.len() < SPLIT_ROWS_MIN || !is_concurrent {
            return self.write_atomically(rows).await;
        }
        let (first, second) = rows.split_at(rows.len() / 2);
        // Both finish even if one fails, so that neither lands after the next attempt.
        let (first, second) =
            tokio::join!(self.write_atomically(first), self.write_atomically(second));
        Ok(first? + second?)
    }

    async fn write_atomically(&self, rows: &[Row<'_>]) -> Result<u64, StoreError> {
        self.commit(rows, vec![self.upsert_batch(rows, self.on_stale())]).await
    }

    /// The statement that writes rows which were either all read, or all not.
    fn upsert_batch(&self, rows: &[Row<'_>], on_stale: OnStale) -> Sql {
        match rows.first().and_then(|row| row.version) {
            Some(version) => self.upsert_newer(rows, &self.columns[version], on_stale),
            None => self.upsert_rows(rows, on_stale),
        }
    }

    /// Runs the statements that write these rows, and returns the number of affected rows.
    async fn commit(&self, rows: &[Row<'_>], statements: Vec<Sql>) -> Result<u64, StoreError> {
        let keys = keys_of(rows);
        let entries: Vec<&Contribution> = rows.iter().flat_map(|row| row.entries).collect();
        let mut others = self.insert_entries(&entries);
        others.extend(self.replace_elements(&keys, rows));
        others.extend(self.record_replaced_words(&new_words(rows)).await?);
        let changed = self.change_rows(&keys, statements, others).await;
        if changed.is_err() && self.on_stale() == OnStale::Fail {
            let documents = Vec::from_iter(rows.iter().map(|row| row.document));
            if self.has_conflict(&documents).await {
                return Ok(0);
            }
        }
        changed
    }

    /// The statements after which the indexes of elements have the entries of these rows.
    fn replace_elements(&self, keys: &[SqlValue], rows: &[Row<'_>]) -> Vec<Sql> {
        let elements = Vec::from_iter(rows.iter().flat_map(|row| &row.elements));
        self.element_tables().flat_map(|table| table.replace(keys, &elements)).collect()
    }

    /// The part of a transaction that writes one batch of rows, with their elements and totals.
    fn statements_for(&self, rows: Vec<Row<'_>>) -> Vec<Sql> {
        let keys = keys_of(&rows);
        let mut statements = self.subtract_from_totals(&keys);
        let elements = self.replace_elements(&keys, &rows);
        if self.writes_separately() {
            let (new, stored): (Vec<_>, Vec<_>) = rows.into_iter().partition(|row| row.is_new());
            if !new.is_empty() {
                statements.push(self.store.dialect().query(&self.insert_new(&new)));
            }
            statements.extend(stored.chunks(1).map(|row| self.upsert_rows(row, OnStale::Fail)));
        } else {
            statements.push(self.upsert_batch(&rows, OnStale::Fail));
        }
        statements.extend(elements);
        statements.extend(self.add_to_totals(&keys));
        statements
    }

    /// The statements of a transaction, or `None` if a row does not fit in one.
    async fn transaction_for(&self, staged: &Staged) -> Result<Option<Vec<Sql>>, StoreError> {
        let version = self.version_column();
        let unread = Vec::from_iter(staged.unread.iter().map(|row| self.row(row, &[], version)));
        let read = Vec::from_iter(staged.rows.values().map(|row| self.row(row, &[], None)));
        if unread.iter().chain(&read).any(|row| self.too_large(row).is_some()) {
            return Ok(None);
        }
        let record = self.record_replaced_words(&new_words(&read)).await?;
        let batches = self.for_statements(unread).into_iter().chain(self.for_statements(read));
        let mut statements = Vec::from_iter(batches.flat_map(|rows| self.statements_for(rows)));
        statements.extend(self.insert_entries(&Vec::from_iter(&staged.entries)));
        statements.extend(record);
        Ok(Some(statements))
    }

    /// For a single write. The elements of a row must be written only together with it.
    fn on_stale(&self) -> OnStale {
        if self.definition.elements.is_empty() { OnStale::Skip } else { OnStale::Fail }
    }

    /// Whether one of these rows is known not to be stored at its previous revision.
    async fn has_conflict(&self, documents: &[&Document]) -> bool {
        for documents in documents.chunks(REVISIONS_MAX) {
            let keys = Vec::from_iter(documents.iter().map(|row| row.key.as_str()));
            let Ok(stored) = self.revisions(&keys).await else { return false };
            for row in documents {
                if stored.get(&row.key).is_some_and(|revision| revision + 1 != row.revision) {
                    return true;
                }
            }
        }
        false
    }

    /// The columns of the table that are written.
    fn written(&self) -> Vec<&str> {
        let own = [KEY, ORIGIN, DELETED].into_iter().chain(self.has_words().then_some(WORDS));
        // The revision comes last, so that the earlier assignments see its old value.
        own.chain(self.columns.iter().map(String::as_str)).chain([REVISION]).collect()
    }

    /// Converts a row to the values of those columns, and its entries in other tables.
    fn row<'e>(
        &self,
        document: &'e Document,
        entries: &'e [Contribution],
        version: Option<usize>,
    ) -> Row<'e> {
        let origin = self.origins.encode(document);
        let first = [text(&document.key), text(&origin), SqlValue::Bool(Some(!document.exists()))];
        let terms = || Vec::from_iter(document.search_terms(&self.definition));
        // Commas keep a search for a phrase from matching the ends of two others.
        let words = self.has_words().then(|| terms().join(","));
        let cells = document.values.iter().map(|value| self.cell(value));
        let columns = cells.chain([number(document.revision)]);
        let own = first.into_iter().chain(words.as_deref().map(text));
        let values = Vec::from_iter(own.chain(columns));
        let elements = Vec::from_iter(self.element_tables().flat_map(|it| it.entries(document)));
        // The statements for each total name the key twice more.
        let size = values.iter().map(weight).sum::<usize>()
            + 2 * self.totals.len() * document.key.len()
            + elements.iter().flat_map(|entry| &entry.values).map(weight).sum::<usize>()
            + source_index::weight(entries);
        Row { values, words, entries, elements, size, document, version }
    }

    /// Writes the rows of a searchable view in MySQL, and returns the number of affected rows. If a
    /// row of an INSERT already exists, MySQL 9 drops the full-text index entries of the
    /// statement's earlier rows, so searches never find them. New rows are therefore batched in a
    /// statement that fails on a duplicate, and all other rows are written one by one.
    async fn write_separately(&self, rows: Vec<Row<'_>>) -> Result<u64, StoreError> {
        let (new, mut alone): (Vec<_>, Vec<_>) = rows.into_iter().partition(|row| row.is_new());
        let mut touched = 0;
        for rows in self.for_statements(new) {
            let insert = self.store.dialect().query(&self.insert_new(&rows));
            match self.commit(&rows, vec![insert]).await {
                Ok(count) => touched += count,
                // Either another writer has inserted one of them or the database is unavailable.
                // Writing them one by one shows which.
                Err(_) => alone.extend(rows),
            }
        }
        for rows in alone.chunks(WRITES) {
            let mut writes = Vec::new();
            for row in rows.chunks(1) {
                writes.push(self.write_atomically(row));
            }
            touched += try_join_all(writes).await?.into_iter().sum::<u64>();
        }
        Ok(touched)
    }

    /// Splits rows into batches that each fit in one statement.
    fn for_statements<'e>(&self, rows: Vec<Row<'e>>) -> Vec<Vec<Row<'e>>> {
        let bytes_max = self.store.write_bytes_max().min(WRITE_BYTES_MAX);
        let (mut statements, mut bytes, mut values) = (Vec::<Vec<_>>::new(), 0, 0);
        for row in rows {
            (bytes, values) = (bytes + row.size, values + row.count_values());
            match statements.last_mut() {
                Some(last) if bytes <= bytes_max && values <= WRITE_VALUES_MAX => last.push(row),
                _ => {
                    (bytes, values) = (row.size, row.count_values());
                    statements.push(vec![row]);
                }
            }
        }
        statements
    }

    /// The statement that inserts new rows.
    fn insert_new(&self, rows: &[Row<'_>]) -> InsertStatement {
        let mut insert = Statement::insert();
        insert.into_table(name(&self.table)).columns(self.written().into_iter().map(name));
        let mut unchecked = self.fence;
        for mut row in rows.iter().map(|row| row.values.clone()) {
            // The revision comes last and is NOT NULL, so one row can fail the whole statement.
            let revision = match (row.pop(), unchecked.take()) {
                (Some(SqlValue::BigUnsigned(Some(revision))), Some(number)) => {
                    Some(Expr::cust(fence::value_if_at(self.store.dialect(), number, revision)))
                }
                (revision, _) => revision.map(Expr::val),
            };
            insert.values_panic(row.into_iter().map(Expr::val).chain(revision));
        }
        insert
    }

    /// The statement that upserts rows that are new or still at their previous revision.
    fn upsert_rows(&self, rows: &[Row<'_>], on_stale: OnStale) -> Sql {
        let dialect = self.store.dialect();
        let columns = self.written();
        let mut insert = self.insert_new(rows);
        let written = columns.iter().skip(1).copied();
        let conflict = if dialect == Dialect::Sqlite {
            let is_next = format!("{}.{REVISION} + 1 = excluded.{REVISION}", self.table);
            let mut conflict = OnConflict::column(KEY);
            if on_stale == OnStale::Fail {
                let checked = format!("CASE WHEN {is_next} THEN excluded.{REVISION} END");
                conflict.update_columns(written.filter(|column| *column != REVISION).map(name));
                conflict.value(REVISION, Expr::cust(checked)).to_owned()
            } else {
                conflict.update_columns(written.map(name));
                conflict.action_and_where(Expr::cust(is_next)).to_owned()
            }
        } else {
            let assigned = written.map(|column| {
                let is_next = Expr::cust(format!("{REVISION} + 1 = VALUES({REVISION})"));
                let new = Expr::cust(format!("VALUES(`{column}`)"));
                let fails = column == REVISION && on_stale == OnStale::Fail;
                let old = if fails { Expr::cust("NULL") } else { Expr::col(name(column)) };
                (name(column), Func::cust("IF").args([is_next, new, old]).into())
            });
            OnConflict::new().values(assigned).to_owned()
        };
        dialect.query(insert.on_conflict(conflict))
    }

    /// The statement that upserts rows that are new or have a higher `version`. That of a deleted
    /// row is NULL, so such a row counts as stale.
    fn upsert_newer(&self, rows: &[Row<'_>], version: &str, on_stale: OnStale) -> Sql {
        let (dialect, table) = (self.store.dialect(), &self.table);
        let new = |column: &str| match dialect {
            _ if column == REVISION => {
                format!("CASE WHEN {table}.{version} IS NOT NULL THEN {table}.{REVISION} + 1 END")
            }
            Dialect::Sqlite => format!("excluded.{}", self.quoted(column)),
            Dialect::MySql | Dialect::MariaDb => format!("VALUES({})", self.quoted(column)),
        };
        let is_newer = format!("{table}.{version} < {}", new(version));
        let is_newer = Expr::cust(match on_stale {
            OnStale::Skip => is_newer,
            OnStale::Fail => format!("({table}.{version} IS NULL OR {is_newer})"),
        });
        // The version comes last, so that the earlier assignments see its old value.
        let others = self.written().into_iter().skip(1).filter(|column| *column != version);
        let columns = others.chain([version]).map(|it| (name(it), Expr::cust(new(it))));
        let conflict = if dialect == Dialect::Sqlite {
            OnConflict::column(KEY).values(columns).action_and_where(is_newer).to_owned()
        } else {
            let assigned = columns.map(|(column, new)| {
                let old = Expr::col(column.clone());
                (column, Func::cust("IF").args([is_newer.clone(), new, old]).into())
            });
            OnConflict::new().values(assigned).to_owned()
        };
        dialect.query(self.insert_new(rows).on_conflict(conflict))
    }
}

#[async_trait]
impl Transactional for Database {
    fn accepts_unread_rows(&self) -> bool {
        self.version_column().is_some()
    }

    fn refusal(&self, document: &Document) -> Option<String> {
        self.too_large(&self.row(document, &[], None))
    }

    async fn commit_staged(&self, staged: &Staged) -> Result<bool, SinkError> {
        let Some(statements) = self.transaction_for(staged).await? else { return Ok(false) };
        let committed = match statements.len() {
            0 => return Ok(true),
            1 => self.store.execute(statements).await,
            _ => self.store.execute_atomically(statements, 0..0).await,
        };
        let Err(error) = committed else { return Ok(true) };
        let read = Vec::from_iter(staged.rows.values());
        // If an unread row was not the cause, the attempt that reads it reports the error.
        if !staged.unread.is_empty() || self.has_conflict(&read).await {
            return Ok(false);
        }
        Err(error.into())
    }
}

fn keys_of(rows: &[Row<'_>]) -> Vec<SqlValue> {
    rows.iter().map(|row| row.values[0].clone()).collect()
}

/// The words of the rows that replace stored ones.
fn new_words<'r>(rows: &'r [Row<'_>]) -> Vec<NewWords<'r>> {
    let words =
        |row: &'r Row| Some(NewWords { key: &row.document.key, words: row.words.as_ref()? });
    rows.iter().filter(|row| !row.is_new()).filter_map(words).collect()
}

fn weight(value: &SqlValue) -> usize {
    if let SqlValue::String(Some(text)) = value { text.len() } else { 10 }
}
