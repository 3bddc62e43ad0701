//! Rebuilds rows without an entity that is being erased.

use super::document::Document;
use super::error::Stopped;
use super::fence::Fence;
use super::mapper::Mapper;
use super::sink::Sink;
use quokka_core::EntityKey;
use quokka_storage::store::SqlStore;
use std::collections::BTreeSet;

/// How often a row is rebuilt because another writer has changed it.
const TRIES_MAX: usize = 20;

/// Rebuilds the documents with these keys without one of their sources.
pub(super) async fn remove_source(
    store: &dyn SqlStore,
    mapper: Mapper<'_>,
    sink: &dyn Sink,
    keys: &BTreeSet<String>,
    entity: &EntityKey,
) -> Result<(), Stopped> {
    let mut fence = Fence::load(store).await?;
    for key in keys {
        let mut tries = 0;
        loop {
            let fenced = sink.fenced(fence.number);
            let sink = fenced.as_deref().unwrap_or(sink);
            let outcome = rebuild_document(mapper, sink, key, entity, &fence).await;
            if matches!(outcome, Ok(true)) {
                break;
            }
            let before = std::mem::replace(&mut fence, Fence::load(store).await?);
            if before.number == fence.number {
                outcome?;
            }
            tries += 1;
            if tries == TRIES_MAX {
                return Err(Stopped::Unavailable(format!(
                    "a document of the view {} is changed by others again and again",
                    mapper.module.name
                )));
            }
        }
    }
    Ok(sink.refresh().await?)
}

/// Returns false if somebody else has changed the document meanwhile.
async fn rebuild_document(
    mapper: Mapper<'_>,
    sink: &dyn Sink,
    key: &str,
    without: &EntityKey,
    fence: &Fence,
) -> Result<bool, Stopped> {
    let found = sink.read(&[key]).await?.documents.pop();
    let has_it = |document: &Document| document.origin.sources.contains_key(&without.to_string());
    let Some(before) = found.filter(has_it) else { return Ok(true) };
    let mut sources = before.origin.sources.clone();
    for entity in fence.erasing.iter().chain([without]) {
        sources.remove(&entity.to_string());
    }
    let rebuilt = mapper.rebuild(&before, sources).await?;
    // Its key may tell of the entity, and stays only for somebody who has left something.
    if rebuilt.origin.sources.values().all(|(_, time)| *time == 0) {
        return Ok(sink.forget(&before).await?);
    }
    let written = sink.write(&[rebuilt]).await?;
    match written.refused.into_iter().next() {
        Some((_, reason)) => {
            Err(Stopped::Unavailable(format!("a document without the entity is refused: {reason}")))
        }
        None => Ok(!written.has_conflicts),
    }
}
