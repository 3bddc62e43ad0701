//! The list of archived files, as a node knows it.

use super::list::File;
use crate::store::rules::Rules;
use quokka_core::{EntityType, Partition};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// What a node knows of the list of files, and of the rules of types, which share its edition.
#[derive(Default)]
pub struct FileList {
    /// The edition that was in force before it was read.
    pub edition: u64,
    /// How many entities had been erased.
    pub erased: u64,
    /// Of the types that ever had any.
    pub rules: BTreeMap<EntityType, Rules>,
    /// How often the connection had been lost then: what was read before may be gone.
    pub(super) lost: u64,
    pub(super) partitions: HashMap<Partition, Vec<Arc<File>>>,
}

impl FileList {
    /// The files of a partition, in the order of their events.
    pub fn files(&self, partition: &Partition) -> &[Arc<File>] {
        self.partitions.get(partition).map_or(&[], Vec::as_slice)
    }

    /// All files.
    pub fn all(&self) -> impl Iterator<Item = &Arc<File>> {
        self.partitions.values().flatten()
    }

    /// The last event of a partition that is in a file; 0 where none is.
    pub fn end(&self, partition: &Partition) -> u64 {
        self.files(partition).last().map_or(0, |file| file.last)
    }
}
