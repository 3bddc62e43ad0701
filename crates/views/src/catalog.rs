//! The view tables that all nodes share: generations, and dead letters (events that a view failed
//! to apply).

mod generation;
mod prepared;

use super::definition::Definition;
use super::definition::search::TokenFormat;
use super::fence;
use super::rows::merge::CROWDED;
use quokka_core::{EntityId, EntityKey, EntityType, Version};
use quokka_engine::tasks::CandidateRange;
use quokka_platform::task::BoxFuture;
use quokka_storage::store::table::{IfExists, create, exists, insert, name, number, text};
use quokka_storage::store::{SqlStore, StoreError};
use sea_query::{CaseStatement, Expr, ExprTrait, Func, Order, Query, SelectStatement, Value};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

pub(crate) use generation::newest;
pub use generation::{Generation, GenerationStatus, Shapes};

/// The name of each table, and its definition for servers and for SQLite.
const TABLES: [(&str, &str, &str); 3] = [
    (
        VIEWS,
        include_str!("../assets/schema/mysql/quokka_views.sql"),
        include_str!("../assets/schema/sqlite/quokka_views.sql"),
    ),
    (
        OFFSETS,
        include_str!("../assets/schema/mysql/quokka_views_offsets.sql"),
        include_str!("../assets/schema/sqlite/quokka_views_offsets.sql"),
    ),
    (
        DEAD_LETTERS,
        include_str!("../assets/schema/mysql/quokka_views_dead_letters.sql"),
        include_str!("../assets/schema/sqlite/quokka_views_dead_letters.sql"),
    ),
];
pub(crate) const OFFSETS: &str = "quokka_views_offsets";
pub(crate) const OFFSET_KEY: [&str; 4] = ["view", "generation", "entity_type", "shard"];
/// Added to the number of a generation in the rows of its checkpoint.
pub(crate) const CHECKPOINT: u32 = 1 << 30;
/// Added to the number of a replaced generation in the row that says since when it is kept.
const KEPT: u32 = 1 << 29;
const VIEWS: &str = "quokka_views";
const DEAD_LETTERS: &str = "quokka_views_dead_letters";
/// The most bytes that one query reads from these tables.
const BYTES_MAX: usize = 32 << 20;

/// The files of a module, by name.
pub(crate) type Code = BTreeMap<String, String>;

/// An event that a view failed to apply, or that is blocked by an earlier one of its entity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetter {
    /// The entity of the event.
    pub entity: EntityKey,
    /// Its version after the event.
    pub version: Version,
    /// The error message, or `None` if the event is retried as soon as no earlier one blocks it.
    pub reason: Option<String>,
}

/// The reason that marks a permanently skipped event.
const SKIPPED: &str = "";

/// Reads and writes these tables.
#[derive(Clone)]
pub struct Catalog(Arc<dyn SqlStore>);

fn unreadable() -> StoreError {
    StoreError::Corrupt("the view catalog contains an unreadable row".into())
}

fn encode(generation: &Generation) -> Result<String, StoreError> {
    generation.encode().map_err(|error| StoreError::Corrupt(error.to_string()))
}

fn is_of(view: &EntityType, generation: u32) -> Expr {
    Expr::col("view").eq(view.as_str()).and(Expr::col("generation").eq(generation))
}

/// The dead letters of a generation that were not skipped.
fn is_waiting_in(view: &EntityType, generation: u32) -> Expr {
    is_of(view, generation).and(Expr::col("reason").is_null().or(Expr::col("reason").ne(SKIPPED)))
}

fn is_about(EntityKey { entity_type, entity_id }: &EntityKey) -> Expr {
    let is_of_type = Expr::col("entity_type").eq(entity_type.as_str());
    is_of_type.and(Expr::col("entity_id").eq(entity_id.as_str()))
}

fn read_entity(entity_type: Option<String>, entity_id: Option<String>) -> Option<EntityKey> {
    Some(EntityKey {
        entity_type: EntityType::trusted(&entity_type?),
        entity_id: EntityId::trusted(&entity_id?),
    })
}

fn read_letter([entity_type, id, version, reason]: [Option<String>; 4]) -> Option<DeadLetter> {
    let entity = read_entity(entity_type, id)?;
    Some(DeadLetter { entity, version: version?.parse().ok()?, reason })
}

