//! Finds damaged files, and entities that were erased only in the table or only in a file.

use super::archiver::{Archiver, Stopped};
use super::status::{Operation, Task};
use quokka_core::{EntityId, StoredEvent};
use quokka_platform::task::BoxFuture;
use quokka_storage::log::Catalog;
use quokka_storage::log::archive::list::File;
use quokka_storage::store::erased_callers::Callers;
use std::collections::HashSet;
use std::sync::Arc;

impl Archiver {
    /// Reads all files, and reports those that are damaged.
    pub fn verify(&self) -> BoxFuture<'_, Result<Operation, Stopped>> {
        Box::pin(async move { self.as_job(Task::Verify, self.verify_files()).await })
    }

    async fn verify_files(&self) -> Result<(), Stopped> {
        let known: Arc<Catalog> = self.archive.refresh().await?;
        let mut files: Vec<&Arc<File>> = known.all().collect();
        files.sort_by_key(|file| (&file.partition, file.first));
        for file in files {
            let damage = match self.archive.whole(file).await {
                Ok(events) => self.half_erased(file, &events).await?,
                Err(error) if error.is_dropped() => None,
                Err(error) => Some(error.to_string()),
            };
            self.update_operation(|job| {
                job.events += file.events();
                job.damaged.extend(damage);
            });
        }
        Ok(())
    }

    /// Reports entities that were erased in the table but not in this file, or the reverse.
    async fn half_erased(
        &self,
        file: &File,
        events: &[StoredEvent],
    ) -> Result<Option<String>, Stopped> {
        let ids = |is_erased: bool| {
            events
                .iter()
                .filter(|stored| stored.event.is_erased() == is_erased)
                .map(|stored| stored.event.entity_id.clone())
                .collect()
        };
        let entity_type = &file.partition.entity_type;
        let mut lines = Vec::new();
        for id in self.closed_of(entity_type, ids(false)).await?.into_keys() {
            lines.push(format!(
                "{} still contains events of the erased entity {id}: erase it again",
                file.name
            ));
        }
        let emptied: HashSet<EntityId> = ids(true);
        let closed = self.closed_of(entity_type, emptied.clone()).await?;
        for id in emptied.iter().filter(|id| !closed.contains_key(*id)) {
            lines.push(format!(
                "{id} was erased in {}, but a database backup has restored it: erase it again",
                file.name
            ));
        }
        if !Callers::of(events).erased(&*self.store).await?.is_empty() {
            lines.push(format!(
                "{} still names an erased caller: erase the caller again",
                file.name
            ));
        }
        lines.sort();
        Ok((!lines.is_empty()).then(|| lines.join("\n")))
    }
}
