//! The queue of a node's bundles. All that are waiting leave as one group, so a thousand callers of
//! one entity cost little more than one. Each consecutive failure halves the next group. A group
//! holds either bundles or transactions, and only a share of the transactions of each command.

use super::prediction::costs::Costs;
use super::request::Bundle;
use crate::partition::cause::Outage;
use crate::partition::command::Bundled;
use crate::partition::shared::{LARGE_MIN, STATES_BYTES_MAX};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet, VecDeque};
use tokio::time::Instant;

/// The maximum number of commands in a group, and in a bundle that may join a group.
pub(super) const GROUP_MAX: usize = 1000;
const SHORT_MAX: usize = 100;
/// After an append conflicts with a recorded command, this many groups look up their command ids
/// before they run.
const EAGER_LOOKUPS: u32 = 32;

/// The bundles waiting for an attempt.
#[derive(Default)]
pub(super) struct BundleQueue(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    bundles: VecDeque<Bundle>,
    /// Their total number of commands.
    commands: usize,
    /// Whether a task is serving the queue.
    is_served: bool,
    /// The number of consecutive failed groups. Each failure halves the next group.
    failures: u32,
    /// Why the last group could not be attempted.
    outage: Option<Outage>,
    /// How many more groups look up their command ids first.
    eager_lookups: u32,
}

/// The bundles taken from the queue in one call.
#[derive(Default)]
pub(super) struct Taken {
    pub(crate) group: Vec<Bundle>,
    /// Bundles that would delay others: long ones, those with large states or a command that is
    /// likely to hang, and those that could not be decided in a group.
    pub(crate) alone: Vec<Bundle>,
    /// Bundles that were never attempted, and have waited too long under overload.
    pub(crate) shed: Vec<Bundle>,
}

impl BundleQueue {
    /// Inserts new or retried bundles in deadline order, so that they precede those that arrived
    /// later at any node. Returns whether the caller must start a task to serve the queue.
    pub(super) fn put(&self, bundles: Vec<Bundle>) -> bool {
        let mut waiting = self.0.lock();
        let now = Instant::now();
        for mut bundle in bundles {
            bundle.waiting_since = now;
            waiting.commands += bundle.commands.len();
            let position = waiting.bundles.partition_point(|other| order(other) < order(&bundle));
            waiting.bundles.insert(position, bundle);
        }
        waiting.begin_serving()
    }

    /// Records the result of an attempt. Returns the number of consecutive failures.
    pub(super) fn note(&self, is_done: bool, failure: Option<Outage>) -> u32 {
        let mut waiting = self.0.lock();
        waiting.failures = if is_done { 0 } else { waiting.failures.saturating_add(1) };
        waiting.outage = failure;
        waiting.failures
    }

    /// Why the last group could not be attempted.
    pub(super) fn outage(&self) -> Option<Outage> {
        self.0.lock().outage.clone()
    }

    /// Records that an append conflicted on a key, which suggests that more retries will arrive.
    pub(super) fn note_taken(&self) {
        self.0.lock().eager_lookups = EAGER_LOOKUPS;
    }

    /// Returns whether the next group looks up its command ids first.
    pub(super) fn lookup_first(&self) -> bool {
        let mut waiting = self.0.lock();
        let before = waiting.eager_lookups;
        waiting.eager_lookups = before.saturating_sub(1);
        before > 0
    }

    /// Removes the bundles that are past their deadline.
    pub(super) fn take_late(&self) -> Vec<Bundle> {
        let now = Instant::now();
        let mut waiting = self.0.lock();
        let due = waiting.bundles.partition_point(|it| it.turn_deadline.earliest() <= now);
        let mut late = Vec::new();
        for position in (0..due).rev() {
            if waiting.bundles[position].turn_deadline.at() <= now {
                late.extend(waiting.take_at(position));
            }
        }
        for bundle in &mut late {
            bundle.outage = bundle.outage.take().or_else(|| waiting.outage.clone());
        }
        late
    }

    /// Takes the next group from the front. If the queue is empty, returns `None` and marks it as
    /// not served. `weigh` estimates the size of a bundle's states, or returns `None` if the bundle
    /// must run alone.
    pub(super) fn take(
        &self,
        costs: &Costs,
        weigh: impl Fn(&Bundle) -> Option<usize>,
    ) -> Option<Taken> {
        let mut waiting = self.0.lock();
        if waiting.bundles.is_empty() {
            waiting.is_served = false;
            return None;
        }
        let most = (GROUP_MAX >> waiting.failures.min(GROUP_MAX.ilog2())).max(1);
        let mut taken = Taken::default();
        let (mut commands, mut bytes, mut ids) = (0, 0, HashSet::new());
        let (mut skipped, mut shares) = (Vec::new(), HashMap::new());
        let now = Instant::now();
        while let Some(bundle) = waiting.bundles.front() {
            if !bundle.was_tried && bundle.place.as_ref().is_some_and(|it| it.shed_if_late(now)) {
                taken.shed.extend(waiting.take_first());
                continue;
            }
            let is_other_kind = taken
                .group
                .first()
                .is_some_and(|it| it.is_transaction() != bundle.is_transaction());
            let mut share = bundle.is_transaction().then(|| {
                shares.entry(bundle.root_command()).or_insert_with_key(|it| costs.share(it))
            });
            if is_other_kind || share.as_deref() == Some(&0) {
                skipped.extend(waiting.bundles.pop_front());
                continue;
            }
            let weight = weigh(bundle).filter(|weight| {
                *weight <= LARGE_MIN && bundle.commands.len() <= SHORT_MAX && !bundle.goes_alone
            });
            if let Some(weight) = weight {
                let key = |Bundled { entity_type, command, .. }: &Bundled| {
                    (entity_type.clone(), command.entity_id.clone(), command.command_id.clone())
                };
                (commands, bytes) = (commands + bundle.commands.len(), bytes + weight);
                // A duplicate waits until the first attempt is decided.
                let is_there = bundle.commands.iter().any(|one| ids.contains(&key(one)));
                if !taken.group.is_empty()
                    && (is_there || commands > most || bytes > STATES_BYTES_MAX)
                {
                    break;
                }
                ids.extend(bundle.commands.iter().map(key));
                share.iter_mut().for_each(|left| **left -= 1);
            }
            // Bundles whose callers have gone are dropped without effect.
            let mut bundle = waiting.take_first().filter(|bundle| !bundle.is_abandoned());
            bundle.iter_mut().for_each(Bundle::begin_turn);
            if weight.is_some() { taken.group.extend(bundle) } else { taken.alone.extend(bundle) }
        }
        skipped.into_iter().rev().for_each(|bundle| waiting.bundles.push_front(bundle));
        Some(taken)
    }

    /// The number of queued commands.
    pub(super) fn commands(&self) -> usize {
        self.0.lock().commands
    }
}

impl Waiting {
    fn begin_serving(&mut self) -> bool {
        !self.bundles.is_empty() && !std::mem::replace(&mut self.is_served, true)
    }

    fn take_first(&mut self) -> Option<Bundle> {
        self.take_at(0)
    }

    fn take_at(&mut self, position: usize) -> Option<Bundle> {
        let bundle = self.bundles.remove(position)?;
        self.commands -= bundle.commands.len();
        Some(bundle)
    }
}

/// The position of a bundle in the queue, which stays the same when its deadline is extended.
fn order(bundle: &Bundle) -> (Instant, impl Ord) {
    (bundle.turn_deadline.earliest(), &bundle.id.0)
}
