//! Pauses the commands of one type while its derived rows are repaired.
//!
//! This uses the same hold as a change of schema version or unique constraints. Servers release a
//! hold that lasts more than a few seconds, so a killed repair does not block them.

use quokka_core::EntityType;
use quokka_storage::store::code::rules::{self, Rules};
use quokka_storage::store::{Store, StoreError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How many entities or tasks are repaired under one hold.
pub(super) const BATCH: usize = 200;
/// Lets waiting commands run between two holds.
const PAUSE: Duration = Duration::from_millis(100);
/// After this time a hold of another process counts as abandoned. Servers wait less.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);
const ATTEMPTS_MAX: usize = 5;

/// Runs `repair` while no event of the type can be appended. If a server has ended the hold early,
/// runs it again, so `repair` must read what it corrects.
pub(super) async fn while_held(
    store: &dyn Store,
    entity_type: &EntityType,
    mut repair: impl AsyncFnMut(&Rules) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    rules::prepare(store, entity_type).await?;
    for _ in 0..ATTEMPTS_MAX {
        sleep(PAUSE).await;
        let expected = wait_for_others(store, entity_type).await?;
        let held = Rules { held_by: rand::random_range(1..1 << 62), ..expected.clone() };
        if !rules::swap(store, entity_type, &expected, &held).await? {
            continue;
        }
        let repaired = repair(&held).await;
        let released = Rules { held_by: 0, ..expected };
        let was_held = rules::swap(store, entity_type, &held, &released).await;
        repaired?;
        if was_held? {
            return Ok(());
        }
    }
    Err(StoreError::Unavailable(format!(
        "the commands of {entity_type} could not be paused for long enough to repair it; \
         stop the servers, and run --repair again"
    )))
}

async fn wait_for_others(store: &dyn Store, entity_type: &EntityType) -> Result<Rules, StoreError> {
    let since = Instant::now();
    loop {
        let rules = rules::read(store).await?.remove(entity_type).unwrap_or_default();
        if rules.held_by == 0 || since.elapsed() > ABANDONED_AFTER {
            return Ok(rules);
        }
        sleep(PAUSE).await;
    }
}
