//! A node's caches: the newest entity states, and recent responses by command id. Both only save
//! reads: the database's unique keys reject a commit on a stale state (see
//! [`CachedState::archived`]), and a response never changes.
//!
//! Each entry records the log's [`beginning`](quokka_storage::log::Published::beginning) at the
//! time it was cached, so a rollback of the log invalidates it.

use super::snapshot::Snapshot;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use quokka_core::{
    CommandId, CommandResponse, EntityId, EntityType, Event, Head, Json, LoadedEntity, Partition,
    ShardCount, State, StateRows, Version,
};
use quokka_storage::log::Catalog;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// The approximate size of a cache entry without its documents: its slot, its place in the index,
/// its ids and their allocations.
const ENTRY_OVERHEAD: u64 = 280;
/// The responses get this fraction of the memory. Only retries need them, and those are rare.
const RESPONSES_DIVISOR: u64 = 4;
/// The initial capacity of each cache.
const ENTRIES_EXPECTED: usize = 10_000;

type StateKey = (EntityType, EntityId);
type ResponseKey = (EntityType, EntityId, CommandId);

/// An entity's newest state, as this node last saw it.
#[derive(Debug, Clone)]
pub(super) struct CachedState {
    pub version: Version,
    pub state: Option<Json>,
    pub shape: u32,
    /// See [`quokka_core::LoadedEntity::seen`].
    pub seen: Option<i64>,
    /// Identifies the event of a state that this node committed, whose commit time it lacks.
    pub fingerprint: Option<u64>,
    /// How the state is stored: its last whole row and the patches since.
    pub rows: StateRows,
    /// The end of the partition's archive when this state was the newest. If more has been archived
    /// since, the rows of newer versions may be gone, and no key would reject a stale commit.
    pub archived: u64,
    /// The log's `beginning`, which changes after a rollback.
    pub beginning: u64,
}

impl CachedState {
    /// The state of an entity after a run has committed its `last` event.
    pub(super) fn committed<H>(
        partition: &Partition,
        after: &LoadedEntity,
        last: &Event,
        snapshot: &Snapshot<H>,
    ) -> CachedState {
        let fingerprint = Some(fingerprint(last.handled_at, &last.command_id));
        CachedState { seen: None, fingerprint, ..CachedState::read(partition, after, snapshot) }
    }

    /// The state of an entity that a run has read.
    pub(super) fn read<H>(
        partition: &Partition,
        entity: &LoadedEntity,
        snapshot: &Snapshot<H>,
    ) -> CachedState {
        let (archived, beginning) =
            (snapshot.catalog.end(partition), snapshot.read_start.beginning);
        let state = entity.state.as_ref().and_then(State::text).cloned();
        let LoadedEntity { version, shape, seen, rows, .. } = *entity;
        CachedState { version, state, shape, seen, fingerprint: None, rows, archived, beginning }
    }

    /// The approximate size of its entry in bytes.
    pub(super) fn weight(&self) -> u64 {
        ENTRY_OVERHEAD + self.state.as_ref().map_or(0, Json::len) as u64
    }

    /// Whether this is the state after an event that was committed at this time.
    pub(super) fn is_after(&self, event: &Head, committed_at: i64) -> bool {
        self.version == event.version
            && (self.seen == Some(committed_at)
                || self.fingerprint == Some(fingerprint(event.handled_at, &event.command_id)))
    }

    /// The entity, if a run with this snapshot can build on the cached state.
    pub(super) fn loaded<H>(
        self,
        partition: &Partition,
        id: &EntityId,
        Snapshot { read_start, catalog, .. }: &Snapshot<H>,
    ) -> Option<LoadedEntity> {
        if self.archived != catalog.end(partition) || self.beginning != read_start.beginning {
            return None;
        }
        let CachedState { version, state, shape, seen, rows, .. } = self;
        Some(LoadedEntity {
            id: id.clone(),
            version,
            state: state.map(State::Whole),
            shape,
            seen,
            is_erased: false,
            rows,
        })
    }
}

