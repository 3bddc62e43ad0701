//! The catalog: what a writer must know about the log that the unique keys do not enforce. It lists
//! the events that have moved to archive files, the rules (schema version and unique constraints)
//! of each type, and the active release.
//!
//! Each change to the catalog stores a new *fence*, a random number in `quokka_log.edition`. Every
//! `INSERT` of events includes the fence that its writer knows, and the database compares the two
//! under a lock held until the commit. A writer with an outdated catalog gets
//! [`AppendError::Outdated`](crate::store::AppendError::Outdated), calls
//! [`Log::refresh_catalog`](super::Log::refresh_catalog), and runs its commands again.

use super::filter::Filter;
use crate::store::releases::Pointer;
use crate::store::rules::Rules;
use quokka_core::{EntityType, Partition};
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

/// A node's snapshot of the catalog.
#[derive(Default)]
pub struct Catalog {
    /// The fence, which was read first: the other fields may be newer than it, but never older.
    pub fence: u64,
    pub(super) files: HashMap<Partition, Vec<Arc<File>>>,
    /// The rules of each type that ever had any.
    pub rules: BTreeMap<EntityType, Rules>,
    /// The active release, if any.
    pub release: Pointer,
    /// The number of erased entities.
    pub erased: u64,
    /// The number of lost connections. If it has grown since, the log may have been rolled back.
    pub(super) connections_lost: u64,
    #[doc(hidden)]
    #[deprecated = "use `fence`"]
    pub edition: u64,
}

impl Catalog {
    /// The archive files of a partition, in the order of their events.
    pub fn files(&self, partition: &Partition) -> &[Arc<File>] {
        self.files.get(partition).map_or(&[], Vec::as_slice)
    }

    /// All archive files.
    pub fn all(&self) -> impl Iterator<Item = &Arc<File>> {
        self.files.values().flatten()
    }

    /// The id of the last archived event of a partition, or 0.
    pub fn end(&self, partition: &Partition) -> u64 {
        self.files(partition).last().map_or(0, |file| file.last)
    }
}

/// Which events of a file are also in their table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableRows {
    /// All events. None has been deleted yet.
    All = 0,
    /// Only the events that new commands need.
    NewestOnly = 1,
    /// The events are being copied back, and the file will then be removed from the list. None of
    /// its events is deleted, and no file is added after it.
    Restoring = 2,
}

/// A file of archived events.
pub struct File {
    /// The partition of the events.
    pub partition: Partition,
    /// The id of the first event.
    pub first: u64,
    /// The id of the last event.
    pub last: u64,
    /// The path, relative to `archive.url`.
    pub name: String,
    /// The size in bytes.
    pub bytes: u64,
    /// Which of the events are also in the table.
    pub table_rows: TableRows,
    /// Loaded on first use.
    pub(super) filter: OnceLock<Filter>,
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
            table_rows: TableRows::All,
            filter: OnceLock::new(),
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

    /// The number of events in the file.
    pub fn events(&self) -> u64 {
        self.last + 1 - self.first
    }
}
