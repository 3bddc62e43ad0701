//! Reads the rows of many entities, and in particular the newest event of each.
//!
//! Finding the newest version of an entity takes a subquery, which costs more than a few rows. So
//! while the histories of a table are short, all their rows are read instead.

use super::averages::Averages;
use super::failures::read_error;
use super::pool::Pool;
use super::rows::Cells;
use super::statement::{self, Statement};
use crate::store::error::StoreError;
use crate::store::shared_reads::{ByEntity, ReadRows};
use crate::store::{KeptState, WithChain};
use mysql_async::Row;
use quokka_core::{EntityId, EntityType, Event, Head, Json, StoredEvent, Version};
use std::collections::HashMap;
use std::mem::replace;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Semaphore;

/// The maximum number of entities or commands in one statement.
pub(super) const CHUNK: usize = 500;
/// The average number of older rows per entity up to which whole histories are read.
const OLDER_MAX: usize = 3;
/// An older row counts once more for each multiple of this size.
const ROW_BYTES: usize = 4096;
/// The largest request, response or state that is read as part of a whole history.
const DOCUMENT_BYTES_MAX: usize = 32 << 10;
/// The rows that a statement may read in addition to those that it expects.
const SPARE_ROWS: usize = 16;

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
pub(super) struct Newest {
    pool: Pool,
    older_rows: Arc<Averages>,
}

impl ReadRows for Newest {
    type Wanted = EntityId;
    type Row = WithChain;

    fn sole_turn(&self, entity_type: &EntityType) -> Option<Arc<Semaphore>> {
        self.pool.sole_read_turn(entity_type)
    }

    async fn read(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        bytes_max: usize,
    ) -> Result<ByEntity<WithChain>, StoreError> {
        let _share = self.pool.share_of(entity_type).await.map_err(read_error)?;
        let (mut found, mut rest) = (HashMap::new(), sorted_unique(ids));
        if self.older_rows.of(entity_type).is_some_and(|rows| rows <= OLDER_MAX as f64) {
            match self.short_histories(entity_type, &rest, bytes_max).await {
                Err(StoreError::TooLarge) => {}
                short => (found, rest) = short?,
            }
        }
        let bytes = found.values().map(|(stored, _): &WithChain| stored.event.weight()).sum();
        let read =
            |select| read(&self.pool, select, entity_type, &rest, bytes_max.saturating_sub(bytes));
        found.extend(match read(statement::newest_with_chains).await {
            // The limit is for the events. Their chains may be larger, and can be read in parts.
            Err(StoreError::TooLarge) => read(statement::newest).await?,
            others => others?,
        });
        self.older_rows.add(entity_type, found.values().map(older_rows));
        Ok(found)
    }
}

impl Newest {
    pub(super) fn new(pool: Pool) -> Newest {
        Newest { pool, older_rows: Arc::default() }
    }

    /// Reads whole histories. Also returns the ids that it has left undecided, because a history
    /// was too long or too large. `ids` must be sorted.
    async fn short_histories(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        mut bytes_left: usize,
    ) -> Result<(ByEntity<WithChain>, Vec<EntityId>), StoreError> {
        let (mut events, mut undecided) = (Vec::new(), Vec::new());
        for chunk in ids.chunks(CHUNK) {
            let limit = chunk.len() * (1 + OLDER_MAX) + SPARE_ROWS;
            let select = statement::histories(entity_type, chunk, limit, DOCUMENT_BYTES_MAX);
            let rows = rows_within(&self.pool, select, ids.len(), bytes_left).await?;
            let is_cut = rows.len() == limit;
            for row in rows {
                let stored = Cells::new(row).event()?;
                bytes_left = bytes_left.saturating_sub(stored.event.weight());
                undecided.extend(is_omitted(&stored.event).then(|| stored.event.entity_id.clone()));
                events.push(stored);
            }
            if let Some(last) = events.last().filter(|_| is_cut) {
                undecided.extend(chunk.iter().filter(|id| **id >= last.event.entity_id).cloned());
            }
        }
        let (mut found, undecided) = (by_entity(events), sorted_unique(&undecided));
        found.retain(|id, _| undecided.binary_search(id).is_err());
        for (newest, chain) in found.values_mut() {
            let base = newest.event.patch.as_ref().map_or(Version::MAX, |patch| patch.base);
            chain.retain(|row| row.version >= base);
        }
        Ok((found, undecided))
    }
}

/// Whether [`statement::histories`] has omitted a part of the event.
fn is_omitted(event: &Event) -> bool {
    let documents = [Some(&event.request), Some(&event.response), event.state_column()];
    documents.into_iter().flatten().any(|json| json.as_str().is_empty())
}

/// What the older rows of an entity would add to a read, counted in small rows.
fn older_rows((StoredEvent { event, .. }, chain): &WithChain) -> usize {
    let state = event.state.as_ref().or(chain.first().and_then(|first| first.state.as_ref()));
    let bytes = event.weight().max(state.map_or(0, Json::len));
    let rows = event.version as usize - usize::from(bytes <= DOCUMENT_BYTES_MAX);
    rows.saturating_mul(1 + bytes / ROW_BYTES)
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
    Ok(by_entity(events))
}

/// The events of each entity must be in ascending order.
fn by_entity(events: Vec<StoredEvent>) -> ByEntity<WithChain> {
    let mut found: ByEntity<WithChain> = HashMap::with_capacity(events.len());
    for stored in events {
        match found.get_mut(&stored.event.entity_id) {
            None => _ = found.insert(stored.event.entity_id.clone(), (stored, Vec::new())),
            Some((newest, chain)) => {
                let Event { version, state, patch, .. } = replace(newest, stored).event;
                chain.push(KeptState { version, state, patch });
            }
        }
    }
    found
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
) -> Result<Vec<Option<(Head, i64)>>, StoreError> {
    let mut found: HashMap<EntityId, (Head, i64)> = HashMap::with_capacity(versions.len());
    for chunk in versions.chunks(CHUNK) {
        let limit = 2 * (chunk.len() + SPARE_ROWS);
        let (select, sent) = (statement::since(entity_type, chunk, limit), Instant::now());
        let mut rows = pool.query(select.as_bytes()).await.map_err(read_error)?;
        pool.note_validation(sent.elapsed(), chunk.len());
        if rows.len() == limit {
            let ids = Vec::from_iter(chunk.iter().map(|(id, _)| id.clone()));
            let select = statement::newest_heads(entity_type, &ids);
            rows = pool.query(select.as_bytes()).await.map_err(read_error)?;
        }
        for mut cells in rows.into_iter().map(Cells::new) {
            let (head, committed_at) = (cells.head()?, cells.number("committed_at")?);
            if found.get(&head.entity_id).is_none_or(|(other, _)| other.version < head.version) {
                found.insert(head.entity_id.clone(), (head, committed_at));
            }
        }
    }
    let newest = |(id, version): &(EntityId, Version)| {
        found.get(id).filter(|(head, _)| head.version >= *version).cloned()
    };
    Ok(versions.iter().map(newest).collect())
}
