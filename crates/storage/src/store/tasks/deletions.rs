//! Finds out whether the entity of a task was deleted.

use crate::store::table::{of_events, text};
use crate::store::{Dialect, Reader, Sql, SqlStore, StoreError, Whereabouts};
use quokka_core::{EntityKey, Version};
use std::ops::Range;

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
