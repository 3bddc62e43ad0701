//! The sink that stores rows in the same database as the log.
//!
//! Any application may read them through the SQL view `quokka_view_NAME`, or
//! `quokka_documents_TYPE` for a queryable type. The underlying table also holds the origin of each
//! row, and deleted rows. Each statement is atomic, and the reads of a response share a
//! [`Snapshot`].

mod added_indexes;
mod branches;
mod cells;
mod elements;
mod fetch;
mod groups;
mod pagination;
mod removal;
mod replaced_words;
mod snapshot;
mod source_index;
mod sql_view;
mod sums;
mod tables;
mod totals;
mod unfit;
mod words;
mod writes;

pub use snapshot::{Snapshot, Statements, in_snapshot};
pub(crate) use source_index::orphaned_indexes;

use super::{
    Documents, Fetch, Groups, Offset, Probe, Read, Sink, SinkError, SourceIndex, Transactional,
    Written,
};
use crate::catalog::{OFFSET_KEY, OFFSETS};
use crate::collection::documents::{self, ScalarField};
use crate::definition::value::Value;
use crate::definition::{ColumnSet, Definition, KEY};
use crate::rows::merge::Document;
use crate::sink::origin_text::OriginText;
use crate::sink::query::{
    Branch, Field, Filter, GroupQuery, Index, Ordering, PartialGroup, Query, Test,
};
use async_trait::async_trait;
use cells::read_cell;
use pagination::CursorKey;
use quokka_core::{EntityType, Partition, ShardId};
use quokka_storage::store::table::{name, number, text};
use quokka_storage::store::{Cells, Dialect, Sql, SqlStore, StoreError, long_reads};
use sea_query::extension::mysql::{IndexHintScope, MySqlSelectStatementExt as _};
use sea_query::{
    Condition, Expr, ExprTrait, OnConflict, Order, Query as Statement, SelectStatement,
};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The most bytes of rows that are read at once.
const READ_BYTES_MAX: usize = 16 << 20;
/// The time limit of a statement that verifies whole tables.
const VERIFY_TIME_MAX: Duration = Duration::from_secs(3600);
/// How many offsets one statement writes.
const OFFSETS_MAX: usize = 500;
/// The internal columns of a table.
const ROW: &str = "_row";
const DELETED: &str = "_deleted";
const REVISION: &str = "_revision";
const ORIGIN: &str = "_origin";
const WORDS: &str = "_words";

/// The rows of one generation of a view.
#[derive(Clone)]
pub struct Database {
    store: Arc<dyn SqlStore>,
    view: EntityType,
    generation: u32,
    definition: Arc<Definition>,
    table: String,
    /// The SQL names of the key and the columns.
    key: &'static str,
    columns: Vec<String>,
    totals: Vec<totals::TotalTable>,
    origins: OriginText,
    /// See [`Sink::fenced`].
    fence: Option<u64>,
    /// See [`Sink::restricted`].
    restrictions: Vec<Vec<Vec<(Field, Test)>>>,
    /// See [`Sink::among`].
    branches: Vec<Branch>,
    /// See [`Sink::probing`].
    probes: unfit::Probes,
}

impl From<StoreError> for SinkError {
    fn from(error: StoreError) -> SinkError {
        SinkError::new(error.to_string())
    }
}

impl Database {
    /// The sink for a generation of a view. Creates no tables yet.
    pub fn new(
        store: Arc<dyn SqlStore>,
        view: &EntityType,
        generation: u32,
        definition: Arc<Definition>,
    ) -> Database {
        let sql_name = |column: &String| match documents::type_of(view.as_str()) {
            Some(_) => documents::sql_name(column),
            None => column.clone(),
        };
        // Databases limit names to 64 characters.
        Database {
            store,
            view: view.clone(),
            generation,
            columns: definition.columns.keys().map(sql_name).collect(),
            totals: totals::TotalTable::all(view, generation, &definition),
            origins: OriginText::new(view.as_str(), &definition),
            definition,
            table: format!("quokka_v{generation}_{view}"),
            fence: None,
            key: KEY,
            restrictions: Vec::new(),
            branches: Vec::new(),
            probes: unfit::Probes::default(),
        }
    }

