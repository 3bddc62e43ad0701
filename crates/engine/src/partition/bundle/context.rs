//! The state that all bundles of a node share.

use super::blocked::BlockedPartitions;
use super::prediction::callees::Callees;
use super::prediction::costs::Costs;
use super::prediction::gathering::Gathering;
use super::prediction::guesses::Guesses;
use super::prediction::prefetch::Prefetcher;
use super::queue::BundleQueue;
use super::request::{Bundle, was_handled};
use super::run_ahead::LatestAhead;
use crate::partition::command::BundleResult;
use crate::partition::deadline::Progress;
use crate::partition::registry::Registry;
use crate::partition::shared::Shared;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The maximum number of concurrent groups. Groups that write overlap only if some are slow.
const GROUPS_MAX: usize = 8;
/// The number of groups of only read-only transactions that run concurrently.
pub(super) const READERS_MAX: usize = 2;
/// The maximum number of bundles that run alone concurrently.
const ALONE_MAX: usize = 32;
/// After a cached state has turned out to be stale, this many runs validate those that they use.
const DOUBTING_RUNS: u32 = 32;

pub(in crate::partition) struct BundleContext {
    pub(super) shared: Arc<Shared>,
    pub(super) registry: Arc<Registry>,
    pub(super) queue: BundleQueue,
    /// When a bundle was last handled.
    pub(crate) progress: Progress,
    pub(super) latest_ahead: LatestAhead,
    pub(super) blocked: BlockedPartitions,
    pub(super) callees: Callees,
    pub(super) prefetcher: Arc<Prefetcher>,
    pub(super) guesses: Guesses,
    pub(super) costs: Costs,
    pub(crate) gathering: Gathering,
    /// How many more runs of transactions validate the cached states that they use.
    doubts: AtomicU32,
    /// Permits for groups, for those that only read, and for bundles that run alone.
    pub(super) groups: Arc<Semaphore>,
    pub(super) readers: Arc<Semaphore>,
    pub(super) alone: Arc<Semaphore>,
    /// Locked while a group queues for the turns of its partitions.
    pub(super) turns_gate: parking_lot::Mutex<()>,
}

impl BundleContext {
    pub(crate) fn new(shared: Arc<Shared>, registry: Arc<Registry>) -> BundleContext {
        let [groups, readers, alone] =
            [GROUPS_MAX, READERS_MAX, ALONE_MAX].map(|most| Arc::new(Semaphore::new(most)));
        let (queue, latest_ahead, blocked, turns_gate) = Default::default();
        let (callees, prefetcher, guesses, costs, gathering, doubts) = Default::default();
        BundleContext {
            shared,
            registry,
            queue,
            progress: Progress::default(),
            latest_ahead,
            blocked,
            callees,
            prefetcher,
            guesses,
            costs,
            gathering,
            doubts,
            groups,
            readers,
            alone,
            turns_gate,
        }
    }

    /// Records that another node may have written entities that are cached here. Without a
    /// validation, each of them would cost a whole group its append.
    pub(super) fn doubt_cache(&self) {
        self.doubts.store(DOUBTING_RUNS, Relaxed);
    }

    /// Returns whether the next run of transactions must validate cached states.
    pub(super) fn take_doubt(&self) -> bool {
        self.doubts.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok()
    }

    /// Sends the caller of a bundle its result.
    pub(super) fn respond(&self, bundle: &mut Bundle, result: BundleResult) {
        if was_handled(&result) {
            self.progress.note(Instant::now());
        }
        bundle.respond(|name| self.registry.handlers_of(name), &self.shared.failures, result);
    }
}
