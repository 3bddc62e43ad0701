//! The [`Log`] type, and the retry loops that make its reads durable.

use super::archive::Archive;
use super::catalog::Catalog;
use super::prefix::PrefixReader;
use super::published::Published;
use super::rollback_state::Memory;
use super::rows::Rows;
use crate::store::code::rules::Rules;
use crate::store::{EventStore, StoreError};
use quokka_core::{CommandId, EntityId, EntityKey, EntityType, Partition, ShardCount};
use quokka_platform::opaque::Opaque;
use quokka_platform::pacing::{Background, Pacer, Throttle};
use std::sync::Arc;

/// The maximum number of attempts of a read while connections to the database keep being lost.
const ATTEMPTS_MAX: usize = 5;
/// The number of retries of a read that finds corruption, before the error is reported.
const CORRUPTION_RETRIES: usize = 2;

/// Reads the log of a database. Clones share their state.
#[derive(Clone)]
pub struct Log(pub(super) Arc<Opaque<Inner>>);

pub(super) struct Inner {
    rows: Rows,
    published: Published,
    pacer: Arc<Pacer>,
    pub(crate) memory: Memory,
    pub(crate) prefixes: PrefixReader,
}

/// Marks the start of a read. See [`Log::is_durable_since`] and [`Log::no_rollback_since`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadStart {
    /// The number of lost connections at the start.
    pub(super) lost: u64,
    /// See [`Published::beginning`].
    pub beginning: u64,
}

impl Log {
    /// Creates the log of a database without an archive.
    pub fn new(store: Arc<dyn EventStore>) -> Log {
        Log::on(store, None)
    }

    /// Creates the log of a database whose old events may be archived.
    pub fn with_archive(store: Arc<dyn EventStore>, archive: Arc<Archive>) -> Log {
        Log::on(store, Some(archive))
    }

    pub(super) fn on(store: Arc<dyn EventStore>, archive: Option<Arc<Archive>>) -> Log {
        let memory = Memory::new(store.identity());
        Log(Arc::new(Opaque::new(Inner {
            rows: Rows::new(store, archive),
            published: Published::default(),
            pacer: Arc::default(),
            memory,
            prefixes: PrefixReader::default(),
        })))
    }

    pub(super) fn store(&self) -> &Rows {
        &self.0.rows
    }

    /// The catalog as it was last read.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.store().archive().map(|archive| archive.known()).unwrap_or_default()
    }

    /// The rules of a type in [`Log::catalog`].
    pub fn rules(&self, entity_type: &EntityType) -> Rules {
        self.catalog().rules.get(entity_type).cloned().unwrap_or_default()
    }

    /// Reads the catalog again.
    pub async fn refresh_catalog(&self) -> Result<(), StoreError> {
        match self.store().archive() {
            Some(archive) => archive.refresh().await.map(|_| ()),
            None => Ok(()),
        }
    }

    /// Returns the indexes of the commands that may be recorded in archive files. False positives
    /// are rare.
    pub async fn maybe_archived(
        &self,
        known: &Catalog,
        partition: &Partition,
        commands: &[(EntityId, CommandId)],
    ) -> Result<Vec<usize>, StoreError> {
        match self.store().archive().filter(|_| known.end(partition) > 0) {
            Some(archive) => archive.may_hold(known, partition, commands).await,
            None => Ok(Vec::new()),
        }
    }

    /// The pacing of this node's background work.
    pub fn pacer(&self) -> &Arc<Pacer> {
        &self.0.pacer
    }

    /// Begins a step of background work.
    pub fn throttle(&self, work: Background) -> Throttle {
        self.0.pacer.throttle(work)
    }

    /// The number of shards.
    pub fn shards(&self) -> ShardCount {
        self.store().table().shards()
    }

    /// The partition that holds an entity's events.
    pub fn partition_of(&self, entity: &EntityKey) -> Partition {
        self.store().partition(&entity.entity_type, &entity.entity_id)
    }

    /// The heads that this node knows to be durable.
    pub fn published(&self) -> &Published {
        &self.0.published
    }

    /// Marks the start of a read.
    pub fn read_start(&self) -> ReadStart {
        ReadStart {
            lost: self.store().table().connections_lost(),
            beginning: self.published().beginning(),
        }
    }

    /// Waits until everything read since `read_start` is durable. Returns `false` if a connection
    /// was lost or the log was rolled back in between. A database crash may then have undone what
    /// was read, so the caller must read it again.
    pub async fn is_durable_since(&self, read_start: ReadStart) -> Result<bool, StoreError> {
        self.store().table().barrier().await?;
        Ok(self.read_start() == read_start)
    }

    /// Repeats `read` until its result is durable. If `is_known` says that it already is, the
    /// barrier is skipped.
    pub(super) async fn durably<T, F>(
        &self,
        read: impl Fn() -> F,
        is_known: impl Fn(&T) -> bool,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        for _ in 0..ATTEMPTS_MAX {
            let read_start = self.read_start();
            let found = self.retry_if_corrupt(&read).await?;
            if is_known(&found) || self.is_durable_since(read_start).await? {
                return Ok(found);
            }
        }
        Err(StoreError::Unavailable("the connection was lost repeatedly".into()))
    }

    /// Runs a read that takes several queries. A crash or failover between them can make intact
    /// rows look corrupt, so the read is retried before corruption is reported.
    pub(super) async fn retry_if_corrupt<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        read: impl Fn() -> F,
    ) -> Result<T, StoreError> {
        for _ in 0..CORRUPTION_RETRIES {
            match read().await {
                Err(StoreError::Corrupt(_)) => self.look().await?,
                found => return found,
            }
        }
        let read_start = self.read_start();
        match read().await {
            Err(StoreError::Corrupt(_)) if self.read_start() != read_start => Err(
                StoreError::Unavailable("the connection was lost while a state was read".into()),
            ),
            Err(StoreError::Corrupt(reason)) => {
                tracing::error!(
                    reason,
                    "the log has a gap or is corrupt; later events are not served"
                );
                Err(StoreError::Corrupt(reason))
            }
            found => found,
        }
    }
}
