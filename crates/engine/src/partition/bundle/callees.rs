//! The entities that most recent runs of a transaction have used. A group starts with them, which
//! saves fetching them. A wrong guess only costs performance.

use super::request::RootCommand;
use parking_lot::Mutex;
use quokka_core::EntityKey;
use std::collections::HashMap;

/// The maximum number of entities per command.
const ENTITIES_MAX: usize = 8;
/// A score rises by `GAIN` in a run that uses the entity, and otherwise falls by 1. So it grows if
/// more than a quarter of the runs do.
const GAIN: u8 = 3;
const SCORE_MAX: u8 = 30;
/// The score from which an entity counts as frequent.
const FREQUENT_MIN: u8 = 6;

/// The frequent callees of each command that has run as a transaction, with their scores.
#[derive(Default)]
pub(super) struct Callees(Mutex<HashMap<RootCommand, Vec<(EntityKey, u8)>>>);

impl Callees {
    /// Records the existing entities that one run has used.
    pub(super) fn note(&self, command: RootCommand, used: &[&EntityKey]) {
        let mut all = self.0.lock();
        let callees = all.entry(command).or_default();
        for key in used {
            if callees.len() < ENTITIES_MAX && callees.iter().all(|(known, _)| known != *key) {
                callees.push(((*key).clone(), 0));
            }
        }
        callees.retain_mut(|(key, score)| {
            *score =
                if used.contains(&&*key) { (*score + GAIN).min(SCORE_MAX) } else { *score - 1 };
            *score > 0
        });
    }

    /// The entities that a command will probably use.
    pub(super) fn expected(&self, command: &RootCommand) -> Vec<EntityKey> {
        let all = self.0.lock();
        let callees = all.get(command).into_iter().flatten();
        callees.filter(|(_, score)| *score >= FREQUENT_MIN).map(|(key, _)| key.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_core::{CommandName, EntityId, EntityType};

    fn key(id: &str) -> EntityKey {
        EntityKey { entity_type: EntityType::trusted("account"), entity_id: EntityId::trusted(id) }
    }

    #[test]
    fn frequent_callees_are_found_among_others_and_forgotten() {
        let callees = Callees::default();
        let command = (EntityType::trusted("payment"), CommandName::trusted("make"));
        let (shop, rates) = (key("shop"), key("rates"));
        for run in 0..100 {
            let payer = key(&format!("payer-{run}"));
            callees.note(command.clone(), &[&payer, &rates, &shop][..2 + run % 2]);
        }
        assert_eq!(callees.expected(&command), [rates, shop]);
        (0..SCORE_MAX).for_each(|_| callees.note(command.clone(), &[]));
        assert_eq!(callees.expected(&command), []);
    }
}
