//! Recovers a file from the one that it was merged into.

use super::file::{self, Damage, Key};
use super::list::{Changes, File, directory_of};
use super::reader::Archive;
use crate::store::StoreError;
use bytes::Bytes;
use quokka_core::StoredEvent;
use std::collections::HashSet;

impl Archive {
    /// Returns the contents of a missing file, if another file has its events.
    ///
    /// After a rollback, the directory may hold other events at the same positions. So the other
    /// file must either be listed, or match the filter of the missing one, and have its mark.
    pub(super) async fn extract(&self, file: &File) -> Result<Option<Bytes>, StoreError> {
        let (directory, partition) = (self.directory(file)?, &file.partition);
        let filter = self.list.filters(&[file]).await?.remove(&file.name);
        let names = match &filter {
            Some(_) => directory.list(&directory_of(partition)).await.unwrap_or_default(),
            None => {
                let known = self.reload(Changes::all_of(partition)).await?;
                if file.last <= known.dropped(partition) {
                    return Err(StoreError::dropped(&partition.entity_type));
                }
                known.files(partition).iter().map(|it| it.name.clone()).collect()
            }
        };
        let covers = |it: &File| {
            it.first <= file.first
                && file.last <= it.last
                && it.events() > file.events()
                && it.name.ends_with(".zst")
        };
        let others = Vec::from_iter(
            names.iter().filter_map(|it| File::unlisted(partition, it)).filter(covers),
        );
        let parts = file.name.trim_end_matches(".jsonl.zst").rsplit('/').next();
        let mark = parts.and_then(|parts| parts.split('-').nth(3));
        for other in others {
            let bytes = directory.read_all(&other.name).await;
            let bytes = bytes.map_err(|error| self.unreadable(&other, &error))?;
            let mut events = self.decode(&other, move || file::decode(&bytes)).await?;
            events.retain(|it| (file.first..=file.last).contains(&it.event.event_id));
            let mut entities = HashSet::new();
            let is_same = events.iter().all(|StoredEvent { event, .. }| {
                let key = match event.is_erased() {
                    true => Key::of_entity(&event.entity_id),
                    false => Key::of_command(&event.entity_id, &event.command_id),
                };
                (!entities.insert(&event.entity_id) || event.patch.is_none())
                    && filter.as_ref().is_none_or(|filter| filter.may_hold(key))
            });
            if is_same && mark.is_none_or(|mark| mark == file::history_mark(&events)) {
                let partition = partition.clone();
                let encode = move || file::encode(&partition, &events).map_err(|_| Damage::Index);
                return Ok(Some(self.decode(file, encode).await?.bytes.into()));
            }
        }
        Ok(None)
    }
}
