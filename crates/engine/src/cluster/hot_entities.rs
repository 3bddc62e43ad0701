//! Detects hot entities: those that many recent bundles use. Bundles that share one are forwarded
//! to its owner, where they queue and commit together. On separate nodes they would conflict. All
//! other bundles run where they arrive.
//!
//! The counts are a hint: a wrong count only affects performance.

use parking_lot::Mutex;
use quokka_core::{EntityId, EntityType};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;
use tokio::time::Instant;

/// The number of hash slots. Entities that share a slot share a count, which is rare as long as
/// bundles use fewer entities per second than there are slots.
const COUNTS: usize = 1 << 16;
/// How often all counts are halved.
const HALF_LIFE: Duration = Duration::from_secs(1);
/// The number of recent bundles that make an entity busy.
const BUSY_MIN: u32 = 4;

/// Counts recent bundles per entity.
pub(super) struct BusyEntities(Mutex<Counts>);

struct Counts {
    counts: Box<[u32]>,
    halved_at: Instant,
}

impl Default for BusyEntities {
    fn default() -> BusyEntities {
        let counts = vec![0; COUNTS].into();
        BusyEntities(Mutex::new(Counts { counts, halved_at: Instant::now() }))
    }
}

impl BusyEntities {
    /// Counts a bundle and returns its busiest entity, or `None` if none of them is busy.
    pub(super) fn busiest<'b>(
        &self,
        entities: impl Iterator<Item = (&'b EntityType, &'b EntityId)>,
    ) -> Option<&'b EntityId> {
        let mut counted = self.0.lock();
        counted.halve();
        let (mut slots, mut busiest) = (Vec::new(), None);
        for entity in entities {
            let slot = slot_of(entity);
            slots.push(slot);
            let count = counted.counts[slot];
            if count >= BUSY_MIN {
                // Compare logarithms, so that all nodes pick the same of several similar counts.
                busiest = busiest.max(Some((count.ilog2(), entity)));
            }
        }
        // A bundle that uses an entity several times counts once.
        slots.sort_unstable();
        slots.dedup();
        for slot in slots {
            counted.counts[slot] = counted.counts[slot].saturating_add(1);
        }
        busiest.map(|(_, (_, entity_id))| entity_id)
    }

    /// Stops the decay, so that busy entities stay busy in a slow test.
    #[cfg(test)]
    pub(super) fn stop_halving(&self) {
        self.0.lock().halved_at += Duration::from_secs(3600);
    }
}

impl Counts {
    /// Halves all counts once per elapsed half-life.
    fn halve(&mut self) {
        let halvings = (self.halved_at.elapsed().as_millis() / HALF_LIFE.as_millis()) as u32;
        if halvings > 0 {
            self.halved_at += HALF_LIFE * halvings;
            self.counts
                .iter_mut()
                .for_each(|count| *count = count.checked_shr(halvings).unwrap_or(0));
        }
    }
}

fn slot_of(entity: (&EntityType, &EntityId)) -> usize {
    let mut hasher = DefaultHasher::new();
    entity.hash(&mut hasher);
    hasher.finish() as usize % COUNTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn finds_the_busiest_entity() {
        let (busy, shop) = (BusyEntities::default(), EntityType::trusted("shop"));
        let request = |ids: &[&str]| {
            let ids: Vec<EntityId> = ids.iter().map(|id| EntityId::trusted(id)).collect();
            busy.busiest(ids.iter().map(|id| (&shop, id))).map(ToString::to_string)
        };
        for buyer in ["a", "b", "c", "d"] {
            // A bundle that uses an entity several times counts once.
            assert_eq!(request(&[buyer, "shop", "shop", "shop"]), None);
        }
        assert_eq!(request(&["e", "shop"]).as_deref(), Some("shop"));
        for _ in 0..40 {
            request(&["fair"]);
        }
        assert_eq!(request(&["shop", "fair"]).as_deref(), Some("fair"));
        assert_eq!((request(&["shop"]).as_deref(), request(&["a"])), (Some("shop"), None));
        tokio::time::advance(2 * HALF_LIFE).await;
        assert_eq!((request(&["shop"]), request(&["fair"]).as_deref()), (None, Some("fair")));
        tokio::time::advance(100 * HALF_LIFE).await;
        assert_eq!(request(&["fair"]), None);
    }
}
