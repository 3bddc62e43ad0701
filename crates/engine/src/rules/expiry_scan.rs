//! Sets the expiry timers of stored documents, once for each version of a type's code.
//!
//! `expires` is part of the rules, so from their activation on, every command that changes its
//! result also changes the timer. The scan starts after that and covers the rest. It writes no
//! events, and any node can resume it.
//!
//! Only the scan can make new code delete a stored document sooner than earlier code would have. It
//! sets no timer that would do so at once, until a deploy or a setting has allowed that.

use super::expiry_page::ExpiryPage;
use super::stored::Stored;
use crate::cluster::Cluster;
use crate::partition::is_active;
use quokka_core::{EntityId, EntityType};
use quokka_handler::Handlers;
use quokka_platform::metrics::node::EXPIRY_HELD;
use quokka_platform::pacing::Background;
use quokka_platform::task::BoxFuture;
use quokka_storage::store::table::IfExists;
use quokka_storage::store::tasks::expiry;
use quokka_storage::store::tasks::expiry_holds::{Activation, Hold};
use quokka_storage::store::{ServerPin, Store, StoreError};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The polling interval while there is no work.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What this node knows about the scan of one type.
struct Scan {
    /// The code, the rules and the log that it is for.
    name: String,
    pin: ServerPin,
    /// Whether `entities.allow_expiry` names the code, and that is not stored yet.
    must_allow: bool,
    progress: Progress,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Progress {
    is_complete: bool,
    held: u64,
}

/// Scans the types whose names hash to this node's shards. `allowed` is `entities.allow_expiry`.
/// Never returns.
pub fn scan_for_expiry(
    store: Arc<dyn Store>,
    cluster: Cluster,
    allowed: Vec<String>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let partitions = cluster.router().partitions();
        let (log, mut scans) = (partitions.log(), HashMap::<EntityType, Scan>::new());
        loop {
            let mut throttle = None;
            let mut has_worked = false;
            let (all, mut before) = (partitions.handlers(), std::mem::take(&mut scans));
            for (entity_type, handlers) in all.iter().filter(|(_, it)| it.lifetime().expires) {
                let (catalog, version) = (log.catalog(), handlers.version());
                let Some(rules) = catalog.rules.get(entity_type) else { continue };
                if !is_active(&**handlers, rules, partitions.release().is_some()) {
                    continue;
                }
                let code = Activation { entity_type, version, revision: rules.revision };
                let name = format!("{code} {}", log.identity().times_restored());
                let is_valid = |it: &Scan| it.name == name && !store.has_server_changed(it.pin);
                let mut scan = before.remove(entity_type).filter(is_valid).unwrap_or_else(|| {
                    let must_allow = allowed.iter().any(|it| *it == "*" || *it == setting(code));
                    Scan { name, pin: ServerPin::now(), must_allow, progress: Progress::default() }
                });
                let (stored, pin) = (Stored { store: &*store, log, entity_type }, scan.pin);
                let is_own = cluster.owns(entity_type.as_str());
                if is_own && !scan.progress.is_complete {
                    throttle.get_or_insert_with(|| log.throttle(Background::ExpiryScan));
                }
                match pin.scope(scan.step(stored, &**handlers, code, is_own)).await {
                    Ok(()) => has_worked |= is_own && !scan.progress.is_complete,
                    Err(error) => {
                        tracing::warn!(%entity_type, %error, "cannot set expiry timers; will retry")
                    }
                }
                scans.insert(entity_type.clone(), scan);
            }
            drop(all);
            EXPIRY_HELD.set(scans.values().map(|it| it.progress.held).sum::<u64>() as f64);
            match throttle.filter(|_| has_worked) {
                Some(throttle) => throttle.pause().await,
                None => sleep(POLL_INTERVAL).await,
            }
        }
    })
}

/// The entry of `entities.allow_expiry` for this code.
fn setting(Activation { entity_type, version, .. }: Activation<'_>) -> String {
    format!("{entity_type}:{version}")
}

impl Scan {
    async fn step(
        &mut self,
        stored: Stored<'_>,
        handlers: &dyn Handlers,
        code: Activation<'_>,
        is_own: bool,
    ) -> Result<(), StoreError> {
        if self.must_allow {
            code.set_arrival(stored.store, None, IfExists::Update).await?;
            self.must_allow = false;
        }
        let before = self.progress;
        if before == (Progress { is_complete: true, held: 0 }) {
            return Ok(());
        }
        self.progress = match is_own {
            true => self.scan_page(stored, handlers, code).await?,
            false => Progress::default(),
        };
        let Progress { is_complete, held } = self.progress;
        if held > 0 && (before.held == 0 || is_complete != before.is_complete) {
            tracing::warn!(
                entity_type = %code.entity_type, documents = held, is_complete,
                allow_expiry = setting(code),
                "the new expires deletes stored documents at once, so their deletion is held: \
                 correct it, deploy with --allow expiry, or set entities.allow_expiry and restart"
            );
        }
        Ok(())
    }

    async fn scan_page(
        &self,
        stored: Stored<'_>,
        handlers: &dyn Handlers,
        code: Activation<'_>,
    ) -> Result<Progress, StoreError> {
        let (Stored { store, entity_type, .. }, beginning) = (stored, Some(EntityId::trusted("")));
        let mut after = expiry::cursor(store, entity_type, &self.name).await?;
        let Hold { arrived_at, mut documents } = hold(store, code, after.as_ref()).await?;
        if after == beginning {
            code.remove_others(store).await?;
        }
        let is_released = arrived_at.is_none() && documents > 0;
        if is_released || (after == beginning && documents > 0) {
            expiry::save_cursor(store, entity_type, &self.name, beginning.as_ref()).await?;
            code.set_documents(store, 0).await?;
            (after, documents) = (beginning, 0);
        }
        let Some(after) = after else { return Ok(Progress { is_complete: true, held: documents }) };
        let (mut scan, mut page) = (stored.scan(after.as_str()), ExpiryPage::default());
        let events = stored.next(&mut scan).await?;
        let next = events.is_some().then(|| scan.position().clone());
        page.add(stored, handlers, events.unwrap_or_default(), arrived_at).await?;
        if let Some((first, reason)) = page.failures.first() {
            let documents = page.failures.len();
            tracing::warn!(%entity_type, documents, %first, reason, "some documents cannot expire");
        }
        expiry::ensure_timers(store, entity_type, page.times).await?;
        let held = documents + page.held;
        if page.held > 0 {
            code.set_documents(store, held).await?;
        }
        expiry::save_cursor(store, entity_type, &self.name, next.as_ref()).await?;
        if next.is_none() && held == 0 {
            tracing::info!(%entity_type, "the expiry timers of stored documents are set");
        }
        Ok(Progress { is_complete: next.is_none(), held })
    }
}

/// The hold of code whose scan is at this position. Unless a deploy has stored it, it begins now.
async fn hold(
    store: &dyn Store,
    code: Activation<'_>,
    after: Option<&EntityId>,
) -> Result<Hold, StoreError> {
    if let Some(hold) = code.hold(store).await? {
        return Ok(hold);
    }
    // Otherwise a version without holds has begun the scan, so the code is already active.
    let is_new = after.is_some_and(|id| id.as_str().is_empty());
    let arrived_at = Some(expiry::later_clock(store).await?).filter(|_| is_new);
    code.set_arrival(store, arrived_at, IfExists::Keep).await?;
    let lost = || StoreError::Unavailable("the database has lost the hold".into());
    code.hold(store).await?.ok_or_else(lost)
}
