//! Has a sink take changes, by the one rule of all sinks.

use super::contract::{Read, Sink, SinkError, Written};
use crate::document::{Document, Origin, Sourced};
use std::collections::{BTreeMap, HashMap, HashSet};

/// How many documents are written at once.
const DOCUMENTS_MAX: usize = 1000;
/// About how many bytes the names of the entities take that a document is made of: each change
/// reads and writes them all.
const ORIGIN_MAX: usize = 1 << 20;
/// How often documents are read again because somebody else changed them.
const TRIES_MAX: usize = 100;

/// What a sink refuses, and always will.
#[derive(Debug, Default)]
pub struct Refused {
    /// Documents by their keys, with the reasons.
    pub documents: BTreeMap<String, String>,
    /// Keys of documents that have no room for another entity, each with such an entity.
    pub crowded: HashSet<(String, String)>,
}

impl Refused {
    /// Whether all was taken.
    pub fn is_empty(&self) -> bool {
        self.documents.is_empty() && self.crowded.is_empty()
    }
}

/// The changes that a document has room for: the entities that it has go on changing it.
fn fitting<'c>(
    document: &Document,
    changes: &[&'c Sourced],
    refused: &mut Refused,
) -> Vec<&'c Sourced> {
    let (mut weight, mut added) = (document.origin.weight(), HashSet::new());
    let has_room = |change: &&Sourced| {
        let source = change.source.as_str();
        if document.origin.sources.contains_key(source) || added.contains(source) {
            return true;
        }
        let more = Origin::weight_of(source);
        if weight + more > ORIGIN_MAX {
            refused.crowded.insert((document.key.clone(), change.source.clone()));
            return false;
        }
        weight += more;
        added.insert(source.to_owned());
        true
    };
    changes.iter().copied().filter(has_room).collect()
}

/// Applies changes in their order; those whose source was applied up to their version or beyond
/// change nothing.
pub async fn apply(
    sink: &dyn Sink,
    columns: usize,
    changes: &[Sourced],
) -> Result<Refused, SinkError> {
    let mut by_key: BTreeMap<&str, Vec<&Sourced>> = BTreeMap::new();
    for change in changes {
        by_key.entry(&change.change.key).or_default().push(change);
    }
    let mut refused = Refused::default();
    let mut tries = 0;
    while !by_key.is_empty() {
        let keys: Vec<&str> = by_key.keys().copied().take(DOCUMENTS_MAX).collect();
        let Read { documents, asked } = sink.read(&keys).await?;
        let mut known: HashMap<String, Document> =
            documents.into_iter().map(|document| (document.key.clone(), document)).collect();
        let keys = &keys[..asked.clamp(1, keys.len())];
        let mut changed = Vec::new();
        for key in keys {
            let mut document = known.remove(*key).unwrap_or_else(|| Document::new(key, columns));
            let changes = fitting(&document, &by_key[key], &mut refused);
            if document.apply(&changes) {
                changed.push(document);
            }
        }
        let written =
            if changed.is_empty() { Written::default() } else { sink.write(&changed).await? };
        refused.documents.extend(written.refused);
        if written.has_conflicts {
            // Somebody else was faster: what is there now is read again, and what is new to it
            // applied.
            tries += 1;
            if tries == TRIES_MAX {
                return Err(SinkError::new(
                    "documents of a view are changed by others again and again",
                ));
            }
            by_key.retain(|key, _| !refused.documents.contains_key(*key));
            continue;
        }
        tries = 0;
        keys.iter().for_each(|key| drop(by_key.remove(key)));
    }
    Ok(refused)
}
