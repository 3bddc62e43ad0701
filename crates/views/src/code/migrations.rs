//! Finds the code that migrates the states of a type before `map` sees them.

use parking_lot::Mutex;
use quokka_core::{EntityType, HandlerVersion};
use quokka_engine::partition::Partitions;
use quokka_engine::rules::active;
use quokka_handler::{Handlers, js};
use quokka_storage::store::{Store, StoreError};
use std::collections::HashMap;
use std::sync::Arc;

/// The migrations of all types, including those whose code was removed.
pub(crate) struct Migrations {
    store: Arc<dyn Store>,
    partitions: Partitions,
    js: js::Options,
    retired: Mutex<HashMap<EntityType, StoredCode>>,
}

/// The last code of a retired type. There is none if it was written in Rust.
#[derive(Clone)]
struct StoredCode {
    version: HandlerVersion,
    handlers: Option<Arc<dyn Handlers>>,
}

impl Migrations {
    pub(crate) fn new(
        store: Arc<dyn Store>,
        partitions: Partitions,
        js: js::Options,
    ) -> Migrations {
        Migrations { store, partitions, js, retired: Mutex::default() }
    }

    /// The handlers that have the type's active migrations, if there are any.
    pub(crate) async fn of(
        &self,
        entity_type: &EntityType,
    ) -> Result<Option<Arc<dyn Handlers>>, StoreError> {
        if let Some(active) = self.partitions.handlers_by_rules(entity_type).await? {
            return Ok(Some(active));
        }
        let rules = self.partitions.log().rules(entity_type);
        let loaded = self.retired.lock().get(entity_type).cloned();
        if let Some(loaded) = loaded.filter(|loaded| loaded.version == rules.handler_version) {
            return Ok(loaded.handlers);
        }
        let handlers = active::code(&*self.store, entity_type, &rules, &self.js).await?;
        let loaded = StoredCode { version: rules.handler_version, handlers: handlers.clone() };
        self.retired.lock().insert(entity_type.clone(), loaded);
        Ok(handlers)
    }
}
