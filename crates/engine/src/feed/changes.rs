//! Notices that an entity may have changed, without reading its events from the database.

use quokka_core::{EntityId, EntityKey, Partition};
use quokka_storage::log::{Interest, ReadStart, Tail};
use std::sync::Arc;

/// Waits for the events of one entity.
pub struct EntityChanges {
    tail: Arc<Tail>,
    partition: Partition,
    id: EntityId,
    interest: Interest,
    /// The last event of the partition that was examined, and when.
    observed: (u64, ReadStart),
}

impl EntityChanges {
    /// Starts to follow an entity.
    pub fn new(tail: Arc<Tail>, entity: &EntityKey) -> EntityChanges {
        let partition = tail.log().partition_of(entity);
        let interest = tail.follow_partition(&partition);
        let observed = (0, tail.log().read_start());
        EntityChanges { tail, partition, id: entity.entity_id.clone(), interest, observed }
    }

    /// Ignores the events that are known now. Call this before reading the entity.
    pub fn mark_unchanged(&mut self) {
        let read_start = self.tail.log().read_start();
        self.observed = (self.tail.recent().head(&self.partition), read_start);
    }

    /// Waits until the entity may have a new event, or has lost one. This method is cancel safe.
    pub async fn changed(&mut self) {
        while !self.may_have_changed() {
            self.interest.changed().await;
        }
    }

    fn may_have_changed(&mut self) -> bool {
        let ((observed, read_start), recent) = (&mut self.observed, self.tail.recent());
        if !self.tail.log().no_rollback_since(*read_start) {
            return true;
        }
        if recent.head(&self.partition) <= *observed {
            return false;
        }
        let new = recent.after(&self.partition, *observed, usize::MAX).unwrap_or_default();
        *observed += new.len() as u64;
        *observed < recent.head(&self.partition)
            || new.iter().any(|it| it.event().entity_id == self.id)
    }
}
