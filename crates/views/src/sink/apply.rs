//! Applies changes to any sink: read the rows, merge, and write them back with optimistic locking.

use super::contract::{Contribution, Read, Sink, SinkError, Written};
use crate::rows::journal::Recording;
use crate::rows::merge::{Document, Origin, Sourced};
use quokka_core::CollectTree;
use quokka_platform::task::BoxFuture;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// The most rows that are written at once.
const DOCUMENTS_MAX: usize = 1000;
/// The approximate limit on the size of a row's source list, in bytes. Every change reads and
/// writes the whole list.
const ORIGIN_MAX: usize = 1 << 20;
/// The most attempts after write conflicts.
const ATTEMPTS_MAX: usize = 100;

/// What a sink rejects permanently.
#[derive(Debug, Default)]
pub struct Refused {
    /// The keys of rejected rows, with the reasons.
    pub documents: BTreeMap<String, String>,
    /// The keys of rows that have too many source entities, each with an entity that did not fit.
    pub crowded: HashSet<(String, String)>,
}

impl Refused {
    /// Whether everything was accepted.
    pub fn is_empty(&self) -> bool {
        self.documents.is_empty() && self.crowded.is_empty()
    }
}

/// The changes that fit within a row's source limit. Existing sources can always change the row.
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

/// The entries that the source index may lack for these changes. A change that was already applied
/// counts too, because a version without the index may have applied it.
fn new_entries(document: &Document, changes: &[&Sourced]) -> BTreeSet<Contribution> {
    let may_be_new = |change: &&&Sourced| {
        let applied = document.origin.version_of(&change.source);
        applied == 0 || change.version <= applied
    };
    let sources = changes.iter().filter(may_be_new).map(|change| &change.source);
    sources.filter_map(|source| Contribution::new(&document.key, source)).collect_tree()
}

/// Applies changes in order. A change is ignored if its source has already been applied up to its
/// version.
pub async fn apply(
    sink: &dyn Sink,
    columns: usize,
    changes: &[Sourced],
) -> Result<Refused, SinkError> {
    apply_recording(sink, columns, changes, Recording::default()).await
}

/// Like [`apply_recording`], for changes that each set or delete a whole row. Unless the old values
/// must be recorded, it first tries to write the rows without reading them.
pub(crate) async fn apply_whole(
    sink: &dyn Sink,
    columns: usize,
    changes: &[Sourced],
    mut recording: Recording<'_>,
) -> Result<Refused, SinkError> {
    let (sets, deletions): (Vec<_>, Vec<_>) =
        changes.iter().partition(|it| it.change.set.is_some());
    let keys: HashSet<&String> = changes.iter().map(|it| &it.change.key).collect();
    if recording.has_readers() || sets.is_empty() || keys.len() < changes.len() {
        return apply_recording(sink, columns, changes, recording).await;
    }
    let row = |change: &Sourced| {
        let mut document = Document::new(&change.change.key, columns);
        document.apply(&[change]);
        document
    };
    let mut rows = Vec::from_iter(sets.into_iter().map(row));
    // In the order of the other writes, which avoids deadlocks.
    rows.sort_by(|one, other| one.key.cmp(&other.key));
    recording.add_gap();
    let is_done = sink.replace(&rows).await?;
    drop(rows);
    let deletions = Vec::from_iter(deletions.into_iter().cloned());
    apply_recording(sink, columns, if is_done { &deletions } else { changes }, recording).await
}

/// Like [`apply`], and records the rows before and after.
pub(crate) fn apply_recording<'a>(
    sink: &'a dyn Sink,
    columns: usize,
    changes: &'a [Sourced],
    mut recording: Recording<'a>,
) -> BoxFuture<'a, Result<Refused, SinkError>> {
    Box::pin(async move {
        let mut by_key: BTreeMap<&str, Vec<&Sourced>> = BTreeMap::new();
        for change in changes {
            by_key.entry(&change.change.key).or_default().push(change);
        }
        let mut refused = Refused::default();
        let mut attempts = 0;
        while !by_key.is_empty() {
            let keys: Vec<&str> = by_key.keys().copied().take(DOCUMENTS_MAX).collect();
            let Read { documents, asked } = sink.read(&keys).await?;
            let mut known: HashMap<String, Document> =
                documents.into_iter().map(|document| (document.key.clone(), document)).collect();
            let keys = &keys[..asked.clamp(1, keys.len())];
            let (mut changed, mut added) = (Vec::new(), Vec::new());
            for key in keys {
                let mut document =
                    known.remove(*key).unwrap_or_else(|| Document::new(key, columns));
                let changes = fitting(&document, &by_key[key], &mut refused);
                if changes.iter().any(|it| it.version <= document.origin.version_of(&it.source)) {
                    recording.add_gap();
                }
                recording.add(&document);
                added.extend(new_entries(&document, &changes));
                if document.apply(&changes) {
                    recording.add(&document);
                    changed.push(document);
                }
            }
            let written = match sink.source_index() {
                Some(index) if !added.is_empty() => index.write_indexed(&changed, &added).await?,
                _ if changed.is_empty() => Written::default(),
                _ => sink.write(&changed).await?,
            };
            refused.documents.extend(written.refused);
            if written.has_conflicts {
                // Another writer was faster. Read the rows again, and apply what is still new.
                attempts += 1;
                if attempts == ATTEMPTS_MAX {
                    return Err(SinkError::new("too many write conflicts on rows of a view"));
                }
                by_key.retain(|key, _| !refused.documents.contains_key(*key));
                continue;
            }
            attempts = 0;
            keys.iter().for_each(|key| drop(by_key.remove(key)));
        }
        Ok(refused)
    })
}