    /// A query of the table that must use the planned index. The database's statistics may be stale
    /// or missing, so it might choose another index and scan every row.
    fn forced(&self, mut select: SelectStatement, index: Option<Index>) -> Sql {
        let dialect = self.store.dialect();
        let index = match index {
            None => return dialect.query(&select),
            Some(Index::Declared(number)) => self.index_name(number),
            Some(Index::Key) if dialect != Dialect::Sqlite => "PRIMARY".to_owned(),
            Some(Index::Key) => format!("sqlite_autoindex_{}_1", self.table),
        };
        let mut sql = dialect.query(select.force_index(name(&index), IndexHintScope::All));
        if dialect == Dialect::Sqlite {
            // sea-query has no index hints for SQLite.
            let from = format!(" FROM {}", self.quoted(&self.table));
            sql.text = sql.text.replacen(&from, &format!("{from} INDEXED BY {index}"), 1);
        }
        sql
    }

    fn has_words(&self) -> bool {
        !self.definition.search.is_empty()
    }

    fn column(&self, field: Field) -> Expr {
        match field {
            Field::Key => Expr::col(self.key),
            Field::Column(column) => Expr::col(name(&self.columns[column])),
        }
    }

    fn passes(&self, tests: &[(Field, Test)]) -> Condition {
        let mut all = Condition::all();
        for (field, test) in tests {
            let column = self.column(*field);
            all = all.add(match test {
                Test::Equal(Value::Null) => column.is_null(),
                Test::Equal(value) => column.eq(self.operand(value)),
                Test::OneOf(values) => column.is_in(values.iter().map(|it| self.operand(it))),
                Test::Above { bound, is_included: true } => column.gte(self.operand(bound)),
                Test::Above { bound, is_included: false } => column.gt(self.operand(bound)),
                Test::Below { bound, is_included: true } => column.lte(self.operand(bound)),
                Test::Below { bound, is_included: false } => column.lt(self.operand(bound)),
            });
        }
        all
    }

    /// The condition for a filter and the restrictions.
    fn matches(&self, filter: &Filter) -> Condition {
        let any = |alternatives: &Vec<Vec<_>>| {
            alternatives.iter().fold(Condition::any(), |any, tests| any.add(self.passes(tests)))
        };
        let all =
            self.restrictions.iter().map(any).fold(self.passes(&filter.tests), Condition::add);
        let Some(terms) = &filter.words else { return all };
        all.add(self.has_terms(terms))
    }

    /// The condition for the rows after a cursor.
    fn after(&self, order: &[Ordering], position: &[Value]) -> Condition {
        let cursor_keys = order.iter().zip(position).map(|(ordering, value)| CursorKey {
            of: self.column(ordering.field),
            is_descending: ordering.is_descending,
            value: self.cursor_value(value),
        });
        pagination::beyond(&cursor_keys.collect::<Vec<_>>())
    }

    /// Restricts a statement to the page of a query, and one more row. `branch` is set if the
    /// statement reads only that.
    fn limit_to(&self, select: &mut SelectStatement, query: &Query, branch: Option<&Branch>) {
        select.cond_where(self.matches(&query.filter)).limit(query.limit as u64 + 1);
        if let Some(position) = &query.after {
            select.cond_where(self.after(&query.plan.order, position));
        }
        let (index, tests) = match branch {
            Some(branch) => (Some(branch.index), &branch.tests),
            None => (query.plan.index.filter(|_| self.branches.is_empty()), &query.filter.tests),
        };
        self.order_rows(select, &query.plan.order, index, tests);
    }

    /// Returns the result rows, and whether they reached the size limit, so that there may be more.
    async fn select(&self, statement: Sql) -> Result<(Vec<Cells>, bool), SinkError> {
        if let Some(probe) = self.probes.pending() {
            return self.select_probing(statement, probe).await;
        }
        Ok(self.select_together(vec![statement]).await?.pop().unwrap_or_default())
    }

    /// Like [`Database::select`], for statements that share a round trip and a snapshot.
    async fn select_together(
        &self,
        statements: Vec<Sql>,
    ) -> Result<Vec<(Vec<Cells>, bool)>, SinkError> {
        let selected = snapshot::select(&*self.store, statements, READ_BYTES_MAX).await?;
        let mark_cut = |rows: Vec<Cells>| {
            let bytes: usize = rows.iter().flatten().flatten().map(String::len).sum();
            (rows, bytes >= READ_BYTES_MAX)
        };
        Ok(selected.into_iter().map(mark_cut).collect())
    }

    fn unreadable(&self) -> SinkError {
        SinkError::new(format!("a row of {} cannot be read", self.table))
    }
}

#[async_trait]
impl Sink for Database {
    async fn prepare(&self) -> Result<(), SinkError> {
        self.create_tables().await?;
        Ok(self.prepare_totals().await?)
    }

