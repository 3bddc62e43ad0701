//! The entities and unique values that a sequence of transactions runs on.

use super::interface::Interfaces;
use super::revisions::Revisions;
use crate::unique::{Holders, Ledger};
use crate::{EntityKey, EntityType, LoadedEntity};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};

/// Size limits, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Of one event.
    pub row_bytes_max: usize,
    /// Of the requests, results and new states of one transaction, even if they are rolled back.
    pub transaction_bytes_max: usize,
}

/// What is known before the first transaction runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    /// The types that the transactions can reach.
    pub interfaces: Interfaces,
    /// The loaded entities, with whole states. They include those of all roots.
    pub entities: Vec<(EntityType, LoadedEntity)>,
    /// The known holders of unique values.
    pub holders: BTreeMap<EntityType, Holders>,
    /// The size limits.
    pub limits: Limits,
}

/// The states after the transactions that have run so far.
#[derive(Debug)]
pub struct World {
    pub(super) interfaces: Interfaces,
    pub(super) limits: Limits,
    pub(super) slots: Vec<Slot>,
    pub(super) ledgers: BTreeMap<EntityType, Ledger>,
    /// The approximate size of the results of all finished transactions.
    pub(super) bytes: usize,
    numbers: HashMap<EntityKey, usize>,
}

#[derive(Debug)]
pub(super) struct Slot {
    pub revisions: Revisions,
    /// Whether it was not loaded, and is only assumed not to exist.
    pub is_assumed: bool,
    /// Whether its state is the one that its last step left.
    pub is_continued: bool,
}

impl World {
    /// Creates the world before the first transaction.
    pub fn new(Setup { interfaces, entities, holders, limits }: Setup) -> World {
        let ledgers = holders.into_iter().map(|(name, held)| (name, Ledger::new(&held))).collect();
        let (slots, numbers) = Default::default();
        let mut world = World { interfaces, limits, slots, ledgers, bytes: 0, numbers };
        for (entity_type, loaded) in entities {
            world.add(EntityKey { entity_type, entity_id: loaded.id.clone() }, loaded, false);
        }
        world
    }

    /// The approximate size of the results of all finished transactions.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The index of an entity's slot.
    pub(super) fn number(&mut self, key: &EntityKey) -> usize {
        match self.numbers.get(key) {
            Some(number) => *number,
            None => self.add(key.clone(), LoadedEntity::new(key.entity_id.clone()), true),
        }
    }

    /// Whether an entity has been loaded.
    pub(super) fn has(&self, key: &EntityKey) -> bool {
        self.numbers.get(key).is_some_and(|number| !self.slots[*number].is_assumed)
    }

    /// Adds an entity, or replaces one that no command has run on.
    pub(super) fn add(&mut self, key: EntityKey, loaded: LoadedEntity, is_assumed: bool) -> usize {
        let slot = Slot { revisions: Revisions::new(loaded), is_assumed, is_continued: false };
        let number = *self.numbers.entry(key).or_insert(self.slots.len());
        match self.slots.get_mut(number) {
            Some(assumed) => *assumed = slot,
            None => self.slots.push(slot),
        }
        number
    }
}
