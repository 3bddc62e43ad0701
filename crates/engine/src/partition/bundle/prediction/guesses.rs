//! What to assume about an entity that a transaction needs and that is not cached: that it is new,
//! or that it resembles another one of its type. A wrong guess only costs performance.

use parking_lot::Mutex;
use quokka_core::{CommandName, Creates, EntityId, EntityType};
use std::collections::HashMap;

/// A score counts up for each target that was missing, and down for each that existed.
const SCORE_MAX: i8 = 4;

/// A command, or without one a read, of a type.
pub(crate) type Target = (EntityType, Option<CommandName>);

#[derive(Default)]
pub(crate) struct Guesses {
    scores: Mutex<HashMap<Target, i8>>,
    /// Only ids are kept here, so that states leave memory with the cache.
    stand_ins: Mutex<HashMap<EntityType, EntityId>>,
}

impl Guesses {
    /// Whether an entity that is not cached is probably new. `creates` is that of the command.
    pub(crate) fn is_new(&self, target: &Target, creates: Creates) -> bool {
        let score = || self.scores.lock().get(target).copied().unwrap_or(0);
        match creates {
            Creates::Always => true,
            Creates::IfMissing => score() >= 0,
            Creates::Never => score() > 0,
        }
    }

    /// Records whether an entity that was not cached turned out to be new.
    pub(crate) fn note(&self, target: Target, is_new: bool) {
        let mut scores = self.scores.lock();
        let score = scores.entry(target).or_default();
        *score = (*score + if is_new { 1 } else { -1 }).clamp(-SCORE_MAX, SCORE_MAX);
    }

    /// An entity of the type that a transaction has recently used.
    pub(crate) fn stand_in(&self, entity_type: &EntityType) -> Option<EntityId> {
        self.stand_ins.lock().get(entity_type).cloned()
    }

    pub(crate) fn note_stand_ins(&self, found: impl IntoIterator<Item = (EntityType, EntityId)>) {
        self.stand_ins.lock().extend(found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_targets_override_what_a_command_suggests() {
        let (guesses, target) = (Guesses::default(), (EntityType::trusted("order"), None));
        let all = || {
            [Creates::Always, Creates::IfMissing, Creates::Never]
                .map(|it| guesses.is_new(&target, it))
        };
        assert_eq!(all(), [true, true, false]);
        (0..1000).for_each(|_| guesses.note(target.clone(), false));
        assert_eq!(all(), [true, false, false]);
        (0..=SCORE_MAX).for_each(|_| guesses.note(target.clone(), true));
        assert_eq!(all(), [true; 3]);
    }
}
