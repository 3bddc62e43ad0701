//! The catalog of generations as it was released.

use super::definition::Definition;
use crate::compat::convert::delegate;
use quokka_core::{CollectTree, EntityKey, EntityType, Version};
use quokka_storage::store::{SqlStore, StoreError};
use quokka_views::catalog::{self as internal, Code, DeadLetter, GenerationStatus, Settle};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Generation {
    pub number: u32,
    pub version: String,
    pub status: GenerationStatus,
    pub definition: Arc<Definition>,
    pub reason: Option<String>,
}

impl From<internal::Generation> for Generation {
    fn from(generation: internal::Generation) -> Generation {
        let internal::Generation { number, version, status, definition, reason, .. } = generation;
        Generation { number, version, status, definition: Definition::of(&definition), reason }
    }
}

impl From<Generation> for internal::Generation {
    fn from(Generation { number, version, status, definition, reason }: Generation) -> Self {
        Self { number, version, status, definition: Arc::new(definition.internal()), reason }
    }
}

#[derive(Clone)]
pub struct Catalog(internal::Catalog);

impl Catalog {
    pub fn new(store: Arc<dyn SqlStore>) -> Catalog {
        Catalog(internal::Catalog::new(store))
    }

    delegate! {
        prepare() -> Result<(), StoreError>;
        code(view: &EntityType, generation: u32) -> Result<Option<Code>, StoreError>;
        status(view: &EntityType, generation: u32) -> Result<Option<GenerationStatus>, StoreError>;
        set_reason(view: &EntityType, generation: u32, reason: Option<&str>) -> Result<(),
            StoreError>;
        make_current(view: &EntityType, generation: u32) -> Result<(), StoreError>;
        delete_generation(view: &EntityType, generation: u32) -> Result<(), StoreError>;
        put_dead_letters(view: &EntityType, generation: u32, letters: &[DeadLetter]) -> Result<(),
            StoreError>;
        waiting_entities(view: &EntityType, generation: u32) -> Result<HashSet<EntityKey>,
            StoreError>;
        count_dead_letters(view: &EntityType, generation: u32) -> Result<u64, StoreError>;
        count_crowded(view: &EntityType, generation: u32) -> Result<usize, StoreError>;
        dead_letters(view: &EntityType, generation: u32, after: Option<&DeadLetter>, limit: usize)
            -> Result<Vec<DeadLetter>, StoreError>;
        retry_or_skip(view: &EntityType, generation: u32, entity: Option<&EntityKey>, how: Settle)
            -> Result<(), StoreError>;
        inherit_skipped(view: &EntityType, generation: u32) -> Result<HashSet<(EntityKey, Version)>,
            StoreError>;
        delete_entity(entity: &EntityKey) -> Result<(), StoreError>;
        delete_dead_letter(view: &EntityType, generation: u32, letter: &DeadLetter) -> Result<(),
            StoreError>;
    }

    pub async fn generations(&self) -> Result<BTreeMap<EntityType, Vec<Generation>>, StoreError> {
        let convert = |all: Vec<_>| all.into_iter().map(Generation::from).collect();
        let views = self.0.generations().await?.into_iter();
        Ok(views.map(|(view, generations)| (view, convert(generations))).collect_tree())
    }

    pub async fn insert_generation(
        &self,
        view: &EntityType,
        generation: &Generation,
        code: Option<&Code>,
    ) -> Result<(), StoreError> {
        self.0.insert_generation(view, &generation.clone().into(), code).await
    }
}
