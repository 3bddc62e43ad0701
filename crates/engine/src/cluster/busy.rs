//! Which entities many bundles want at present. Those that share one go to its owner, where they
//! wait in one line and are committed together; run by several nodes, they would be in each other's
//! way.
//!
//! A hint: a wrong count costs speed only.

use parking_lot::Mutex;
use quokka_core::{EntityId, EntityType};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;
use tokio::time::Instant;

/// How many counts there are. Entities that share one are taken for each other, which is rare as
/// long as there are more of them than entities in bundles a second.
const COUNTS: usize = 1 << 16;
/// How often all counts are halved.
const HALF_LIFE: Duration = Duration::from_secs(1);
/// In how many bundles of the last seconds an entity has to be to count as busy.
const BUSY_MIN: u32 = 4;

/// Counts bundles by the entities that they want.
pub struct BusyEntities(Mutex<Counts>);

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
    /// Counts a bundle, and names the one of its entities that most others wanted before it; none
    /// where none is busy.
    pub fn busiest<'b>(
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
                // Of several that are about as busy, all nodes take the same one.
                busiest = busiest.max(Some((count.ilog2(), entity)));
            }
        }
        // A bundle that wants an entity several times counts once.
        slots.sort_unstable();
        slots.dedup();
        for slot in slots {
            counted.counts[slot] = counted.counts[slot].saturating_add(1);
        }
        busiest.map(|(_, (_, entity_id))| entity_id)
    }

    /// Has what is busy stay so, however long a test takes.
    #[cfg(test)]
    pub fn stop_halving(&self) {
        self.0.lock().halved_at += Duration::from_secs(3600);
    }
}

impl Counts {
    /// Halves all counts as often as is due.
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

/// Which of the counts is that of an entity.
fn slot_of(entity: (&EntityType, &EntityId)) -> usize {
    let mut hasher = DefaultHasher::new();
    entity.hash(&mut hasher);
    hasher.finish() as usize % COUNTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_entity_that_most_bundles_want_is_found() {
        let (busy, shop) = (BusyEntities::default(), EntityType::trusted("shop"));
        let ask = |ids: &[&str]| {
            let ids: Vec<EntityId> = ids.iter().map(|id| EntityId::trusted(id)).collect();
            busy.busiest(ids.iter().map(|id| (&shop, id))).map(ToString::to_string)
        };
        for buyer in ["a", "b", "c", "d"] {
            // A bundle that wants an entity several times is one bundle.
            assert_eq!(ask(&[buyer, "shop", "shop", "shop"]), None);
        }
        assert_eq!(ask(&["e", "shop"]).as_deref(), Some("shop"));
        for _ in 0..40 {
            ask(&["fair"]);
        }
        assert_eq!(ask(&["shop", "fair"]).as_deref(), Some("fair"));
        assert_eq!((ask(&["shop"]).as_deref(), ask(&["a"])), (Some("shop"), None));
        tokio::time::advance(2 * HALF_LIFE).await;
        assert_eq!((ask(&["shop"]), ask(&["fair"]).as_deref()), (None, Some("fair")));
        tokio::time::advance(100 * HALF_LIFE).await;
        assert_eq!(ask(&["fair"]), None);
    }
}
