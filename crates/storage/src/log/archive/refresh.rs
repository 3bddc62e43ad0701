//! Keeps a node's catalog up to date, reading as little of the list of files as possible.

use super::list::{COMPACT_MARKER, Changes, File, is_marker};
use super::reader::Archive;
use crate::log::catalog::{Catalog, Entries};
use crate::store::code::rules;
use crate::store::{StoreError, format};
use quokka_core::Partition;
use quokka_platform::task::BoxFuture;
use std::collections::HashMap;
use std::sync::Arc;

/// If more partitions have changed, the whole list is read.
const CHANGED_MAX: usize = 500;
/// How often the list is read again if it has a gap. It may have changed between two pages.
const RETRIES: usize = 2;

/// What is read in addition to the changes that came with a new fence.
enum Also {
    Nothing,
    These(Changes),
    Everything,
}

impl Archive {
    /// The current catalog. Costs one small read if nothing has changed.
    pub async fn refresh(&self) -> Result<Arc<Catalog>, StoreError> {
        // The fast path takes no lock, because there may be many concurrent callers.
        let (known, lost) = (self.known(), self.store.connections_lost());
        if (self.list.edition().await?, lost)
            == ((known.fence, known.erased), known.connections_lost)
        {
            return Ok(known);
        }
        Box::pin(self.read_catalog(Also::Nothing)).await
    }

    /// As [`Archive::refresh`], including files that were listed since the fence last changed.
    pub async fn refresh_all(&self) -> Result<Arc<Catalog>, StoreError> {
        Box::pin(self.read_catalog(Also::Everything)).await
    }

    /// As [`Archive::refresh_all`], for some entries.
    pub async fn reload(&self, changes: Changes) -> Result<Arc<Catalog>, StoreError> {
        Box::pin(self.read_catalog(Also::These(changes))).await
    }

    /// Stores a new fence, and waits for appends in flight. After that, a writer can append only if
    /// it knows the current state of these entries. Returns the new catalog.
    pub async fn publish(&self, changes: Changes) -> Result<Arc<Catalog>, StoreError> {
        self.list.renew_for(&changes).await?;
        self.refresh().await
    }

    fn read_catalog(&self, also: Also) -> BoxFuture<'_, Result<Arc<Catalog>, StoreError>> {
        Box::pin(async move {
            let _reading = self.reading.lock().await;
            let (known, lost) = (self.known(), self.store.connections_lost());
            // Read the fence before the list. The list may be newer than it, but never older.
            let (fence, erased) = self.list.edition().await?;
            let is_same =
                (known.fence, known.erased, known.connections_lost) == (fence, erased, lost);
            if known.erased != erased {
                self.forget_all();
            }
            let mut changes = match also {
                Also::Nothing if is_same => return Ok(known),
                // A rollback may have changed the list, but not the fence.
                _ if known.connections_lost != lost || known.partitions.is_empty() => None,
                Also::Nothing => self.changes(&known, fence, Changes::default()).await,
                Also::These(changes) => self.changes(&known, fence, changes).await,
                Also::Everything => None,
            };
            let mut retries = 0..RETRIES;
            let (partitions, is_compact) = loop {
                let mut read = self.list.entries(changes.as_ref()).await?;
                let is_compact =
                    read.iter().any(|it| it.partition.entity_type.as_str() == COMPACT_MARKER);
                read.retain(|it| !is_marker(it));
                match combine(&known, changes.take(), read) {
                    Err(_) if retries.next().is_some() => {}
                    combined => break (combined?, is_compact),
                }
            };
            let (rules, release) = match fence {
                0 => Default::default(),
                _ => rules::read_with_pointer(&*self.store).await?,
            };
            let format = format::stored(&*self.store).await?;
            let known = Arc::new(Catalog {
                fence,
                format,
                partitions,
                is_compact,
                rules,
                release,
                erased,
                connections_lost: lost,
            });
            self.known.store(known.clone());
            Ok(known)
        })
    }

    /// The entries to read, or `None` for all.
    async fn changes(&self, known: &Catalog, fence: u64, also: Changes) -> Option<Changes> {
        let mut all = Changes::default();
        for (partition, from) in
            self.list.changes_between(known.fence, fence).await?.0.into_iter().chain(also.0)
        {
            all.add(&partition, from.min(known.end(&partition) + 1));
        }
        Some(all).filter(|all| all.0.len() <= CHANGED_MAX)
    }
}

/// Replaces the changed entries, or else all, with those that were read.
fn combine(
    known: &Catalog,
    changes: Option<Changes>,
    read: Vec<File>,
) -> Result<HashMap<Partition, Arc<Entries>>, StoreError> {
    let mut partitions = changes.as_ref().map(|_| known.partitions.clone()).unwrap_or_default();
    let mut changed: HashMap<Partition, Vec<Arc<File>>> = HashMap::new();
    for mut file in read {
        let before = known.files(&file.partition);
        if let Ok(at) = before.binary_search_by_key(&file.first, |it| it.first)
            && before[at].name == file.name
        {
            file.loaded = before[at].loaded.clone();
        }
        changed.entry(file.partition.clone()).or_default().push(Arc::new(file));
    }
    for (partition, from) in changes.unwrap_or_default().0 {
        let entries = changed.entry(partition.clone()).or_default();
        let from = entries.first().map_or(from, |it| it.first.min(from));
        entries
            .splice(..0, known.entries(&partition).iter().take_while(|it| it.last < from).cloned());
        partitions.remove(&partition);
    }
    for (partition, entries) in changed.into_iter().filter(|(_, entries)| !entries.is_empty()) {
        let entries = Entries::new(entries).map_err(|first| {
            StoreError::Corrupt(format!(
                "the list of archived files has a gap before event {first} of {partition}"
            ))
        })?;
        partitions.insert(partition, Arc::new(entries));
    }
    Ok(partitions)
}
