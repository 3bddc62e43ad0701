//! Restores all archived events to their tables, so that the archive can be disabled.
//!
//! Files and their events are restored newest first, so the table always holds the newest versions
//! of an entity without gaps. A file is removed from the catalog once all its rows are restored.

use super::archiver::{Archiver, Stopped};
use super::claim::stored_files;
use super::clear::{self, Versions};
use super::prune::DELETE_MAX;
use super::status::{Operation, Task};
use quokka_core::{EntityType, StoredEvent};
use quokka_platform::clock::micros;
use quokka_platform::pacing::Background;
use quokka_platform::task::BoxFuture;
use quokka_storage::log::archive::directory::{Directory, DirectoryError};
use quokka_storage::log::archive::list::{Changes, File, Stage};
use quokka_storage::store::erasures::Step;
use quokka_storage::store::owner::stores;
use quokka_storage::store::{SqlStore, erased_callers, restore};
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::SystemTime;

/// The setting under which a restore records where it has left the files.
const SETTING: &str = "archive.url";

/// Fails if a restore has left files, which a node without an archive cannot erase anything from.
pub(crate) async fn refuse_remaining_files(store: &dyn SqlStore) -> Result<(), Stopped> {
    let Some(url) = stores::recorded(store).await?.remove(SETTING) else { return Ok(()) };
    let directory = Directory::as_it_is(&url).map_err(Stopped::Folder)?;
    let problem = match stored_files(&directory).await {
        Ok(files) if files.is_empty() => return Ok(()),
        Err(DirectoryError::Missing(_)) => return Ok(()),
        Ok(_) => "still has files".to_owned(),
        Err(error) => format!("cannot be listed ({error})"),
    };
    Err(Stopped::Folder(format!(
        "the restored archive {url} {problem}, and archive.url is not set on this node: set it \
         again, or, if this database has no files there, delete the row {SETTING} of quokka_stores"
    )))
}

impl Archiver {
    /// Restores all archived events to their tables, so that the archive can be disabled.
    pub fn restore(&self) -> BoxFuture<'_, Result<Operation, Stopped>> {
        Box::pin(async move { self.as_job(Task::Restore, self.restore_files()).await })
    }

    /// Whether the first event of a file is old enough to be archived.
    pub(super) async fn is_due(&self, file: &File) -> Result<bool, Stopped> {
        let times = self.archive.index(file).await?.times(&[0]);
        Ok(times
            .first()
            .is_some_and(|time| *time <= micros(SystemTime::now() - self.options.after)))
    }

    async fn restore_files(&self) -> Result<(), Stopped> {
        let known = self.archive.refresh_all().await?;
        let mut files: Vec<&Arc<File>> = known.all().collect();
        for file in Vec::from_iter(known.partitions().filter_map(|it| known.files(it).first())) {
            if file.stage >= Stage::Dropping {
                let reason = "retention is dropping a file; run `quokka archive run` first";
                return Err(Stopped::Folder(reason.into()));
            }
            if self.is_due(file).await? {
                return Err(Stopped::ArchivedAgain);
            }
        }
        if !files.is_empty() {
            // The catalog will no longer show that these files exist.
            stores::record(&*self.store, SETTING, self.directory()?.url()).await?;
        }
        // Start with the last file of each partition, so that the catalog never has a gap.
        files.sort_by_key(|file| (&file.partition, Reverse(file.first)));
        for file in files {
            self.archive.list.set(file, Stage::Restoring).await?;
            self.archive.list.delete_replaced(file).await?;
            self.restore_events(file).await?;
            if !self.archive.list.remove(file).await? {
                return Err(Stopped::Folder(format!(
                    "another server is archiving events of {} concurrently",
                    file.partition
                )));
            }
            // Other nodes may keep reading the file until they refresh the catalog.
            self.archive.publish(Changes::of([file])).await?;
        }
        self.archive.refresh_all().await?;
        Ok(())
    }

    /// Restores the events of a file, decoding one block at a time.
    async fn restore_events(&self, file: &File) -> Result<(), Stopped> {
        let compressed = self.archive.download(file).await?;
        let condition = self.archive.list.may_be_restored(file);
        // Newest first: readers assume that the table holds an entity's newest versions without
        // gaps.
        for block in (0..compressed.index().blocks.len()).rev() {
            let events = self.archive.decode_block(file, compressed.clone(), block).await?;
            for events in events.rchunks(DELETE_MAX) {
                let throttle = self.log.throttle(Background::Archive);
                restore::insert_if(&*self.store, &file.partition, events, Some(&condition)).await?;
                self.erase_restored(&file.partition.entity_type, events).await?;
                erased_callers::erase_in_restored(&*self.store, &file.partition, events).await?;
                self.update_operation(|it| it.events += events.len() as u64);
                throttle.pause().await;
            }
        }
        Ok(())
    }

    /// Erases restored events whose entities were erased after the file was read, whether by this
    /// restore or by an earlier, interrupted one.
    async fn erase_restored(
        &self,
        entity_type: &EntityType,
        events: &[StoredEvent],
    ) -> Result<(), Stopped> {
        let ids = events.iter().map(|stored| stored.event.entity_id.clone()).collect();
        for id in self.closed_of(entity_type, ids).await?.into_keys() {
            if self.step_of(entity_type, &id).await?.is_some_and(|step| step < Step::Events) {
                // Its erasure still needs these rows, and will empty them.
                continue;
            }
            let versions = || {
                events
                    .iter()
                    .map(|stored| &stored.event)
                    .filter(|event| event.entity_id == id)
                    .map(|event| event.version)
            };
            let (from, to) =
                (versions().min().unwrap_or_default(), versions().max().unwrap_or_default() + 1);
            clear::erase(&*self.store, entity_type, &Versions { id, from, to }).await?;
        }
        Ok(())
    }
}
