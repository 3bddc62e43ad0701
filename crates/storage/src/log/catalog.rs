//! The catalog: what a writer must know about the log that the unique keys do not enforce. It lists
//! the events that have moved to archive files, the rules (schema version and unique constraints)
//! of each type, and the active release.
//!
//! Each change to the catalog stores a new *fence*, a random number in `quokka_log.edition`. Every
//! `INSERT` of events includes the fence that its writer knows, and the database compares the two
//! under a lock held until the commit. A writer with an outdated catalog gets
//! [`AppendError::Outdated`](crate::store::AppendError::Outdated), calls
//! [`Log::refresh_catalog`](super::Log::refresh_catalog), and runs its commands again.

use super::filter::CachedFilter;
use crate::store::code::releases::Pointer;
use crate::store::code::rules::Rules;
use crate::store::format;
use arc_swap::ArcSwapOption;
use quokka_core::{EntityType, Partition};
use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};

/// A node's snapshot of the catalog.
#[derive(Default)]
pub struct Catalog {
    /// The fence, which was read first: the other fields may be newer than it, but never older.
    pub fence: u64,
    /// The table format, or 0 until the catalog is read.
    pub(super) format: u32,
    pub(super) partitions: HashMap<Partition, Arc<Entries>>,
    /// Whether compaction or retention has begun, so that an entity may have events but no row.
    pub is_compact: bool,
    /// The rules of each type that ever had any.
    pub rules: BTreeMap<EntityType, Rules>,
    /// The active release, if any.
    pub release: Pointer,
    /// The number of erased entities.
    pub erased: u64,
    /// The number of lost connections. If it has grown since, the log may have been rolled back.
    pub(super) connections_lost: u64,
}

/// The entries of one partition, which cover its events from the first on.
pub(super) struct Entries {
    all: Vec<Arc<File>>,
    files: Vec<Arc<File>>,
}

impl Entries {
    /// Fails with the first event of an entry that does not follow the one before it.
    pub(super) fn new(all: Vec<Arc<File>>) -> Result<Entries, u64> {
        all.iter()
            .try_fold(0, |last, it| (it.first == last + 1).then_some(it.last).ok_or(it.first))?;
        Ok(Entries { files: all.iter().filter(|it| it.has_contents()).cloned().collect(), all })
    }
}

impl Catalog {
    /// Whether the database has table format 9, so that no earlier version can use it.
    pub fn is_lean(&self) -> bool {
        self.format >= format::LEAN
    }

    /// The archive files of a partition, in the order of their events.
    pub fn files(&self, partition: &Partition) -> &[Arc<File>] {
        self.partitions.get(partition).map_or(&[], |it| &it.files)
    }

    /// All archive files.
    pub fn all(&self) -> impl Iterator<Item = &Arc<File>> {
        self.partitions.values().flat_map(|it| &it.files)
    }

    /// The partitions that have entries.
    pub fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.keys()
    }

    /// Like [`Catalog::files`], including the ranges of dropped events that have no file.
    pub fn entries(&self, partition: &Partition) -> &[Arc<File>] {
        self.partitions.get(partition).map_or(&[], |it| &it.all)
    }

    /// The id of the last archived or dropped event of a partition, or 0.
    pub fn end(&self, partition: &Partition) -> u64 {
        self.entries(partition).last().map_or(0, |file| file.last)
    }

    fn expired(&self, partition: &Partition) -> impl Iterator<Item = &Arc<File>> {
        self.entries(partition).iter().take_while(|it| it.stage >= Stage::Dropping)
    }

    /// The id of the event after which the history of a partition begins.
    pub fn dropped(&self, partition: &Partition) -> u64 {
        self.expired(partition).last().map_or(0, |it| it.last)
    }

    /// Whether any event of a type was dropped.
    pub fn has_dropped(&self, entity_type: &EntityType) -> bool {
        self.partitions().any(|it| it.entity_type == *entity_type && self.dropped(it) > 0)
    }

    /// The entry whose events are being dropped.
    pub fn dropping(&self, partition: &Partition) -> Option<&Arc<File>> {
        self.expired(partition).find(|it| it.stage != Stage::Dropped)
    }
}

/// How far the events of an entry have left the database. It is stored in `is_cleared`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// All events are also in the table. None has been deleted yet.
    Listed = 0,
    /// The table has only the events that new commands need.
    Pruned = 1,
    /// The events are being copied back, and the file will then be removed from the list. None of
    /// its events is deleted, and no file is added after it.
    Restoring = 2,
    /// An entity whose newest event is in the file has one row, or none if it is deleted.
    Compacted = 3,
    /// The retention period has ended, and followers can no longer read the events.
    Dropping = 4,
    /// The deleted entities are about to start again at version 1. Until they do, writers must not
    /// continue their versions, because no unique key would decide between the two.
    Forgetting = 5,
    /// Only the rows that entities still need remain.
    Dropped = 6,
}

/// What is known about a file from its index.
#[derive(Debug, Clone)]
pub struct Extent {
    /// The earliest and the latest commit time.
    pub times: RangeInclusive<i64>,
    /// The uncompressed size.
    pub bytes: u64,
}

/// What a node has loaded for a file. It outlives changes of the stage.
#[derive(Default)]
pub(super) struct Loaded {
    pub(crate) filter: ArcSwapOption<CachedFilter>,
    pub(crate) extent: OnceLock<Extent>,
}

/// A file of archived events.
pub struct File {
    /// The partition of the events.
    pub partition: Partition,
    /// The id of the first event.
    pub first: u64,
    /// The id of the last event.
    pub last: u64,
    /// The path, relative to `archive.url`. It is empty for dropped events without a file.
    pub name: String,
    /// The size in bytes.
    pub bytes: u64,
    /// Which of the events are also in the table.
    pub stage: Stage,
    pub(super) loaded: Arc<Loaded>,
}

impl File {
    /// Describes a file that is not listed yet.
    pub fn new(partition: &Partition, (first, last): (u64, u64), name: String, bytes: u64) -> File {
        File {
            partition: partition.clone(),
            first,
            last,
            name,
            bytes,
            stage: Stage::Listed,
            loaded: Arc::default(),
        }
    }

    /// Describes an unlisted file from its name. Returns `None` if the name is not that of an
    /// archive file.
    pub fn unlisted(partition: &Partition, name: &str) -> Option<File> {
        let mut parts = name.rsplit('/').next()?.split('-');
        let (first, last) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        Some(File::new(partition, (first, last), name.to_owned(), 0))
            .filter(|_| name.contains(".jsonl.zst") && first <= last)
    }

    /// Describes events that have no file.
    pub fn without_contents(partition: &Partition, ids: (u64, u64), stage: Stage) -> File {
        File { stage, ..File::new(partition, ids, String::new(), 0) }
    }

    /// Whether the entry has a file.
    pub fn has_contents(&self) -> bool {
        !self.name.is_empty()
    }

    /// The number of events in the file.
    pub fn events(&self) -> u64 {
        self.last + 1 - self.first
    }
}

/// The directory of a partition's files, in the Hive-style layout that data tools read as columns.
pub fn directory_of(partition: &Partition) -> String {
    format!("entity_type={}/shard={}", partition.entity_type, partition.shard)
}
