//! The stored list of archive files, which all nodes share, and the stored fence of the catalog.

use super::file::Filter;
pub use crate::log::catalog::{File, TableRows};
use crate::store::table::{name, number, text};
use crate::store::{Cells, Dialect, Sql, SqlStore, StoreError, Whereabouts, restore};
use quokka_core::{EntityType, Partition, ShardId};
use sea_query::{Expr, ExprTrait, OnConflict, Order, Query, SelectStatement, Value};
use std::sync::{Arc, OnceLock};

const FILES: &str = "quokka_archive_files";
const LOG: &str = "quokka_log";
const KEY: [&str; 3] = ["entity_type", "shard", "first_event"];
/// The number of files per page, and a result size limit that no query here reaches.
const PAGE: usize = 10_000;
const BYTES_MAX: usize = 64 << 20;

impl From<TableRows> for Expr {
    fn from(table_rows: TableRows) -> Expr {
        Expr::val(table_rows as u8 as u32)
    }
}

/// The list of archive files in a database.
#[derive(Clone)]
pub struct List(Arc<dyn SqlStore>);

fn unreadable() -> StoreError {
    StoreError::Corrupt("the list of archived files cannot be read".into())
}

fn is_of(partition: &Partition) -> Expr {
    Expr::col(name("entity_type"))
        .eq(partition.entity_type.as_str())
        .and(Expr::col(name("shard")).eq(partition.shard.0))
}

fn is(file: &File) -> Expr {
    is_of(&file.partition).and(Expr::col(name("first_event")).eq(file.first))
}

/// Like `is`, but excludes any other file that starts with the same event.
fn is_named(file: &File) -> Expr {
    is(file).and(Expr::col(name("name")).eq(file.name.as_str()))
}

/// A SQL condition: the file is listed and is not being restored. A lock keeps it true until the
/// statement commits.
fn is_listed(dialect: Dialect, file: Expr) -> Expr {
    let mut listed = Query::select();
    listed
        .expr(Expr::val(1))
        .from(name(FILES))
        .and_where(file)
        .and_where(Expr::col(name("is_cleared")).ne(TableRows::Restoring));
    let Sql { text, values } = dialect.query(&listed);
    let lock = if dialect == Dialect::Sqlite { "" } else { " LOCK IN SHARE MODE" };
    Expr::cust_with_values(format!("EXISTS ({text}{lock})"), values)
}

/// A SQL condition: the events of the file may be deleted from their table.
pub fn may_be_deleted(dialect: Dialect, file: &File) -> Expr {
    is_listed(dialect, is_named(file))
}

impl List {
    /// Creates a handle to the list in `store`.
    pub fn new(store: Arc<dyn SqlStore>) -> List {
        List(store)
    }

    /// Reads one column of a file's entry.
    async fn cell(
        &self,
        file: &File,
        select: &SelectStatement,
    ) -> Result<Option<String>, StoreError> {
        let (at, select) =
            (Whereabouts::Shard(file.partition.shard), self.0.dialect().query(select));
        Ok(self.0.select_at(at, select, BYTES_MAX).await?.into_iter().flatten().flatten().next())
    }

    /// Updates a file's entry. Returns the number of affected rows.
    async fn change(&self, file: &File, statement: Sql) -> Result<u64, StoreError> {
        self.0.execute_at(Whereabouts::Shard(file.partition.shard), vec![statement]).await
    }

    /// Returns the current fence and the number of erased entities.
    pub async fn edition(&self) -> Result<(u64, u64), StoreError> {
        let rows = self
            .0
            .select(
                Sql::plain(format!("SELECT edition, erased FROM {LOG} WHERE id = 1")),
                BYTES_MAX,
            )
            .await?;
        let mut numbers = rows.into_iter().flatten().flatten().map(|number| number.parse().ok());
        numbers.next().flatten().zip(numbers.next().flatten()).ok_or_else(unreadable)
    }

    /// Increments the count of erased entities, which makes all nodes clear their caches.
    pub async fn count_erased(&self) -> Result<(), StoreError> {
        self.0
            .execute(vec![Sql::plain(format!("UPDATE {LOG} SET erased = erased + 1 WHERE id = 1"))])
            .await
            .map(|_| ())
    }

    /// Stores a new fence, and waits for appends in flight. After it returns, a writer can append
    /// only if it knows everything that was listed before this call.
    pub async fn renew(&self) -> Result<(), StoreError> {
        // The fence must never have been used before, because a restored database may continue from
        // an older list.
        let fence = rand::random_range(1..=i64::MAX as u64);
        let renew = Sql::plain(format!("UPDATE {LOG} SET edition = {fence} WHERE id = 1"));
        self.0.change_edition(vec![renew]).await.map(drop)
    }

    /// Returns all files, in event order within each partition.
    pub async fn files(&self) -> Result<Vec<File>, StoreError> {
        let mut files: Vec<File> = Vec::new();
        loop {
            let page = self.files_after(files.last()).await?;
            let is_last = page.len() < PAGE;
            files.extend(page);
            if is_last {
                return Ok(files);
            }
        }
    }

