//! Finds incomplete bundles. If the missing events were at the end of their partitions, this is the
//! only evidence that they were lost.

use quokka_core::{BundleId, EntityId, Partition, StoredEvent};
use std::collections::HashMap;
use std::collections::hash_map::Entry;

/// How far the commit times on different database servers may differ, in microseconds.
const SKEW_MAX: i64 = 2_000_000;

/// The bundles whose events have not all been seen yet.
#[derive(Default)]
pub(super) struct Bundles(HashMap<BundleId, Open>);

struct Open {
    size: u32,
    met: u32,
    committed_at: i64,
    /// The position of one of its events.
    location: (Partition, u64, EntityId),
}

impl Bundles {
    pub(super) fn meet(
        &mut self,
        partition: &Partition,
        StoredEvent { event, committed_at }: &StoredEvent,
    ) {
        let Some(part) = event.bundle.as_ref().filter(|part| part.size > 1) else { return };
        let location = (partition.clone(), event.event_id, event.entity_id.clone());
        self.add(
            part.id.clone(),
            Open { size: part.size, met: 1, committed_at: *committed_at, location },
        );
    }

    pub(super) fn join(&mut self, others: Bundles) {
        others.0.into_iter().for_each(|(id, open)| self.add(id, open));
    }

    fn add(&mut self, id: BundleId, open: Open) {
        match self.0.entry(id) {
            Entry::Vacant(new) => drop(new.insert(open)),
            Entry::Occupied(known) if known.get().met + open.met >= open.size => {
                drop(known.remove())
            }
            Entry::Occupied(mut known) => known.get_mut().met += open.met,
        }
    }

    /// Ignores the bundles of which retention may have dropped a part.
    pub(super) fn forget_until(&mut self, time: i64) {
        self.0.retain(|_, open| open.committed_at > time + SKEW_MAX);
    }

    /// Returns the number of missing events, and a line for each incomplete bundle. Only bundles up
    /// to `heads` count, which were taken before any partition was read.
    pub(super) fn unfinished(self, heads: &HashMap<Partition, u64>) -> (u64, Vec<String>) {
        let (mut missing, mut lines) = (0, Vec::new());
        for (BundleId(id), Open { size, met, location: (partition, event_id, entity_id), .. }) in
            self.0
        {
            if heads.get(&partition).is_some_and(|head| event_id <= *head) {
                missing += u64::from(size.saturating_sub(met));
                lines.push(format!(
                    "{partition} event {event_id}: {}/{entity_id}: its bundle {id} has only {met} \
                     of {size} events",
                    partition.entity_type
                ));
            }
        }
        lines.sort();
        (missing, lines)
    }
}
