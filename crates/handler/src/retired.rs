//! Entity types whose code is gone and whose events are still there: they are read, and take no
//! commands.

use super::{Description, Handlers, HandlersUnavailable, Ran};
use async_trait::async_trait;
use quokka_core::batch::{Call, Decision, Execute};
use quokka_core::ids::ENTITY_ID_LIMIT;
use quokka_core::{CommandName, Creates, EntityType, Failure, HandlerVersion, Work};
use std::collections::BTreeMap;

/// What stands in the place of a retired type's handlers.
pub struct Retired {
    description: Description,
}

impl Retired {
    /// For that type.
    pub fn new(entity_type: EntityType) -> Retired {
        // Whatever the limit for ids was, ids of the greatest length can be read.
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

/// Knows no command.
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
