//! The stored list of archive files, which all nodes share, and the stored fence of the catalog.

use super::file::Filter;
pub(crate) use crate::log::catalog::Extent;
pub use crate::log::catalog::{File, Stage, directory_of};
use crate::store::table::{number, text};
use crate::store::{Cells, Dialect, Sql, SqlStore, StoreError, Whereabouts, restore};
use quokka_core::{EntityType, Partition, ShardId};
use quokka_platform::task::BoxFuture;
use sea_query::{Condition, Expr, ExprTrait, OnConflict, Order, Query};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

pub(super) const FILES: &str = "quokka_archive_files";
const LOG: &str = "quokka_log";
const KEY: [&str; 3] = ["entity_type", "shard", "first_event"];
/// The number of files per page, and a result size limit that no query here reaches.
const PAGE: usize = 10_000;
const BYTES_MAX: usize = 64 << 20;

/// The stage of an entry that an earlier one now covers. Readers ignore it.
pub(super) const REPLACED: u32 = 7;
/// The types of the entries that mark the change to table formats 8 and 9. Only they do not start
/// at event 1, so an earlier version that is still running finds a gap, and stops writing.
pub(super) const COMPACT_MARKER: &str = "quokka_needs_version_0_25";
pub(super) const LEAN_MARKER: &str = "quokka_needs_version_0_31";

pub(super) fn is_marker(entry: &File) -> bool {
    [COMPACT_MARKER, LEAN_MARKER].contains(&entry.partition.entity_type.as_str())
}

/// For some partitions, the event from which on their entries may have changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes(pub(super) BTreeMap<Partition, u64>);

impl Changes {
    /// These entries, and all that follow them.
    pub fn of<'f>(files: impl IntoIterator<Item = &'f Arc<File>>) -> Changes {
        let mut changes = Changes::default();
        files.into_iter().for_each(|file| changes.add(&file.partition, file.first));
        changes
    }

    /// All entries of a partition.
    pub fn all_of(partition: &Partition) -> Changes {
        Changes([(partition.clone(), 1)].into())
    }

    /// Adds the entries of a partition from this event on.
    pub fn add(&mut self, partition: &Partition, from: u64) {
        let first = self.0.entry(partition.clone()).or_insert(from);
        *first = Ord::min(from, *first);
    }
}

pub(super) fn stage() -> Expr {
    Expr::col("is_cleared")
}

impl From<Stage> for Expr {
    fn from(stage: Stage) -> Expr {
        Expr::val(stage as u32)
    }
}

/// The list of archive files in a database.
#[derive(Clone)]
pub struct List(pub(super) Arc<dyn SqlStore>);

fn unreadable() -> StoreError {
    StoreError::Corrupt("the list of archived files cannot be read".into())
}

pub(super) fn is_of(partition: &Partition) -> Expr {
    Expr::col("entity_type")
        .eq(partition.entity_type.as_str())
        .and(Expr::col("shard").eq(partition.shard.0))
}

fn is(file: &File) -> Expr {
    is_of(&file.partition).and(Expr::col("first_event").eq(file.first))
}

/// Like `is`, but excludes any other file that starts with the same event.
pub(super) fn is_named(file: &File) -> Expr {
    is(file).and(Expr::col("name").eq(file.name.as_str()))
}

/// A SQL condition: the file is listed and is not being restored.
fn is_listed(dialect: Dialect, file: Expr) -> Expr {
    exists(dialect, file.and(stage().ne(Stage::Restoring)).and(stage().ne(REPLACED)))
}

/// A SQL condition: there is such an entry. A lock keeps it true until the statement commits.
pub(super) fn exists(dialect: Dialect, entry: Expr) -> Expr {
    let mut listed = Query::select();
    listed.expr(Expr::val(1)).from(FILES).and_where(entry);
    let Sql { text, values } = dialect.query(&listed);
    let lock = if dialect == Dialect::Sqlite { "" } else { " LOCK IN SHARE MODE" };
    Expr::cust_with_values(format!("EXISTS ({text}{lock})"), values)
}

