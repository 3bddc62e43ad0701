//! State shared by a node's task pollers.

use super::indexes::Indexes;
use crate::cluster::Cluster;
use crate::partition::{Alarms, Partitions};
use quokka_core::ShardId;
use quokka_platform::calls::Destination;
use quokka_platform::opaque::Opaque;
use quokka_storage::store::Store;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::{Semaphore, watch};
use tokio_util::task::TaskTracker;

/// The maximum number of concurrent task updates, which leaves connections for commands.
const UPDATES_MAX: usize = 2;

/// Settings for running tasks.
#[derive(Debug, Clone)]
pub struct Options {
    /// The maximum number of fired commands in flight on a node.
    pub running_max: usize,
}

impl Default for Options {
    fn default() -> Options {
        Options { running_max: 256 }
    }
}

/// A handle to a node's task runner. Clones share it.
#[derive(Clone)]
pub struct Tasks(pub(super) Arc<Opaque<Inner>>);

pub(super) struct Inner {
    pub options: Options,
    pub store: Arc<dyn Store>,
    pub cluster: Cluster,
    pub updates: Semaphore,
    /// The number of attempts started, and of attempts ended.
    pub begun: AtomicU64,
    pub ended: AtomicU64,
    /// The call destinations, by name.
    pub destinations: watch::Sender<BTreeMap<String, Arc<Destination>>>,
    /// The calls in flight. Closed at shutdown.
    pub calling: TaskTracker,
    pub has_tables: AtomicBool,
    pub indexes: OnceLock<Box<dyn Indexes>>,
}

impl Tasks {
    /// Nothing runs before [`Tasks::start`].
    pub fn new(options: Options, store: Arc<dyn Store>, cluster: Cluster) -> Tasks {
        let (begun, ended, destinations, calling, has_tables, indexes) = Default::default();
        let updates = Semaphore::new(UPDATES_MAX);
        Tasks(Arc::new(Opaque::new(Inner {
            options,
            store,
            cluster,
            updates,
            begun,
            ended,
            destinations,
            calling,
            has_tables,
            indexes,
        })))
    }

    /// Lets jobs take their candidates from these indexes.
    pub fn with_indexes(self, indexes: impl Indexes + 'static) -> Tasks {
        self.0.indexes.get_or_init(|| Box::new(indexes));
        self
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

    pub(crate) fn destination(&self, address: &str) -> Option<Arc<Destination>> {
        self.0.destinations.borrow().get(address).cloned()
    }

    pub(super) fn alarms(&self) -> &Alarms {
        self.partitions().alarms()
    }

    /// Returns whether the task tables exist. Without them, there are no tasks.
    pub fn has_tables(&self) -> bool {
        self.0.has_tables.load(Ordering::Acquire)
    }
}
