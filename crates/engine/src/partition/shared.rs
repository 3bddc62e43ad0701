//! State shared by all partitions ([`Shared`]) and within one partition ([`PartitionContext`]).

use super::admission::QueueMemory;
use super::alarms::Alarms;
use super::cause::Outage;
use super::command::{Command, CommandError};
use super::deadline::Progress;
use super::handlers::{ActiveHandlers, keeps};
use super::in_flight::UnderWay;
use super::queue::{Arrivals, Envelope, WaitsForStorage};
use super::snapshot::Snapshot;
use super::state::cache::{CachedState, Caches};
use super::state::expiry_times::ExpiryTimes;
use super::state::handoff::OfferedStates;
use crate::failures::Failures;
use arc_swap::ArcSwapOption;
use futures_util::future::{BoxFuture, FutureExt};
use quokka_core::transaction::Limits;
use quokka_core::unique::{Holders, UniqueIndex, ValueHash};
use quokka_core::{CommandId, EntityId, EntityType, Head, LoadedEntity, Partition, StoredEvent};
use quokka_handler::job_filter::CompileFilter;
use quokka_platform::backoff::Backoff;
use quokka_platform::metrics::BatchMetrics;
use quokka_platform::task;
use quokka_storage::log::{Catalog, Log, Newest, Validator};
use quokka_storage::store::{EventStore, SqlStore, StoreError};
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// The maximum size of the states that one batch reads, and that all large batches together hold. A
/// single state may be larger.
pub(super) const STATES_BYTES_MAX: usize = 8 << 20;
/// The maximum size of the events that one lookup loads, in addition to those of its own append.
pub(super) const RECORDED_BYTES_MAX: usize = 12 << 20;
/// The state size from which a batch counts as large.
pub(super) const LARGE_MIN: usize = 256 << 10;
/// How long a batch waits for its share of the memory budget, and how long it may hold it, so that
/// a stalled batch does not block others for long.
const SHARE_WAIT_MAX: Duration = Duration::from_secs(3);
const SHARE_KEPT_MAX: Duration = Duration::from_secs(3);

/// The interval at which blocked writers check the rules of their type.
const RULES_PAUSE: Duration = Duration::from_millis(10);

/// Settings of all workers.
#[derive(Debug, Clone)]
pub struct Options {
    /// The command timeout.
    pub timeout: Duration,
    /// The bundle timeout.
    pub bundle_timeout: Duration,
    /// The maximum number of commands in one partition's queue.
    pub queue_max: usize,
    /// The maximum size of the commands that the node has admitted and not yet responded to.
    pub queue_bytes_max: usize,
    /// The maximum number of commands in one batch.
    pub batch_rows_max: usize,
    /// The maximum size of the rows of one batch.
    pub batch_bytes_max: usize,
    /// The maximum size of one row.
    pub row_bytes_max: usize,
    /// Whether a command id that was used for a different request fails instead of being replayed.
    pub refuse_reuse: bool,
    /// The maximum size of all cached states and responses together.
    pub cache_bytes_max: u64,
    /// How long a batch that definitely failed is retried before its callers get the error.
    pub retry_for: Duration,
}

/// What a worker needs to evaluate the filter of a job, and to find due expiry timers.
pub struct JobFilters {
    /// Where jobs and timers are stored.
    pub store: Arc<dyn SqlStore>,
    /// Compiles a filter for the active code.
    pub compile: CompileFilter,
}

type SubmitTransaction = Box<dyn Fn(EntityType, Envelope) + Send + Sync>;
type FireExpiry = Box<
    dyn Fn(EntityType, Vec<EntityId>) -> BoxFuture<'static, Result<(), StoreError>> + Send + Sync,
>;

/// What all workers share.
pub(super) struct Shared {
    pub(crate) options: Options,
    /// For reads.
    pub(crate) log: Log,
    /// For appends.
    pub(crate) store: Arc<dyn EventStore>,
    pub(crate) caches: Caches,
    pub(crate) expiry_times: ExpiryTimes,
    pub(crate) validator: Validator,
    pub(crate) offered: OfferedStates,
    pub(crate) metrics: BatchMetrics,
    pub(crate) under_way: UnderWay,
    /// The memory budget of [`STATES_BYTES_MAX`], in KiB. A state is in memory several times until
    /// it is written.
    pub(crate) large: Arc<Semaphore>,
    pub(crate) queued: AtomicUsize,
    pub(crate) queue_memory: Arc<QueueMemory>,
    /// Notified by writers that wait for a change of rules or for matching code.
    pub(crate) waits_for_rules: Notify,
    /// Moves a command to the queue of transactions, which is created after this.
    pub(crate) transactions: OnceLock<SubmitTransaction>,
    /// Fires due expiry timers through the queues, which are also created later.
    pub(crate) fire_expiry: OnceLock<FireExpiry>,
    pub(crate) job_filters: Option<JobFilters>,
    pub(crate) failures: Failures,
    pub(crate) alarms: Alarms,
    pub(crate) closing: CancellationToken,
    pub(crate) workers: TaskTracker,
}

