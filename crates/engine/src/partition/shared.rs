//! What the tasks of all partitions share, and what the tasks of one partition do.

use super::alarms::Alarms;
use super::cache::Caches;
use super::command::CommandError;
use super::handlers::{ActiveHandlers, keeps};
use super::queue::WaitsForStorage;
use super::snapshot::Snapshot;
use super::under_way::UnderWay;
use arc_swap::ArcSwapOption;
use futures_util::future::{BoxFuture, FutureExt};
use quokka_core::unique::{Holders, UniqueIndex, ValueHash};
use quokka_core::{CommandId, EntityId, Head, LoadedEntity, Partition, StoredEvent};
use quokka_platform::backoff::Backoff;
use quokka_platform::metrics::BatchMetrics;
use quokka_storage::log::{Catalog, Log, Newest};
use quokka_storage::store::{EventStore, StoreError};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// The most bytes of states that one batch reads, and that large batches of all partitions work on
/// at the same time. One entity's state may be larger.
pub(super) const STATES_BYTES_MAX: usize = 8 << 20;
/// The most bytes of recorded events that one lookup loads: more than any one append has.
pub(super) const RECORDED_BYTES_MAX: usize = 12 << 20;
/// From how many bytes of states on a batch is large.
pub(super) const LARGE_MIN: usize = 256 << 10;
/// How long a batch waits for its share, and how long it keeps it: whoever is held up holds up
/// nobody else for long.
const SHARE_WAIT_MAX: Duration = Duration::from_secs(3);
const SHARE_KEPT_MAX: Duration = Duration::from_secs(3);

/// How often writers look whether they may go on under the rules of their type.
const RULES_PAUSE: Duration = Duration::from_millis(10);

/// Settings of all workers.
#[derive(Debug, Clone)]
pub struct Options {
    /// How long a caller waits for an answer.
    pub timeout: Duration,
    /// How long a bundle may take.
    pub bundle_timeout: Duration,
    /// The most commands that wait in one partition's queue.
    pub queue_max: usize,
    /// The most commands in one batch.
    pub batch_rows_max: usize,
    /// The most bytes of rows in one batch.
    pub batch_bytes_max: usize,
    /// The most bytes that one row may take.
    pub row_bytes_max: usize,
    /// Whether a command id that was used for something else is refused instead of answered.
    pub refuse_reuse: bool,
    /// The most bytes of states and of answers kept in memory, each.
    pub cache_bytes_max: u64,
    /// How long a batch that surely did not happen is tried again before its callers are told.
    pub retry_for: Duration,
}

/// What all workers share.
pub(super) struct Shared {
    pub options: Options,
    /// For reads.
    pub log: Log,
    /// For appends.
    pub store: Arc<dyn EventStore>,
    pub caches: Caches,
    pub metrics: BatchMetrics,
    pub under_way: UnderWay,
    /// [`STATES_BYTES_MAX`], in KiB: each state is in memory several times until it is written.
    pub large: Arc<Semaphore>,
    pub queued: AtomicUsize,
    /// Told by whoever waits for other rules, or for code that keeps them.
    pub waits_for_rules: Notify,
    pub alarms: Alarms,
    pub closing: CancellationToken,
    pub workers: TaskTracker,
}

impl Shared {
    /// Waits until the handlers of a type may write; none where it has none.
    pub async fn wait_for_rules(
        &self,
        active: impl Fn() -> Option<Arc<ActiveHandlers>>,
        deadline: Instant,
    ) -> Result<Option<Arc<ActiveHandlers>>, StoreError> {
        loop {
            let found = match active().filter(|found| !found.handlers.is_retired()) {
                Some(found) if !found.may_write(&self.log.catalog()) => found,
                found => return Ok(found),
            };
            self.waits_for_rules.notify_one();
            let (handlers, entity_type) = (&*found.handlers, found.handlers.entity_type());
            // A program cannot take the code of another one.
            let is_in_vain =
                handlers.files().is_none() && !keeps(handlers, &self.log.rules(entity_type));
            if is_in_vain || Instant::now() >= deadline {
                return Err(StoreError::Unavailable(format!(
                    "{entity_type} has another `reshape` or `unique` than the code of this node"
                )));
            }
            tokio::time::sleep(RULES_PAUSE).await;
        }
    }

    /// The cached entity, if a run with this snapshot can build on it.
    pub fn cached<H>(
        &self,
        partition: &Partition,
        id: &EntityId,
        snapshot: &Snapshot<H>,
    ) -> Option<LoadedEntity> {
        self.caches.state(partition, id)?.loaded(partition, id, snapshot)
    }
}

