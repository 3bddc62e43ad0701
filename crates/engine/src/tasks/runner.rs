//! What the pollers of a node share.

use crate::cluster::Cluster;
use crate::partition::{Alarms, Partitions};
use quokka_core::ShardId;
use quokka_platform::calls::Destination;
use quokka_storage::store::Store;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::{Semaphore, watch};
use tokio_util::task::TaskTracker;

/// How many statements note tries at once, so that they leave connections to commands.
const NOTES_MAX: usize = 2;

/// Settings.
#[derive(Debug, Clone)]
pub struct Options {
    /// How many fired commands a node has under way at most.
    pub running_max: usize,
}

impl Default for Options {
    fn default() -> Options {
        Options { running_max: 256 }
    }
}

/// The tasks of a node; a clone shares them.
#[derive(Clone)]
pub struct Tasks(pub(super) Arc<Inner>);

pub(super) struct Inner {
    pub options: Options,
    pub store: Arc<dyn Store>,
    pub cluster: Cluster,
    pub notes: Semaphore,
    /// How many tries have begun, and how many ended.
    pub begun: AtomicU64,
    pub ended: AtomicU64,
    /// Where calls go, by their names.
    pub destinations: watch::Sender<BTreeMap<String, Arc<Destination>>>,
    /// The calls under way; closed when the server stops.
    pub calling: TaskTracker,
    pub has_tables: AtomicBool,
}

impl Tasks {
    /// Nothing runs before [`Tasks::start`].
    pub fn new(options: Options, store: Arc<dyn Store>, cluster: Cluster) -> Tasks {
        let (begun, ended, destinations, calling, has_tables) = Default::default();
        let notes = Semaphore::new(NOTES_MAX);
        Tasks(Arc::new(Inner {
            options,
            store,
            cluster,
            notes,
            begun,
            ended,
            destinations,
            calling,
            has_tables,
        }))
    }

    pub(super) fn store(&self) -> &dyn Store {
        &*self.0.store
    }

    pub(super) fn partitions(&self) -> &Partitions {
        self.0.cluster.router().partitions()
    }

    /// The shards whose tasks this node runs.
    pub(super) fn own_shards(&self) -> Vec<ShardId> {
        let all = (0..self.store().shards().get()).map(ShardId);
        all.filter(|shard| self.0.cluster.handles(*shard)).collect()
    }

    pub(super) fn destination(&self, address: &str) -> Option<Arc<Destination>> {
        self.0.destinations.borrow().get(address).cloned()
    }

    pub(super) fn alarms(&self) -> &Alarms {
        self.partitions().alarms()
    }

    /// Whether the database has the tables of tasks. Without them, there is none.
    pub fn has_tables(&self) -> bool {
        self.0.has_tables.load(Ordering::Acquire)
    }
}
