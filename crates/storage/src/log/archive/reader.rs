//! Reads events from archived files.

use super::directory::Directory;
use super::file::{Compressed, Damage, Filter, Index, Key, Versions, read_line};
use super::list::{File, List};
use crate::log::catalog::Catalog;
use crate::store::{Content, Store, StoreError, rules};
use arc_swap::ArcSwap;
use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use quokka_core::{CommandId, EntityId, EventPosition, Partition, StoredEvent, Version};
use quokka_platform::metrics::ArchiveMetrics;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The number of bytes first read from the end of a file to find its index.
const END_BYTES: u64 = 256 << 10;
/// The size limit of the file cache, and its estimated number of entries.
const CACHE_BYTES_MAX: u64 = 64 << 20;
const CACHE_PARTS: usize = 200;

/// A cached part of a file: the index, or the lines of a block.
#[derive(Clone)]
enum Part {
    Index(Arc<Index>),
    Lines(Arc<str>),
}

#[derive(Clone)]
struct Weigh;

impl Weighter<(String, Option<usize>), Part> for Weigh {
    fn weight(&self, _: &(String, Option<usize>), part: &Part) -> u64 {
        match part {
            Part::Index(index) => index.weight() as u64 + 1,
            Part::Lines(lines) => lines.len() as u64 + 1,
        }
    }
}

/// Reads archived events.
pub struct Archive {
    /// The list of files.
    pub list: List,
    pub(in crate::log) store: Arc<dyn Store>,
    /// The location of the files, or `None` if `archive.url` is not set.
    pub folder: Option<Directory>,
    known: ArcSwap<Catalog>,
    /// Held while the catalog is read.
    reading: Mutex<()>,
    parts: Cache<(String, Option<usize>), Part, Weigh>,
    /// The archive's metrics.
    pub metrics: ArchiveMetrics,
}

impl Archive {
    /// Creates a reader for the archive of `store`, whose files are in `directory`.
    pub fn new(store: Arc<dyn Store>, directory: Option<Directory>) -> Archive {
        Archive {
            list: List::new(store.clone()),
            store,
            folder: directory,
            known: ArcSwap::default(),
            reading: Mutex::default(),
            parts: Cache::with_weighter(CACHE_PARTS, CACHE_BYTES_MAX, Weigh),
            metrics: ArchiveMetrics::new(),
        }
    }

    /// The catalog as it was last read.
    pub fn known(&self) -> Arc<Catalog> {
        self.known.load_full()
    }

    /// The current catalog. Costs one small read if nothing has changed.
    pub async fn refresh(&self) -> Result<Arc<Catalog>, StoreError> {
        self.read_catalog(false).await
    }

    /// As [`Archive::refresh`], including files that were listed since the fence last changed.
    pub async fn refresh_all(&self) -> Result<Arc<Catalog>, StoreError> {
        self.read_catalog(true).await
    }

    async fn read_catalog(&self, is_forced: bool) -> Result<Arc<Catalog>, StoreError> {
        let is_known = |known: &Catalog, now: (u64, u64, u64)| {
            !is_forced && (known.fence, known.erased, known.connections_lost) == now
        };
        let known = self.known();
        let lost = self.store.connections_lost();
        let (fence, erased) = self.list.edition().await?;
        // The fast path takes no lock, because there may be many concurrent callers.
        if is_known(&known, (fence, erased, lost)) {
            return Ok(known);
        }
        let _reading = self.reading.lock().await;
        let known = self.known();
        // Read the fence before the list. The list may be newer than the fence, but never older.
        let lost = self.store.connections_lost();
        let (fence, erased) = self.list.edition().await?;
        if is_known(&known, (fence, erased, lost)) {
            return Ok(known);
        }
        if known.erased != erased {
            self.parts.clear();
        }
        let before: HashMap<&str, &Arc<File>> =
            known.all().map(|file| (file.name.as_str(), file)).collect();
        let mut partitions: HashMap<Partition, Vec<Arc<File>>> = HashMap::new();
        for file in self.list.files().await? {
            // Reuse known files to keep their cached filters.
            let kept = before
                .get(file.name.as_str())
                .filter(|kept| kept.table_rows == file.table_rows)
                .map(|kept| Arc::clone(kept));
            let files = partitions.entry(file.partition.clone()).or_default();
            if files.last().map_or(1, |last| last.last + 1) != file.first {
                return Err(StoreError::Corrupt(format!(
                    "the list of archived files has a gap before event {} of {}",
                    file.first, file.partition
                )));
            }
            files.push(kept.unwrap_or_else(|| Arc::new(file)));
        }
        let (rules, release) = match fence {
            0 => Default::default(),
            _ => rules::read_with_pointer(&*self.store).await?,
        };
        #[expect(deprecated, reason = "`edition` is the released name of `fence`")]
        let known = Arc::new(Catalog {
            fence,
            files: partitions,
            rules,
            release,
            erased,
            connections_lost: lost,
            edition: fence,
        });
        self.known.store(known.clone());
        Ok(known)
    }

