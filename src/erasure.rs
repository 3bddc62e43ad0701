//! Erasing an entity: from its table, from archived files, from views, and from the memory of all
//! nodes.
//!
//! Its events keep their places, so nobody else notices, and lose all else. First a last event is
//! appended that closes the entity: from then on nothing comes to it, and its tasks go.
//! What its events have made of
//! views is taken out while they still tell that, and once all updaters have passed them. Then the
//! events are emptied, in the table and in files, and the entity is counted in `quokka_log`, so
//! that all nodes drop what they remember. Each step may be repeated, so a call that was cut off is
//! simply made again.

use crate::archive::Archiver;
use crate::archive::clear::{self, Versions};
use crate::core::{EntityId, EntityKey, Partition, Place, Version};
use crate::log::archive::Archive;
use crate::log::{Log, Tail};
use crate::partition::Partitions;
use crate::store::{SqlStore, StoreError, tasks, unique};
use crate::view::Views;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// After what time all nodes have noticed, where they reach the database.
const NOTICED_WITHIN: Duration = Duration::from_secs(2);
/// How long views may take to pass the last event.
const VIEWS_MAX: Duration = Duration::from_secs(30);
/// After what time a view that is not expected to go on is no longer waited for.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);
/// How often they are asked.
const VIEWS_PAUSE: Duration = Duration::from_millis(100);
/// How many events one statement empties.
const VERSIONS_MAX: u64 = 1000;
/// The pause between two looks at the list of files, where the database does not answer.
const PAUSE: Duration = Duration::from_millis(20);

/// Why an entity is not wholly erased; the call is to be made again.
#[derive(Debug, thiserror::Error)]
pub enum EraseError {
    /// The database does not answer.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A view, or the archive, does not let go.
    #[error("{0}")]
    Blocked(String),
}

/// Erases entities.
pub struct Eraser {
    /// Where the events are.
    pub store: Arc<dyn SqlStore>,
    /// The workers of this node, and the log.
    pub partitions: Partitions,
    /// The end of the log.
    pub tail: Arc<Tail>,
    /// The list of files.
    pub archive: Arc<Archive>,
    /// What rewrites them; none where the configuration names no place.
    pub archiver: Option<Arc<Archiver>>,
    /// The views.
    pub views: Views,
}

impl Eraser {
    fn log(&self) -> &Log {
        self.partitions.log()
    }

    /// Drops what this node remembers whenever an entity was erased, on whatever node. Runs for
    /// ever.
    pub async fn follow(&self) {
        let mut erased = self.log().erased();
        // The other end lives as long as the log.
        while erased.changed().await.is_ok() {
            while self.archive.refresh().await.is_err() {
                sleep(PAUSE).await;
            }
            self.partitions.forget(|_| true);
            self.tail.recent().forget();
        }
    }

    /// Erases an entity; its last version, which says so. None where there is nothing of that id.
    pub async fn erase(&self, entity: &EntityKey) -> Result<Option<Version>, EraseError> {
        let blocked = |error: &dyn std::fmt::Display| EraseError::Blocked(error.to_string());
        let partition = self.log().partition_of(entity);
        if self.archiver.is_none() && self.archive.refresh().await?.end(&partition) > 0 {
            return Err(EraseError::Blocked("archive.url is not set on this node".into()));
        }
        // Once it is closed there is no way back. So all that could keep the rest from being done
        // for good is tried before.
        clear::erase(
            &*self.store,
            &entity.entity_type,
            &Versions { id: EntityId::trusted(""), from: 0, to: 0 },
        )
        .await?;
        self.views.check_erasable(&entity.entity_type).await.map_err(|error| blocked(&error))?;
        self.wait_for_views(&partition, self.log().head_seen(&partition).await?).await?;
        let ids = std::slice::from_ref(&entity.entity_id);
        if self.log().newest_places_seen(&entity.entity_type, ids).await?.pop().flatten().is_none()
        {
            return Ok(None);
        }
        // They would take it for one that does not exist yet, and its commands for new ones.
        self.store.fence_old_writers(&entity.entity_type).await?;
        let Some(Place { version: last, event_id, .. }) = self.partitions.close(entity).await?
        else {
            return Ok(None);
        };
        tasks::erase(&*self.store, entity).await?;
        let mut generations = BTreeMap::new();
        // Another one may have begun to be built meanwhile.
        loop {
            self.wait_for_views(&partition, event_id).await?;
            if !self
                .views
                .take_out(entity, last - 1, &mut generations)
                .await
                .map_err(|error| blocked(&error))?
            {
                break;
            }
        }
        let emptied = self.empty(entity, &partition, last).await;
        // Those that began later may have read some of it, also where not all could be emptied.
        self.views.replace_newer(&entity.entity_type, &generations).await?;
        emptied?;
        self.views.take_out_again(entity, &generations).await.map_err(|error| blocked(&error))?;
        let removed = self.views.remove_replaced(&entity.entity_type, &generations).await;
        // A program that copies the journal may never let go of it.
        if let Err(error) = self.store.empty_journal().await {
            tracing::warn!(%error, "what was erased stays in the database's journal for now");
        }
        removed.map_err(|error| blocked(&error))?;
        Ok(Some(last))
    }

    /// Empties its events, in the table, in files and in the memory of all nodes.
    async fn empty(
        &self,
        entity: &EntityKey,
        partition: &Partition,
        last: Version,
    ) -> Result<(), EraseError> {
        // From the newest down: a row may hold the change from the one below it.
        for part in (0..=last / VERSIONS_MAX).rev() {
            let (from, to) = (part * VERSIONS_MAX, (part + 1) * VERSIONS_MAX);
            clear::erase(
                &*self.store,
                &entity.entity_type,
                &Versions { id: entity.entity_id.clone(), from, to },
            )
            .await?;
        }
        // Indexes that are not in force may have hashes of its values.
        unique::erase(&*self.store, &entity.entity_type, &entity.entity_id).await?;
        self.erase_files(partition, entity).await?;
        self.archive.list.count_erased().await?;
        sleep(NOTICED_WITHIN).await;
        // Another node may have written a file at the same time, with what it had read before.
        while self.erase_files(partition, entity).await? {
            sleep(NOTICED_WITHIN).await;
        }
        Ok(())
    }

    async fn erase_files(
        &self,
        partition: &Partition,
        entity: &EntityKey,
    ) -> Result<bool, EraseError> {
        let Some(archiver) = &self.archiver else { return Ok(false) };
        archiver
            .erase(partition, &entity.entity_id)
            .await
            .map_err(|error| EraseError::Blocked(error.to_string()))
    }

    /// Updaters go through a partition in order: once they have passed an event, none holds an
    /// older one.
    async fn wait_for_views(&self, partition: &Partition, event_id: u64) -> Result<(), EraseError> {
        let began = Instant::now();
        loop {
            let behind = self
                .views
                .behind(partition, event_id)
                .await
                .map_err(|error| EraseError::Blocked(error.to_string()))?;
            let expected = behind.iter().find(|(_, is_expected)| *is_expected);
            if behind.is_empty() || (expected.is_none() && began.elapsed() > ABANDONED_AFTER) {
                return Ok(());
            }
            if let Some((view, _)) = expected.filter(|_| began.elapsed() > VIEWS_MAX) {
                return Err(EraseError::Blocked(format!(
                    "the view {view} is behind, or stopped: see `quokka view list`"
                )));
            }
            sleep(VIEWS_PAUSE).await;
        }
    }
}