/// A batch's share of [`Shared::large`]; none where its states are small, or others kept it waiting
/// for too long.
pub(super) type LargeShare = Option<DropGuard>;

/// Others work on as many large states as the node may.
pub(super) struct Busy;

/// What the tasks of one partition share.
pub(super) struct PartitionContext {
    pub shared: Arc<Shared>,
    pub partition: Partition,
    /// The active handlers for the partition's entity type; none while the type is gone.
    pub handlers: Arc<ArcSwapOption<ActiveHandlers>>,
    pub waits_for_storage: Arc<WaitsForStorage>,
}

impl PartitionContext {
    /// The newest events of entities. They were only seen: what is built on them says so
    /// ([`quokka_core::Needs`]). None where their documents are more than a batch may read.
    pub async fn read_newest(
        &self,
        ids: &[EntityId],
    ) -> Result<Option<Vec<Option<Newest>>>, CommandError> {
        let read = async || match self
            .shared
            .log
            .newest_seen(&self.partition.entity_type, ids, STATES_BYTES_MAX)
            .await
        {
            Err(StoreError::TooLarge) => Ok(None),
            found => found.map(Some),
        };
        self.read(|| read().boxed()).await
    }

    /// The newest event of the partition. It was only seen.
    pub async fn read_head(&self) -> Result<Option<Head>, CommandError> {
        let partition = std::slice::from_ref(&self.partition);
        Ok(self.read(|| self.shared.log.heads_of(partition).boxed()).await?.pop().flatten())
    }

    /// Makes sure that what this node remembers of the log was looked for since a connection was
    /// lost.
    pub async fn make_sure(&self) -> Result<(), CommandError> {
        if self.shared.log.is_sure() {
            Ok(())
        } else {
            self.read(|| self.shared.log.look().boxed()).await
        }
    }

    /// Reads the catalog again.
    pub async fn refresh_catalog(&self) -> Result<(), CommandError> {
        self.read(|| self.shared.log.refresh_catalog().boxed()).await
    }

    /// Which of these commands may be recorded in archived files.
    pub async fn maybe_archived(
        &self,
        catalog: &Catalog,
        commands: &[(EntityId, CommandId)],
    ) -> Result<Vec<usize>, CommandError> {
        self.read(|| self.shared.log.maybe_archived(catalog, &self.partition, commands).boxed())
            .await
    }

    /// Who holds these unique values.
    pub async fn holders(
        &self,
        index: &UniqueIndex,
        values: &[ValueHash],
    ) -> Result<Holders, CommandError> {
        self.read(|| self.shared.log.holders(index, values).boxed()).await
    }

    /// The events that commands made, without their states.
    pub async fn find(
        &self,
        commands: &[(EntityId, CommandId)],
    ) -> Result<Vec<Option<StoredEvent>>, CommandError> {
        self.read(|| self.shared.log.find(&self.partition.entity_type, commands).boxed()).await
    }

    /// The same for several commands; none if their events take more than `bytes_max`.
    pub async fn find_within(
        &self,
        commands: &[(EntityId, CommandId)],
        bytes_max: usize,
    ) -> Result<Option<Vec<Option<StoredEvent>>>, CommandError> {
        let (log, entity_type) = (&self.shared.log, &self.partition.entity_type);
        let if_within = |found| match found {
            Err(StoreError::TooLarge) => Ok(None),
            found => Result::map(found, Some),
        };
        self.read(|| log.find_within(entity_type, commands, bytes_max).map(if_within).boxed()).await
    }

    /// Takes the share for so many bytes of states. Where it does not wait, there may be none left
    /// (`Err`).
    pub async fn large_share(&self, bytes: usize, waits: bool) -> Result<LargeShare, Busy> {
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
        tokio::spawn({
            let is_done = is_done.clone();
            async move {
                let _ = timeout(SHARE_KEPT_MAX, is_done.cancelled()).await;
                drop(permit);
            }
        });
        Ok(Some(is_done.drop_guard()))
    }

    /// Reads until the database answers.
    pub async fn read<'r, T>(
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

    pub fn retry_budget(&self) -> RetryBudget {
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
    pub async fn wait(&mut self, error: StoreError) -> Result<(), CommandError> {
        if !matches!(error, StoreError::Unavailable(_)) || Instant::now() >= self.ends {
            return Err(error.into());
        }
        self.waits_for_storage.set(true);
        self.backoff.wait().await;
        Ok(())
    }
}
