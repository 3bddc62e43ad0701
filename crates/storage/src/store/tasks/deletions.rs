//! Reads that relate the deletions of entities to their tasks.

use super::row::{NAMED_MAX, exists, select_all};
use super::shared_lookup::{Keys, SharedLookup};
use crate::store::table::{of_events, text};
use crate::store::{AppendError, Dialect, Reader, Sql, SqlStore, StoreError, Whereabouts};
use quokka_core::tasks::Effects;
use quokka_core::{EntityKey, Version};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether one of these versions has deleted an entity, by its event table alone. `None` if the
/// table shows no such version but lacks the first, which may be archived.
pub async fn has_deletion(
    store: &dyn SqlStore,
    entity: &EntityKey,
    versions: Range<Version>,
) -> Result<Option<bool>, StoreError> {
    const IS_DELETION: &str = "state IS NULL AND outcome = 'accepted'";
    let table = of_events(store.dialect(), &entity.entity_type);
    let hint = if store.dialect() == Dialect::Sqlite { "" } else { "FORCE INDEX (unique_version)" };
    let Range { start, end } = versions;
    let select = Sql {
        text: format!(
            "SELECT CASE WHEN {IS_DELETION} THEN 1 ELSE 0 END FROM `{table}` {hint} \
             WHERE entity_id = ? AND version >= {start} AND version < {end} \
             AND (version = {start} OR ({IS_DELETION})) ORDER BY version LIMIT 2"
        ),
        values: vec![text(entity.entity_id.as_str())],
    };
    let at = Whereabouts::Entity(&entity.entity_id);
    let Some(last) = store.select_at(at, select, usize::MAX).await?.pop() else { return Ok(None) };
    Ok(Some(Reader(last.into_iter()).number::<u8>("is_deletion")? == 1))
}

/// On a database server, keeps the deletion of an entity without tasks a plain `INSERT`, which
/// needs neither the task table nor the privileges for a stored procedure.
///
/// No task can appear between the read and the append: only an event of the entity sets one, and
/// the append would then conflict with that event.
#[derive(Default)]
pub(in crate::store) struct TimerLookup {
    has_table: AtomicBool,
    shared: SharedLookup,
}

impl TimerLookup {
    /// Returns no effects if all that these would do is to change tasks that do not exist.
    /// Every call must pass the same store, because concurrent ones share a read.
    pub(in crate::store) async fn needed(
        &self,
        store: &dyn SqlStore,
        effects: Effects,
    ) -> Result<Effects, AppendError> {
        if effects.deleted.is_empty() || !effects.fired.is_empty() || !effects.changes.is_empty() {
            return Ok(effects);
        }
        let deleted = Keys::from_iter(effects.deleted.keys().cloned());
        let read = |entities| self.with_tasks(store, entities);
        let found = Box::pin(self.shared.has_any(&deleted, read)).await;
        match found {
            Ok(true) => Ok(effects),
            Ok(false) => Ok(Effects::default()),
            Err(error) => Err(AppendError::Unavailable(error.to_string())),
        }
    }

    /// Those of the entities that have tasks.
    async fn with_tasks(&self, store: &dyn SqlStore, entities: Keys) -> Result<Keys, StoreError> {
        let mut found = Keys::new();
        if !self.has_table.load(Ordering::Relaxed) && !exists(store).await? {
            return Ok(found);
        }
        self.has_table.store(true, Ordering::Relaxed);
        let entities = Vec::from_iter(entities);
        let by_type = entities.chunk_by(|one, next| one.entity_type == next.entity_type);
        let parts = Vec::from_iter(by_type.flat_map(|of_type| of_type.chunks(NAMED_MAX)));
        for part in parts {
            let entity_type = &part[0].entity_type;
            let select = format!(
                "SELECT DISTINCT entity_id FROM quokka_tasks FORCE INDEX (PRIMARY) \
                 WHERE entity_type = ? AND entity_id IN ({})",
                vec!["?"; part.len()].join(",")
            );
            let mut values = vec![text(entity_type.as_str())];
            values.extend(part.iter().map(|entity| text(entity.entity_id.as_str())));
            for row in select_all(store, select, values).await? {
                let entity_id = Reader(row.into_iter()).entity_id()?;
                found.insert(EntityKey { entity_type: entity_type.clone(), entity_id });
            }
        }
        Ok(found)
    }
}
