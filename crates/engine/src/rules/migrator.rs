//! Migrates stored documents to the active schema version, on read and in the background.
//!
//! Each document gets a [`SystemCommand::Reshape`] through the normal write path. The command is
//! idempotent, so any node may send it any number of times. One node scans a type in id order and
//! records its progress, so that another node can resume.

use super::stored::{PAGE, Stored};
use super::unique_index;
use crate::cluster::{Cluster, RequestSender};
use crate::partition::{Command, CommandError, Partitions, WhenFull};
use quokka_core::{
    EntityId, EntityType, EventOutcome, Failure, Json, LoadedEntity, State, StoredEvent,
    SystemCommand,
};
use quokka_handler::system_commands;
use quokka_platform::pacing::{Background, STEP_ITEMS_MIN};
use quokka_platform::task::BoxFuture;
use quokka_storage::store::code::rules::{self, Progress, Rules};
use quokka_storage::store::{ServerPin, Store, StoreError, unique};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The polling interval while there is no work.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a read waits for its documents to be migrated.
const READ_WAIT_MAX: Duration = Duration::from_secs(2);

/// The migration progress of all types that have `reshape`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Status {
    /// The types, sorted by name.
    pub entity_types: Vec<TypeStatus>,
}

/// The migration progress of one type.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TypeStatus {
    /// The type.
    pub name: EntityType,
    /// The schema version, which is the number of `reshape` functions.
    pub shape: u32,
    /// Whether all documents have been processed.
    pub done: bool,
    /// The number of documents processed so far.
    pub documents: u64,
    /// How many of those failed to migrate and are unchanged.
    pub misfits: u64,
}

/// Migrates documents.
#[derive(Clone)]
pub struct Migrator {
    /// Stores the progress.
    pub store: Arc<dyn Store>,
    /// Routes the migration commands.
    pub cluster: Cluster,
}

impl Migrator {
    fn partitions(&self) -> &Partitions {
        self.cluster.router().partitions()
    }

    /// Like [`quokka_storage::log::Log::entities`], but in the newest schema version. An outdated
    /// document is migrated first, so that each version identifies one state. If that write fails,
    /// the migration is applied only to the result. If a function throws, the stored state is
    /// returned.
    pub async fn read(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        bytes_max: usize,
    ) -> Result<Vec<Option<StoredEvent>>, StoreError> {
        let found = self.partitions().read_and_cache(entity_type, ids, bytes_max).await?;
        let Some(handlers) = self.partitions().handlers().get(entity_type).cloned() else {
            return Ok(found);
        };
        let shape = handlers.description().shape;
        let is_behind =
            |stored: &StoredEvent| stored.event.state.is_some() && stored.event.shape < shape;
        let behind: Vec<EntityId> = found
            .iter()
            .flatten()
            .filter(|stored| is_behind(stored))
            .map(|stored| stored.event.entity_id.clone())
            .collect();
        if behind.is_empty() {
            return Ok(found);
        }
        let ids = &ids[..found.len()];
        drop(found);
        let _ = timeout(READ_WAIT_MAX, self.migrate(entity_type, shape, &behind)).await;
        let mut found = self.partitions().read_and_cache(entity_type, ids, bytes_max).await?;
        let left = found.iter_mut().flatten().filter(|stored| is_behind(stored));
        let migrated =
            system_commands::migrate(&*handlers, shape, left.map(|it| &mut it.event).collect())
                .await;
        migrated.map(|()| found).map_err(|error| StoreError::Unavailable(error.to_string()))
    }

    /// Like [`Migrator::read`] for one entity, but a document whose time has passed is deleted
    /// first, unless that deletion is held.
    pub async fn read_unexpired(
        &self,
        entity_type: &EntityType,
        id: &EntityId,
    ) -> Result<Vec<Option<StoredEvent>>, StoreError> {
        let ids = std::slice::from_ref(id);
        let found = self.read(entity_type, ids, usize::MAX).await?;
        if !self.partitions().has_expiry(entity_type) {
            return Ok(found);
        }
        let document = |stored: &StoredEvent| LoadedEntity {
            state: stored.event.state.clone().map(State::Whole),
            shape: stored.event.shape,
            ..LoadedEntity::new(id.clone())
        };
        let documents = Vec::from_iter(found.iter().flatten().map(document));
        if self.partitions().expire_overdue(entity_type, documents).await?.is_empty() {
            return Ok(found);
        }
        Box::pin(self.read(entity_type, ids, usize::MAX)).await
    }

    /// Migrates documents. Returns how many exist, and how many of those failed to migrate.
    async fn migrate(
        &self,
        entity_type: &EntityType,
        shape: u32,
        ids: &[EntityId],
    ) -> Result<(u64, u64), CommandError> {
        let mut sent = Vec::with_capacity(ids.len());
        for id in ids {
            let (command_id, name) =
                (SystemCommand::command_id(shape), SystemCommand::Reshape.name());
            let mut command = Command::new(id.clone(), command_id, name, Json::null());
            // The document's schema version already reveals an earlier attempt.
            command.is_fresh_id = true;
            let sender = RequestSender::Client { trace_id: None };
            sent.push(
                self.cluster.router().submit(entity_type, command, WhenFull::Wait, sender).await?,
            );
        }
        let (mut fitting, mut misfits) = (0, 0);
        for pending in sent {
            match pending.answer().await.result {
                Ok((response, _)) => {
                    fitting += u64::from(response.outcome == EventOutcome::Accepted)
                }
                Err(CommandError::Failed(Failure::HandlerFailed(_) | Failure::StateInvalid(_))) => {
                    misfits += 1
                }
                Err(error) => return Err(error),
            }
        }
        Ok((fitting + misfits, misfits))
    }

