//! Writes rows, each only if it is still at the revision that was read.

use super::{DELETED, Database, ORIGIN, REVISION, WORDS, sql};
use crate::definition::KEY;
use crate::document::Document;
use crate::sink::{SinkError, Written};
use crate::value::Value;
use crate::{fence, search};
use futures_util::future::try_join_all;
use quokka_storage::store::table::{name, number, text};
use quokka_storage::store::{Dialect, Sql};
use sea_query::{Expr, Func, InsertStatement, OnConflict, Query as Statement, Value as SqlValue};

/// The most bytes and values in one write statement.
const WRITE_BYTES_MAX: usize = 4 << 20;
const WRITE_VALUES_MAX: usize = 30_000;
/// How many rows are written concurrently when each needs its own statement.
const WRITES: usize = 4;
/// The most rows of a transaction in which each needs its own statement.
const STATEMENTS_MAX: usize = 50;

impl Database {
    /// See [`crate::sink::Sink::write`].
    pub(super) async fn write_rows(&self, documents: &[Document]) -> Result<Written, SinkError> {
        let is_separate = self.has_words() && self.store.dialect() == Dialect::MySql;
        if is_separate && self.totals.is_empty() {
            return self.write_separately(documents).await;
        }
        let mut written = Written::default();
        let (mut rows, mut expected, mut touched) = (Vec::new(), 0, 0);
        for document in documents {
            let Some(row) = self.fitting_row(document, &mut written)? else { continue };
            rows.push(row);
            // MySQL and MariaDB count a changed row twice.
            let counts_twice = self.store.dialect() != Dialect::Sqlite && document.revision > 1;
            expected += if counts_twice { 2 } else { 1 };
        }
        let batches = self.for_statements(rows);
        if !self.totals.is_empty() {
            let rows_max = if is_separate { STATEMENTS_MAX } else { usize::MAX };
            for rows in batches.iter().flat_map(|rows| rows.chunks(rows_max)) {
                let keys: Vec<SqlValue> = rows.iter().map(|row| row[0].clone()).collect();
                let inserts = rows.chunks(if is_separate { 1 } else { usize::MAX });
                let inserts = inserts.map(|rows| self.insert(rows.to_vec()));
                touched += self.change_rows(&keys, inserts.collect()).await?;
            }
        } else if !batches.is_empty() {
            let inserts = batches.into_iter().map(|rows| self.insert(rows));
            touched = self.store.execute(inserts.collect()).await?;
        }
        written.has_conflicts = touched != expected;
        Ok(written)
    }

    /// The columns of the table that are written.
    fn written(&self) -> Vec<&str> {
        let own = [KEY, ORIGIN, DELETED].into_iter().chain(self.has_words().then_some(WORDS));
        // The revision comes last, so that the earlier assignments see its old value.
        own.chain(self.columns.iter().map(String::as_str)).chain([REVISION]).collect()
    }

    /// The values of those columns for a row.
    fn row(&self, document: &Document) -> Result<Vec<SqlValue>, SinkError> {
        let origin = serde_json::to_string(&document.origin)
            .map_err(|error| SinkError::new(error.to_string()))?;
        let first = [text(&document.key), text(&origin), SqlValue::Bool(Some(!document.exists()))];
        let words = self.has_words().then(|| text(&self.words(document)));
        Ok(first
            .into_iter()
            .chain(words)
            .chain(document.values.iter().map(sql))
            .chain([number(document.revision)])
            .collect())
    }

    /// The values and their size, or `None` if the row is too large for the database.
    fn fitting_row(
        &self,
        document: &Document,
        written: &mut Written,
    ) -> Result<Option<(Vec<SqlValue>, usize)>, SinkError> {
        let (row, bytes_max) = (self.row(document)?, self.store.write_bytes_max());
        // The statements for each total name the key twice more.
        let size =
            row.iter().map(weight).sum::<usize>() + 2 * self.totals.len() * document.key.len();
        if size > bytes_max {
            written.refused.insert(
                document.key.clone(),
                format!("the row is {size} bytes, over the database's limit of {bytes_max}"),
            );
        }
        Ok((size <= bytes_max).then_some((row, size)))
    }