/// A SQL condition: the events of the file may be deleted from their table.
pub fn may_be_deleted(dialect: Dialect, file: &File) -> Expr {
    is_listed(dialect, is_named(file).and(stage().lt(Stage::Dropping)))
}

impl List {
    /// Creates a handle to the list in `store`.
    pub fn new(store: Arc<dyn SqlStore>) -> List {
        List(store)
    }

    /// Updates a file's entry. Returns the number of affected rows.
    pub(super) async fn change(&self, file: &File, statement: Sql) -> Result<u64, StoreError> {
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

    /// Returns the changed entries and the marker of format 8, or else all entries.
    pub(super) async fn entries(&self, changes: Option<&Changes>) -> Result<Vec<File>, StoreError> {
        let Some(changes) = changes else { return self.entries_where(Condition::all()).await };
        let marker = Condition::any().add(Expr::col("entity_type").eq(COMPACT_MARKER));
        let changed = |(partition, from): (&Partition, &u64)| {
            is_of(partition).and(Expr::col("last_event").gte(*from))
        };
        self.entries_where(changes.0.iter().map(changed).fold(marker, Condition::add)).await
    }

    /// The entries on which a run is working, or was interrupted.
    pub async fn unfinished(&self) -> Result<Vec<File>, StoreError> {
        let stages = [Stage::Listed, Stage::Restoring, Stage::Dropping, Stage::Forgetting];
        self.entries_where(Condition::all().add(stage().is_in(stages))).await
    }

    fn entries_where(&self, condition: Condition) -> BoxFuture<'_, Result<Vec<File>, StoreError>> {
        Box::pin(async move {
            let mut files: Vec<File> = Vec::new();
            loop {
                let page = self.page_after(files.last(), condition.clone()).await?;
                let is_last = page.len() < PAGE;
                files.extend(page);
                if is_last {
                    return Ok(files);
                }
            }
        })
    }