impl Catalog {
    /// The catalog in this database.
    pub fn new(store: Arc<dyn SqlStore>) -> Catalog {
        Catalog(store)
    }

    /// Creates the tables if they are missing.
    pub async fn prepare(&self) -> Result<(), StoreError> {
        for (table, on_servers, on_sqlite) in TABLES {
            create(&*self.0, table, on_servers, &[on_sqlite]).await?;
        }
        fence::create(&*self.0).await
    }

    /// Whether the tables exist. They do not in a database that has never had a view.
    pub async fn exists(&self) -> Result<bool, StoreError> {
        exists(&*self.0, VIEWS).await
    }

    /// Runs a query of `N` columns. Fails if `read` returns `None` for a row.
    async fn select<T, const N: usize>(
        &self,
        select: &SelectStatement,
        read: impl Fn([Option<String>; N]) -> Option<T>,
    ) -> Result<Vec<T>, StoreError> {
        let rows = self.0.select(self.0.dialect().query(select), BYTES_MAX).await?;
        let rows = rows.into_iter().map(|cells| read(cells.try_into().ok()?));
        rows.collect::<Option<_>>().ok_or_else(unreadable)
    }

    /// The generations of all views that were not deleted, the newest first.
    pub fn generations(
        &self,
    ) -> BoxFuture<'_, Result<BTreeMap<EntityType, Vec<Generation>>, StoreError>> {
        Box::pin(async move {
            let mut select = Query::select();
            let columns = ["view", "generation", "version", "status", "definition", "reason"];
            select.from(VIEWS).columns(columns);
            select.order_by("view", Order::Asc).order_by("generation", Order::Desc);

            let mut found: BTreeMap<EntityType, Vec<Generation>> = BTreeMap::new();
            for (view, generation) in self.select(&select, generation::read).await? {
                found.entry(view).or_default().push(generation);
            }
            Ok(found)
        })
    }

    /// Inserts a generation, unless another node has already done so.
    pub async fn insert_generation(
        &self,
        view: &EntityType,
        generation: &Generation,
        code: Option<&Code>,
    ) -> Result<(), StoreError> {
        let definition = encode(generation)?;
        let code = code.map(serde_json::to_string).transpose();
        let code = code.map_err(|error| StoreError::Corrupt(error.to_string()))?;
        let row = vec![
            text(view.as_str()),
            number(generation.number.into()),
            text(&generation.version),
            text(generation.status.as_str()),
            text(&definition),
            Value::String(code),
        ];
        let columns = ["version", "status", "definition", "code"];
        insert(&*self.0, VIEWS, &["view", "generation"], &columns, vec![row], IfExists::Keep).await
    }

    /// The code of a generation, or `None` for a view written in Rust.
    pub async fn code(
        &self,
        view: &EntityType,
        generation: u32,
    ) -> Result<Option<Code>, StoreError> {
        let mut select = Query::select();
        select.from(VIEWS).column("code").and_where(is_of(view, generation));
        let code = self.select(&select, |[code]| Some(code)).await?.pop().flatten();
        code.map(|code| serde_json::from_str(&code).map_err(|_| unreadable())).transpose()
    }

    async fn update(
        &self,
        table: &str,
        values: impl IntoIterator<Item = (&str, Expr)>,
        condition: Expr,
    ) -> Result<(), StoreError> {
        let mut update = Query::update();
        update.table(name(table)).and_where(condition);
        for (column, value) in values {
            update.value(name(column), value);
        }
        self.0.execute(vec![self.0.dialect().query(&update)]).await?;
        Ok(())
    }

    /// The status of a generation, or `None` if it was deleted.
    pub async fn status(
        &self,
        view: &EntityType,
        generation: u32,
    ) -> Result<Option<GenerationStatus>, StoreError> {
        let generations = self.generations().await?.remove(view).unwrap_or_default();
        Ok(generations
            .into_iter()
            .find(|known| known.number == generation)
            .map(|known| known.status))
    }

    /// Stores why the updates of a generation have stopped, or `None` if they are running.
    pub(crate) async fn set_reason(
        &self,
        view: &EntityType,
        generation: u32,
        reason: Option<&str>,
    ) -> Result<(), StoreError> {
        self.update(
            VIEWS,
            [("reason", Expr::val(reason.map(str::to_owned)))],
            is_of(view, generation),
        )
        .await
    }

    /// Lets a generation continue in other schema versions.
    pub(crate) async fn set_shapes(
        &self,
        view: &EntityType,
        generation: &Generation,
        shapes: Shapes,
    ) -> Result<(), StoreError> {
        let definition = encode(&Generation { shapes: Some(shapes), ..generation.clone() })?;
        let values = [("definition", Expr::val(definition))];
        self.update(VIEWS, values, is_of(view, generation.number)).await
    }

    /// Gives the current generation other code, unless it has changed since it was read.
    pub(crate) async fn set_code(
        &self,
        view: &EntityType,
        current: &Generation,
        version: &str,
        definition: Arc<Definition>,
    ) -> Result<(), StoreError> {
        let definition = encode(&Generation { definition, ..current.clone() })?;
        let values = [("version", Expr::val(version)), ("definition", Expr::val(definition))];
        let is_current = Expr::col("status").eq(GenerationStatus::Current.as_str());
        let is_unchanged = is_current.and(Expr::col("version").eq(current.version.as_str()));
        self.update(VIEWS, values, is_of(view, current.number).and(is_unchanged)).await
    }

    /// Marks those of these generations that are being built as replaced.
    pub(crate) async fn mark_replaced(
        &self,
        view: &EntityType,
        numbers: &[u32],
    ) -> Result<(), StoreError> {
        let is_building = Expr::col("status").eq(GenerationStatus::Building.as_str());
        let is_listed = Expr::col("generation").is_in(numbers.iter().copied());
        let status = [("status", Expr::val(GenerationStatus::Old.as_str()))];
        let is_of_view = Expr::col("view").eq(view.as_str());
        self.update(VIEWS, status, is_of_view.and(is_listed).and(is_building)).await
    }

    /// Switches readers to this generation, and marks all earlier ones as replaced.
    pub(crate) async fn make_current(
        &self,
        view: &EntityType,
        generation: u32,
    ) -> Result<(), StoreError> {
        let status = CaseStatement::new()
            .case(Expr::col("generation").eq(generation), GenerationStatus::Current.as_str())
            .case(Expr::col("generation").lt(generation), GenerationStatus::Old.as_str())
            .finally(Expr::col("status"));
        self.update(VIEWS, [("status", status.into())], Expr::col("view").eq(view.as_str())).await
    }

    /// Switches readers to a complete copy, unless it has been replaced. The next refresh marks the
    /// earlier generations as replaced.
    pub(crate) async fn finish_copy(
        &self,
        view: &EntityType,
        copy: &Generation,
        reason: Option<&str>,
    ) -> Result<(), StoreError> {
        let definition = copy.definition.with_token_format(TokenFormat::Current);
        let definition = encode(&Generation { definition, ..copy.clone() })?;
        let values = [
            ("definition", Expr::val(definition)),
            ("status", Expr::val(GenerationStatus::Current.as_str())),
            ("reason", Expr::val(reason.map(str::to_owned))),
        ];
        let is_building = Expr::col("status").eq(GenerationStatus::Building.as_str());
        self.update(VIEWS, values, is_of(view, copy.number).and(is_building)).await
    }

    /// Marks the generations that are being built as replaced.
    pub(crate) async fn abandon_builds(&self, view: &EntityType) -> Result<(), StoreError> {
        let is_building = Expr::col("status").eq(GenerationStatus::Building.as_str());
        let status = [("status", Expr::val(GenerationStatus::Old.as_str()))];
        self.update(VIEWS, status, Expr::col("view").eq(view.as_str()).and(is_building)).await
    }

    async fn delete(&self, table: &str, condition: Expr) -> Result<(), StoreError> {
        let mut delete = Query::delete();
        delete.from_table(name(table)).and_where(condition);
        self.0.execute(vec![self.0.dialect().query(&delete)]).await?;
        Ok(())
    }

    /// The time that [`Catalog::mark_kept`] has stored, if any.
    pub(crate) async fn kept_since(
        &self,
        view: &EntityType,
        generation: u32,
    ) -> Result<Option<u64>, StoreError> {
        let mut select = Query::select();
        select.from(OFFSETS).column("event_id").and_where(is_of(view, KEPT + generation));
        let stored: Vec<u64> = self.select(&select, |[since]| since?.parse().ok()).await?;
        Ok(stored.first().copied())
    }

    /// Stores since when only backups have needed the tables of a replaced generation, in seconds
    /// since 1970. An earlier time stays.
    pub(crate) async fn mark_kept(
        &self,
        view: &EntityType,
        generation: u32,
        now: u64,
    ) -> Result<(), StoreError> {
        let marked = number((KEPT + generation).into());
        let row = vec![text(view.as_str()), marked, text(""), number(0), number(now), text("")];
        let columns = ["event_id", "mark"];
        insert(&*self.0, OFFSETS, &OFFSET_KEY, &columns, vec![row], IfExists::Keep).await
    }

    /// Deletes the catalog entries of a generation, but not its rows in the sink.
    pub(crate) async fn delete_generation(
        &self,
        view: &EntityType,
        generation: u32,
    ) -> Result<(), StoreError> {
        self.delete(OFFSETS, is_of(view, CHECKPOINT + generation)).await?;
        self.delete(OFFSETS, is_of(view, KEPT + generation)).await?;
        self.delete_leases_before(view, generation).await?;
        for table in [DEAD_LETTERS, OFFSETS, VIEWS] {
            self.delete(table, is_of(view, generation)).await?;
        }
        Ok(())
    }

    /// Deletes the offsets of all generations of a view.
    pub(crate) async fn delete_offsets(&self, view: &EntityType) -> Result<(), StoreError> {
        self.delete(OFFSETS, Expr::col("view").eq(view.as_str())).await
    }

    /// Deletes the offsets of a view that has no generations. An updater may have saved them just
    /// after the view was dropped, and a new generation of the same number must not start there.
    pub(crate) async fn delete_orphaned_offsets(
        &self,
        view: &EntityType,
    ) -> Result<(), StoreError> {
        let is_of_view = || Expr::col("view").eq(view.as_str());
        let generations =
            Query::select().from(VIEWS).expr(Expr::cust("1")).and_where(is_of_view()).take();
        self.delete(OFFSETS, is_of_view().and(Expr::exists(generations).not())).await
    }

    /// Adds dead letters. Existing ones get the new reason.
    pub(crate) async fn put_dead_letters(
        &self,
        view: &EntityType,
        generation: u32,
        letters: &[DeadLetter],
    ) -> Result<(), StoreError> {
        let keys = ["view", "generation", "entity_type", "entity_id", "version"];
        let rows = letters.iter().map(|DeadLetter { entity, version, reason }| {
            let of_view = [text(view.as_str()), number(generation.into())];
            let of_entity = [text(entity.entity_type.as_str()), text(entity.entity_id.as_str())];
            [of_view, of_entity, [number(*version), Value::String(reason.clone())]]
                .into_iter()
                .flatten()
                .collect()
        });
        insert(&*self.0, DEAD_LETTERS, &keys, &["reason"], rows.collect(), IfExists::Update).await
    }

    /// The entities with pending dead letters.
    pub(crate) async fn waiting_entities(
        &self,
        view: &EntityType,
        generation: u32,
    ) -> Result<HashSet<EntityKey>, StoreError> {
        self.entities_where(is_waiting_in(view, generation)).await
    }

    /// The entities with pending dead letters, each with the version of its first.
    pub(crate) async fn first_dead_letters(
        &self,
        view: &EntityType,
        generation: u32,
    ) -> Result<HashMap<EntityKey, Version>, StoreError> {
        let entity = ["entity_type", "entity_id"];
        let mut select = Query::select();
        select.from(DEAD_LETTERS).columns(entity).expr(Func::min(Expr::col("version")));
        select.and_where(is_waiting_in(view, generation)).group_by_columns(entity);
        let read = |[entity_type, entity_id, version]: [Option<String>; 3]| {
            Some((read_entity(entity_type, entity_id)?, version?.parse::<Version>().ok()?))
        };
        Ok(self.select(&select, read).await?.into_iter().collect())
    }

    /// Deletes the pending dead letters of an entity that precede a version.
    pub(crate) async fn delete_dead_letters_before(
        &self,
        view: &EntityType,
        generation: u32,
        entity: &EntityKey,
        version: Version,
    ) -> Result<(), StoreError> {
        let is_earlier = is_about(entity).and(Expr::col("version").lt(version));
        self.delete(DEAD_LETTERS, is_waiting_in(view, generation).and(is_earlier)).await
    }

    /// The first ids in a range that have a dead letter or a skipped event, for a view of one type.
    pub(crate) async fn unapplied_ids(
        &self,
        view: &EntityType,
        generation: u32,
        range: &CandidateRange<'_>,
    ) -> Result<Vec<EntityId>, StoreError> {
        let (mut select, id) = (Query::select(), || Expr::col("entity_id"));
        select.distinct().from(DEAD_LETTERS).expr(id()).and_where(is_of(view, generation));
        select.and_where(id().gt(range.after)).and_where(id().lte(range.last));
        select.order_by_expr(id(), Order::Asc).limit(range.limit as u64);
        self.select(&select, |[id]| Some(EntityId::trusted(&id?))).await
    }

    async fn entities_where(&self, condition: Expr) -> Result<HashSet<EntityKey>, StoreError> {
        let mut select = Query::select();
        select.distinct().from(DEAD_LETTERS).columns(["entity_type", "entity_id"]);
        select.and_where(condition);
        let read = |[entity_type, entity_id]: [_; 2]| read_entity(entity_type, entity_id);
        Ok(self.select(&select, read).await?.into_iter().collect())
    }

    /// Counts the pending dead letters.
    pub(crate) async fn count_dead_letters(
        &self,
        view: &EntityType,
        generation: u32,
    ) -> Result<u64, StoreError> {
        self.count_where(is_waiting_in(view, generation)).await
    }

    /// Counts the dead letters whose row has too many source entities.
    pub(crate) async fn count_crowded(
        &self,
        view: &EntityType,
        generation: u32,
    ) -> Result<usize, StoreError> {
        let is_crowded = Expr::col("reason").eq(CROWDED);
        let count = self.count_where(is_waiting_in(view, generation).and(is_crowded)).await?;
        Ok(usize::try_from(count).unwrap_or(usize::MAX))
    }

    async fn count_where(&self, condition: Expr) -> Result<u64, StoreError> {
        let mut select = Query::select();
        select.from(DEAD_LETTERS).expr(Func::count(Expr::cust("*"))).and_where(condition);
        self.select(&select, |[count]| count?.parse().ok()).await?.pop().ok_or_else(unreadable)
    }

    /// Lists the pending dead letters that follow `after`, ordered by entity and version.
    pub(crate) async fn dead_letters(
        &self,
        view: &EntityType,
        generation: u32,
        after: Option<&DeadLetter>,
        limit: usize,
    ) -> Result<Vec<DeadLetter>, StoreError> {
        let key_columns = ["entity_type", "entity_id", "version"];
        let mut select = Query::select();
        select
            .from(DEAD_LETTERS)
            .columns(key_columns)
            .column("reason")
            .and_where(is_waiting_in(view, generation))
            .limit(limit as u64);
        for column in key_columns {
            select.order_by(column, Order::Asc);
        }
        if let Some(DeadLetter { entity, version, .. }) = after {
            let columns = Expr::tuple(key_columns.map(Expr::col));
            select.and_where(columns.gt(Expr::tuple([
                Expr::val(entity.entity_type.as_str()),
                Expr::val(entity.entity_id.as_str()),
                Expr::val(*version),
            ])));
        }
        self.select(&select, read_letter).await
    }

    /// The first pending dead letter that meets a condition.
    pub(crate) async fn first_dead_letter(
        &self,
        view: &EntityType,
        generation: u32,
        condition: sea_query::Condition,
    ) -> Result<Option<DeadLetter>, StoreError> {
        let key_columns = ["entity_type", "entity_id", "version"];
        let mut select = Query::select();
        select.from(DEAD_LETTERS).columns(key_columns).column("reason").limit(1);
        select.cond_where(condition.add(is_waiting_in(view, generation)));
        for column in key_columns {
            select.order_by(column, Order::Asc);
        }
        Ok(self.select(&select, read_letter).await?.pop())
    }

    /// Marks the failed events of one entity, or of all, for retry. Or skips them, which unblocks
    /// the later events of their entities.
    pub(crate) async fn retry_or_skip(
        &self,
        view: &EntityType,
        generation: u32,
        entity: Option<&EntityKey>,
        how: Settle,
    ) -> Result<(), StoreError> {
        let mut condition = is_waiting_in(view, generation).and(Expr::col("reason").is_not_null());
        if let Some(entity) = entity {
            condition = condition.and(is_about(entity));
        }
        let reason = match how {
            Settle::Retry => None,
            Settle::Skip => Some(SKIPPED.to_owned()),
        };
        self.update(DEAD_LETTERS, [("reason", Expr::val(reason))], condition).await
    }

    /// Returns the events that were permanently skipped in any generation of the view, and marks
    /// them as skipped in this one.
    pub(crate) async fn inherit_skipped(
        &self,
        view: &EntityType,
        generation: u32,
    ) -> Result<HashSet<(EntityKey, Version)>, StoreError> {
        let skipped = self.skipped(view).await?;
        self.put_skipped(view, generation, &skipped).await?;
        Ok(skipped.into_iter().collect())
    }

    /// The events that were permanently skipped in any generation of a view.
    pub async fn skipped(
        &self,
        view: &EntityType,
    ) -> Result<Vec<(EntityKey, Version)>, StoreError> {
        let mut select = Query::select();
        select.distinct().from(DEAD_LETTERS).columns(["entity_type", "entity_id", "version"]);
        select
            .and_where(Expr::col("view").eq(view.as_str()))
            .and_where(Expr::col("reason").eq(SKIPPED));
        let read = |[entity_type, entity_id, version]: [Option<String>; 3]| {
            Some((read_entity(entity_type, entity_id)?, version?.parse::<Version>().ok()?))
        };
        self.select(&select, read).await
    }

    /// Marks events as skipped in a generation, which need not exist yet.
    pub async fn put_skipped(
        &self,
        view: &EntityType,
        generation: u32,
        events: &[(EntityKey, Version)],
    ) -> Result<(), StoreError> {
        let letters = Vec::from_iter(events.iter().map(|(entity, version)| DeadLetter {
            entity: entity.clone(),
            version: *version,
            reason: Some(SKIPPED.into()),
        }));
        self.put_dead_letters(view, generation, &letters).await
    }

    /// Forgets the skipped events of these entities up to their versions, in all views. Returns
    /// whether there were any.
    pub(crate) async fn delete_skipped(
        &self,
        entities: &[(EntityKey, Version)],
    ) -> Result<bool, StoreError> {
        let is_skipped = Expr::col("reason").eq(SKIPPED);
        let skipped = self.entities_where(is_skipped.clone()).await?;
        let found = Vec::from_iter(entities.iter().filter(|(entity, _)| skipped.contains(entity)));
        for (entity, version) in &found {
            let is_earlier = is_skipped.clone().and(Expr::col("version").lte(*version));
            self.delete(DEAD_LETTERS, is_about(entity).and(is_earlier)).await?;
        }
        Ok(!found.is_empty())
    }

    /// Deletes all dead letters of an entity, in all views: their reasons may quote it.
    pub(crate) async fn delete_entity(&self, entity: &EntityKey) -> Result<(), StoreError> {
        self.delete(DEAD_LETTERS, is_about(entity)).await
    }

    /// Deletes a dead letter whose event has been applied.
    pub(crate) async fn delete_dead_letter(
        &self,
        view: &EntityType,
        generation: u32,
        letter: &DeadLetter,
    ) -> Result<(), StoreError> {
        let is_at = is_about(&letter.entity).and(Expr::col("version").eq(letter.version));
        self.delete(DEAD_LETTERS, is_of(view, generation).and(is_at)).await
    }
}

/// What to do with dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settle {
    /// Retry them.
    Retry,
    /// Skip them permanently.
    Skip,
}