    async fn files_after(&self, last: Option<&File>) -> Result<Vec<File>, StoreError> {
        let mut select = Query::select();
        select
            .from(name(FILES))
            .columns(KEY.map(name))
            .columns(["last_event", "name", "bytes", "is_cleared"].map(name));
        for column in KEY {
            select.order_by(name(column), Order::Asc);
        }
        select.limit(PAGE as u64);
        if let Some(File { partition, first, .. }) = last {
            let position = [
                Expr::val(partition.entity_type.as_str()),
                Expr::val(partition.shard.0),
                Expr::val(*first),
            ];
            select.and_where(
                Expr::tuple(KEY.map(|column| Expr::col(name(column)))).gt(Expr::tuple(position)),
            );
        }
        let read = |cells: Cells| {
            let [entity_type, shard, first, last, name, bytes, is_cleared] =
                <[Option<String>; 7]>::try_from(cells).ok()?;
            Some(File {
                partition: Partition {
                    entity_type: EntityType::trusted(&entity_type?),
                    shard: ShardId(shard?.parse().ok()?),
                },
                first: first?.parse().ok()?,
                last: last?.parse().ok()?,
                name: name?,
                bytes: bytes?.parse().ok()?,
                table_rows: match is_cleared?.as_str() {
                    "0" => TableRows::All,
                    "1" => TableRows::NewestOnly,
                    _ => TableRows::Restoring,
                },
                filter: OnceLock::new(),
            })
        };
        let pages = self.0.select_everywhere(self.0.dialect().query(&select), BYTES_MAX).await?;
        let mut files = Vec::new();
        for cells in pages.into_iter().flatten() {
            files.push(read(cells).ok_or_else(unreadable)?);
        }
        files.sort_by(|one, other| {
            (&one.partition, one.first).cmp(&(&other.partition, other.first))
        });
        files.truncate(PAGE);
        Ok(files)
    }

    /// Returns the membership filter of a file. Returns `None` if the file is no longer listed, in
    /// which case its events are in their table.
    pub async fn filter<'f>(&self, file: &'f File) -> Result<Option<&'f Filter>, StoreError> {
        if let Some(filter) = file.filter.get() {
            return Ok(Some(filter));
        }
        let mut select = Query::select();
        select.from(name(FILES)).column(name("filter")).and_where(is_named(file));
        let Some(text) = self.cell(file, &select).await? else { return Ok(None) };
        let filter = Filter::decode(&text).ok_or_else(unreadable)?;
        Ok(Some(file.filter.get_or_init(|| filter)))
    }

    /// Adds a file to the list and returns whether it did. It does not if another process has added
    /// a file with the same first event, or if the preceding file is missing, as can happen after a
    /// failover.
    pub async fn enter(&self, file: &File, filter: &Filter) -> Result<bool, StoreError> {
        let keys = [
            text(file.partition.entity_type.as_str()),
            number(file.partition.shard.0.into()),
            number(file.first),
        ];
        let others = [
            number(file.last),
            text(&file.name),
            number(file.bytes),
            Value::Bool(Some(false)),
            text(&filter.encode()),
        ];
        let columns = ["last_event", "name", "bytes", "is_cleared", "filter"];
        let mut row = Query::select();
        let one_row = Query::select().expr_as(Expr::cust("1"), name("one")).to_owned();
        row.exprs(keys.into_iter().chain(others).map(Expr::val))
            .from_subquery(one_row, name("one_row"))
            .and_where(Expr::col(name("one")).eq(1));
        if file.first > 1 {
            row.and_where(is_listed(
                self.0.dialect(),
                is_of(&file.partition).and(Expr::col(name("last_event")).eq(file.first - 1)),
            ));
        }
        let mut insert = Query::insert();
        insert.into_table(name(FILES)).columns(KEY.iter().chain(&columns).copied().map(name));
        insert.on_conflict(
            OnConflict::columns(KEY.map(name)).do_nothing_on(KEY.map(name)).to_owned(),
        );
        insert.select_from(row).map_err(|error| StoreError::Corrupt(error.to_string()))?;
        self.change(file, self.0.dialect().query(&insert)).await?;
        let mut select = Query::select();
        select.from(name(FILES)).column(name("name")).and_where(is(file));
        Ok(self.cell(file, &select).await?.as_deref() == Some(&file.name))
    }

    /// Records which events of a file are still in their table.
    pub async fn set(&self, file: &File, table_rows: TableRows) -> Result<(), StoreError> {
        let mut update = Query::update();
        update.table(name(FILES)).value(name("is_cleared"), table_rows).and_where(is_named(file));
        self.change(file, self.0.dialect().query(&update)).await.map(drop)
    }

    /// Removes a [`TableRows::Restoring`] file from the list and returns whether it did. It does
    /// not if any of its events is missing from the table, or if another file follows it.
    pub async fn remove(&self, file: &File) -> Result<bool, StoreError> {
        let events = restore::count(self.0.dialect(), &file.partition, file.first, file.last);
        let (mut next, mut is_next) = (Query::select(), Query::select());
        // The inner LIMIT lets MySQL read the table that it deletes from.
        next.column(name("name"))
            .from(name(FILES))
            .and_where(is_of(&file.partition))
            .and_where(Expr::col(name("first_event")).gt(file.first))
            .limit(1);
        is_next.column(name("name")).from_subquery(next, name("next_file"));
        let mut delete = Query::delete();
        delete
            .from_table(name(FILES))
            .and_where(is_named(file))
            .and_where(Expr::col(name("is_cleared")).eq(TableRows::Restoring));
        delete
            .and_where(Expr::exists(is_next).not())
            .and_where(Expr::val(file.events()).eq(Expr::SubQuery(None, Box::new(events.into()))));
        Ok(self.change(file, self.0.dialect().query(&delete)).await? > 0)
    }
}