    async fn page_after(
        &self,
        last: Option<&File>,
        condition: Condition,
    ) -> Result<Vec<File>, StoreError> {
        let mut select = Query::select();
        select.from(FILES).columns(KEY).columns(["last_event", "name", "bytes", "is_cleared"]);
        for column in KEY {
            select.order_by(column, Order::Asc);
        }
        let is_later = last.map(|File { partition, first, .. }| {
            let position = [
                Expr::val(partition.entity_type.as_str()),
                Expr::val(partition.shard.0),
                Expr::val(*first),
            ];
            Expr::tuple(KEY.map(Expr::col)).gt(Expr::tuple(position))
        });
        let all = Condition::all().add(condition).add(stage().ne(REPLACED)).add_option(is_later);
        select.cond_where(all).limit(PAGE as u64);
        let read = |cells: Cells| {
            let [entity_type, shard, first, last, name, bytes, is_cleared] =
                <[Option<String>; 7]>::try_from(cells).ok()?;
            let stage = match is_cleared?.as_str() {
                "0" => Stage::Listed,
                "1" => Stage::Pruned,
                "2" => Stage::Restoring,
                "3" => Stage::Compacted,
                "4" => Stage::Dropping,
                "5" => Stage::Forgetting,
                "6" => Stage::Dropped,
                _ => return None,
            };
            Some(File {
                partition: Partition {
                    entity_type: EntityType::trusted(&entity_type?),
                    shard: ShardId(shard?.parse().ok()?),
                },
                first: first?.parse().ok()?,
                last: last?.parse().ok()?,
                name: name?,
                bytes: bytes?.parse().ok()?,
                stage,
                loaded: Arc::default(),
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

    /// Reads the filters of those files that are still listed, by name.
    pub(super) fn filters<'a>(
        &'a self,
        files: &'a [&'a File],
    ) -> BoxFuture<'a, Result<HashMap<String, Filter>, StoreError>> {
        Box::pin(async move {
            let mut select = Query::select();
            select.from(FILES).columns(["name", "filter"]);
            select.cond_where(
                files.iter().map(|it| is_named(it)).fold(Condition::any(), Condition::add),
            );
            let (select, shard) = (self.0.dialect().query(&select), files[0].partition.shard);
            // A command must not depend on the servers of other shards.
            let rows = match files.iter().all(|file| file.partition.shard == shard) {
                true => self.0.select_at(Whereabouts::Shard(shard), select, usize::MAX).await?,
                false => self.0.select_everywhere(select, usize::MAX).await?.concat(),
            };
            let read = |cells: Cells| {
                let [name, text] = <[Option<String>; 2]>::try_from(cells).ok()?;
                Some((name?, Filter::decode(&text?)?))
            };
            rows.into_iter().map(|cells| read(cells).ok_or_else(unreadable)).collect()
        })
    }

    /// Adds a file to the list and returns whether it did. It does not if another process has added
    /// a file with the same first event, or if the preceding file is missing, as can happen after a
    /// failover.
    pub async fn enter(&self, file: &File, filter: &Filter) -> Result<bool, StoreError> {
        self.insert(file, &filter.encode()).await
    }

    /// Like [`List::enter`], for events without a file.
    pub async fn enter_range(&self, range: &File) -> Result<bool, StoreError> {
        self.insert(range, "").await
    }

    async fn insert(&self, file: &File, filter: &str) -> Result<bool, StoreError> {
        let keys = [
            text(file.partition.entity_type.as_str()),
            number(file.partition.shard.0.into()),
            number(file.first),
        ];
        let others = [
            number(file.last),
            text(&file.name),
            number(file.bytes),
            number(file.stage as u64),
            text(filter),
        ];
        let columns = ["last_event", "name", "bytes", "is_cleared", "filter"];
        let mut row = Query::select();
        let one_row = Query::select().expr_as(Expr::cust("1"), "one").to_owned();
        row.exprs(keys.into_iter().chain(others).map(Expr::val))
            .from_subquery(one_row, "one_row")
            .and_where(Expr::col("one").eq(1));
        if file.first > 1 && !is_marker(file) {
            row.and_where(is_listed(
                self.0.dialect(),
                is_of(&file.partition).and(Expr::col("last_event").eq(file.first - 1)),
            ));
        }
        let mut insert = Query::insert();
        insert.into_table(FILES).columns(KEY.iter().chain(&columns).copied());
        insert.on_conflict(OnConflict::columns(KEY).do_nothing_on(KEY).to_owned());
        insert.select_from(row).map_err(|error| StoreError::Corrupt(error.to_string()))?;
        self.change(file, self.0.dialect().query(&insert)).await?;
        let mut select = Query::select();
        select.from(FILES).column("name").and_where(is(file));
        let (at, select) =
            (Whereabouts::Shard(file.partition.shard), self.0.dialect().query(&select));
        let listed = self.0.select_at(at, select, BYTES_MAX).await?;
        Ok(listed.into_iter().flatten().flatten().next().is_some_and(|name| name == file.name))
    }

    /// Moves a file to another stage, unless retention has begun to drop it.
    pub async fn set(&self, file: &File, next: Stage) -> Result<(), StoreError> {
        let mut update = Query::update();
        update.table(FILES).value("is_cleared", next).and_where(is_named(file));
        update.and_where(stage().lt(Stage::Dropping));
        self.change(file, self.0.dialect().query(&update)).await.map(drop)
    }

    /// Removes a [`Stage::Restoring`] file from the list and returns whether it did. It does
    /// not if any of its events is missing from the table, or if another file follows it.
    pub async fn remove(&self, file: &File) -> Result<bool, StoreError> {
        let events = restore::count(self.0.dialect(), &file.partition, file.first, file.last);
        let (mut next, mut is_next) = (Query::select(), Query::select());
        // The inner LIMIT lets MySQL read the table that it deletes from.
        next.column("name")
            .from(FILES)
            .and_where(is_of(&file.partition))
            .and_where(Expr::col("first_event").gt(file.first))
            .limit(1);
        is_next.column("name").from_subquery(next, "next_file");
        let mut delete = Query::delete();
        delete.from_table(FILES).and_where(is_named(file)).and_where(stage().eq(Stage::Restoring));
        delete
            .and_where(Expr::exists(is_next).not())
            .and_where(Expr::val(file.events()).eq(Expr::SubQuery(None, Box::new(events.into()))));
        Ok(self.change(file, self.0.dialect().query(&delete)).await? > 0)
    }
}
