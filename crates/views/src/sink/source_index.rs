//! The source index of a generation: which rows each entity has contributed to.
//!
//! Deletions and erasures find rows through it, because `map` may no longer return the keys that it
//! once did. An entry is written atomically with its row, and stays until its entity is erased or
//! purged. A row whose key is the id of the entity needs no entry.
//!
//! Versions up to 0.18 write rows without entries, also during a rolling upgrade. The index
//! therefore has offsets of its own, up to which it is complete. If they are behind those of the
//! view, an updater fills it from the origins of the rows, and an erasure searches those origins.

use super::contract::{Contribution, Offset, Scanned, SinkError, SourceIndex};
use crate::rows::merge::{Document, Origin};
use quokka_core::{CollectTree, Partition};
use std::collections::{BTreeSet, HashMap};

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

impl dyn SourceIndex + '_ {
    /// Whether the index is complete up to these offsets of its view.
    pub(crate) async fn covers(
        &self,
        offsets: &HashMap<Partition, Offset>,
    ) -> Result<bool, SinkError> {
        let indexed = self.indexed_offsets().await?;
        Ok(offsets.iter().all(|(partition, offset)| {
            indexed.get(partition).is_some_and(|indexed| *indexed >= offset.event_id)
        }))
    }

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
        Ok(found.into_iter().map(|entry| entry.key).collect_tree())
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
    let written: BTreeSet<&str> =
        documents.iter().map(|document| document.key.as_str()).collect_tree();
    let rows = entries.chunk_by(|one, other| one.key == other.key);
    rows.filter(|row| !written.contains(row[0].key.as_str())).collect()
}
