//! The state that all bundles of a node share.

use super::blocked::BlockedPartitions;
use super::callees::Callees;
use super::queue::BundleQueue;
use super::request::Bundle;
use super::run_ahead::LatestAhead;
use crate::partition::command::BundleResult;
use crate::partition::registry::Registry;
use crate::partition::shared::Shared;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The maximum number of concurrent groups. Groups overlap only if some are slow.
const GROUPS_MAX: usize = 8;
/// The maximum number of bundles that run alone concurrently.
const ALONE_MAX: usize = 32;

pub(in crate::partition) struct BundleContext {
    pub(super) shared: Arc<Shared>,
    pub(super) registry: Arc<Registry>,
    pub(super) queue: BundleQueue,
    pub(super) latest_ahead: LatestAhead,
    pub(super) blocked: BlockedPartitions,
    pub(super) callees: Callees,
    /// Permits for groups, and for bundles that run alone.
    pub(super) groups: Arc<Semaphore>,
    pub(super) alone: Arc<Semaphore>,
    /// Locked while a group queues for the turns of its partitions.
    pub(super) turns_gate: parking_lot::Mutex<()>,
}

impl BundleContext {
    pub(crate) fn new(shared: Arc<Shared>, registry: Arc<Registry>) -> BundleContext {
        let [groups, alone] = [GROUPS_MAX, ALONE_MAX].map(|most| Arc::new(Semaphore::new(most)));
        let (queue, latest_ahead, blocked, callees, turns_gate) = Default::default();
        BundleContext {
            shared,
            registry,
            queue,
            latest_ahead,
            blocked,
            callees,
            groups,
            alone,
            turns_gate,
        }
    }

    /// Sends the caller of a bundle its result.
    pub(super) fn respond(&self, bundle: &mut Bundle, result: BundleResult) {
        bundle.respond(|entity_type| self.registry.handlers_of(entity_type), result);
    }
}
