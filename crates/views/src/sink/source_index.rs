//! The source index of a generation: which rows each entity has contributed to.
//!
//! Deletions and erasures find rows through it, because `map` may no longer return the keys that it
//! once did. An entry is written atomically with its row, and stays until its entity is erased. A
//! row whose key is the id of the entity needs no entry.
//!
//! Versions up to 0.18 write rows without entries, also during a rolling upgrade. The index
//! therefore has offsets of its own, up to which it is complete. If they are behind those of the
//! view, an updater fills it from the origins of the rows, and an erasure searches those origins.

use super::contract::{Offset, SinkError, Written};
use crate::document::{Document, Origin};
use async_trait::async_trait;
use quokka_core::Partition;
use std::collections::{BTreeSet, HashMap};

/// An entry of the index.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Contribution {
    /// The row.
    pub key: String,
    /// The entity, as `type/id`.
    pub source: String,
}

impl Contribution {
    /// The entry for a source of a row, unless it needs none.
    pub(crate) fn new(key: &str, source: &str) -> Option<Contribution> {
        (key != id_of(source))
            .then(|| Contribution { key: key.to_owned(), source: source.to_owned() })
    }

    /// The entries that a row needs.
    pub(crate) fn all<'r>(key: &'r str, origin: &'r Origin) -> impl Iterator<Item = Self> + 'r {
        origin.sources.keys().filter_map(move |source| Contribution::new(key, source))
    }
}

fn id_of(source: &str) -> &str {
    source.split_once('/').map_or(source, |(_, id)| id)
}

/// The entries that some consecutive rows need.
pub struct Scanned {
    /// Sorted by key.
    pub entries: Vec<Contribution>,
    /// The cursor of the next page, unless this is the last.
    pub next: Option<String>,
}

/// A sink's access to its source index.
#[async_trait]
pub trait SourceIndex: Send + Sync {
    /// Like [`super::Sink::write`], and adds entries, which must be sorted by key. They may also
    /// belong to stored rows that are not written.
    async fn write_indexed(
        &self,
        documents: &[Document],
        added: &[Contribution],
    ) -> Result<Written, SinkError>;

    /// The entries of these sources. Their rows may no longer exist.
    async fn entries(&self, sources: &[String]) -> Result<Vec<Contribution>, SinkError>;

    /// Removes entries of a source that is no longer in those rows.
    async fn remove_entries(&self, source: &str, keys: &[&str]) -> Result<(), SinkError>;

    /// Reads a page of origins, including those of deleted rows. A scan visits every row that
    /// exists from its start to its end.
    async fn scan(&self, cursor: Option<&str>) -> Result<Scanned, SinkError>;

    /// For each partition, the last event up to which the index is complete.
    async fn indexed_offsets(&self) -> Result<HashMap<Partition, u64>, SinkError>;

    /// Saves those offsets. The entries that they cover must have been written before.
    async fn save_indexed_offsets(&self, offsets: &[(Partition, Offset)]) -> Result<(), SinkError>;
}

impl dyn SourceIndex + '_ {
    /// The rows that these sources may have contributed to, if the index is complete.
    pub(crate) async fn rows_of(&self, sources: &[String]) -> Result<Vec<Contribution>, SinkError> {
        let own = sources
            .iter()
            .map(|source| Contribution { key: id_of(source).to_owned(), source: source.clone() });
        Ok(self.entries(sources).await?.into_iter().chain(own).collect())
    }

    /// The keys of all rows that a source may have contributed to, given its last event.
    pub(crate) async fn keys_of(
        &self,
        source: &str,
        (partition, event_id): (&Partition, u64),
    ) -> Result<BTreeSet<String>, SinkError> {
        let indexed = self.indexed_offsets().await?.remove(partition).unwrap_or_default();
        let mut found = self.rows_of(&[source.to_owned()]).await?;
        if indexed < event_id {
            let mut cursor = None;
            loop {
                let Scanned { entries, next } = self.scan(cursor.as_deref()).await?;
                found.extend(entries.into_iter().filter(|entry| entry.source == source));
                cursor = next;
                if cursor.is_none() {
                    break;
                }
            }
        }
        Ok(found.into_iter().map(|entry| entry.key).collect())
    }
}

/// The entries of one row, among entries that are sorted by key.
pub(super) fn of_row<'e>(entries: &'e [Contribution], key: &str) -> &'e [Contribution] {
    let start = entries.partition_point(|entry| entry.key.as_str() < key);
    let count = entries[start..].partition_point(|entry| entry.key == key);
    &entries[start..start + count]
}

/// The entries of each row that is not among the documents.
pub(super) fn of_other_rows<'e>(
    entries: &'e [Contribution],
    documents: &[Document],
) -> Vec<&'e [Contribution]> {
    if entries.is_empty() {
        return Vec::new();
    }
    let written: BTreeSet<&str> = documents.iter().map(|document| document.key.as_str()).collect();
    let rows = entries.chunk_by(|one, other| one.key == other.key);
    rows.filter(|row| !written.contains(row[0].key.as_str())).collect()
}
