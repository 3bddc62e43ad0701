//! Sets the expiry timers of stored documents, once for each version of a type's code.
//!
//! `expires` is part of the rules, so from their activation on, every command that changes its
//! result also changes the timer. The scan starts after that and covers the rest. It writes no
//! events, and any node can resume it.

use super::stored::Stored;
use crate::cluster::Cluster;
use crate::partition::keeps;
use quokka_core::EntityType;
use quokka_handler::{Handlers, system_commands};
use quokka_platform::task::BoxFuture;
use quokka_storage::store::tasks::expiry;
use quokka_storage::store::{ServerPin, Store, StoreError};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The polling interval while there is no work.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Scans the types whose names hash to this node's shards. Never returns.
pub fn scan_for_expiry(store: Arc<dyn Store>, cluster: Cluster) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let partitions = cluster.router().partitions();
        let (log, mut finished) =
            (partitions.log(), HashMap::<EntityType, (String, ServerPin)>::new());
        loop {
            let (began, commits, mut has_worked) =
                (Instant::now(), log.published().commits(), false);
            finished.retain(|_, (_, pin)| !store.has_server_changed(*pin));
            let all = partitions.handlers();
            for (entity_type, handlers) in all.iter().filter(|(_, it)| it.lifetime().expires) {
                let (rules, restored) = (log.rules(entity_type), log.identity().times_restored());
                let code = format!("{} {} {restored}", handlers.version(), rules.revision);
                if finished.get(entity_type).is_some_and(|(done, _)| *done == code)
                    || !cluster.owns(entity_type.as_str())
                    || !keeps(&**handlers, &rules)
                {
                    continue;
                }
                let (stored, pin) = (Stored { store: &*store, log, entity_type }, ServerPin::now());
                match pin.scope(scan_page(stored, &**handlers, &code)).await {
                    Ok(true) => has_worked = true,
                    Ok(false) => drop(finished.insert(entity_type.clone(), (code, pin))),
                    Err(error) => {
                        tracing::warn!(%entity_type, %error, "cannot set expiry timers; will retry")
                    }
                }
            }
            drop(all);
            if !has_worked {
                sleep(POLL_INTERVAL).await;
            } else if log.published().commits() != commits {
                sleep(began.elapsed()).await;
            }
        }
    })
}

/// Returns whether a page was left.
async fn scan_page(
    stored: Stored<'_>,
    handlers: &dyn Handlers,
    code: &str,
) -> Result<bool, StoreError> {
    let Stored { store, entity_type, .. } = stored;
    let Some(after) = expiry::cursor(store, entity_type, code).await? else { return Ok(false) };
    let (ids, next) = stored.ids_after(&after).await?;
    let (mut ids, mut wanted, mut failures) = (&ids[..], HashMap::new(), Vec::new());
    while !ids.is_empty() {
        let events = stored.read(&mut ids).await?;
        let times = system_commands::expiry_times(handlers, &Vec::from_iter(&events)).await;
        let times = times.map_err(|error| StoreError::Unavailable(error.to_string()))?;
        for (event, time) in events.into_iter().zip(times) {
            match time {
                Ok(time) => wanted.extend(time.map(|at| (event.entity_id, (event.version, at)))),
                Err(reason) => failures.push((event.entity_id, reason)),
            }
        }
    }
    if let Some((first, reason)) = failures.first() {
        let documents = failures.len();
        tracing::warn!(%entity_type, documents, %first, reason, "some documents cannot expire");
    }
    expiry::ensure_timers(store, entity_type, wanted).await?;
    expiry::save_cursor(store, entity_type, code, next.as_ref()).await?;
    if next.is_none() {
        tracing::info!(%entity_type, "the expiry timers of stored documents are set");
    }
    Ok(true)
}