    async fn read(&self, keys: &[&str]) -> Result<Read, SinkError> {
        let select = |mut all: SelectStatement| {
            all.and_where(Expr::col(KEY).is_in(keys.iter().copied())).order_by(KEY, Order::Asc);
            self.forced(all, Some(Index::Key))
        };
        let (documents, is_cut) = self.documents(Fetch::All, select).await?;
        let last = documents
            .last()
            .filter(|_| is_cut)
            .and_then(|last| keys.iter().position(|key| *key == last.key));
        Ok(Read { documents, asked: last.map_or(keys.len(), |last| last + 1) })
    }

    async fn write(&self, documents: &[Document]) -> Result<Written, SinkError> {
        self.write_rows(documents, &[], None).await
    }

    async fn replace(&self, documents: &[Document]) -> Result<bool, SinkError> {
        self.replace_rows(documents).await
    }

    fn transactional(&self) -> Option<&dyn Transactional> {
        Some(self)
    }

    fn source_index(&self) -> Option<&dyn SourceIndex> {
        self.has_source_index().then_some(self)
    }

    async fn forget(&self, document: &Document) -> Result<bool, SinkError> {
        let mut delete = Statement::delete();
        delete.from_table(name(&self.table)).and_where(Expr::col(KEY).eq(document.key.as_str()));
        delete.and_where(Expr::col(REVISION).eq(document.revision));
        let delete = vec![self.store.dialect().query(&delete)];
        let others = [self.delete_elements_of(&document.key), self.record_deleted_words()].concat();
        Ok(self.change_rows(&[text(&document.key)], delete, others).await? > 0)
    }

    async fn forget_deleted(&self, documents: &[Document]) -> Result<bool, SinkError> {
        let is_unchanged = |it: &Document| {
            Expr::col(KEY).eq(it.key.as_str()).and(Expr::col(REVISION).eq(it.revision))
        };
        let any = documents.iter().map(is_unchanged).fold(Condition::any(), Condition::add);
        // The sum keeps the database from scanning an index, which all start with this column.
        let all = Condition::all().add(any).add(Expr::col(DELETED).add(0).eq(1));
        let mut delete = Statement::delete();
        // Such rows are in no total, and have neither elements nor words.
        let delete =
            self.store.dialect().query(delete.from_table(name(&self.table)).cond_where(all));
        let statements = Vec::from_iter(std::iter::once(delete).chain(self.delete_records()));
        Ok(self.store.execute_atomically(statements, 0..1).await? == documents.len() as u64)
    }

    fn can_lose_writes(&self) -> bool {
        // Rows are lost only with their offsets, and then the next write fails (`ServerPin`).
        false
    }

    fn fenced(&self, number: u64) -> Option<Arc<dyn Sink>> {
        Some(Arc::new(Database { fence: Some(number), ..self.clone() }))
    }

    async fn offsets(&self) -> Result<HashMap<Partition, Offset>, SinkError> {
        let mut select = Statement::select();
        select.from(OFFSETS).columns(["entity_type", "shard", "event_id", "mark"]);
        select
            .and_where(Expr::col("view").eq(text(self.view.as_str())))
            .and_where(Expr::col("generation").eq(self.generation));
        let read = |cells: Cells| {
            let [entity_type, shard, event_id, mark] =
                <[Option<String>; 4]>::try_from(cells).ok()?;
            let partition = Partition {
                entity_type: EntityType::trusted(&entity_type?),
                shard: ShardId(shard?.parse().ok()?),
            };
            Some((partition, Offset { event_id: event_id?.parse().ok()?, fingerprint: mark? }))
        };
        let (rows, _) = self.select(self.store.dialect().query(&select)).await?;
        let unreadable = || SinkError::new(format!("a row of {OFFSETS} cannot be read"));
        rows.into_iter().map(|cells| read(cells).ok_or_else(unreadable)).collect()
    }

