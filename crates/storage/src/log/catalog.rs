//! The catalog: what a writer must know about the log that the unique keys do not enforce. That is
//! which events have moved to archive files, and the rules (shape and unique values) of each type.
//!
//! Each change of the catalog stores a new *fence*, a random number in `quokka_log.edition`. Every
//! `INSERT` of events names the fence that its writer knows, and the database compares the two
//! under a lock that lasts until the commit. A writer with an outdated catalog gets
//! [`AppendError::Outdated`](crate::store::AppendError::Outdated), calls
//! [`Log::refresh_catalog`](super::Log::refresh_catalog), and runs its commands again.

use super::filter::Filter;
use crate::store::rules::Rules;
use quokka_core::{EntityType, Partition};
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

/// The catalog as a node has read it.
#[derive(Default)]
pub struct Catalog {
    /// The fence, which was read first: the other fields may be newer than it, but never older.
    pub fence: u64,
    pub(super) files: HashMap<Partition, Vec<Arc<File>>>,
    /// The rules of each type that ever had any.
    pub rules: BTreeMap<EntityType, Rules>,
    /// How many entities had been erased.
    pub erased: u64,
    /// How many connections had been lost. After another loss, the database may have rolled back.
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

/// Which events of a file are in their table as well.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableRows {
    /// All, until they are deleted.
    All = 0,
    /// Those that new commands need.
    NewestOnly = 1,
    /// All, or soon all: the file is about to leave the list. None of them is deleted, and no file
    /// is entered behind it.
    Restoring = 2,
}

/// A file of archived events.
pub struct File {
    /// Whose events.
    pub partition: Partition,
    /// The ids of its first and last event.
    pub first: u64,
    /// The last one.
    pub last: u64,
    /// Where it is, below `archive.url`.
    pub name: String,
    /// How long it is.
    pub bytes: u64,
    /// What is in the table beside it.
    pub table_rows: TableRows,
    /// Read when it is first needed.
    pub(super) filter: OnceLock<Filter>,
}

impl File {
    /// One that is not in the list yet.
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

    /// One that the list does not name, by its name; none where that is not one of a file of
    /// events.
    pub fn unlisted(partition: &Partition, name: &str) -> Option<File> {
        let mut parts = name.rsplit('/').next()?.split('-');
        let (first, last) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        Some(File::new(partition, (first, last), name.to_owned(), 0))
            .filter(|_| name.contains(".jsonl.zst") && first <= last)
    }

    /// How many events it holds.
    pub fn events(&self) -> u64 {
        self.last + 1 - self.first
    }
}
