//! The unique values that the commands of a batch want.
//!
//! A batch takes them for free, which costs no look. Where its append meets a taken key, or two of
//! its commands want the same, it runs again, and those commands are told what they cannot have.

use quokka_core::unique::{Holders, Ledger, ValueHash};
use quokka_core::{EntityId, Outcome};
use std::collections::HashMap;

/// What a batch has learned.
#[derive(Default)]
pub(super) struct Taken {
    /// What the database said last.
    pub holders: Holders,
    /// What others hold when a command comes, by its index in the batch.
    for_command: HashMap<usize, Vec<ValueHash>>,
    /// How often the batch had to run again.
    pub runs: u32,
}

impl Taken {
    pub fn for_command(&self, index: usize) -> Vec<ValueHash> {
        self.for_command.get(&index).cloned().unwrap_or_default()
    }

    /// Follows the outcomes of a run. None where a command was told too little or too much: at
    /// least the first of them is told the truth in the next run.
    pub fn follow<'r>(
        &mut self,
        outcomes: impl Iterator<Item = (usize, &'r EntityId, &'r Outcome)>,
    ) -> Option<Ledger> {
        let (mut ledger, mut stands) = (Ledger::new(&self.holders), true);
        for (index, entity, outcome) in outcomes {
            if let Some(told) = self.for_command.get_mut(&index) {
                let count = told.len();
                told.retain(|hash| ledger.is_taken(*hash, entity));
                stands &= told.len() == count;
            }
            let Some(change) = outcome.unique() else { continue };
            match change.wanted().find(|value| ledger.is_taken(value.hash, entity)) {
                Some(value) => {
                    self.for_command.entry(index).or_default().push(value.hash);
                    stands = false;
                }
                None => ledger.enter(entity, change),
            }
        }
        self.runs += u32::from(!stands);
        stands.then_some(ledger)
    }
}
