//! Looks up entity types on behalf of a caller.
//!
//! Every entity type that a request names is resolved here. A caller without the permission gets
//! the same response whether or not the type exists.

use crate::http::protocol::Problem;
use quokka_core::{CommandName, EntityId, EntityKey, EntityType};
use quokka_handler::{HandlerSet, Handlers};
use quokka_platform::access::{Access, Right};
use std::sync::Arc;

/// The entity types that are visible to a caller.
///
/// Drop it promptly: it keeps the processes of its handler set alive.
pub struct Types<'a> {
    handlers: Arc<HandlerSet>,
    access: &'a Access,
}

impl Types<'_> {
    /// Restricts `handlers` to the types that are visible to the caller.
    pub fn new(handlers: Arc<HandlerSet>, access: &Access) -> Types<'_> {
        Types { handlers, access }
    }

    /// Looks up a type, if the caller has the permission on at least some of its entities.
    pub fn find(
        &self,
        name: &str,
        right: Right<'_>,
    ) -> Result<(&EntityType, &Arc<dyn Handlers>), Problem> {
        // Check the permission first, so that an unauthorized caller learns nothing.
        if !self.access.allows(right) {
            return Err(Problem::forbidden());
        }
        self.handlers
            .get_key_value(name)
            .ok_or_else(|| Problem::unknown_entity_type(name, self.all().map(EntityType::as_str)))
    }

    /// Resolves an entity, if the caller has the permission on it.
    pub fn entity(&self, name: &str, id: &str, right: Right<'_>) -> Result<EntityKey, Problem> {
        let (entity_type, handlers) = self.find(name, right)?;
        if !self.access.allows_on(right, id) {
            return Err(Problem::forbidden());
        }
        let entity_id = EntityId::new(id, handlers.entity_id_max())
            .map_err(|error| Problem::invalid_entity_id(&error))?;
        Ok(EntityKey { entity_type: entity_type.clone(), entity_id })
    }

    /// Fails unless the caller has the permission on the entity.
    pub fn check(&self, right: Right<'_>, entity_id: &EntityId) -> Result<(), Problem> {
        match self.access.allows_on(right, entity_id.as_str()) {
            true => Ok(()),
            false => Err(Problem::forbidden()),
        }
    }

    /// All types that are visible to the caller.
    pub fn all(&self) -> impl Iterator<Item = &EntityType> {
        self.handlers.keys().filter(|name| self.access.knows_type(name.as_str()))
    }

    /// The commands of a type that the caller may send, or `None` if the type does not exist.
    pub fn commands(&self, entity_type: &EntityType) -> Option<Vec<&CommandName>> {
        let code = self.handlers.get(entity_type)?;
        let commands = code.commands().keys().filter(|name| !code.is_internal(name));
        let may_send = |name: &&CommandName| {
            self.access
                .allows(Right::Command { entity_type: entity_type.as_str(), name: name.as_str() })
        };
        Some(commands.filter(may_send).collect())
    }

    /// Whether a command is read-only and appends no event.
    pub fn only_reads(&self, entity_type: &EntityType, command: &CommandName) -> bool {
        self.handlers
            .get(entity_type)
            .is_some_and(|found| found.description().reads.contains(command))
    }

    /// Whether the type no longer accepts commands.
    pub fn is_retired(&self, entity_type: &EntityType) -> bool {
        self.handlers.get(entity_type).is_some_and(|handlers| handlers.is_retired())
    }
}