    fn unreadable(&self, file: &File, reason: &dyn std::fmt::Display) -> StoreError {
        self.metrics.failures.increment(1);
        StoreError::Unavailable(format!("the archived file {} cannot be read: {reason}", file.name))
    }

    fn directory(&self, file: &File) -> Result<&Directory, StoreError> {
        self.folder
            .as_ref()
            .ok_or_else(|| self.unreadable(file, &"archive.url is not set on this node"))
    }

    fn damaged(&self, file: &File, damage: &Damage) -> StoreError {
        self.metrics.failures.increment(1);
        StoreError::Corrupt(format!("the archived file {}: {damage}", file.name))
    }

    /// Decodes a part of a file outside the async workers.
    async fn decode<T: Send + 'static>(
        &self,
        file: &File,
        decode: impl FnOnce() -> Result<T, Damage> + Send + 'static,
    ) -> Result<T, StoreError> {
        let decoded = tokio::task::spawn_blocking(decode).await;
        decoded
            .map_err(|error| self.unreadable(file, &error))?
            .map_err(|damage| self.damaged(file, &damage))
    }

    /// Reads a file, bypassing the cache.
    pub async fn download(&self, file: &File) -> Result<Arc<Compressed<Bytes>>, StoreError> {
        let bytes = self.directory(file)?.read_all(&file.name).await;
        let bytes = bytes.map_err(|error| self.unreadable(file, &error))?;
        let compressed = self.decode(file, move || Compressed::new(bytes)).await?;
        let index = compressed.index();
        if index.first != file.first || index.len() as u64 != file.events() {
            return Err(self.damaged(file, &Damage::Index));
        }
        Ok(Arc::new(compressed))
    }

    /// Decodes and validates one block of a downloaded file.
    pub async fn decode_block(
        &self,
        file: &File,
        compressed: Arc<Compressed<Bytes>>,
        number: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        self.decode(file, move || compressed.block(number)).await
    }

    /// Reads and validates all events of a file, bypassing the cache.
    pub async fn whole(&self, file: &File) -> Result<Vec<StoredEvent>, StoreError> {
        let compressed = self.download(file).await?;
        self.decode(file, move || compressed.events()).await
    }

    /// Returns the membership filter of a file.
    pub async fn filter<'f>(&self, file: &'f File) -> Result<&'f Filter, StoreError> {
        match self.list.filter(file).await? {
            Some(filter) => Ok(filter),
            None => {
                self.refresh_all().await?;
                Err(StoreError::Unavailable(
                    "the list of archived files changed during the read".into(),
                ))
            }
        }
    }

    /// Evicts a file from the cache.
    pub fn forget(&self, file: &File) {
        self.parts.retain(|(name, _), _| *name != file.name);
    }

    async fn part(
        &self,
        file: &File,
        block: Option<usize>,
        read: impl AsyncFnOnce() -> Result<Part, StoreError>,
    ) -> Result<Part, StoreError> {
        let key = (file.name.clone(), block);
        if let Some(part) = self.parts.get(&key) {
            self.metrics.hits.increment(1);
            return Ok(part);
        }
        self.metrics.misses.increment(1);
        // Concurrent callers share one read.
        self.parts.get_or_insert_async(&key, read()).await
    }

    /// Returns the index of a file.
    pub async fn index(&self, file: &File) -> Result<Arc<Index>, StoreError> {
        let read = async || {
            let (directory, mut length) = (self.directory(file)?, END_BYTES);
            let index = loop {
                let end = directory
                    .read_end(&file.name, length)
                    .await
                    .map_err(|error| self.unreadable(file, &error))?;
                match self.decode(file, move || Index::decode(&end)).await? {
                    Err(needed) if needed > length => length = needed,
                    index => break index.ok(),
                }
            };
            let index = index
                .filter(|index| index.first == file.first && index.len() as u64 == file.events());
            index
                .map(|index| Part::Index(Arc::new(index)))
                .ok_or_else(|| self.damaged(file, &Damage::Index))
        };
        match self.part(file, None, read).await? {
            Part::Index(index) => Ok(index),
            Part::Lines(_) => Err(self.damaged(file, &Damage::Index)),
        }
    }

    /// The events of a block.
    async fn lines(
        &self,
        file: &File,
        index: &Index,
        number: usize,
    ) -> Result<Arc<str>, StoreError> {
        let block =
            index.blocks.get(number).ok_or_else(|| self.damaged(file, &Damage::Block(number)))?;
        let read = async || {
            let range = block.at..block.at + u64::from(block.bytes);
            let frame = self
                .directory(file)?
                .read(&file.name, range)
                .await
                .map_err(|error| self.unreadable(file, &error))?;
            let lines =
                block.decode(number, &frame).map_err(|damage| self.damaged(file, &damage))?;
            Ok(Part::Lines(lines.into()))
        };
        match self.part(file, Some(number), read).await? {
            Part::Lines(lines) => Ok(lines),
            Part::Index(_) => Err(self.damaged(file, &Damage::Block(number))),
        }
    }

    /// Reads the events at `positions`, which must be ascending. Stops after the event that reaches
    /// `bytes_max`.
    async fn events(
        &self,
        file: &File,
        positions: impl Iterator<Item = u32> + Clone,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let index = self.index(file).await?;
        let read = self.events_by(&index, file, positions.clone(), bytes_max).await;
        let Err(error) = read else { return read };
        // An erasure may have rewritten the file since its index was read. Events keep their
        // positions when that happens.
        self.forget(file);
        match self.index(file).await {
            Ok(newer) if newer != index => self.events_by(&newer, file, positions, bytes_max).await,
            _ => {
                tracing::error!(
                    file = file.name,
                    %error,
                    "cannot read an archive file; its events are unavailable"
                );
                Err(error)
            }
        }
    }

    async fn events_by(
        &self,
        index: &Index,
        file: &File,
        positions: impl Iterator<Item = u32>,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let (mut found, mut bytes, mut positions) = (Vec::new(), 0, positions.peekable());
        while let Some(next) = positions.peek() {
            let (number, before) =
                index.block_of(*next).ok_or_else(|| self.damaged(file, &Damage::Index))?;
            let first = next - before;
            let lines = self.lines(file, index, number).await?;
            for (position, line) in (first..).zip(lines.lines()) {
                if positions.next_if_eq(&position).is_none() {
                    continue;
                }
                let stored = read_line(line)
                    .filter(|stored| stored.event.event_id == file.first + u64::from(position));
                let stored = stored.ok_or_else(|| self.damaged(file, &Damage::Block(number)))?;
                bytes += stored.event.weight();
                found.push(stored);
                if bytes >= bytes_max {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }

    /// Reads the events of a partition that follow `after`, up to the end of their file and within
    /// the limits of [`Store::read`]. The result is empty if they are not archived.
    pub async fn read(
        &self,
        known: &Catalog,
        partition: &Partition,
        after: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let files = known.files(partition);
        let Some(file) = files.get(files.partition_point(|file| file.last <= after)) else {
            return Ok(Vec::new());
        };
        let from = after + 1 - file.first;
        let to = file.events().min(from + limit as u64);
        self.events(file, from as u32..to as u32, bytes_max).await
    }

    /// Finds the first file that holds a version of the entity above `after`.
    async fn file_after<'k>(
        &self,
        known: &'k Catalog,
        partition: &Partition,
        id: &EntityId,
        after: Version,
    ) -> Result<Option<(&'k File, Arc<Index>)>, StoreError> {
        let (mut files, key) = (Vec::new(), Key::of_entity(id));
        for file in known.files(partition) {
            if self.filter(file).await?.may_hold(key) {
                files.push(&**file);
            }
        }
        // Versions increase from file to file, which allows a binary search.
        let (mut low, mut high) = (0, files.len());
        while low < high {
            let middle = low + (high - low) / 2;
            match self.index(files[middle]).await?.versions(id).map(Versions::last) {
                // A false positive of the filter.
                None => {
                    files.remove(middle);
                    high -= 1;
                }
                Some(last) if last > after => high = middle,
                Some(_) => low = middle + 1,
            }
        }
        match files.get(low) {
            Some(file) => Ok(Some((file, self.index(file).await?))),
            None => Ok(None),
        }
    }

    /// Reads the events of an entity that follow version `after`, up to the end of their file and
    /// within the limits of [`Store::versions`]. The result is empty if they are not archived.
    pub async fn versions(
        &self,
        known: &Catalog,
        partition: &Partition,
        id: &EntityId,
        after: Version,
        (limit, bytes_max): (usize, usize),
        content: Content,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let Some((file, index)) = self.file_after(known, partition, id, after).await? else {
            return Ok(Vec::new());
        };
        let Some(versions) = index.versions(id) else { return Ok(Vec::new()) };
        let from = (after + 1).saturating_sub(versions.first) as usize;
        let mut events = self
            .events(file, versions.places.iter().copied().skip(from).take(limit), bytes_max)
            .await?;
        if content == Content::WithoutState {
            events
                .iter_mut()
                .for_each(|stored| (stored.event.state, stored.event.patch) = (None, None));
        }
        Ok(events)
    }

    /// Returns the position of a version of an entity, or `None` if it is not archived.
    pub async fn place(
        &self,
        known: &Catalog,
        partition: &Partition,
        id: &EntityId,
        version: Version,
    ) -> Result<Option<EventPosition>, StoreError> {
        let Some((file, index)) = self.file_after(known, partition, id, version - 1).await? else {
            return Ok(None);
        };
        let position = index
            .versions(id)
            .and_then(|versions| versions.places.get(version.checked_sub(versions.first)? as usize))
            .copied();
        Ok(position.map(|position| EventPosition {
            version,
            event_id: file.first + u64::from(position),
            committed_at: index.times(&[position])[0],
        }))
    }

    /// Whether any archived events of an entity below a version are erased. An erasure rewrites a
    /// file atomically, so it is enough to check the entity's first event in each file.
    pub async fn has_erased_lines(
        &self,
        known: &Catalog,
        partition: &Partition,
        id: &EntityId,
        below: Version,
    ) -> Result<bool, StoreError> {
        for file in known.files(partition) {
            if self.filter(file).await?.may_hold(Key::of_entity(id))
                && self.is_erased_in(file, id, below).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn is_erased_in(
        &self,
        file: &File,
        id: &EntityId,
        below: Version,
    ) -> Result<bool, StoreError> {
        let index = self.index(file).await?;
        let versions = index.versions(id).filter(|versions| versions.first < below);
        let first = versions.and_then(|versions| versions.places.first().copied());
        let events = self.events(file, first.into_iter(), usize::MAX).await?;
        Ok(events.iter().any(|stored| stored.event.is_erased()))
    }

    /// Returns the indexes of the commands that may be archived. Reads only filters, not files.
    pub async fn may_hold(
        &self,
        known: &Catalog,
        partition: &Partition,
        commands: &[(EntityId, CommandId)],
    ) -> Result<Vec<usize>, StoreError> {
        let mut keys: Vec<(usize, Key)> = commands
            .iter()
            .map(|(id, command_id)| Key::of_command(id, command_id))
            .enumerate()
            .collect();
        let mut found = Vec::new();
        // Test all commands against one filter at a time, because each filter fills a CPU cache.
        for file in known.files(partition) {
            // If the file is no longer listed, its events are back in their table, where the unique
            // keys detect duplicates.
            let Some(filter) = self.list.filter(file).await? else { continue };
            found.extend(
                keys.extract_if(.., |(_, key)| filter.may_hold(*key)).map(|(number, _)| number),
            );
        }
        found.sort_unstable();
        Ok(found)
    }

    /// Finds the archived event of a command, without its state. Fails if the event may have been
    /// emptied by an erasure that the database has lost, so that the command is not treated as new.
    pub async fn find(
        &self,
        known: &Catalog,
        partition: &Partition,
        id: &EntityId,
        command_id: &CommandId,
    ) -> Result<Option<StoredEvent>, StoreError> {
        let key = Key::of_command(id, command_id);
        for file in known.files(partition) {
            if !self.filter(file).await?.may_hold(key) {
                continue;
            }
            let positions: Vec<u32> = self.index(file).await?.places_of(id, command_id).collect();
            for mut stored in self.events(file, positions.into_iter(), usize::MAX).await? {
                if stored.event.command_id == *command_id {
                    (stored.event.state, stored.event.patch) = (None, None);
                    return Ok(Some(stored));
                }
            }
            if self.is_erased_in(file, id, Version::MAX).await? {
                let ids = std::slice::from_ref(id);
                let newest = self.store.newest(&partition.entity_type, ids, usize::MAX).await?;
                if newest.iter().flatten().any(|stored| !stored.event.is_erased()) {
                    return Err(StoreError::Unavailable(format!(
                        "the database has lost the erasure of {}/{id}; erase the entity again",
                        partition.entity_type
                    )));
                }
            }
        }
        Ok(None)
    }
}
