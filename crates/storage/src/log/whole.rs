//! The log of a database, and moments of it.

use super::archive::Archive;
use super::catalog::Catalog;
use super::memory::Memory;
use super::published::Published;
use super::rows::Rows;
use crate::store::rules::Rules;
use crate::store::{EventStore, StoreError};
use quokka_core::{CommandId, EntityId, EntityKey, EntityType, Partition, ShardCount};
use std::sync::Arc;

/// How often something is read while connections to the database are lost.
const TRIES_MAX: usize = 5;
/// How often something that looks damaged is read before that is told, less one.
const LOOKS_AT_DAMAGE: usize = 2;

/// Reads the log of a database. A clone shares it.
#[derive(Clone)]
pub struct Log(pub(super) Arc<Inner>);

pub(super) struct Inner {
    pub rows: Rows,
    pub published: Published,
    pub memory: Memory,
}

/// A moment from which on something is read: see [`Log::is_durable_since`] and
/// [`Log::no_rollback_since`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadStart {
    /// How often a connection had been lost.
    pub(super) lost: u64,
    /// As [`Published::beginning`].
    pub beginning: u64,
}

impl Log {
    /// Of a database whose events are all in its tables.
    pub fn new(store: Arc<dyn EventStore>) -> Log {
        Log::on(store, None)
    }

    /// Of a database whose old events may be in an archive.
    pub fn with_archive(store: Arc<dyn EventStore>, archive: Arc<Archive>) -> Log {
        Log::on(store, Some(archive))
    }

    pub(super) fn on(store: Arc<dyn EventStore>, archive: Option<Arc<Archive>>) -> Log {
        let memory = Memory::new(store.identity());
        Log(Arc::new(Inner {
            rows: Rows::new(store, archive),
            published: Published::default(),
            memory,
        }))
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

    /// Which of these commands, given by entity and id, may be recorded in archived files; nearly
    /// none of the others.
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

    /// In how many shards it is.
    pub fn shards(&self) -> ShardCount {
        self.store().table().shards()
    }

    /// Where an entity's events are.
    pub fn partition_of(&self, entity: &EntityKey) -> Partition {
        Partition {
            entity_type: entity.entity_type.clone(),
            shard: self.shards().shard_of(&entity.entity_id),
        }
    }

    /// What this node has committed.
    pub fn published(&self) -> &Published {
        &self.0.published
    }

    /// Notes the moment before something is read.
    pub fn read_start(&self) -> ReadStart {
        ReadStart {
            lost: self.store().table().connections_lost(),
            beginning: self.published().beginning(),
        }
    }

    /// Returns once all that was read since the start of a read is durable. False where a connection was lost
    /// in between, or the log went back: a crash of the database may have taken back what was read,
    /// so it has to be read again.
    pub async fn is_durable_since(&self, read_start: ReadStart) -> Result<bool, StoreError> {
        self.store().table().barrier().await?;
        Ok(self.read_start() == read_start)
    }

    /// Reads until what was read is durable. `is_known` tells what is known to be, without asking
    /// the database.
    pub(super) async fn durably<T, F>(
        &self,
        read: impl Fn() -> F,
        is_known: impl Fn(&T) -> bool,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        for _ in 0..TRIES_MAX {
            let read_start = self.read_start();
            let found = self.surely(&read).await?;
            if is_known(&found) || self.is_durable_since(read_start).await? {
                return Ok(found);
            }
        }
        Err(StoreError::Unavailable("the connection was lost again and again".into()))
    }

    /// Reads in several steps. A database that crashes in between, or another server that takes its
    /// place, makes rows look damaged that are not; so they are read anew before that is told.
    pub(super) async fn surely<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        read: impl Fn() -> F,
    ) -> Result<T, StoreError> {
        for _ in 0..LOOKS_AT_DAMAGE {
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
                    "the log has a hole, or is damaged; nothing behind it is given out"
                );
                Err(StoreError::Corrupt(reason))
            }
            found => found,
        }
    }
}