    async fn save(&self, offsets: &[(Partition, Offset)]) -> Result<(), SinkError> {
        // Offsets never move back, because a statement may arrive long after it timed out.
        let mut if_later = OnConflict::columns(OFFSET_KEY);
        match self.store.dialect() {
            Dialect::Sqlite => if_later
                .update_columns(["event_id", "mark"])
                .action_and_where(Expr::cust("excluded.event_id >= event_id")),
            Dialect::MySql | Dialect::MariaDb => if_later.values([
                ("mark", Expr::cust("IF(VALUES(event_id) >= event_id, VALUES(mark), mark)")),
                ("event_id", Expr::cust("GREATEST(VALUES(event_id), event_id)")),
            ]),
        };
        let statement = |offsets: &[(Partition, Offset)]| {
            let columns = OFFSET_KEY.into_iter().chain(["event_id", "mark"]);
            let mut insert = Statement::insert();
            insert.into_table(OFFSETS).columns(columns);
            for (partition, offset) in offsets {
                let row = [
                    text(self.view.as_str()),
                    number(self.generation.into()),
                    text(partition.entity_type.as_str()),
                    number(partition.shard.0.into()),
                    number(offset.event_id),
                    text(&offset.fingerprint),
                ];
                insert.values_panic(row.map(Expr::val));
            }
            self.store.dialect().query(insert.on_conflict(if_later.clone()))
        };
        self.store.execute(offsets.chunks(OFFSETS_MAX).map(statement).collect()).await?;
        Ok(())
    }

    fn restricted(&self, alternatives: Vec<Vec<(Field, Test)>>) -> Option<Arc<dyn Sink>> {
        let mut sink = self.clone();
        sink.restrictions.push(alternatives);
        Some(Arc::new(sink))
    }

    fn among(&self, branches: Vec<Branch>) -> Option<Arc<dyn Sink>> {
        Some(Arc::new(Database { branches, ..self.clone() }))
    }

    async fn find(&self, query: &Query, fetch: Fetch) -> Result<Documents, SinkError> {
        self.page(query, fetch).await
    }

    async fn cursor_after(&self, query: &Query) -> Result<Option<Vec<Value>>, SinkError> {
        // With only the sort keys, the database may skip the rows within the index.
        let (mut select, order) = (Statement::select(), &query.plan.order);
        select
            .from(name(&self.table))
            .column(KEY)
            .exprs(order.iter().map(|it| self.column(it.field)));
        self.limit_to(&mut select, query, None);
        select.cond_where(Condition::all().add(Expr::col(DELETED).eq(false)));
        select.limit(2).offset(query.limit.saturating_sub(1) as u64);
        let statement = self.through_branches(select, query.plan.index, Some(query));
        let (rows, _) = self.select(statement).await?;
        let Ok([last, _]) = <[Cells; 2]>::try_from(rows) else {
            return Ok(None);
        };
        let columns = &self.definition.columns;
        let read = |(cell, ordering): (_, &Ordering)| {
            read_cell(cell, Field::find(ordering.field.name(columns), columns)?.1)
        };
        let cursor: Option<_> = last.into_iter().skip(1).zip(order).map(read).collect();
        cursor.map(Some).ok_or_else(|| self.unreadable())
    }

    async fn group(&self, query: &GroupQuery) -> Result<Groups, SinkError> {
        self.find_groups(query).await
    }

    async fn partial_groups(
        &self,
        query: &GroupQuery,
    ) -> Result<(Vec<PartialGroup>, bool), SinkError> {
        self.find_partial_groups(query).await
    }

    async fn unfit_sets(&self) -> Result<Vec<ColumnSet>, SinkError> {
        self.read_unfit_sets().await
    }

    fn probing(&self, probe: Arc<Probe>) -> Option<Arc<dyn Sink>> {
        Some(Arc::new(Database { probes: self.probes.with(probe)?, ..self.clone() }))
    }

    async fn wrong_totals(&self) -> Result<Vec<String>, SinkError> {
        Ok([self.compare_totals().await?, self.compare_elements().await?].concat())
    }

    fn has_total_for(&self, query: &GroupQuery) -> bool {
        self.total_for(query).is_some()
    }

    async fn show(&self, fields: &[ScalarField]) -> Result<(), SinkError> {
        self.publish_sql_view(fields).await
    }

    async fn hide(&self) -> Result<(), SinkError> {
        self.store.execute(vec![self.drop_sql_view()]).await?;
        Ok(())
    }

    async fn remove(&self) -> Result<(), SinkError> {
        Ok(self.drop_tables().await?)
    }
}

impl Database {
    /// Runs a statement that verifies whole tables, and returns few rows.
    async fn select_from_whole_tables(&self, select: Sql) -> Result<Vec<Cells>, StoreError> {
        let rows = long_reads::allow(self.store.select(select, usize::MAX));
        let too_slow = |_| StoreError::Unavailable("verifying a table took over an hour".into());
        tokio::time::timeout(VERIFY_TIME_MAX, rows).await.map_err(too_slow)?
    }

    fn quoted(&self, column: &str) -> String {
        if self.store.dialect() == Dialect::Sqlite {
            format!("\"{column}\"")
        } else {
            format!("`{column}`")
        }
    }
}
