//! Retired entity types, whose code was removed but whose events remain. They are readable, and
//! accept no commands.

use super::{Description, Handlers, HandlersUnavailable, Ran};
use async_trait::async_trait;
use quokka_core::execute::{Call, Decision, Execute};
use quokka_core::ids::ENTITY_ID_LIMIT;
use quokka_core::{CommandName, Creates, EntityType, Failure, HandlerVersion, Work};
use std::collections::BTreeMap;

/// The placeholder handlers of a retired type.
pub struct Retired {
    description: Description,
}

impl Retired {
    /// Creates the placeholder for a type.
    pub fn new(entity_type: EntityType) -> Retired {
        // The type's own id limit is unknown, so allow the maximum length.
        let description = Description {
            entity_type,
            version: HandlerVersion("retired".into()),
            commands: BTreeMap::new(),
            entity_id_max: ENTITY_ID_LIMIT,
            reads: Default::default(),
            shape: 0,
            unique: None,
            functions: Default::default(),
            schemas: Default::default(),
        };
        Retired { description }
    }
}

/// An executor without commands.
struct NoCommands;

impl Execute for NoCommands {
    fn creates(&self, _: &CommandName) -> Option<Creates> {
        None
    }

    fn execute(&mut self, _: Call<'_>) -> Result<Decision, Failure> {
        Err(Failure::UnknownCommand)
    }
}

#[async_trait]
impl Handlers for Retired {
    fn description(&self) -> &Description {
        &self.description
    }

    fn is_retired(&self) -> bool {
        true
    }

    async fn run(&self, work: Work) -> Result<Ran, HandlersUnavailable> {
        Ok(Ran::whole(work, &mut NoCommands))
    }
}