impl Shared {
    pub(super) fn limits(&self) -> Limits {
        let transaction_bytes_max = self.store.append_bytes_max();
        Limits { row_bytes_max: self.options.row_bytes_max, transaction_bytes_max }
    }

    /// Waits until a type's handlers may write. Returns `None` if the type has no handlers.
    pub(super) async fn wait_for_rules(
        &self,
        active: impl Fn() -> Option<Arc<ActiveHandlers>>,
        deadline: Instant,
    ) -> Result<Option<Arc<ActiveHandlers>>, Outage> {
        loop {
            let found = match active().filter(|found| !found.handlers.is_retired()) {
                Some(found) if !found.may_write(&self.log.catalog()) => found,
                found => return Ok(found),
            };
            self.waits_for_rules.notify_one();
            let (handlers, entity_type) = (&*found.handlers, found.handlers.entity_type());
            // Compiled-in handlers cannot be replaced by another node's code.
            let has_release = self.log.catalog().release.id.is_some();
            let is_hopeless = handlers.module_source().is_none()
                && (has_release || !keeps(handlers, &self.log.rules(entity_type)));
            if is_hopeless || Instant::now() >= deadline {
                let what = if has_release { "release" } else { "`reshape` or `unique`" };
                return Err(Outage::OutdatedCode(format!(
                    "the active {what} of {entity_type} differs from the local code"
                )));
            }
            tokio::time::sleep(RULES_PAUSE).await;
        }
    }

    /// The cached entity, if a run with this snapshot can build on it.
    pub(super) fn cached<H>(
        &self,
        partition: &Partition,
        id: &EntityId,
        snapshot: &Snapshot<H>,
    ) -> Option<LoadedEntity> {
        self.caches.state(partition, id)?.loaded(partition, id, snapshot)
    }

    /// Caches an entity that a run has read from the database, unless a newer version is cached.
    pub(super) fn remember<H>(
        &self,
        partition: &Partition,
        entity: &LoadedEntity,
        snapshot: &Snapshot<H>,
    ) {
        let is_known = |known: LoadedEntity| {
            known.version > entity.version
                || (known.version, known.seen) == (entity.version, entity.seen)
        };
        // The row of a deleted entity may be removed, which would fail every append that names it.
        if entity.seen.is_some()
            && entity.state.is_some()
            && !self.cached(partition, &entity.id, snapshot).is_some_and(is_known)
        {
            let read = CachedState::read(partition, entity, snapshot);
            self.caches.cache_state(partition, &entity.id, read);
        }
    }
}

/// A batch's share of [`Shared::large`]. `None` if its states are small or the wait timed out.
pub(super) type LargeShare = Option<DropGuard>;

/// The node's memory budget for large states is exhausted.
pub(super) struct Busy;

/// What the tasks of one partition share.
pub(super) struct PartitionContext {
    pub(crate) shared: Arc<Shared>,
    pub(crate) partition: Partition,
    /// The active handlers for the partition's entity type, or `None` while it is removed.
    pub(crate) handlers: Arc<ArcSwapOption<ActiveHandlers>>,
    pub(crate) arrivals: Arc<Arrivals>,
    pub(crate) waits_for_storage: Arc<WaitsForStorage>,
    pub(crate) progress: Progress,
}

impl PartitionContext {
    /// The entity, if a batch with this snapshot can build on it without a read.
    pub(super) fn known(&self, id: &EntityId, snapshot: &Snapshot) -> Option<LoadedEntity> {
        let PartitionContext { shared, partition, .. } = self;
        shared.cached(partition, id, snapshot).or_else(|| {
            let offered = shared.offered.take(&partition.entity_type, id);
            let read = offered.or_else(|| shared.caches.just_read(&partition.entity_type, id));
            read?.loaded(partition, id, snapshot)
        })
    }

    /// The entity as a new one, if the command probably creates it and a key would prove otherwise.
    pub(super) fn probably_new(
        &self,
        Command { entity_id, name, .. }: &Command,
        Snapshot { handlers, catalog, .. }: &Snapshot,
    ) -> Option<LoadedEntity> {
        let is_likely = handlers.creations.are_likely() && handlers.can_create(name);
        (is_likely && catalog.end(&self.partition) == 0)
            .then(|| LoadedEntity::new(entity_id.clone()))
    }

    /// Reads the newest events of entities. They may not be durable, so events that build on them
    /// must name them ([`quokka_core::Needs`]). Returns `None` if they exceed the limit of a batch.
    pub(super) async fn read_newest(
        &self,
        ids: &[EntityId],
    ) -> Result<Option<Vec<Result<Option<Newest>, StoreError>>>, CommandError> {
        let read = async || match self
            .shared
            .log
            .each_newest_seen(&self.partition.entity_type, ids, STATES_BYTES_MAX)
            .await
        {
            Err(StoreError::TooLarge) => Ok(None),
            found => found.map(Some),
        };
        self.read(|| read().boxed()).await
    }

