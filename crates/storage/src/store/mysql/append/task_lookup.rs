//! Keeps the deletion of an entity without tasks a plain `INSERT`, which needs neither the task
//! table nor the privileges for a stored procedure.
//!
//! No task can appear between the read and the append: only an event of the entity sets one, and
//! the append would then conflict with that event.

use crate::store::error::{AppendError, StoreError};
use crate::store::mysql::failures::read_error;
use crate::store::mysql::newest::CHUNK;
use crate::store::mysql::pool::Pool;
use crate::store::mysql::rows::Cells;
use crate::store::mysql::statement::Statement;
use crate::store::shared_reads::{ByEntity, ReadRows, SharedReads};
use quokka_core::tasks::Effects;
use quokka_core::{EntityId, EntityKey, EntityType};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Semaphore;

const FIND_TABLE: &[u8] = b"SELECT 1 FROM information_schema.TABLES \
    WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = 'quokka_tasks'";
const SELECT_OWNERS: &str =
    "SELECT DISTINCT entity_id FROM quokka_tasks FORCE INDEX (PRIMARY) WHERE entity_type = ";

/// Finds the entities that have tasks on one server. Concurrent lookups share a statement.
pub(in crate::store::mysql) struct TaskLookup(SharedReads<TaskOwners>);

/// Returns no effects if all that these would do is to change tasks that do not exist. `lookups`
/// must cover the servers of all deleted entities.
pub(in crate::store::mysql) async fn needed_effects(
    effects: Effects,
    lookups: &[&TaskLookup],
) -> Result<Effects, AppendError> {
    if effects.deleted.is_empty() || !effects.fired.is_empty() || !effects.changes.is_empty() {
        return Ok(effects);
    }
    let deleted = Vec::from_iter(effects.deleted.keys());
    for lookup in lookups {
        let found = Box::pin(lookup.has_tasks(&deleted)).await;
        if found.map_err(|error| AppendError::Unavailable(error.to_string()))? {
            return Ok(effects);
        }
    }
    Ok(Effects::default())
}

impl TaskLookup {
    pub(super) fn new(pool: Pool) -> TaskLookup {
        TaskLookup(SharedReads::new(TaskOwners { pool, has_table: Arc::default() }))
    }

    /// The entities are sorted.
    async fn has_tasks(&self, entities: &[&EntityKey]) -> Result<bool, StoreError> {
        for of_type in entities.chunk_by(|one, next| one.entity_type == next.entity_type) {
            let ids = Vec::from_iter(of_type.iter().map(|entity| entity.entity_id.clone()));
            let found = self.0.read(&of_type[0].entity_type, &ids, usize::MAX).await?;
            if found.iter().any(Option::is_some) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[derive(Clone)]
struct TaskOwners {
    pool: Pool,
    has_table: Arc<AtomicBool>,
}

impl TaskOwners {
    async fn has_table(&self) -> Result<bool, StoreError> {
        if !self.has_table.load(Ordering::Relaxed) {
            let rows = self.pool.query(FIND_TABLE).await.map_err(read_error)?;
            self.has_table.fetch_or(!rows.is_empty(), Ordering::Relaxed);
        }
        Ok(self.has_table.load(Ordering::Relaxed))
    }
}

impl ReadRows for TaskOwners {
    type Wanted = EntityId;
    type Row = ();
    const TURNS: usize = 1;

    fn sole_turn(&self, _: &EntityType) -> Option<Arc<Semaphore>> {
        None
    }

    async fn read(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        _: usize,
    ) -> Result<ByEntity<()>, StoreError> {
        let mut found = ByEntity::default();
        if !self.has_table().await? {
            return Ok(found);
        }
        for ids in ids.chunks(CHUNK) {
            let mut select = Statement::new(SELECT_OWNERS);
            select.text(entity_type.as_str()).sql(" AND entity_id IN (");
            select.list(ids, |select, id| _ = select.text(id.as_str())).sql(")");
            for row in self.pool.query(select.as_bytes()).await.map_err(read_error)? {
                found.insert(Cells::new(row).entity_id()?, ());
            }
        }
        Ok(found)
    }
}
