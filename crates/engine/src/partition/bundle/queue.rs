//! The queue of a node's bundles. All that are waiting leave as one group, so a thousand callers of
//! one entity cost little more than one. Each consecutive failure halves the next group. A group
//! holds either bundles or transactions, and only a share of the transactions of each command.
//!
//! Under a backlog, the oldest bundles are always near their deadlines, and no group would commit
//! if those ended its attempt. So a group gets the time that recent ones have needed, and bundles
//! that have less than that left let the others go first.

use super::prediction::costs::Costs;
use super::request::Bundle;
use crate::partition::cause::Outage;
use crate::partition::command::Bundled;
use crate::partition::shared::{LARGE_MIN, STATES_BYTES_MAX};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of commands in a group, and in a bundle that may join a group.
pub(super) const GROUP_MAX: usize = 1000;
const SHORT_MAX: usize = 100;
/// After an append conflicts with a recorded command, this many groups look up their command ids
/// before they run.
const EAGER_LOOKUPS: u32 = 32;
/// The minimum time that a group gets to send its append, even if a bundle's deadline is sooner.
const ATTEMPT_MIN: Duration = Duration::from_millis(500);
/// It also gets this multiple of the time that the last one has taken, or was cut short at.
const ATTEMPT_MARGIN: u32 = 2;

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
    /// How long the last group took until its append, or until it ended without one.
    preparation: Duration,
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

    /// Records how long a group took until its append, or until it ended without one.
    pub(super) fn note_preparation(&self, took: Duration) {
        self.0.lock().preparation = took;
    }

    /// The time that a group gets until its append, if its bundles have this time limit.
    pub(super) fn attempt_time(&self, time_limit: Duration) -> Duration {
        self.0.lock().attempt_time().min(time_limit.max(ATTEMPT_MIN))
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
        let needed = waiting.time_needed(now);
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
            let is_short_of_time = needed.is_some_and(|time| bundle.is_short_of(time, now));
            if is_other_kind || is_short_of_time || share.as_deref() == Some(&0) {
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
            bundle.iter_mut().for_each(Bundle::end_wait);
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

    fn attempt_time(&self) -> Duration {
        ATTEMPT_MIN.max(self.preparation * ATTEMPT_MARGIN)
    }

    /// The time that a bundle needs to join the next group. Returns `None` if attempts are quick,
    /// or if not even the newest bundle has that time.
    fn time_needed(&self, now: Instant) -> Option<Duration> {
        let needed = self.attempt_time();
        let newest = self.bundles.back()?;
        (needed > ATTEMPT_MIN && !newest.is_short_of(needed, now)).then_some(needed)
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

#[cfg(test)]
mod tests {
    use super::super::request::Caller;
    use super::super::tests::bundled;
    use super::*;
    use crate::partition::admission::{Arrival, Load, QueueMemory};
    use crate::partition::simulation::account;
    use quokka_core::{ShardCount, ShardId};
    use std::sync::Arc;
    use tokio::sync::oneshot;

    const TIMEOUT: Duration = Duration::from_secs(10);

    /// Queues bundles that have these seconds left, and returns the same of the next group.
    fn next_group(preparation: Duration, seconds_left: &[u64], is_sheddable: bool) -> Vec<u64> {
        let memory = Arc::new(QueueMemory::new(1 << 20));
        let load = Load::new(&account(), ShardCount::new(1).unwrap(), TIMEOUT, memory);
        let queue = BundleQueue::default();
        let now = Instant::now();
        let mut callers = Vec::new();
        for seconds in seconds_left {
            let deadline = now + Duration::from_secs(*seconds);
            let (caller, response) = oneshot::channel();
            let commands = vec![bundled("a", &seconds.to_string(), "add 1")];
            let mut bundle = Bundle::new(commands, deadline.into(), Caller::Bundle(caller));
            bundle.began = deadline - TIMEOUT;
            let deadline = is_sheddable.then_some(deadline);
            let arrival = Arrival { shard: ShardId(0), bytes: 0, deadline, crowded_from: 100 };
            bundle.place = load.admit(arrival).ok();
            queue.put(vec![bundle]);
            callers.push(response);
        }
        queue.note_preparation(preparation);
        let group = queue.take(&Costs::default(), |_| Some(0)).unwrap().group;
        assert_eq!(group.len() + queue.commands(), seconds_left.len());
        group.iter().map(|bundle| (bundle.deadline - now).as_secs()).collect()
    }

    #[test]
    fn a_group_gets_more_time_than_the_last_one_took_up_to_the_timeout() {
        let queue = BundleQueue::default();
        for (took, expected) in [(10, 500), (500, 1000), (8000, 10_000), (100, 500)] {
            queue.note_preparation(Duration::from_millis(took));
            assert_eq!(queue.attempt_time(TIMEOUT).as_millis(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_bundle_near_its_deadline_does_not_cut_the_attempt_of_others_short() {
        tokio::time::advance(TIMEOUT).await;
        for (case, millis, queued, is_sheddable, expected) in [
            ("quick attempts", 200, &[0, 1, 9][..], true, &[0, 1, 9][..]),
            ("slow attempts", 1000, &[0, 1, 3, 9], true, &[3, 9]),
            ("half of the timeout is enough", 9000, &[4, 6, 9], true, &[6, 9]),
            ("none has the time", 1000, &[0, 1], true, &[0, 1]),
            ("lines of a bulk request keep their order", 1000, &[1, 9], false, &[1, 9]),
        ] {
            let group = next_group(Duration::from_millis(millis), queued, is_sheddable);
            assert_eq!(group, expected, "{case}");
        }
    }
}
