//! A commit of this node, as its writer passes it to the tail, which then need not read it back.
//!
//! This is possible because the database reports the commit time with its acknowledgement. On
//! SQLite and Vitess, the events are read back.

use super::entry::Entry;
use super::states::reconstruct_from;
use quokka_core::{EntityId, Event, Json, Needs, Partition, StoredEvent};
use std::sync::Arc;
use tokio::time::Instant;

/// The events of one acknowledged append.
pub struct OwnCommit {
    /// The partition of the events.
    pub partition: Partition,
    /// The events as they were written, each with a whole state or a patch.
    pub events: Arc<Vec<Event>>,
    /// The state before an entity's first event, at least where that holds a patch.
    pub bases: Vec<(EntityId, Json)>,
    /// See [`StoredEvent::committed_at`].
    pub committed_at: i64,
    /// A time before the append was sent.
    pub began: Instant,
}

impl OwnCommit {
    /// The approximate size in memory, in bytes.
    pub(super) fn weight(&self) -> usize {
        let bases = self.bases.iter().map(|(_, base)| base.len());
        self.events.iter().map(Event::weight).chain(bases).sum()
    }

    /// The entries that a read would return, or `None` if they exceed `bytes_max`.
    pub(super) fn entries(&self, bytes_max: usize) -> Option<Vec<Arc<Entry>>> {
        // A document may be a slice of a large buffer, which the cache must not keep alive.
        let copy = |json: Json| Json::trusted(json.as_str().to_owned());
        let entry = |event: Event| {
            let event = Event {
                request: copy(event.request),
                response: copy(event.response),
                state: event.state.map(copy),
                caller: event.caller.map(copy),
                tasks: event.tasks.map(copy),
                needs: Needs::default(),
                ..event
            };
            let stored = StoredEvent { event, committed_at: self.committed_at };
            Arc::new(Entry::new(self.partition.clone(), stored))
        };
        let events = reconstruct_from(&self.bases, &self.events, bytes_max)?;
        Some(events.into_iter().map(entry).collect())
    }
}
