//! Serves reads of current documents from the cache, after the database has confirmed them. That
//! costs much less than reading a state and its patches.

use super::cache::CachedState;
use super::shared::Shared;
use quokka_core::{EntityId, EntityType, Head, Json, Partition, Version};
use quokka_storage::store::StoreError;

/// A document as it was at some moment during the read. It is durable.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct CachedDocument {
    /// The id of its entity.
    pub entity_id: EntityId,
    /// Its version.
    pub version: Version,
    /// Its state.
    pub state: Json,
    /// The schema version of the state.
    pub shape: u32,
    /// When that version was committed.
    pub committed_at: i64,
}

impl Shared {
    /// See [`super::Partitions::cached_state`].
    pub(super) fn cached_state(
        &self,
        entity_type: &EntityType,
        event: &Head,
        committed_at: i64,
    ) -> Option<Json> {
        let cached = self.caches.peek_state(entity_type, &event.entity_id)?;
        cached.is_after(event, committed_at).then_some(cached.state)?
    }

    /// See [`super::Partitions::read_cached`].
    pub(super) async fn read_cached(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        shape: u32,
        mut bytes_left: usize,
    ) -> Result<Vec<CachedDocument>, StoreError> {
        let (read_start, mut cached) = (self.log.read_start(), Vec::new());
        for id in ids {
            let shard = self.log.shards().shard_of(id);
            let partition = Partition { entity_type: entity_type.clone(), shard };
            let Some(found) = self.caches.state(&partition, id) else { continue };
            if let (Some(state), true) = (&found.state, found.shape >= shape) {
                let Some(left) = bytes_left.checked_sub(state.len()) else { break };
                bytes_left = left;
                cached.push((partition, id, found));
            }
        }
        let versions = Vec::from_iter(cached.iter().map(|(_, id, it)| ((*id).clone(), it.version)));
        if versions.is_empty() {
            return Ok(Vec::new());
        }
        let newest = self.log.newest_since(entity_type, &versions).await?.unwrap_or_default();
        let (mut documents, mut are_durable) = (Vec::new(), true);
        for ((partition, id, cached), newest) in cached.into_iter().zip(newest) {
            let newest = newest.filter(|(event, time)| cached.is_after(event, *time));
            let (
                Some((event, committed_at)),
                CachedState { version, state: Some(state), shape, .. },
            ) = (newest, cached)
            else {
                self.caches.evict_state(&partition, id);
                continue;
            };
            are_durable &= self.log.published().is_durable(&partition, event.event_id);
            documents.push(CachedDocument {
                entity_id: event.entity_id,
                version,
                state,
                shape,
                committed_at,
            });
        }
        let are_durable = are_durable || self.log.is_durable_since(read_start).await?;
        Ok(if are_durable { documents } else { Vec::new() })
    }
}
