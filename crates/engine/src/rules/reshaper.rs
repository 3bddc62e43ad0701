//! Brings stored documents into the shape in force: those that are read, and all others by and by.
//!
//! Each gets a command, [`SystemCommand::Reshape`], which goes the way of all commands and does nothing
//! where there is nothing to do. So it does not matter who sends it, or how often. One node goes
//! through a type by ids and notes how far it is, so that another can go on from there.

use super::stored::{Stored, run};
use crate::cluster::{Asker, Cluster};
use crate::partition::{Command, CommandError, Partitions, WhenFull};
use quokka_core::{EntityId, EntityType, EventOutcome, Failure, Json, StoredEvent, SystemCommand};
use quokka_storage::store::rules::{self, Progress, Rules};
use quokka_storage::store::{ServerPin, Store, StoreError, unique};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How often it is looked whether there is work.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a read waits for documents to be written.
const READ_WAIT_MAX: Duration = Duration::from_secs(2);
/// Beside other commands it rests for this part of the time that it has worked.
const REST_PART: u32 = 2;

/// How far the types are that have `reshape`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Status {
    /// By their names.
    pub entity_types: Vec<TypeStatus>,
}

/// How far one is.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TypeStatus {
    /// The type.
    pub name: EntityType,
    /// How many functions its list has.
    pub shape: u32,
    /// Whether all documents were looked at.
    pub done: bool,
    /// How many were so far.
    pub documents: u64,
    /// How many of those do not fit, and stay as they are.
    pub misfits: u64,
}

/// Reshapes documents.
#[derive(Clone)]
pub struct Reshaper {
    /// Where the progress is noted.
    pub store: Arc<dyn Store>,
    /// The way of its commands.
    pub cluster: Cluster,
}

impl Reshaper {
    fn partitions(&self) -> &Partitions {
        self.cluster.router().partitions()
    }

    /// As [`quokka_storage::log::Log::entities`], in the newest shape. A document is written in that first,
    /// so that a version means one state. Where that fails it is only shown so, and where a
    /// function throws, as it is stored.
    pub async fn read(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        bytes_max: usize,
    ) -> Result<Vec<Option<StoredEvent>>, StoreError> {
        let log = self.partitions().log();
        let found = log.entities(entity_type, ids, bytes_max).await?;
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
        let _ = timeout(READ_WAIT_MAX, self.reshape(entity_type, shape, &behind)).await;
        let mut found = log.entities(entity_type, ids, bytes_max).await?;
        let left: Vec<_> = found.iter_mut().flatten().filter(|stored| is_behind(stored)).collect();
        let events: Vec<_> = left.iter().map(|stored| stored.event.clone()).collect();
        for (stored, made) in
            left.into_iter().zip(run(&*handlers, SystemCommand::Show, &events).await?)
        {
            if let Ok(made) = made {
                (stored.event.state, stored.event.shape) = (Some(made.state), shape);
            }
        }
        Ok(found)
    }

    /// Has documents reshaped; how many there are, and how many of them do not fit.
    async fn reshape(
        &self,
        entity_type: &EntityType,
        shape: u32,
        ids: &[EntityId],
    ) -> Result<(u64, u64), CommandError> {
        let mut sent = Vec::with_capacity(ids.len());
        for id in ids {
            let command = Command {
                entity_id: id.clone(),
                command_id: SystemCommand::command_id(shape),
                // The shape of the document tells of an earlier try.
                is_fresh_id: true,
                name: SystemCommand::Reshape.name(),
                request: Json::null(),
                precondition: None,
                caller: None,
            };
            let asker = Asker::Client { trace_id: None };
            sent.push(
                self.cluster.router().submit(entity_type, command, WhenFull::Wait, asker).await?,
            );
        }
        let (mut fitting, mut misfits) = (0, 0);
        for pending in sent {
            match pending.answer().await.result {
                Ok((answer, _)) => fitting += u64::from(answer.outcome == EventOutcome::Accepted),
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

    /// How far the work is, on whichever node.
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

    /// Has the types gone through again of which documents were left that did not fit.
    pub async fn try_again(&self) -> Result<(), StoreError> {
        for (entity_type, rules) in self.rules().await? {
            if rules.progress.misfits > 0 && rules.progress.reshaped_to.is_none() {
                rules::note(&*self.store, &entity_type, &rules, &Progress::beginning()).await?;
            }
        }
        Ok(())
    }

    /// Goes through the types whose names fall into the shards of this node. Runs for ever.
    pub async fn follow(&self) {
        let mut cleared = HashMap::new();
        loop {
            let began = Instant::now();
            let step = ServerPin::now().scope(self.step(&mut cleared));
            let has_worked = step.await.unwrap_or_else(|error| {
                tracing::warn!(%error, "documents cannot be reshaped now");
                false
            });
            let partitions = self.partitions();
            if !has_worked {
                sleep(LOOK_EVERY).await;
            } else if partitions.queue_depth() > 0 || !partitions.oldest_append().is_zero() {
                sleep(began.elapsed() / REST_PART).await;
            }
        }
    }

    /// Reshapes a page of each type that has any left, or else clears away the indexes of its
    /// earlier rules.
    async fn step(&self, cleared: &mut HashMap<EntityType, Rules>) -> Result<bool, CommandError> {
        let (store, log) = (&*self.store, self.partitions().log());
        let is_own = |name: &EntityType| {
            self.cluster.handles(log.shards().shard_of(&EntityId::trusted(name.as_str())))
        };
        if !log.catalog().rules.keys().any(is_own) {
            return Ok(false);
        }
        let mut has_worked = false;
        for (entity_type, rules) in self.rules().await? {
            if !is_own(&entity_type) {
                continue;
            } else if let Some(after) = &rules.progress.reshaped_to {
                let stored = Stored { store, log, entity_type: &entity_type };
                self.reshape_page(stored, &rules, &EntityId::trusted(after)).await?;
                has_worked = true;
            } else if cleared.get(&entity_type) != Some(&rules) {
                for index in unique::indexes(store, &entity_type).await? {
                    if index.generation < unique::first_generation(rules.revision)
                        && Some(&index) != rules.index.as_ref()
                    {
                        unique::remove(store, &index).await?;
                    }
                }
                cleared.insert(entity_type, rules);
            }
        }
        Ok(has_worked)
    }

    async fn reshape_page(
        &self,
        stored: Stored<'_>,
        rules: &Rules,
        after: &EntityId,
    ) -> Result<(), CommandError> {
        let (Stored { store, log, entity_type }, shape) = (stored, rules.shape);
        let read_start = log.read_start();
        let (ids, next) = stored.ids_after(after).await?;
        let Progress { looked_at: mut documents, mut misfits, .. } = rules.progress;
        for ids in ids.chunks(self.partitions().spare_places()) {
            let (all, unfit) = self.reshape(entity_type, shape, ids).await?;
            (documents, misfits) = (documents + all, misfits + unfit);
        }
        if log.read_start() != read_start {
            return Ok(());
        }

        let progress =
            Progress { reshaped_to: next.map(|id| id.to_string()), looked_at: documents, misfits };
        rules::note(store, entity_type, rules, &progress).await?;
        match (progress.reshaped_to, misfits) {
            (Some(_), _) => {}
            (None, 0) => {
                tracing::info!(%entity_type, shape, documents, "all documents are reshaped")
            }
            (None, _) => {
                tracing::warn!(
                    %entity_type, shape, misfits,
                    "documents do not fit the shape: `quokka check --documents` names them"
                )
            }
        }
        Ok(())
    }
}
