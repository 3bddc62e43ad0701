//! Removes the contributions of deleted entities from a view.
//!
//! Each row that such an entity has changed is rebuilt from its other sources, and from the
//! entity's events since it was recreated. This is idempotent, and may run after later events.

use super::document::Document;
use super::journal::Recording;
use super::mapper::{Mapper, Since};
use super::sink::{Read, Sink};
use futures_util::future::try_join_all;
use quokka_core::{EntityKey, Version};
use quokka_storage::store::StoreError;
use std::collections::{BTreeMap, HashMap};

/// The most histories and rows that are read at once.
const HISTORIES_MAX: usize = 8;
const DOCUMENTS_MAX: usize = 500;
/// The most attempts after write conflicts.
const ATTEMPTS_MAX: usize = 100;

/// An entity, and the version that deleted it.
pub(super) type Deletion = (EntityKey, Version);

/// Applies deletions. Returns those for which the sink rejects a row, with the reasons.
pub(super) async fn take_out(
    mapper: Mapper<'_>,
    sink: &dyn Sink,
    deletions: &[Deletion],
    mut recording: Recording<'_>,
) -> Result<HashMap<Deletion, String>, StoreError> {
    let failed = |error: &dyn std::fmt::Display| StoreError::Unavailable(error.to_string());
    if !deletions.is_empty() {
        // Another updater may have used a later schema version.
        mapper.partitions.log().refresh_catalog().await?;
    }
    let mut by_key: BTreeMap<String, Vec<&Deletion>> = BTreeMap::new();
    for deletions in deletions.chunks(HISTORIES_MAX) {
        let keys = deletions
            .iter()
            .map(|(entity, version)| mapper.keys(entity, Since::LastDeletion, version - 1));
        for (deletion, keys) in deletions.iter().zip(try_join_all(keys).await?) {
            keys.into_iter().for_each(|key| by_key.entry(key).or_default().push(deletion));
        }
    }
    let keys: Vec<&str> = by_key.keys().map(String::as_str).collect();
    let (mut keys, mut refused, mut attempts) = (keys.as_slice(), HashMap::new(), 0);
    while !keys.is_empty() {
        let page = &keys[..keys.len().min(DOCUMENTS_MAX)];
        let Read { documents, asked } = sink.read(page).await.map_err(|error| failed(&error))?;
        let mut changed = Vec::new();
        for document in &documents {
            let deletions = by_key.get(&document.key).map_or(&[][..], Vec::as_slice);
            let applied = |of: &EntityKey| document.origin.version_of(&of.to_string());
            if deletions.iter().any(|(entity, version)| *version <= applied(entity)) {
                recording.add_gap();
            }
            let rebuilt = without(mapper, document, deletions).await?;
            recording.add(document);
            recording.add(&rebuilt);
            changed.push(rebuilt);
        }
        changed.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        if !changed.is_empty() {
            let written = sink.write(&changed).await.map_err(|error| failed(&error))?;
            for (key, reason) in written.refused {
                let deletions = by_key.get(&key).into_iter().flatten();
                refused.extend(deletions.map(|deletion| ((*deletion).clone(), reason.clone())));
            }
            attempts = if written.has_conflicts { attempts + 1 } else { 0 };
            match attempts {
                0 => {}
                ATTEMPTS_MAX => {
                    return Err(failed(&"too many write conflicts on rows of a view"));
                }
                _ => continue,
            }
        }
        keys = &keys[asked.clamp(1, page.len())..];
    }
    Ok(refused)
}

async fn without(
    mapper: Mapper<'_>,
    before: &Document,
    deletions: &[&Deletion],
) -> Result<Document, StoreError> {
    let (mut after, mut has_traces) = (before.clone(), false);
    for (entity, deleted) in deletions {
        let Some((version, time)) = after.origin.sources.get_mut(&entity.to_string()) else {
            continue;
        };
        has_traces |= before.origin.may_show(*time);
        if *version <= *deleted {
            (*version, *time) = (*deleted, 0);
        }
    }
    after.revision += 1;
    if has_traces { mapper.rebuild(before, after.origin.sources).await } else { Ok(after) }
}
