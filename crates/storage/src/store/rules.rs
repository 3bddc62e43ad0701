//! The table `quokka_rules`: the rules of each entity type, which all its writers must follow.
//!
//! Rules change in one transaction with the fence that every INSERT of events already checks. A
//! writer with outdated rules therefore cannot append, at no extra cost per INSERT.

use super::scan::Reader;
use super::table::{self, IfExists, number, text};
use super::{Dialect, Sql, SqlStore, StoreError};
use quokka_core::unique::UniqueIndex;
use quokka_core::{EntityType, HandlerVersion};
use sea_query::Value;
use std::collections::BTreeMap;

const TABLE: &str = "quokka_rules";
const ON_SERVERS: &str = include_str!("../../assets/schema/mysql/quokka_rules.sql");
const ON_SQLITE: &str = include_str!("../../assets/schema/sqlite/quokka_rules.sql");

/// The schema version and unique constraints of a type. A type without a row has the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    /// The number of times the rules have changed.
    pub revision: u64,
    /// A handler version that implements these rules.
    pub handler_version: HandlerVersion,
    /// The schema version: the length of the `reshape` list.
    pub shape: u32,
    /// Identifies the functions of `unique`.
    pub unique: Option<String>,
    /// The index of the unique values.
    pub index: Option<UniqueIndex>,
    /// Nonzero while writes are blocked because new rules are about to be activated.
    pub held_by: u64,
    /// The progress of the migration. It advances without changing the fence.
    pub progress: Progress,
}

/// The progress of a migration through the documents of a type, in id order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last id processed, or `None` once the migration is complete.
    pub reshaped_to: Option<String>,
    /// The number of documents processed.
    pub looked_at: u64,
    /// The number of documents that could not be migrated.
    pub misfits: u64,
}

impl Progress {
    /// Before the first document.
    pub fn beginning() -> Progress {
        Progress { reshaped_to: Some(String::new()), looked_at: 0, misfits: 0 }
    }

    fn values(&self) -> [Value; 3] {
        [Value::String(self.reshaped_to.clone()), number(self.looked_at), number(self.misfits)]
    }
}

/// The rules of all types that ever had any.
pub async fn read(store: &dyn SqlStore) -> Result<BTreeMap<EntityType, Rules>, StoreError> {
    let mut all = BTreeMap::new();
    if !table::exists(store, TABLE).await? {
        return Ok(all);
    }
    let select = "SELECT entity_type, revision, handler_version, shape, unique_by, \
        NULLIF(generation, 0), held_by, reshaped_to, looked_at, misfits FROM quokka_rules";
    for cells in store.select(Sql::plain(select), usize::MAX).await? {
        let mut cells = Reader(cells.into_iter());
        let entity_type = EntityType::trusted(&cells.text("entity_type")?);
        let index = |generation| UniqueIndex { entity_type: entity_type.clone(), generation };
        let rules = Rules {
            revision: cells.number("revision")?,
            handler_version: HandlerVersion(cells.text("handler_version")?.into()),
            shape: cells.number("shape")?,
            unique: cells.optional("unique_by")?,
            index: cells.optional("generation")?.map(index),
            held_by: cells.number("held_by")?,
            progress: Progress {
                reshaped_to: cells.optional("reshaped_to")?,
                looked_at: cells.number("looked_at")?,
                misfits: cells.number("misfits")?,
            },
        };
        all.insert(entity_type, rules);
    }
    // The node that activated them may have crashed before the fence reached all servers.
    store.spread_edition().await?;
    Ok(all)
}

/// Inserts the row of a type, unless it exists.
pub async fn prepare(store: &dyn SqlStore, entity_type: &EntityType) -> Result<(), StoreError> {
    table::create(store, TABLE, ON_SERVERS, &[ON_SQLITE]).await?;
    let row = vec![text(entity_type.as_str())];
    table::insert(store, TABLE, &["entity_type"], &[], vec![row], IfExists::Keep).await
}

/// Replaces the rules with `next` if they still equal `seen`, and returns whether it did. Waits
/// until all appends under the old rules have finished.
pub async fn swap(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    seen: &Rules,
    next: &Rules,
) -> Result<bool, StoreError> {
    let mut set =
        "revision = ?, handler_version = ?, shape = ?, unique_by = ?, generation = ?, held_by = ?"
            .to_owned();
    let mut values = vec![
        number(next.revision),
        text(&next.handler_version.0),
        number(next.shape.into()),
        Value::String(next.unique.clone()),
        number(next.index.as_ref().map_or(0, |index| index.generation)),
        number(next.held_by),
    ];
    if next.shape != seen.shape {
        set.push_str(", reshaped_to = ?, looked_at = ?, misfits = ?");
        values.extend(Progress::beginning().values());
    }
    let Rules { revision, held_by, .. } = seen;
    let is_still =
        format!("entity_type = '{entity_type}' AND revision = {revision} AND held_by = {held_by}");
    let edition = format!("edition = {}", rand::random_range(1..=i64::MAX));
    let statements = match store.dialect() {
        Dialect::Sqlite => vec![
            Sql { text: format!("UPDATE {TABLE} SET {set} WHERE {is_still}"), values },
            Sql::plain(format!("UPDATE quokka_log SET {edition} WHERE changes() > 0")),
        ],
        Dialect::MySql | Dialect::MariaDb => {
            let text = format!(
                "UPDATE quokka_log, {TABLE} SET {edition}, {set} WHERE id = 1 AND {is_still}"
            );
            vec![Sql { text, values }]
        }
    };
    Ok(store.change_edition(statements).await? > 0)
}

/// Stores the progress of a migration, unless another node has updated it since `seen`.
pub async fn note(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    seen: &Rules,
    progress: &Progress,
) -> Result<(), StoreError> {
    let (shape, looked_at) = (seen.shape, seen.progress.looked_at);
    let text = format!(
        "UPDATE {TABLE} SET reshaped_to = ?, looked_at = ?, misfits = ? \
         WHERE entity_type = '{entity_type}' AND shape = {shape} AND looked_at = {looked_at}"
    );
    store.execute(vec![Sql { text, values: progress.values().into() }]).await.map(drop)
}
