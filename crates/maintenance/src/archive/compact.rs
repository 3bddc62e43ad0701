//! Leaves one row of each live entity whose events are all archived, and none of a deleted one.
//!
//! Three kinds of rows stay regardless: the newest of a partition, which every append names, the
//! last one of an erased entity, which refuses its commands, and those of events that are dropped.

use super::archiver::{Archiver, Scope, Stopped};
use super::clear::Versions;
use super::files::check_stage;
use super::prune::ENTITIES_MAX;
use super::removal::{Followers, Removal};
use quokka_core::{EntityId, EntityKey, EntityType, Partition, Version};
use quokka_platform::pacing::Background;
use quokka_storage::log::archive::list::{Changes, File, Stage};
use quokka_storage::store::summaries::{self, Holds, Summary};
use quokka_storage::store::{StoreError, restore, scan};
use quokka_views::Absent;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The size of the states that are rebuilt at once.
const STATES_BYTES_MAX: usize = 4 << 20;
/// How long a view takes to save its offsets.
pub(super) const SAVED_WITHIN: Duration = Duration::from_secs(2);
/// The number of events from which a group of entries is complete. Each group changes the fences.
const GROUP_EVENTS: u64 = 50_000;

/// Splits entries into the groups that are processed together.
pub(super) fn groups(entries: &[Arc<File>]) -> Vec<&[Arc<File>]> {
    let mut events = 0;
    let fits = |entry: &Arc<File>, _: &Arc<File>| {
        events = if events < GROUP_EVENTS { events } else { 0 } + entry.events();
        events < GROUP_EVENTS
    };
    entries.chunk_by(fits).collect()
}

pub(super) fn absent(entry: &File, id: &EntityId, version: Version) -> Absent {
    let entity =
        EntityKey { entity_type: entry.partition.entity_type.clone(), entity_id: id.clone() };
    Absent { entity, version, event_id: entry.last }
}

pub(super) fn below(id: &EntityId, to: Version) -> Versions {
    Versions { id: id.clone(), from: 0, to }
}

pub(super) fn up_to(id: &EntityId, last: Version) -> Versions {
    below(id, last + 1)
}

/// The event before an entry. Its row had to stay while it could be the newest of the partition, so
/// it is handled with this entry.
pub(super) fn predecessor(entry: &File) -> u64 {
    entry.first - 1
}

/// What compacting a file does.
#[derive(Default)]
struct Plan {
    /// The newest rows that hold patches.
    patched: Vec<u64>,
    obsolete: Vec<Versions>,
}

impl Archiver {
    pub(super) async fn compact(&self, scope: Scope) -> Result<(), Stopped> {
        let Some(removal) = self.removal.as_deref().filter(|it| it.compacts()) else {
            return Ok(());
        };
        let (known, mut ended) = (self.archive.known(), Ok(()));
        let mut by_type: BTreeMap<&EntityType, Vec<Arc<File>>> = BTreeMap::new();
        for partition in known.partitions().filter(|it| self.covers(scope, it)) {
            let files = known.files(partition).iter();
            let files = files.take_while(|it| matches!(it.stage, Stage::Pruned | Stage::Compacted));
            for file in files.filter(|it| it.stage == Stage::Pruned) {
                by_type.entry(&partition.entity_type).or_default().push(file.clone());
            }
        }
        for (entity_type, mut files) in by_type {
            let compacted = async {
                let views = self.settled_views(removal, scope, entity_type, &files).await?;
                files.retain(|file| file.last <= views.slowest(&file.partition).0);
                for files in groups(&files) {
                    let is_done = self.compact_files(removal, files).await;
                    self.archive.reload(Changes::of(files)).await?;
                    if !is_done? {
                        break;
                    }
                }
                Ok(())
            };
            ended = ended.and(compacted.await);
        }
        ended
    }

    /// How far the views are. An operator's run gives them a moment to save their offsets.
    async fn settled_views(
        &self,
        removal: &dyn Removal,
        scope: Scope,
        entity_type: &EntityType,
        files: &[Arc<File>],
    ) -> Result<Followers, Stopped> {
        let began = Instant::now();
        loop {
            let views = removal.views(entity_type).await.map_err(Stopped::UnknownPosition)?;
            let are_past = files.iter().all(|it| it.last <= views.slowest(&it.partition).0);
            if are_past || scope == Scope::Due || began.elapsed() > SAVED_WITHIN {
                return Ok(views);
            }
            sleep(SAVED_WITHIN / 20).await;
        }
    }

