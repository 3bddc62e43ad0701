//! Puts other rules of a type in force, for all nodes at one moment.
//!
//! Where they have unique values, the type is held for the last round of their index: its commands
//! wait. Any node ends a hold that lasts, so one that dies here stops nobody for long, and one that
//! wakes up again switches nothing.

use super::error::RulesError;
use super::index::Building;
use super::stored::Stored;
use quokka_core::EntityType;
use quokka_handler::Handlers;
use quokka_storage::store::rules::{self, Rules};
use quokka_storage::store::{Store, StoreError, sources, unique};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a type may be held.
pub(super) const HOLD_MAX: Duration = Duration::from_secs(4);
/// How often it is looked whether another node's hold has ended.
const PAUSE: Duration = Duration::from_millis(50);

/// The way of one type to the rules of other code.
pub(super) struct Switch<'s> {
    stored: Stored<'s>,
    handlers: &'s dyn Handlers,
    /// Those in force; held by this switch, or by nobody.
    rules: Rules,
    building: Option<Building<'s>>,
}

/// Ends a hold, unless it has ended.
pub(super) async fn release(
    store: &dyn Store,
    entity_type: &EntityType,
    held: &Rules,
) -> Result<bool, StoreError> {
    rules::swap(store, entity_type, held, &Rules { held_by: 0, ..held.clone() }).await
}

/// Does all that may refuse any of them. Afterwards each needs one statement.
pub(super) async fn prepare(switches: &mut [Switch<'_>]) -> Result<(), RulesError> {
    for Switch { stored, handlers, rules, building } in &mut *switches {
        rules::prepare(stored.store, stored.entity_type).await?;
        if handlers.description().unique.is_some() {
            let building =
                building.insert(Building::begin(*stored, *handlers, rules.revision).await?);
            building.fill().await?;
            building.catch_up().await?;
        }
    }
    for Switch { stored, building, .. } in &mut *switches {
        stored.store.fence_shapeless_writers(stored.entity_type).await?;
        if let Some(building) = building {
            building.catch_up().await?;
        }
    }
    for switch in switches {
        switch.wait_for_others().await?;
        if let Some(held_by) = switch.building.as_ref().map(|building| building.index.generation) {
            switch.swap(Rules { held_by, ..switch.rules.clone() }).await?;
        }
        if let Some(building) = &mut switch.building {
            building.finish().await?;
        }
    }
    Ok(())
}

impl<'s> Switch<'s> {
    pub fn new(stored: Stored<'s>, handlers: &'s dyn Handlers, rules: Rules) -> Switch<'s> {
        Switch { stored, handlers, rules: Rules { held_by: 0, ..rules }, building: None }
    }

    async fn wait_for_others(&self) -> Result<(), StoreError> {
        let (Stored { store, log, entity_type }, since) = (self.stored, Instant::now());
        loop {
            log.refresh_catalog().await?;
            match log.rules(entity_type) {
                Rules { held_by: 0, .. } => return Ok(()),
                held if since.elapsed() > HOLD_MAX => {
                    return release(store, entity_type, &held).await.map(drop);
                }
                _ => sleep(PAUSE).await,
            }
        }
    }

    async fn swap(&mut self, next: Rules) -> Result<(), RulesError> {
        if !rules::swap(self.stored.store, self.stored.entity_type, &self.rules, &next).await? {
            return Err(RulesError::Overtaken);
        }
        self.rules = next;
        Ok(())
    }

    /// Puts the rules in force, and their code where other nodes find it.
    pub async fn commit(&mut self) -> Result<(), RulesError> {
        let (Stored { store, entity_type, .. }, code) = (self.stored, self.handlers.description());
        let revision = self.rules.revision + 1;
        sources::keep(store, entity_type, &code.version, revision, self.handlers.files()).await?;
        // From here on it may be in force, whatever the database answers: `give_up` leaves it
        // alone.
        let index = self.building.take().map(|building| building.index);
        let (handler_version, shape, unique) =
            (code.version.clone(), code.shape, code.unique.clone());
        if self.rules.unique.is_some() && unique.is_none() {
            tracing::warn!(%entity_type, "the new code has no unique values any more");
        }
        self.swap(Rules { revision, handler_version, shape, unique, index, ..Rules::default() })
            .await?;
        tracing::info!(
            %entity_type, version = %code.version, shape,
            "new rules are in force on all nodes"
        );
        Ok(())
    }
}

/// Lets commands go on, and removes what was built. What fails here, others do later.
pub(super) async fn give_up(switches: &[Switch<'_>]) {
    for Switch { stored, rules, .. } in switches.iter().filter(|switch| switch.rules.held_by != 0) {
        let _ = release(stored.store, stored.entity_type, rules).await;
    }
    for Switch { stored, building, .. } in switches {
        if let Some(building) = building {
            let _ = unique::remove(stored.store, &building.index).await;
        }
    }
}
