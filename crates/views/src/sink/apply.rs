//! Applies changes to any sink: read the rows, merge, and write them back with optimistic locking.

use super::contract::{Contribution, Read, Sink, SinkError};
use super::row_writer::RowWriter;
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
/// counts too, because the row may have been stored before its index existed.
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
    let mut writer = RowWriter::direct(sink, Recording::default());
    apply_with(&mut writer, columns, changes).await
}

/// Like [`apply_with`], for changes that each set or delete a whole row. Unless the old values
/// must be recorded, it first tries to write the rows without reading them.
pub(crate) async fn apply_whole(
    writer: &mut RowWriter<'_>,
    columns: usize,
    changes: &[Sourced],
) -> Result<Refused, SinkError> {
    let (sets, deletions): (Vec<_>, Vec<_>) =
        changes.iter().partition(|it| it.change.set.is_some());
    let keys: HashSet<&String> = changes.iter().map(|it| &it.change.key).collect();
    if writer.recording.has_readers() || sets.is_empty() || keys.len() < changes.len() {
        return apply_with(writer, columns, changes).await;
    }
    let row = |change: &Sourced| {
        let mut document = Document::new(&change.change.key, columns);
        document.apply(&[change]);
        document
    };
    let mut rows = Vec::from_iter(sets.into_iter().map(row));
    // In the order of the other writes, which avoids deadlocks.
    rows.sort_by(|one, other| one.key.cmp(&other.key));
    writer.recording.add_gap();
    let is_done = writer.replace(rows).await?;
    let deletions = Vec::from_iter(deletions.into_iter().cloned());
    apply_with(writer, columns, if is_done { &deletions } else { changes }).await
}

/// Like [`apply`], with a writer, which records the rows before and after.
pub(crate) fn apply_with<'a>(
    writer: &'a mut RowWriter<'_>,
    columns: usize,
    changes: &'a [Sourced],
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
            let Read { documents, asked } = writer.read(&keys).await?;
            let mut known: HashMap<String, Document> =
                documents.into_iter().map(|document| (document.key.clone(), document)).collect();
            let keys = &keys[..asked.clamp(1, keys.len())];
            let (mut changed, mut added) = (Vec::new(), Vec::new());
            for key in keys {
                let mut document =
                    known.remove(*key).unwrap_or_else(|| Document::new(key, columns));
                let changes = fitting(&document, &by_key[key], &mut refused);
                if changes.iter().any(|it| it.version <= document.origin.version_of(&it.source)) {
                    writer.recording.add_gap();
                }
                writer.recording.add(&document);
                added.extend(new_entries(&document, &changes));
                if document.apply(&changes) {
                    writer.recording.add(&document);
                    changed.push(document);
                }
            }
            let written = writer.write(changed, added).await?;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::value::Value;
    use crate::rows::change::Change;
    use crate::sink::database::Database;
    use crate::sink::row_writer::Staging;
    use quokka_core::EntityType;
    use quokka_testing::fixtures::store;
    use std::sync::Arc;
    use tempfile::TempDir;

    const STAGING: Staging =
        Staging { is_optimistic: true, expects_new_rows: false, bytes_max: usize::MAX };

    async fn sink() -> (Database, TempDir) {
        let directory = tempfile::tempdir().unwrap();
        let store = store(&format!("sqlite:{}/test.sqlite", directory.path().display())).await;
        let definition = serde_json::json!({"from": ["a"], "columns": {"n": "integer"}});
        let definition = Arc::new(serde_json::from_value(definition).unwrap());
        let sink = Database::new(store, &EntityType::trusted("v"), 1, definition);
        sink.prepare().await.unwrap();
        (sink, directory)
    }

    fn set(key: &str, version: u64) -> Sourced {
        let time = version as i64;
        let change = Change { key: key.into(), set: Some(vec![(0, Value::Integer(time))]) };
        Sourced { source: "a/x".into(), version, time, is_reshaping: false, change }
    }

    async fn stored(sink: &Database) -> Vec<Value> {
        let rows = sink.read(&["a", "b"]).await.unwrap().documents;
        rows.into_iter().flat_map(|row| row.values).collect()
    }

    #[tokio::test]
    async fn only_the_writer_sees_its_rows_before_the_commit() {
        let (sink, _directory) = sink().await;
        apply(&sink, 1, &[set("a", 1)]).await.unwrap();
        let mut writer = RowWriter::staged(&sink, Recording::default(), STAGING);
        apply_with(&mut writer, 1, &[set("a", 2), set("b", 2)]).await.unwrap();
        apply_with(&mut writer, 1, &[set("a", 3)]).await.unwrap();
        let entries = writer.rows_of(&["a/x".into()]).await.unwrap();
        assert!(entries.iter().any(|entry| entry.key == "b"));
        assert_eq!(stored(&sink).await, [Value::Integer(1)]);
        assert!(writer.commit().await.unwrap());
        assert_eq!(stored(&sink).await, [Value::Integer(3), Value::Integer(2)]);
    }

    #[tokio::test]
    async fn rows_that_were_not_read_are_committed_only_if_all_are_new() {
        let (sink, _directory) = sink().await;
        let staging = Staging { expects_new_rows: true, ..STAGING };
        for (changes, is_committed) in
            [([set("a", 1), set("a", 2)], true), ([set("a", 3), set("b", 3)], false)]
        {
            let mut writer = RowWriter::staged(&sink, Recording::default(), staging);
            for change in changes {
                apply_with(&mut writer, 1, &[change]).await.unwrap();
            }
            assert_eq!(writer.has_found_rows(), Some(false));
            assert_eq!(writer.commit().await.unwrap(), is_committed);
            assert_eq!(stored(&sink).await, [Value::Integer(2)]);
        }
    }

    #[tokio::test]
    async fn a_conflict_on_one_row_fails_the_whole_commit() {
        let (sink, _directory) = sink().await;
        let mut writer = RowWriter::staged(&sink, Recording::default(), STAGING);
        apply_with(&mut writer, 1, &[set("a", 2), set("b", 2)]).await.unwrap();
        apply(&sink, 1, &[set("b", 1)]).await.unwrap();
        assert!(!writer.commit().await.unwrap());
        assert_eq!(stored(&sink).await, [Value::Integer(1)]);
    }
}
