//! Rebuilds rows without an entity that is being erased.

use super::document::Document;
use super::error::Stopped;
use super::fence::Fence;
use super::mapper::Mapper;
use super::sink::Sink;
use quokka_core::EntityKey;
use quokka_storage::store::SqlStore;
use std::collections::BTreeSet;

/// The most attempts to rebuild a row after write conflicts.
const ATTEMPTS_MAX: usize = 20;

/// Rebuilds the rows with these keys without one of their sources.
pub(super) async fn remove_source(
    store: &dyn SqlStore,
    mapper: Mapper<'_>,
    sink: &dyn Sink,
    keys: &BTreeSet<String>,
    entity: &EntityKey,
) -> Result<(), Stopped> {
    let mut fence = Fence::load(store).await?;
    for key in keys {
        let mut attempts = 0;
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
            attempts += 1;
            if attempts == ATTEMPTS_MAX {
                return Err(Stopped::Unavailable(format!(
                    "too many write conflicts on a row of the view {}",
                    mapper.module.name
                )));
            }
        }
    }
    Ok(sink.refresh().await?)
}

/// Returns false if another writer has changed the row concurrently.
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
    // The key may reveal data of the entity, so keep the row only if another source contributed.
    if rebuilt.origin.sources.values().all(|(_, time)| *time == 0) {
        return Ok(sink.forget(&before).await?);
    }
    let written = sink.write(&[rebuilt]).await?;
    match written.refused.into_iter().next() {
        Some((_, reason)) => {
            Err(Stopped::Unavailable(format!("the sink rejected a rebuilt row: {reason}")))
        }
        None => Ok(!written.has_conflicts),
    }
}