    /// Returns false if that has to wait.
    async fn compact_files(
        &self,
        removal: &dyn Removal,
        files: &[Arc<File>],
    ) -> Result<bool, Stopped> {
        if !self.require_format().await? {
            return Ok(false);
        }
        let (read_start, mut plans, mut deleted) = (self.log.read_start(), Vec::new(), Vec::new());
        for file in files {
            plans.push(self.plan(file, &mut deleted).await?);
        }
        if plans.iter().any(|plan| !plan.obsolete.is_empty()) {
            // The node that has raised the format may have died before it changed the fence.
            self.archive.publish(Changes::default()).await?;
        }
        if !self.log.is_durable_since(read_start).await?
            || !removal.purge(&deleted, None).await.map_err(Stopped::UnknownPosition)?
        {
            return Ok(false);
        }
        for (file, Plan { patched, obsolete }) in files.iter().zip(plans) {
            self.store_states(&file.partition, &patched).await?;
            self.delete_rows(file, Stage::Pruned, &obsolete).await?;
            self.archive.list.advance(file, Stage::Compacted).await?;
        }
        Ok(true)
    }

    async fn plan(&self, file: &File, deleted: &mut Vec<Absent>) -> Result<Plan, Stopped> {
        let (partition, mut plan) = (&file.partition, Plan::default());
        let head = self.store.head(partition).await?;
        let mut from = predecessor(file);
        loop {
            let throttle = self.log.throttle(Background::Archive);
            let mut rows =
                summaries::in_range(&*self.store, partition, from..=file.last, ENTITIES_MAX)
                    .await?;
            let Some(last) = rows.last() else { return Ok(plan) };
            from = last.event_id + 1;
            rows.retain(|row| matches!(row.holds, Holds::Patch | Holds::Absence));
            let ids = Vec::from_iter(rows.iter().map(|row| row.id.clone()));
            let newest = self.store.newest_places(&partition.entity_type, &ids).await?;
            for (Summary { event_id, id, version, holds, .. }, newest) in rows.iter().zip(newest) {
                if newest.is_none_or(|newest| newest.version != *version) {
                    continue;
                } else if *holds == Holds::Patch {
                    plan.patched.push(*event_id);
                    plan.obsolete.push(below(id, *version));
                } else {
                    deleted.push(absent(file, id, *version));
                    plan.obsolete.extend((*event_id < head).then(|| up_to(id, *version)));
                }
            }
            throttle.pause().await;
        }
    }

    /// Raises the table format to 8. Returns whether the database has it.
    pub(super) async fn require_format(&self) -> Result<bool, Stopped> {
        if self.archive.refresh().await?.is_compact {
            return Ok(true);
        }
        self.archive.list.raise_format().await?;
        Ok(self.archive.refresh().await?.is_compact)
    }

    /// Gives the rows of these events, which must be of distinct entities, their full states.
    pub(super) async fn store_states(
        &self,
        partition: &Partition,
        event_ids: &[u64],
    ) -> Result<(), StoreError> {
        if event_ids.is_empty() {
            return Ok(());
        }
        let (store, entity_type) = (&*self.store, &partition.entity_type);
        let table = scan::Table::of(store, entity_type).await?;
        for mut left in event_ids.chunks(ENTITIES_MAX).map(<[u64]>::to_vec) {
            while !left.is_empty() {
                let throttle = self.log.throttle(Background::Archive);
                let rows = table.rows_at(store, partition.shard, &left).await?;
                let rows = rows.into_iter().map(|(_, row)| row).collect::<Result<_, _>>()?;
                let full = self.log.with_states(entity_type, rows, STATES_BYTES_MAX).await?;
                let done = full.last().map_or(u64::MAX, |last| last.event.event_id);
                let states =
                    full.into_iter().filter_map(|it| Some((it.event.event_id, it.event.state?)));
                restore::store_full_states(store, partition, &Vec::from_iter(states)).await?;
                left.retain(|event_id| *event_id > done);
                throttle.pause().await;
            }
        }
        Ok(())
    }

    /// Deletes rows of an entry, which must be at this stage.
    ///
    /// The rows of an entity go in one statement, or an older one could become its newest.
    pub(super) async fn delete_rows(
        &self,
        entry: &File,
        stage: Stage,
        versions: &[Versions],
    ) -> Result<(), StoreError> {
        check_stage(entry, stage..=stage)?;
        for versions in versions.chunks(ENTITIES_MAX) {
            let throttle = self.log.throttle(Background::Archive);
            self.archive.list.delete_rows(entry, versions).await?;
            throttle.pause().await;
        }
        Ok(())
    }
}
