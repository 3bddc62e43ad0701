//! The queue of a node's bundles. All that are waiting leave as one group, so a thousand callers of
//! one entity cost little more than one. Each consecutive failure halves the next group.

use super::request::Bundle;
use crate::partition::command::Bundled;
use crate::partition::shared::{LARGE_MIN, STATES_BYTES_MAX};
use parking_lot::Mutex;
use std::collections::{HashSet, VecDeque};
use tokio::time::Instant;

/// The most commands of a group, and of a bundle that goes in one.
const GROUP_MAX: usize = 1000;
const SHORT_MAX: usize = 100;
/// How many groups look first whether their commands are recorded, after one that lost its append
/// to such a command.
const LOOKS: u32 = 32;

/// The bundles that wait to be tried.
#[derive(Default)]
pub(super) struct BundleQueue(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    bundles: VecDeque<Bundle>,
    /// How many commands they have together.
    commands: usize,
    /// Whether somebody takes them from here.
    is_served: bool,
    /// How often a group has failed in a row: the more, the smaller the next one is.
    failures: u32,
    /// Why the last group could not be tried.
    trouble: Option<String>,
    /// How many groups still look first whether their commands are recorded.
    looks: u32,
}

/// What is taken from the queue at one moment.
#[derive(Default)]
pub(super) struct Taken {
    pub group: Vec<Bundle>,
    /// Bundles that would hold up others: long ones, those with a command that is likely to hang or
    /// with large states, and those that could not be decided in a group.
    pub alone: Vec<Bundle>,
}

impl BundleQueue {
    /// Puts bundles in front of all that came later, to whichever node: those that are new here,
    /// and those that were tried. Whether somebody has to take them from here.
    pub fn put(&self, bundles: Vec<Bundle>) -> bool {
        let mut waiting = self.0.lock();
        for bundle in bundles {
            waiting.commands += bundle.commands.len();
            let place = waiting.bundles.partition_point(|other| {
                (other.deadline, &other.id.0) < (bundle.deadline, &bundle.id.0)
            });
            waiting.bundles.insert(place, bundle);
        }
        waiting.begin_serving()
    }

    /// Notes how a try ended: how often one has failed in a row.
    pub fn note(&self, is_done: bool, trouble: Option<String>) -> u32 {
        let mut waiting = self.0.lock();
        waiting.failures = if is_done { 0 } else { waiting.failures.saturating_add(1) };
        waiting.trouble = trouble;
        waiting.failures
    }

    /// Notes that a group has lost its append to a key: more of those who come now may be callers
    /// who ask again.
    pub fn note_taken(&self) {
        self.0.lock().looks = LOOKS;
    }

    /// Whether the next group looks first whether its commands are recorded.
    pub fn looks_first(&self) -> bool {
        let mut waiting = self.0.lock();
        let before = waiting.looks;
        waiting.looks = before.saturating_sub(1);
        before > 0
    }

    /// Takes those whose time is up.
    pub fn take_late(&self) -> Vec<Bundle> {
        let (mut late, now) = (Vec::new(), Instant::now());
        let mut waiting = self.0.lock();
        // They came in this order.
        while waiting.bundles.front().is_some_and(|bundle| bundle.deadline <= now) {
            late.extend(waiting.take_first());
        }
        for bundle in &mut late {
            bundle.trouble = bundle.trouble.take().or_else(|| waiting.trouble.clone());
        }
        late
    }

    /// Takes what goes together from the front. None where nobody waits; from then on, nobody takes
    /// from here. `weigh` tells about how many bytes the states of a bundle take, or none where one
    /// of its commands is likely to hang.
    pub fn take(&self, weigh: impl Fn(&Bundle) -> Option<usize>) -> Option<Taken> {
        let mut waiting = self.0.lock();
        if waiting.bundles.is_empty() {
            waiting.is_served = false;
            return None;
        }
        let most = (GROUP_MAX >> waiting.failures.min(GROUP_MAX.ilog2())).max(1);
        let mut taken = Taken::default();
        let (mut commands, mut bytes, mut ids) = (0, 0, HashSet::new());
        while let Some(bundle) = waiting.bundles.front() {
            let weight = weigh(bundle).filter(|weight| {
                *weight <= LARGE_MIN && bundle.commands.len() <= SHORT_MAX && !bundle.goes_alone
            });
            if let Some(weight) = weight {
                let key = |Bundled { entity_type, command, .. }: &Bundled| {
                    (entity_type.clone(), command.entity_id.clone(), command.command_id.clone())
                };
                (commands, bytes) = (commands + bundle.commands.len(), bytes + weight);
                // The second try of a bundle is answered once the first one is decided.
                let is_there = bundle.commands.iter().any(|one| ids.contains(&key(one)));
                if !taken.group.is_empty()
                    && (is_there || commands > most || bytes > STATES_BYTES_MAX)
                {
                    break;
                }
                ids.extend(bundle.commands.iter().map(key));
            }
            // Nothing has happened of those whose callers have gone.
            let bundle = waiting.take_first().filter(|bundle| !bundle.is_abandoned());
            if weight.is_some() { taken.group.extend(bundle) } else { taken.alone.extend(bundle) }
        }
        Some(taken)
    }

    /// How many commands wait.
    pub fn commands(&self) -> usize {
        self.0.lock().commands
    }
}

impl Waiting {
    fn begin_serving(&mut self) -> bool {
        !self.bundles.is_empty() && !std::mem::replace(&mut self.is_served, true)
    }

    fn take_first(&mut self) -> Option<Bundle> {
        let bundle = self.bundles.pop_front()?;
        self.commands -= bundle.commands.len();
        Some(bundle)
    }
}
