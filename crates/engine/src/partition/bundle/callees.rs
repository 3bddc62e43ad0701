//! The entities that most recent runs of a transaction have used. They are loaded in advance, and
//! the transaction is sent to the owner of one that it writes. A wrong guess only costs
//! performance.

use parking_lot::Mutex;
use quokka_core::{CommandName, EntityKey, EntityType};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of entities per command.
const ENTITIES_MAX: usize = 8;
/// A score rises by `GAIN` in a run that counts, and otherwise falls by 1. So it grows if more than
/// a quarter of the runs count.
const GAIN: u8 = 3;
const SCORE_MAX: u8 = 30;
/// The score from which an entity counts as hot.
const HOT_MIN: u8 = 6;
/// A node that sends all runs of a command elsewhere learns nothing new, so it runs some itself
/// after this time.
const ROUTE_FOR: Duration = Duration::from_secs(2);

/// The frequent callees of each command that has run as a transaction.
#[derive(Default)]
pub(super) struct Callees(Mutex<HashMap<(EntityType, CommandName), Recent>>);

struct Recent {
    callees: Vec<Callee>,
    updated_at: Instant,
}

struct Callee {
    key: EntityKey,
    /// The scores for runs that used it, and for those that wrote it.
    used: u8,
    written: u8,
}

fn score(before: u8, counts: bool) -> u8 {
    if counts { (before + GAIN).min(SCORE_MAX) } else { before.saturating_sub(1) }
}

impl Callees {
    /// Records the existing entities that one run has used, each with whether it wrote it.
    pub(super) fn note(&self, command: (EntityType, CommandName), used: &[(&EntityKey, bool)]) {
        let (mut all, updated_at) = (self.0.lock(), Instant::now());
        let recent = all.entry(command).or_insert(Recent { callees: Vec::new(), updated_at });
        recent.updated_at = updated_at;
        for (key, _) in used {
            if recent.callees.len() < ENTITIES_MAX
                && recent.callees.iter().all(|it| it.key != **key)
            {
                recent.callees.push(Callee { key: (*key).clone(), used: 0, written: 0 });
            }
        }
        recent.callees.retain_mut(|callee| {
            let is_written = used.iter().find(|(key, _)| **key == callee.key).map(|(_, is)| *is);
            callee.used = score(callee.used, is_written.is_some());
            callee.written = score(callee.written, is_written == Some(true));
            callee.used > 0
        });
    }

    pub(super) fn forget(&self, command: &(EntityType, CommandName)) {
        self.0.lock().remove(command);
    }

    /// The entities that a command will probably use, each with whether it may write it.
    pub(super) fn expected(&self, command: &(EntityType, CommandName)) -> Vec<(EntityKey, bool)> {
        let all = self.0.lock();
        let callees = all.get(command).into_iter().flat_map(|recent| &recent.callees);
        callees.filter(|it| it.used >= HOT_MIN).map(|it| (it.key.clone(), it.written > 0)).collect()
    }

    /// A hot entity that a command writes. If there are several, all nodes choose the same.
    pub(super) fn hot(&self, command: &(EntityType, CommandName)) -> Option<EntityKey> {
        let all = self.0.lock();
        let recent = all.get(command).filter(|recent| recent.updated_at.elapsed() < ROUTE_FOR)?;
        recent.callees.iter().filter(|it| it.written >= HOT_MIN).map(|it| &it.key).max().cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_core::EntityId;

    fn key(id: &str) -> EntityKey {
        EntityKey { entity_type: EntityType::trusted("account"), entity_id: EntityId::trusted(id) }
    }

    #[tokio::test(start_paused = true)]
    async fn frequent_callees_are_found_among_others_and_forgotten() {
        let callees = Callees::default();
        let command = (EntityType::trusted("payment"), CommandName::trusted("make"));
        let (shop, rates) = (key("shop"), key("rates"));
        for run in 0..100 {
            let payer = key(&format!("payer-{run}"));
            let used = [(&payer, true), (&rates, false), (&shop, true)];
            callees.note(command.clone(), &used[..2 + run % 2]);
        }
        assert_eq!(callees.expected(&command), [(rates, false), (shop.clone(), true)]);
        assert_eq!(callees.hot(&command), Some(shop));
        tokio::time::sleep(ROUTE_FOR).await;
        assert_eq!(callees.hot(&command), None);
        (0..SCORE_MAX).for_each(|_| callees.note(command.clone(), &[]));
        assert_eq!(callees.expected(&command), []);
    }
}