    /// The rules of the types that this node has code for.
    async fn rules(&self) -> Result<Vec<(EntityType, Rules)>, StoreError> {
        let all = rules::read(&*self.store).await?;
        let handlers = self.partitions().handlers();
        Ok(all
            .into_iter()
            .filter(|(name, _)| handlers.get(name).is_some_and(|found| !found.is_retired()))
            .collect())
    }

    /// The migration progress, regardless of which node does the work.
    pub async fn status(&self) -> Result<Status, StoreError> {
        let types = self.rules().await?.into_iter().filter(|(_, rules)| rules.shape > 0);
        let types = types.map(|(name, Rules { shape, progress, .. })| TypeStatus {
            name,
            shape,
            done: progress.reshaped_to.is_none(),
            documents: progress.looked_at,
            misfits: progress.misfits,
        });
        Ok(Status { entity_types: types.collect() })
    }

    /// Restarts the completed migrations in which some documents failed.
    pub async fn try_again(&self) -> Result<(), StoreError> {
        for (entity_type, rules) in self.rules().await? {
            if rules.progress.misfits > 0 && rules.progress.reshaped_to.is_none() {
                rules::note(&*self.store, &entity_type, &rules, &Progress::beginning()).await?;
            }
        }
        Ok(())
    }

    /// Migrates the types whose names hash to this node's shards. Never returns.
    pub fn follow(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut cleared = HashMap::new();
            let mut windows = HashMap::new();
            loop {
                let step = ServerPin::now().scope(self.step(&mut cleared, &mut windows));
                let has_worked = step.await.unwrap_or_else(|error| {
                    tracing::warn!(%error, "cannot migrate documents; will retry");
                    false
                });
                if !has_worked {
                    sleep(POLL_INTERVAL).await;
                }
            }
        })
    }

    /// Migrates one page of each unfinished type. For finished types, removes the indexes of
    /// earlier rules. `windows` has the number of commands that are sent at once for each type.
    async fn step(
        &self,
        cleared: &mut HashMap<EntityType, Rules>,
        windows: &mut HashMap<EntityType, usize>,
    ) -> Result<bool, CommandError> {
        let (store, log) = (&*self.store, self.partitions().log());
        let is_own = |name: &EntityType| self.cluster.owns(name.as_str());
        if !log.catalog().rules.keys().any(is_own) {
            return Ok(false);
        }
        let mut has_worked = false;
        for (entity_type, rules) in self.rules().await? {
            if !is_own(&entity_type) {
                continue;
            }
            let stored = Stored { store, log, entity_type: &entity_type };
            if let Some(after) = &rules.progress.reshaped_to {
                let window = windows.entry(entity_type.clone()).or_insert(STEP_ITEMS_MIN);
                self.migrate_page(stored, &rules, after, window).await?;
                has_worked = true;
            } else if cleared.get(&entity_type) != Some(&rules) {
                for index in unique::indexes(store, &entity_type).await? {
                    if index.generation < unique::first_generation(rules.revision)
                        && Some(&index) != rules.index.as_ref()
                    {
                        unique_index::remove(stored, &index).await?;
                    }
                }
                cleared.insert(entity_type, rules);
            }
        }
        Ok(has_worked)
    }

    async fn migrate_page(
        &self,
        stored: Stored<'_>,
        rules: &Rules,
        after: &str,
        window: &mut usize,
    ) -> Result<(), CommandError> {
        let (Stored { store, log, entity_type }, shape) = (stored, rules.shape);
        let read_start = log.read_start();
        let ids = stored.scan(after).ids(store, PAGE).await?;
        let Progress { looked_at: mut documents, mut misfits, .. } = rules.progress;
        let mut left = &ids[..];
        while !left.is_empty() {
            let throttle = log.throttle(Background::Migration);
            let size = self.partitions().spare_places().min(*window);
            // Even parts, because the rest of a page would be a small batch.
            let count = left.len().div_ceil(left.len().div_ceil(size));
            *window = size.div_ceil(2);
            let (all, unfit) = self.migrate(entity_type, shape, &left[..count]).await?;
            documents += all;
            misfits += unfit;
            left = &left[count..];
            *window = throttle.next_size(size, count);
            throttle.pause().await;
        }
        if log.read_start() != read_start {
            return Ok(());
        }

        let progress = Progress {
            reshaped_to: ids.last().map(EntityId::to_string),
            looked_at: documents,
            misfits,
        };
        rules::note(store, entity_type, rules, &progress).await?;
        match (progress.reshaped_to, misfits) {
            (Some(_), _) => {}
            (None, 0) => {
                tracing::info!(%entity_type, shape, documents, "all documents are migrated")
            }
            (None, _) => {
                tracing::warn!(
                    %entity_type, shape, misfits,
                    "some documents failed to migrate; run `quokka check --documents` to list them"
                )
            }
        }
        Ok(())
    }
}
