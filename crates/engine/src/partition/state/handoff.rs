//! Passes the states that a job's filter has read to the batches that run its commands, which saves
//! a second read. A batch trusts such a state no more than a cached one. A job on uncached
//! documents of 2 KB or 30 KB runs 1.17 and 1.14 times as fast with it.
//!
//! They bypass the cache, where an entry that is inserted and then read would displace one that
//! clients use.

use super::cache::CachedState;
use crate::partition::snapshot::{HandlersByType, Snapshot};
use parking_lot::Mutex;
use quokka_core::{EntityId, EntityType, LoadedEntity, Partition, ShardCount};
use quokka_storage::log::Log;
use std::collections::HashMap;

/// The maximum size of the states that wait for their commands.
const BYTES_MAX: u64 = 16 << 20;

/// The states that no batch has taken yet.
#[derive(Default)]
pub(crate) struct OfferedStates(Mutex<States>);

#[derive(Default)]
struct States {
    by_entity: HashMap<(EntityType, EntityId), CachedState>,
    bytes: u64,
}

impl OfferedStates {
    /// Removes the state, so that a batch which finds it stale reads the database next.
    pub(crate) fn take(&self, entity_type: &EntityType, id: &EntityId) -> Option<CachedState> {
        let mut states = Some(self.0.lock()).filter(|it| it.bytes > 0)?;
        let state = states.by_entity.remove(&(entity_type.clone(), id.clone()))?;
        states.bytes -= state.weight();
        Some(state)
    }

    fn insert(&self, entity_type: &EntityType, id: &EntityId, state: CachedState) {
        let mut states = self.0.lock();
        if states.bytes + state.weight() <= BYTES_MAX {
            states.bytes += state.weight();
            let replaced = states.by_entity.insert((entity_type.clone(), id.clone()), state);
            states.bytes -= replaced.map_or(0, |it| it.weight());
        }
    }
}

/// Offers states to this node's batches. Dropping it discards those that are left.
pub(crate) struct Handoff<'s> {
    offered: &'s OfferedStates,
    shards: ShardCount,
    snapshot: Snapshot<HandlersByType>,
}

impl<'s> Handoff<'s> {
    pub(crate) fn new(offered: &'s OfferedStates, log: &Log) -> Handoff<'s> {
        let snapshot = Snapshot::take(log, HandlersByType::new());
        Handoff { offered, shards: log.shards(), snapshot }
    }

    /// The entity must exist, and must have been read after this handoff was created.
    pub(crate) fn offer(&self, entity_type: &EntityType, entity: &LoadedEntity) {
        let partition =
            Partition { entity_type: entity_type.clone(), shard: self.shards.shard_of(&entity.id) };
        let state = CachedState::read(&partition, entity, &self.snapshot);
        self.offered.insert(entity_type, &entity.id, state);
    }
}

impl Drop for Handoff<'_> {
    fn drop(&mut self) {
        let _freed_after_unlocking = std::mem::take(&mut *self.offered.0.lock());
    }
}
