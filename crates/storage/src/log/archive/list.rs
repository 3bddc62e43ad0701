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
/// How many files are read at once, and the most bytes of anything here, which nothing reaches.
const PAGE: usize = 10_000;
const BYTES_MAX: usize = 64 << 20;

impl From<TableRows> for Expr {
    fn from(table_rows: TableRows) -> Expr {
        Expr::val(table_rows as u8 as u32)
    }
}

/// The list in a database.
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

/// The same, and no other file that begins with the same event.
fn is_named(file: &File) -> Expr {
    is(file).and(Expr::col(name("name")).eq(file.name.as_str()))
}

/// True in a statement where the list names a file that is not about to leave it. That stays so
/// until the statement is committed.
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

/// True in a statement as long as the events of a file may be deleted from their table.
pub fn may_be_deleted(dialect: Dialect, file: &File) -> Expr {
    is_listed(dialect, is_named(file))
}

impl List {
    /// Of a database.
    pub fn new(store: Arc<dyn SqlStore>) -> List {
        List(store)
    }

    /// One cell of the entry of a file.
    async fn cell(
        &self,
        file: &File,
        select: &SelectStatement,
    ) -> Result<Option<String>, StoreError> {
        let (at, select) =
            (Whereabouts::Shard(file.partition.shard), self.0.dialect().query(select));
        Ok(self.0.select_at(at, select, BYTES_MAX).await?.into_iter().flatten().flatten().next())
    }

    /// Changes the entry of a file; how many rows that touched.
    async fn change(&self, file: &File, statement: Sql) -> Result<u64, StoreError> {
        self.0.execute_at(Whereabouts::Shard(file.partition.shard), vec![statement]).await
    }

    /// Which edition is in force, and how many entities were erased.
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

    /// Counts an entity that was erased, so that all nodes drop what they remember.
    pub async fn count_erased(&self) -> Result<(), StoreError> {
        self.0
            .execute(vec![Sql::plain(format!("UPDATE {LOG} SET erased = erased + 1 WHERE id = 1"))])
            .await
            .map(|_| ())
    }

    /// Puts another edition in force. From then on nobody appends who does not know what the list
    /// held before this call: it returns once all who append have done so.
    pub async fn renew(&self) -> Result<(), StoreError> {
        // A number that was never in force: a database that was restored may go on from an older
        // list.
        let edition = rand::random_range(1..=i64::MAX as u64);
        let renew = Sql::plain(format!("UPDATE {LOG} SET edition = {edition} WHERE id = 1"));
        self.0.change_edition(vec![renew]).await.map(drop)
    }

    /// All files, those of each partition in their order.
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
            let place = [
                Expr::val(partition.entity_type.as_str()),
                Expr::val(partition.shard.0),
                Expr::val(*first),
            ];
            select.and_where(
                Expr::tuple(KEY.map(|column| Expr::col(name(column)))).gt(Expr::tuple(place)),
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

    /// What is surely not in a file. None where the list does not name it any more: then its events
    /// are in their table.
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

    /// Enters a file, unless another process has entered one with the same first event, or the list
    /// lacks the file before it, as that of a database may that has taken the place of another one;
    /// whether it did.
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

    /// Notes which events of a file are in their table.
    pub async fn set(&self, file: &File, table_rows: TableRows) -> Result<(), StoreError> {
        let mut update = Query::update();
        update.table(name(FILES)).value(name("is_cleared"), table_rows).and_where(is_named(file));
        self.change(file, self.0.dialect().query(&update)).await.map(drop)
    }

    /// Takes a file out of the list that is [`TableRows::Restoring`], unless one of its events is
    /// not in the table, or another file follows it; whether it did.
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
