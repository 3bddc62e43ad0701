//! The changes of the list that need or begin a later table format. Each is one conditional
//! statement, so concurrent and interrupted runs are safe.

use super::file::Filter;
use super::list::{
    COMPACT_MARKER, FILES, File, LEAN_MARKER, List, REPLACED, Stage, exists, is_named, is_of, stage,
};
use crate::store::prune::{self, Versions};
use crate::store::{Dialect, Sql, StoreError, format};
use quokka_core::{EntityType, Partition, ShardId};
use sea_query::{Condition, Expr, ExprTrait, Query};
use std::sync::Arc;

fn is_unchanged(file: &File) -> Expr {
    is_named(file).and(Expr::col("last_event").eq(file.last)).and(stage().eq(file.stage))
}

fn marker(name: &str) -> File {
    let partition = Partition { entity_type: EntityType::trusted(name), shard: ShardId(0) };
    File::without_contents(&partition, (2, 2), Stage::Dropped)
}

impl List {
    /// Deletes the rows of these versions up to the end of an entry, if that is as it was read. A
    /// late statement thus spares an entity that has started again at version 1.
    pub async fn delete_rows(&self, entry: &File, versions: &[Versions]) -> Result<(), StoreError> {
        let (dialect, event_id) = (self.0.dialect(), || Expr::col("event_id"));
        let mut condition = event_id().lte(entry.last).and(exists(dialect, is_unchanged(entry)));
        if entry.stage < Stage::Dropping {
            // The deletion just before the entry may go only if a file still has it.
            let previous = is_of(&entry.partition).and(Expr::col("last_event").eq(entry.first - 1));
            let is_archived = exists(dialect, previous.and(stage().lt(Stage::Dropping)));
            let is_other = event_id().ne(entry.first - 1).or(Expr::col("state").is_not_null());
            condition = condition.and(is_other.or(is_archived));
        }
        prune::delete(&*self.0, &entry.partition.entity_type, versions, condition).await
    }

    /// A SQL condition: the rows of a file may be restored. At any other time, an old row could
    /// become the newest one of a deleted entity.
    pub fn may_be_restored(&self, file: &File) -> Expr {
        let later = is_of(&file.partition).and(Expr::col("first_event").gt(file.last));
        let is_restoring = is_named(file).and(stage().eq(Stage::Restoring));
        exists(self.0.dialect(), is_restoring).and(exists(self.0.dialect(), later).not())
    }

    /// Moves an entry to another stage if it is as it was read. Returns whether it was.
    pub async fn advance(&self, file: &File, next: Stage) -> Result<bool, StoreError> {
        let mut update = Query::update();
        update.table(FILES).value("is_cleared", next).and_where(is_unchanged(file));
        Ok(self.change(file, self.0.dialect().query(&update)).await? > 0)
    }

    /// Replaces consecutive entries with one, if all are as they were read. Returns whether they
    /// were.
    pub async fn replace(
        &self,
        parts: &[Arc<File>],
        whole: &File,
        filter: Option<&Filter>,
    ) -> Result<bool, StoreError> {
        let (dialect, count) = (self.0.dialect(), parts.len());
        let any =
            parts.iter().map(|part| is_unchanged(part)).fold(Condition::any(), Condition::add);
        let mut unchanged = Query::select();
        // The LIMIT lets MySQL read the table that it changes.
        unchanged.column("first_event").from(FILES).cond_where(any.clone()).limit(count as u64);
        let Sql { text, values } = dialect.query(&unchanged);
        let lock = if dialect == Dialect::Sqlite { "" } else { " FOR UPDATE" };
        let are_all = format!("(SELECT COUNT(*) FROM ({text}{lock}) AS parts) = {count}");
        let mut update = Query::update();
        update.table(FILES);
        update.cond_where(Condition::all().add(any).add(Expr::cust_with_values(are_all, values)));
        for (column, value, of_others) in [
            ("last_event", Expr::val(whole.last), Expr::val(0)),
            ("name", Expr::val(whole.name.as_str()), Expr::val("")),
            ("bytes", Expr::val(whole.bytes), Expr::val(0)),
            ("filter", Expr::val(filter.map(Filter::encode).unwrap_or_default()), Expr::val("")),
            ("is_cleared", whole.stage.into(), Expr::val(REPLACED)),
        ] {
            let is_first = Expr::col("first_event").eq(whole.first);
            update.value(column, Expr::case(is_first, value).finally(of_others));
        }
        let is_replaced = self.change(whole, dialect.query(&update)).await? > 0;
        self.delete_replaced(whole).await?;
        Ok(is_replaced)
    }

    /// Deletes the entries that [`List::replace`] has left in the partition of a file.
    pub async fn delete_replaced(&self, file: &File) -> Result<(), StoreError> {
        let mut delete = Query::delete();
        delete.from_table(FILES).and_where(is_of(&file.partition).and(stage().eq(REPLACED)));
        self.change(file, self.0.dialect().query(&delete)).await.map(drop)
    }

    /// Switches to table format 8, permanently.
    pub async fn raise_format(&self) -> Result<(), StoreError> {
        format::begin(&*self.0, format::COMPACT).await?;
        self.enter_range(&marker(COMPACT_MARKER)).await?;
        self.renew().await
    }

    /// Switches to table format 9, permanently.
    pub async fn begin_lean_format(&self) -> Result<(), StoreError> {
        // Earlier versions are fenced out before any node can learn of the format.
        self.enter_range(&marker(LEAN_MARKER)).await?;
        self.renew().await?;
        format::begin(&*self.0, format::LEAN).await?;
        self.renew().await
    }
}
