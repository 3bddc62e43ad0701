//! Completes the guards of the entities that a group has only read.
//!
//! A guard names the commit time of its version, because another event may have taken that version
//! after a failover. A node does not know the commit times of its own events. So such a version is
//! read once, and is then cached with its time.

use super::group::{Group, STATES_BYTES_MAX};
use super::group_run::GroupRun;
use crate::partition::bundle::address::{Address, Expect};
use crate::partition::bundle::indices::EntityIndex;
use quokka_storage::store::StoreError;

impl Group {
    /// Finds the commit times that the guards of the `wanted` entities lack. Returns whether those
    /// entities are unchanged.
    pub(crate) async fn complete_guards(
        &self,
        run: &mut GroupRun,
        wanted: impl Fn(&Address) -> bool,
    ) -> Result<bool, StoreError> {
        let lacks_time = |at: &EntityIndex| {
            let before = &run.entities[*at].before;
            before.version > 0 && before.seen.is_none() && wanted(&self.plan.entities[*at])
        };
        let numbers: Vec<EntityIndex> = run.guarded().filter(lacks_time).collect();
        if numbers.is_empty() {
            return Ok(true);
        }
        let addresses = Vec::from_iter(numbers.iter().map(|at| self.plan.entities[*at].clone()));
        let found = self.reader().read(&addresses, Expect::Existing, STATES_BYTES_MAX).await?;
        let Some(found) = found else { return Ok(false) };
        let mut are_unchanged = true;
        for (at, stored) in numbers.into_iter().zip(found) {
            let before = &mut run.entities[at].before;
            if (stored.version, &stored.state) == (before.version, &before.state) {
                before.seen = stored.seen;
            } else {
                self.context
                    .shared
                    .caches
                    .evict_state(&self.plan.entities[at].partition, &before.id);
                are_unchanged = false;
            }
        }
        if !are_unchanged {
            self.context.doubt_cache();
        }
        Ok(are_unchanged)
    }
}