/// Tells an event from one that has taken its version after a failover, as [`Head`] does.
fn fingerprint(handled_at: i64, command_id: &CommandId) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((handled_at, command_id))
}

#[derive(Clone)]
struct Weigh;

impl Weighter<StateKey, CachedState> for Weigh {
    fn weight(&self, _: &StateKey, cached: &CachedState) -> u64 {
        cached.weight()
    }
}

impl Weighter<ResponseKey, (u64, Arc<CommandResponse>)> for Weigh {
    fn weight(&self, _: &ResponseKey, (_, response): &(u64, Arc<CommandResponse>)) -> u64 {
        ENTRY_OVERHEAD + response.weight() as u64
    }
}

/// Both caches, which share one size limit.
pub(super) struct Caches {
    states: Cache<StateKey, CachedState, Weigh>,
    responses: Cache<ResponseKey, (u64, Arc<CommandResponse>), Weigh>,
}

impl Caches {
    pub(super) fn new(bytes_max: u64) -> Caches {
        let for_responses = bytes_max / RESPONSES_DIVISOR;
        Caches {
            states: Cache::with_weighter(ENTRIES_EXPECTED, bytes_max - for_responses, Weigh),
            responses: Cache::with_weighter(ENTRIES_EXPECTED, for_responses, Weigh),
        }
    }

    pub(super) fn state(&self, partition: &Partition, id: &EntityId) -> Option<CachedState> {
        self.states.get(&(partition.entity_type.clone(), id.clone()))
    }

    /// For scans: the entry does not count as used.
    pub(super) fn peek_state(
        &self,
        entity_type: &EntityType,
        id: &EntityId,
    ) -> Option<CachedState> {
        self.states.peek(&(entity_type.clone(), id.clone()))
    }

    pub(super) fn cache_state(&self, partition: &Partition, id: &EntityId, cached: CachedState) {
        self.states.insert((partition.entity_type.clone(), id.clone()), cached);
    }

    pub(super) fn evict_state(&self, partition: &Partition, id: &EntityId) {
        self.states.remove(&(partition.entity_type.clone(), id.clone()));
    }

    pub(super) fn response(
        &self,
        beginning: u64,
        partition: &Partition,
        id: &EntityId,
        command_id: &CommandId,
    ) -> Option<Arc<CommandResponse>> {
        let kept =
            self.responses.get(&(partition.entity_type.clone(), id.clone(), command_id.clone()))?;
        Some(kept).filter(|(noted, _)| *noted == beginning).map(|(_, response)| response)
    }

    /// Caches a durable response that was committed or read under this `beginning`.
    pub(super) fn cache_response(&self, beginning: u64, response: &Arc<CommandResponse>) {
        let key = (
            response.position.partition.entity_type.clone(),
            response.entity_id.clone(),
            response.command_id.clone(),
        );
        self.responses.insert(key, (beginning, response.clone()));
    }

    /// Evicts the states that the catalog has invalidated, and the responses of dropped events.
    pub(super) fn evict_outdated(&self, catalog: &Catalog, shards: ShardCount) {
        self.states.retain(|(entity_type, id), cached| {
            let partition =
                Partition { entity_type: entity_type.clone(), shard: shards.shard_of(id) };
            cached.archived >= catalog.end(&partition)
        });
        self.responses
            .retain(|_, (_, it)| it.position.event_id > catalog.dropped(&it.position.partition));
    }

    /// Evicts all entries of the matching entities.
    pub(super) fn forget(&self, is_lost: impl Fn(&EntityId) -> bool) {
        self.states.retain(|(_, entity_id), _| !is_lost(entity_id));
        self.responses.retain(|(_, entity_id, _), _| !is_lost(entity_id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_caches_share_the_limit() {
        let Caches { states, responses } = Caches::new(64 << 20);
        assert_eq!(states.capacity() + responses.capacity(), 64 << 20);
    }
}