    /// Reads the newest event of the partition, which may not be durable.
    pub(super) async fn read_head(&self) -> Result<Option<Head>, CommandError> {
        let partition = std::slice::from_ref(&self.partition);
        Ok(self.read(|| self.shared.log.heads_of(partition).boxed()).await?.pop().flatten())
    }

    /// Checks the log for a rollback, unless that has been done since a connection was last lost.
    pub(super) async fn check_for_rollback(&self) -> Result<(), CommandError> {
        if self.shared.log.is_sure() {
            Ok(())
        } else {
            self.read(|| self.shared.log.look().boxed()).await
        }
    }

    /// Reads the catalog again.
    pub(super) async fn refresh_catalog(&self) -> Result<(), CommandError> {
        self.read(|| self.shared.log.refresh_catalog().boxed()).await
    }

    /// Returns the indices of the commands that may be recorded in archive files.
    pub(super) async fn maybe_archived(
        &self,
        catalog: &Catalog,
        commands: &[(EntityId, CommandId)],
    ) -> Result<Vec<usize>, CommandError> {
        self.read(|| self.shared.log.maybe_archived(catalog, &self.partition, commands).boxed())
            .await
    }

    /// Looks up the holders of these unique values.
    pub(super) async fn holders(
        &self,
        index: &UniqueIndex,
        values: &[ValueHash],
    ) -> Result<Holders, CommandError> {
        self.read(|| self.shared.log.holders(index, values).boxed()).await
    }

    /// Looks up the events of commands, without their states.
    pub(super) async fn find(
        &self,
        commands: &[(EntityId, CommandId)],
    ) -> Result<Vec<Option<StoredEvent>>, CommandError> {
        self.read(|| {
            self.shared.log.find(&self.partition.entity_type, commands, usize::MAX).boxed()
        })
        .await
    }

    /// Like `find`, but returns `None` if the events exceed `bytes_max`.
    pub(super) async fn find_within(
        &self,
        commands: &[(EntityId, CommandId)],
        bytes_max: usize,
    ) -> Result<Option<Vec<Option<StoredEvent>>>, CommandError> {
        let (log, entity_type) = (&self.shared.log, &self.partition.entity_type);
        let if_within = |found| match found {
            Err(StoreError::TooLarge) => Ok(None),
            found => Result::map(found, Some),
        };
        self.read(|| log.find(entity_type, commands, bytes_max).map(if_within).boxed()).await
    }

    /// Reserves `bytes` of the budget for large states. Unless `waits` is set, it fails if the
    /// budget is exhausted.
    pub(super) async fn large_share(&self, bytes: usize, waits: bool) -> Result<LargeShare, Busy> {
        if bytes < LARGE_MIN {
            return Ok(None);
        }
        let (large, kib) = (self.shared.large.clone(), (bytes.min(STATES_BYTES_MAX) >> 10) as u32);
        let permit = match waits {
            true => match timeout(SHARE_WAIT_MAX, large.acquire_many_owned(kib)).await {
                Ok(Ok(permit)) => permit,
                Ok(Err(_)) | Err(_) => return Ok(None),
            },
            false => large.try_acquire_many_owned(kib).map_err(|_| Busy)?,
        };
        let is_done = CancellationToken::new();
        task::spawn({
            let is_done = is_done.clone();
            async move {
                let _ = timeout(SHARE_KEPT_MAX, is_done.cancelled()).await;
                drop(permit);
            }
        });
        Ok(Some(is_done.drop_guard()))
    }

    /// Retries a read while the database is unavailable, within the retry budget.
    pub(super) async fn read<'r, T>(
        &self,
        read: impl Fn() -> BoxFuture<'r, Result<T, StoreError>>,
    ) -> Result<T, CommandError> {
        let mut budget = self.retry_budget();
        loop {
            match read().await {
                Ok(found) => return Ok(found),
                Err(error) => budget.wait(error).await?,
            }
        }
    }

    pub(super) fn retry_budget(&self) -> RetryBudget {
        RetryBudget {
            ends: Instant::now() + self.shared.options.retry_for,
            backoff: Backoff::new(),
            waits_for_storage: self.waits_for_storage.clone(),
        }
    }
}

/// Limits the time spent on retrying an operation that had no effect.
pub(super) struct RetryBudget {
    ends: Instant,
    backoff: Backoff,
    waits_for_storage: Arc<WaitsForStorage>,
}

impl RetryBudget {
    /// Waits before the next attempt, or returns the error if it is permanent or the time is up.
    pub(super) async fn wait(&mut self, error: StoreError) -> Result<(), CommandError> {
        if error.outage().is_none() || Instant::now() >= self.ends {
            return Err(error.into());
        }
        self.waits_for_storage.set(true);
        self.backoff.wait().await;
        Ok(())
    }
}