    /// [`Sink::write`] for searchable views in MySQL. If a row of an INSERT already exists, MySQL 9
    /// drops the full-text index entries of the statement's earlier rows, so searches never find
    /// them. New rows are therefore batched in a statement that fails on a duplicate, and all other
    /// rows are written one by one.
    async fn write_separately(&self, documents: &[Document]) -> Result<Written, SinkError> {
        let mut written = Written::default();
        let (mut new, mut alone, mut expected, mut touched) = (Vec::new(), Vec::new(), 0, 0);
        for document in documents {
            let Some((row, size)) = self.fitting_row(document, &mut written)? else { continue };
            // An updated row counts as two affected rows.
            expected += if document.revision > 1 { 2 } else { 1 };
            if document.revision > 1 { alone.push(row) } else { new.push((row, size)) }
        }
        for rows in self.for_statements(new) {
            let insert = self.store.dialect().query(&self.insert_new(rows.clone()));
            match self.store.execute(vec![insert]).await {
                Ok(count) => touched += count,
                // Either another writer has inserted one of them or the database is unavailable.
                // Writing them one by one shows which.
                Err(_) => alone.extend(rows),
            }
        }
        let mut alone = alone
            .into_iter()
            .map(|row| self.store.execute(vec![self.insert(vec![row])]))
            .peekable();
        while alone.peek().is_some() {
            touched += try_join_all(alone.by_ref().take(WRITES)).await?.into_iter().sum::<u64>();
        }
        written.has_conflicts = touched != expected;
        Ok(written)
    }

    /// Splits rows, given with their sizes, into batches that each fit in one statement.
    fn for_statements(&self, rows: Vec<(Vec<SqlValue>, usize)>) -> Vec<Vec<Vec<SqlValue>>> {
        let bytes_max = self.store.write_bytes_max().min(WRITE_BYTES_MAX);
        let (mut statements, mut bytes, mut values) = (Vec::<Vec<_>>::new(), 0, 0);
        for (row, size) in rows {
            (bytes, values) = (bytes + size, values + row.len());
            match statements.last_mut() {
                Some(last) if bytes <= bytes_max && values <= WRITE_VALUES_MAX => last.push(row),
                _ => {
                    (bytes, values) = (size, row.len());
                    statements.push(vec![row]);
                }
            }
        }
        statements
    }

    /// The statement that inserts new rows.
    fn insert_new(&self, rows: Vec<Vec<SqlValue>>) -> InsertStatement {
        let mut insert = Statement::insert();
        insert.into_table(name(&self.table)).columns(self.written().into_iter().map(name));
        let mut unchecked = self.fence;
        for mut row in rows {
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
    fn insert(&self, rows: Vec<Vec<SqlValue>>) -> Sql {
        let dialect = self.store.dialect();
        let columns = self.written();
        let mut insert = self.insert_new(rows);
        let written = columns.iter().skip(1).copied();
        let conflict = if dialect == Dialect::Sqlite {
            let is_next = format!("{}.{REVISION} + 1 = excluded.{REVISION}", self.table);
            OnConflict::column(KEY)
                .update_columns(written.map(name))
                .action_and_where(Expr::cust(is_next))
                .to_owned()
        } else {
            let assigned = written.map(|column| {
                let is_next = Expr::cust(format!("{REVISION} + 1 = VALUES({REVISION})"));
                let new = Expr::cust(format!("VALUES(`{column}`)"));
                (
                    name(column),
                    Func::cust("IF").args([is_next, new, Expr::col(name(column))]).into(),
                )
            });
            OnConflict::new().values(assigned).to_owned()
        };
        dialect.query(insert.on_conflict(conflict))
    }

    fn words(&self, document: &Document) -> String {
        if !document.exists() {
            return String::new();
        }
        let columns =
            self.definition.search.iter().filter_map(|column| self.definition.column(column));
        let texts = columns.filter_map(|(column, _)| match &document.values[column] {
            Value::Text(text) => Some(text.as_str()),
            _ => None,
        });
        search::kept(texts, self.definition.matching()).into_iter().collect::<Vec<_>>().join(" ")
    }
}

fn weight(value: &SqlValue) -> usize {
    if let SqlValue::String(Some(text)) = value { text.len() } else { 10 }
}
