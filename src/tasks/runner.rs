//! What the lanes of a node share, and their start.

use super::lane::Lane;
use super::timers::Timers;
use crate::calls::Destination;
use crate::cluster::Cluster;
use crate::partition::{Alarms, Partitions};
use crate::store::tasks::{self, TIMERS};
use crate::store::{Store, StoreError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How many statements note tries at once, so that they leave connections to commands.
const NOTES_MAX: usize = 2;
/// How often it is tried to make the tables, where the user of the database may not.
const TABLES_EVERY: Duration = Duration::from_secs(10);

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
    has_tables: AtomicBool,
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

    async fn make_tables(&self) -> Result<(), StoreError> {
        tasks::create(self.store()).await?;
        self.0.has_tables.store(true, Ordering::Release);
        Ok(())
    }

    /// Makes the tables, and runs tasks until `stop`. A server whose user may not make tables
    /// serves all that needs none.
    pub async fn start(&self, stop: CancellationToken) {
        if let Err(error) = self.make_tables().await {
            tracing::warn!(%error, "the table quokka_tasks cannot be made: commands that set or cancel tasks are refused until it is there");
        }
        let tasks = self.clone();
        tokio::spawn(async move { stop.run_until_cancelled(tasks.run()).await });
    }

    async fn run(&self) {
        while !self.has_tables() && self.make_tables().await.is_err() {
            sleep(TABLES_EVERY).await;
        }
        self.retry_stuck().await;
        let timers = Lane::new(self.clone(), TIMERS).run(Timers(self.clone()));
        tokio::join!(timers, self.follow_addresses());
    }

    /// For new handlers: has stuck commands tried once more.
    pub async fn retry_stuck(&self) {
        if !self.has_tables() {
            return;
        }
        match tasks::retry_stuck(self.store(), TIMERS).await {
            Ok(0) => {}
            Ok(count) => {
                tracing::info!(count, "stuck tasks are tried again");
                self.alarms().ring(TIMERS);
            }
            Err(error) => tracing::warn!(%error, "stuck tasks cannot be tried again now"),
        }
    }
}
