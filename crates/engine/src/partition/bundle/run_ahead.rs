//! The states that a group writes, kept while its append is in flight. The next group runs on them
//! already, but is sent only after that append. If the append fails, the next group runs again.

use crate::partition::cache::{CachedState, Caches};
use crate::partition::snapshot::Snapshot;
use arc_swap::ArcSwapOption;
use quokka_core::{EntityId, LoadedEntity, Partition};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The states of the entities that a group writes.
pub(super) struct Ahead {
    states: HashMap<(Partition, EntityId), CachedState>,
    is_committed: AtomicBool,
}

impl Ahead {
    pub(super) fn new(states: impl Iterator<Item = ((Partition, EntityId), CachedState)>) -> Ahead {
        Ahead { states: states.collect(), is_committed: AtomicBool::new(false) }
    }

    pub(super) fn holds(&self, partition: &Partition, id: &EntityId) -> bool {
        self.states.contains_key(&(partition.clone(), id.clone()))
    }

    /// The entity, if the group writes it and a run with this snapshot can build on it.
    pub(super) fn state<H>(
        &self,
        partition: &Partition,
        id: &EntityId,
        snapshot: &Snapshot<H>,
    ) -> Option<LoadedEntity> {
        self.states.get(&(partition.clone(), id.clone())).cloned()?.loaded(partition, id, snapshot)
    }

    /// Caches the states and marks them as committed. A group that built on them sees this before
    /// it gets its turns.
    pub(super) fn commit(&self, caches: &Caches) {
        for ((partition, id), state) in &self.states {
            caches.cache_state(partition, id, state.clone());
        }
        self.is_committed.store(true, Ordering::Release);
    }

    pub(super) fn is_committed(&self) -> bool {
        self.is_committed.load(Ordering::Acquire)
    }
}

/// The states of the group that was sent last.
#[derive(Default)]
pub(super) struct LatestAhead(ArcSwapOption<Ahead>);

/// Withdraws the published states when dropped.
pub(super) struct UntilDropped<'s>(&'s LatestAhead, Arc<Ahead>);

impl LatestAhead {
    pub(super) fn get(&self) -> Option<Arc<Ahead>> {
        self.0.load_full()
    }

    pub(super) fn show(&self, ahead: &Arc<Ahead>) -> UntilDropped<'_> {
        self.0.store(Some(ahead.clone()));
        UntilDropped(self, ahead.clone())
    }
}

impl Drop for UntilDropped<'_> {
    fn drop(&mut self) {
        let UntilDropped(LatestAhead(shown), ahead) = self;
        // Another group may have published its own states since.
        shown.rcu(|now| now.clone().filter(|now| !Arc::ptr_eq(now, ahead)));
    }
}
