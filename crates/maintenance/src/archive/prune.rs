//! Deletes the rows of archived events, except those that new commands need.

use super::archiver::{Archiver, Stopped};
use super::clear::{self, Versions};
use super::files::check_stage;
use quokka_core::{EntityId, Version};
use quokka_platform::pacing::Background;
use quokka_storage::log::archive::list::{Changes, File, Stage};
use quokka_storage::store::{StoreError, summaries};
use std::collections::HashSet;
use std::sync::Arc;

/// The maximum number of events that one statement deletes, and of entities that it looks up.
pub(super) const DELETE_MAX: usize = 1000;
pub(super) const ENTITIES_MAX: usize = 200;

impl Archiver {
    /// Deletes the events of files from their tables, except those that new commands need.
    pub(super) async fn prune(&self, files: &[Arc<File>]) -> Result<(), Stopped> {
        if files.is_empty() {
            return Ok(());
        }
        // After this, a writer that does not know these files cannot append.
        let listed = self.archive.publish(Changes::of(files)).await?;
        // A database crash may have lost an entry that was read earlier.
        let is_listed = |file: &&Arc<File>| {
            listed.files(&file.partition).iter().any(|listed| listed.name == file.name)
        };
        for file in files.iter().filter(is_listed) {
            if file.stage == Stage::Restoring {
                // Abandon the restore, and keep the file in the catalog.
                self.archive.list.set(file, Stage::Listed).await?;
            }
            // A crash may also lose the rows that determine what can be deleted.
            let read_start = self.log.read_start();
            let index = self.archive.index(file).await?;
            let (mut pieces, mut erased) = (Vec::new(), HashSet::new());
            let entities: Vec<(&EntityId, Version, Version)> = index
                .entities()
                .iter()
                .map(|(id, versions)| (id, versions.first, versions.last()))
                .collect();
            for entities in entities.chunks(ENTITIES_MAX) {
                let ids: Vec<EntityId> = entities.iter().map(|(id, ..)| (*id).clone()).collect();
                let needed = clear::needed(&*self.store, &file.partition.entity_type, &ids).await?;
                let closed = needed.iter().filter(|(_, (_, is_closed))| *is_closed);
                let closed = closed.map(|(id, (last, _))| (id.clone(), *last)).collect();
                erased.extend(self.ready_for_files(&file.partition.entity_type, closed).await?);
                self.save_dropped_states(file, entities).await?;
                for (id, first, last) in entities {
                    // Keep the newest version, and the earlier ones that its state is rebuilt from.
                    let (needed, is_closed) = needed.get(*id).copied().unwrap_or_default();
                    if is_closed && !erased.contains(*id) {
                        // Its erasure still needs its history.
                        continue;
                    }
                    let end = needed.min(last + 1);
                    let mut from = 0;
                    while from < end && end > 1 {
                        // Versions older than the file were kept by an earlier run.
                        let start = from.max(*first).min(end);
                        let to = end.min(start + DELETE_MAX as u64);
                        pieces.push((
                            Versions { id: (*id).clone(), from, to },
                            (to - start) as usize + 1,
                        ));
                        from = to;
                    }
                }
            }
            if !erased.is_empty() {
                // They were erased after their events had been read for the file.
                self.erase_in_file(file, &erased).await?;
            }
            if !self.log.is_durable_since(read_start).await? {
                return Err(StoreError::Unavailable(
                    "the connection was lost while deleting the rows of archived events".into(),
                )
                .into());
            }
            self.delete(file, pieces).await?;
            self.archive.list.set(file, Stage::Pruned).await?;
        }
        self.archive.reload(Changes::of(files)).await?;
        Ok(())
    }

    /// Saves the states that the first events of a file delete, if their own events were dropped.
    /// Their rows are then the only copies.
    async fn save_dropped_states(
        &self,
        File { partition, .. }: &File,
        entities: &[(&EntityId, Version, Version)],
    ) -> Result<(), StoreError> {
        // Retention may begin to drop the file of such a state at any time, and then saves it.
        let dropped = self.archive.known().dropped(partition);
        let earlier = entities.iter().filter(|(_, first, _)| dropped > 0 && *first > 1);
        let earlier = Vec::from_iter(earlier.map(|(id, first, _)| ((*id).clone(), first - 1)));
        let mut rows = summaries::of_versions(&*self.store, partition, &earlier).await?;
        rows.retain(|row| row.event_id <= dropped);
        let versions = Vec::from_iter(rows.into_iter().map(|row| (row.id, row.version)));
        self.log.save_last_states(&*self.store, partition, &versions).await
    }

    /// Deletes ranges of versions. Each range comes with its approximate number of rows.
    async fn delete(&self, file: &File, pieces: Vec<(Versions, usize)>) -> Result<(), Stopped> {
        check_stage(file, ..Stage::Dropping)?;
        let mut pieces = pieces.into_iter().peekable();
        while pieces.peek().is_some() {
            let (mut versions, mut count) = (Vec::new(), 0);
            while let Some((next, rows)) = pieces.next_if(|(_, rows)| {
                versions.is_empty() || (count + rows <= DELETE_MAX && versions.len() < ENTITIES_MAX)
            }) {
                versions.push(next);
                count += rows;
            }
            let throttle = self.log.throttle(Background::Archive);
            clear::delete(&*self.store, file, &versions).await?;
            throttle.pause().await;
        }
        Ok(())
    }
}
