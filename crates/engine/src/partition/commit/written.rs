//! The states that an append writes. Batches and groups of bundles both use them in three ways.
//!
//! While the append is in flight, the next batch or group runs on them already. It is sent only
//! after that append, and runs again if that fails. After the commit, they are cached, and the
//! events are published to this node's log readers.

use crate::partition::shared::Shared;
use crate::partition::snapshot::Snapshot;
use crate::partition::state::cache::{CachedState, Caches};
use crate::partition::state::state_encoder::EntityChange;
use quokka_core::{EntityId, Event, Head, Json, LoadedEntity, Partition};
use quokka_storage::log::OwnCommit;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::Instant;

#[derive(Default)]
pub(crate) struct Written {
    by_partition: HashMap<Partition, HashMap<EntityId, Change>>,
    /// See [`quokka_storage::log::Published::beginning`].
    beginning: u64,
    is_committed: AtomicBool,
}

struct Change {
    before: Option<Json>,
    after: CachedState,
}

impl Written {
    pub(crate) fn new(beginning: u64) -> Written {
        Written { beginning, ..Written::default() }
    }

    /// Adds an entity, given its `last` event.
    pub(crate) fn add<H>(
        &mut self,
        partition: &Partition,
        EntityChange { before, after, .. }: &EntityChange,
        last: &Event,
        snapshot: &Snapshot<H>,
    ) {
        let before = before.state.as_ref().and_then(|state| state.text().cloned());
        let change =
            Change { before, after: CachedState::committed(partition, after, last, snapshot) };
        self.by_partition.entry(partition.clone()).or_default().insert(after.id.clone(), change);
    }

    pub(crate) fn holds(&self, partition: &Partition, id: &EntityId) -> bool {
        self.by_partition.get(partition).is_some_and(|changes| changes.contains_key(id))
    }

    /// Whether a rollback was noticed between the append's run and this one. That run would then
    /// get none of the states, and read earlier ones from the database.
    pub(crate) fn is_hidden_from<H>(&self, snapshot: &Snapshot<H>) -> bool {
        !self.by_partition.is_empty() && self.beginning != snapshot.read_start.beginning
    }

    /// The entity, if the append writes it and a run with this snapshot can build on it.
    pub(crate) fn state<H>(
        &self,
        partition: &Partition,
        id: &EntityId,
        snapshot: &Snapshot<H>,
    ) -> Option<LoadedEntity> {
        self.by_partition.get(partition)?.get(id)?.after.clone().loaded(partition, id, snapshot)
    }

    /// Caches the states and marks them as committed. A group that built on them sees this before
    /// it gets its turns.
    pub(crate) fn commit(&self, caches: &Caches) {
        for (partition, changes) in &self.by_partition {
            changes.iter().for_each(|(id, it)| caches.cache_state(partition, id, it.after.clone()));
        }
        self.is_committed.store(true, Ordering::Release);
    }

    pub(crate) fn is_committed(&self) -> bool {
        self.is_committed.load(Ordering::Acquire)
    }

    /// Publishes the committed events of a partition. The append `began` before it was sent. If the
    /// database has reported its commit time, readers that want the events get a `copy`.
    pub(crate) fn publish(
        &self,
        shared: &Shared,
        (partition, events): (&Partition, &[Event]),
        copy: impl FnOnce() -> Arc<Vec<Event>>,
        (began, committed_at): (Instant, Option<i64>),
    ) {
        let Some(last) = events.last().map(Head::from) else { return };
        let published = shared.log.published();
        let is_wanted = |_: &i64| published.wants(&partition.entity_type);
        let commit = committed_at.filter(is_wanted).map(|committed_at| {
            let changes = self.by_partition.get(partition).into_iter().flatten();
            let bases = changes.filter_map(|(id, it)| Some((id.clone(), it.before.clone()?)));
            let (partition, events) = (partition.clone(), copy());
            OwnCommit { partition, events, bases: bases.collect(), committed_at, began }
        });
        published.publish_with(self.beginning, partition, last, commit);
        shared.alarms.note_events(partition, events);
    }
}
