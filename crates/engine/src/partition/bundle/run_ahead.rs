//! Passes the states that a group writes to the next one, while its append is in flight.

use crate::partition::commit::written::Written;
use arc_swap::ArcSwapOption;
use std::sync::Arc;

/// The states of the group that was sent last.
#[derive(Default)]
pub(super) struct LatestAhead(ArcSwapOption<Written>);

/// Withdraws the published states when dropped.
pub(super) struct UntilDropped<'s>(&'s LatestAhead, Arc<Written>);

impl LatestAhead {
    pub(super) fn get(&self) -> Option<Arc<Written>> {
        self.0.load_full()
    }

    pub(super) fn show(&self, ahead: &Arc<Written>) -> UntilDropped<'_> {
        self.0.store(Some(ahead.clone()));
        UntilDropped(self, ahead.clone())
    }
}

impl Drop for UntilDropped<'_> {
    fn drop(&mut self) {
        let UntilDropped(LatestAhead(shown), ahead) = self;
        // Another group may have published its own states since.
        shown.rcu(|now| now.clone().filter(|now| !Arc::ptr_eq(now, ahead)));
    }
}
