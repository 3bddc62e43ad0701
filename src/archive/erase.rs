//! Erases the events of entities in files. Their places stay, as in the tables.

use super::archiver::{Archiver, Stopped};
use super::clear;
use super::files::folder_of;
use super::prune::ENTITIES_MAX;
use crate::core::{EntityId, EntityType, Partition, StoredEvent};
use crate::log::archive::file::Key;
use crate::log::archive::folder::FolderError;
use crate::log::archive::list::File;
use crate::store::StoreError;
use std::collections::HashSet;

/// How often a file is replaced that holds the same events afterwards.
const TRIES_MAX: usize = 3;

impl Archiver {
    /// Erases an entity's events in all files that hold some; whether there were any. The files
    /// keep their names, so that backups of the database still find them.
    pub async fn erase(&self, partition: &Partition, id: &EntityId) -> Result<bool, Stopped> {
        let (mut has_changed, ids) = (false, HashSet::from([id.clone()]));
        let known = self.archive.refresh_all().await?;
        let (mut names, key) = (HashSet::new(), Key::of_entity(id));
        for file in known.files(partition) {
            names.insert(file.name.as_str());
            if self.archive.filter(file).await?.may_hold(key) {
                has_changed |= self.erase_in_file(file, &ids).await?;
            }
        }
        self.folder()?.remove_unfinished(&folder_of(partition)).await?;
        // Those that the list does not name are there, too: where a run was cut off, or the
        // database was restored from a backup that is older than they are.
        let found = self.folder()?.list(&folder_of(partition)).await?;
        for file in found
            .iter()
            .filter(|name| !names.contains(name.as_str()))
            .filter_map(|name| File::unlisted(partition, name))
        {
            match self.erase_in_unlisted(&file, id).await {
                Ok(changed) => has_changed |= changed,
                // Another process has just renamed it to replace an older one.
                Err(_)
                    if self
                        .folder()?
                        .read_end(&file.name, 1)
                        .await
                        .is_err_and(|error| matches!(error, FolderError::Missing(_))) => {}
                // A file that cannot be read, and that no list names.
                Err(Stopped::Store(StoreError::Corrupt(_))) => {
                    self.folder()?.remove(&file.name).await?
                }
                Err(error) => return Err(error),
            }
        }
        Ok(has_changed)
    }

    async fn erase_in_unlisted(&self, file: &File, id: &EntityId) -> Result<bool, Stopped> {
        // Whoever wrote it may have replaced it since it was last read.
        self.archive.forget(file);
        if self.archive.index(file).await?.versions(id).is_none() {
            return Ok(false);
        }
        self.erase_in_file(file, &HashSet::from([id.clone()])).await
    }

    /// Erases the events of entities in a file; whether there were any.
    pub(super) async fn erase_in_file(
        &self,
        file: &File,
        ids: &HashSet<EntityId>,
    ) -> Result<bool, Stopped> {
        let _rewriting = self.rewriting.lock().await;
        let (mut has_changed, mut ids, mut tries) = (false, ids.clone(), 0);
        // Only reading the file shows that they are gone: S3 may say 200 to a copy that failed.
        loop {
            let mut events = self.archive.whole(file).await?;
            let mut has_some = false;
            for StoredEvent { event, .. } in events
                .iter_mut()
                .filter(|stored| ids.contains(&stored.event.entity_id) && !stored.event.is_erased())
            {
                *event = event.erased();
                has_some = true;
            }
            if !has_some {
                return Ok(has_changed);
            }
            if tries == TRIES_MAX {
                let reason = format!("{} was replaced, and is read back as it was", file.name);
                return Err(Stopped::Folder(reason));
            }
            has_changed = true;
            let others = events
                .iter()
                .filter(|stored| !stored.event.is_erased())
                .map(|stored| stored.event.entity_id.clone())
                .collect();
            // Beside the old one, which holds the events of others, until it is known to be good.
            let new = format!("{}.{}.new", file.name, xid::new());
            self.write_events(&file.partition, &new, events).await?;
            self.folder()?.rename(&new, &file.name).await?;
            self.archive.forget(file);
            // Other nodes may have read it since they last dropped what they remember.
            self.archive.list.count_erased().await?;
            // Another node may have erased others between the read and the rename; their events are
            // back now.
            let back = self.erased_of(&file.partition.entity_type, others).await?;
            tries = if back.is_empty() { tries + 1 } else { 0 };
            ids.extend(back);
        }
    }

    /// Which of these entities were erased.
    pub(super) async fn erased_of(
        &self,
        entity_type: &EntityType,
        ids: HashSet<EntityId>,
    ) -> Result<HashSet<EntityId>, Stopped> {
        let mut erased = HashSet::new();
        for ids in ids.into_iter().collect::<Vec<_>>().chunks(ENTITIES_MAX) {
            let needed = clear::needed(&*self.store, entity_type, ids).await?;
            erased.extend(
                needed.into_iter().filter(|(_, (_, is_erased))| *is_erased).map(|(id, _)| id),
            );
        }
        Ok(erased)
    }
}
