//! Keeps the order of lines around transactions. No queue orders those, so the reader waits for all
//! earlier lines where the order matters.

use quokka_core::{EntityId, EntityKey, EntityType};
use std::collections::HashSet;

/// The maximum number of roots that are remembered.
const ROOTS_MAX: usize = 1 << 16;

/// The lines that were submitted since the reader last waited.
#[derive(Default)]
pub(super) struct Order {
    /// The entities of their transactions. If there are any, all lines are transactions.
    roots: HashSet<EntityKey>,
    has_others: bool,
}

impl Order {
    /// Adds a line. Returns whether all earlier lines must complete first: between transactions and
    /// other commands, and before a second transaction of the same entity.
    pub(super) fn must_wait(
        &mut self,
        entity_type: &EntityType,
        entity_id: &EntityId,
        is_transaction: bool,
    ) -> bool {
        let root = is_transaction
            .then(|| EntityKey { entity_type: entity_type.clone(), entity_id: entity_id.clone() });
        let must_wait = match &root {
            Some(root) => {
                self.has_others || self.roots.contains(root) || self.roots.len() >= ROOTS_MAX
            }
            None => !self.roots.is_empty(),
        };
        if must_wait {
            self.roots.clear();
        }
        self.has_others = !is_transaction;
        self.roots.extend(root);
        must_wait
    }
}
