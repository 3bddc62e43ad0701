//! Reads the rows of many entities, and in particular the newest event of each.

use super::failures::read_error;
use super::pool::Pool;
use super::rows::Cells;
use super::shared_reads::{ByEntity, ReadRows};
use super::statement::{self, Statement};
use crate::store::error::StoreError;
use crate::store::{KeptState, WithChain};
use mysql_async::Row;
use quokka_core::{EntityId, EntityType, Event, Head, Version};
use std::collections::HashMap;
use std::mem::replace;

/// The maximum number of entities or commands in one statement.
pub(super) const CHUNK: usize = 500;
/// How many newer events a validation of cached states reads before it gives up.
const NEWER_MAX: usize = 200;

/// Reads the rows of some entities. Fails if there are several and they exceed `bytes_max`.
pub(super) async fn rows_within(
    pool: &Pool,
    statement: Statement,
    entities: usize,
    bytes_max: usize,
) -> Result<Vec<Row>, StoreError> {
    let bytes_max = if entities == 1 { usize::MAX } else { bytes_max };
    let (rows, is_all) =
        pool.query_up_to(statement.as_bytes(), bytes_max).await.map_err(read_error)?;
    if is_all { Ok(rows) } else { Err(StoreError::TooLarge) }
}

/// Reads the newest event of entities, with its chain of patches.
#[derive(Clone)]
pub(super) struct Newest(pub Pool);

impl ReadRows for Newest {
    type Row = WithChain;

    async fn read(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        bytes_max: usize,
    ) -> Result<ByEntity<WithChain>, StoreError> {
        match read(&self.0, statement::newest_with_chains, entity_type, ids, bytes_max).await {
            // The limit is for the events. Their chains may be larger, and can be read in parts.
            Err(StoreError::TooLarge) => {
                read(&self.0, statement::newest, entity_type, ids, bytes_max).await
            }
            found => found,
        }
    }
}

/// Reads the rows that `select` finds. The last of each entity is its event, the others its chain.
pub(super) async fn read(
    pool: &Pool,
    select: fn(&EntityType, &[EntityId]) -> Statement,
    entity_type: &EntityType,
    ids: &[EntityId],
    bytes_max: usize,
) -> Result<ByEntity<WithChain>, StoreError> {
    let wanted = sorted_unique(ids);
    let (mut events, mut bytes_left) = (Vec::with_capacity(wanted.len()), bytes_max);
    for chunk in wanted.chunks(CHUNK) {
        for row in rows_within(pool, select(entity_type, chunk), wanted.len(), bytes_left).await? {
            let stored = Cells::new(row).event()?;
            bytes_left = bytes_left.saturating_sub(stored.event.weight());
            events.push(stored);
        }
    }
    events.sort_by_key(|stored| stored.event.version);
    let mut found: ByEntity<WithChain> = HashMap::with_capacity(wanted.len());
    for stored in events {
        match found.get_mut(&stored.event.entity_id) {
            None => _ = found.insert(stored.event.entity_id.clone(), (stored, Vec::new())),
            Some((newest, chain)) => {
                let Event { version, state, patch, .. } = replace(newest, stored).event;
                chain.push(KeptState { version, state, patch });
            }
        }
    }
    Ok(found)
}

/// The ids, sorted and deduplicated.
pub(super) fn sorted_unique(ids: &[EntityId]) -> Vec<EntityId> {
    let mut wanted = ids.to_vec();
    wanted.sort();
    wanted.dedup();
    wanted
}

/// See [`crate::store::EventStore::newest_since`].
pub(super) async fn since(
    pool: &Pool,
    entity_type: &EntityType,
    versions: &[(EntityId, Version)],
) -> Result<Option<Vec<Option<(Head, i64)>>>, StoreError> {
    let mut found: HashMap<EntityId, (Head, i64)> = HashMap::with_capacity(versions.len());
    for chunk in versions.chunks(CHUNK) {
        let limit = chunk.len() + NEWER_MAX;
        let rows = pool
            .query(statement::since(entity_type, chunk, limit).as_bytes())
            .await
            .map_err(read_error)?;
        if rows.len() == limit {
            return Ok(None);
        }
        for mut cells in rows.into_iter().map(Cells::new) {
            let (head, committed_at) = (cells.head()?, cells.number("committed_at")?);
            if found.get(&head.entity_id).is_none_or(|(other, _)| other.version < head.version) {
                found.insert(head.entity_id.clone(), (head, committed_at));
            }
        }
    }
    Ok(Some(versions.iter().map(|(id, _)| found.get(id).cloned()).collect()))
}
