//! Builds the index of a type's unique values online, while commands continue under the old rules.
//!
//! It indexes all documents, and then reindexes in rounds those that changed meanwhile. Two
//! documents that seem to share a value may have been read at different times, so they are
//! rechecked in every round. The last round runs while writes are blocked, and is exact.

use super::dry_run::assign_values;
use super::error::{RulesError, refuse_misfits};
use super::stored::{PAGE, Stored, run};
use quokka_core::unique::{Claims, UniqueIndex};
use quokka_core::{EntityId, Partition, SystemCommand};
use quokka_handler::Handlers;
use quokka_storage::log::ReadStart;
use quokka_storage::store::unique;
use std::collections::{BTreeMap, HashMap};

/// The build fails immediately once more than this many documents appear to be incompatible.
const DOUBTFUL_MAX: usize = 10_000;
/// Catching up ends when a round has at most `FEW` documents, or after `ROUNDS_MAX` rounds.
const FEW: usize = 200;
const ROUNDS_MAX: usize = 12;

/// An index that is not active yet.
pub(super) struct Building<'b> {
    pub index: UniqueIndex,
    stored: Stored<'b>,
    handlers: &'b dyn Handlers,
    /// The revision of the rules that it will replace.
    revision: u64,
    read_start: ReadStart,
    /// All events up to these heads are indexed.
    heads: HashMap<Partition, u64>,
    /// Documents that could not be indexed, with the reasons.
    doubtful: BTreeMap<EntityId, String>,
}

impl<'b> Building<'b> {
    pub(super) async fn begin(
        stored: Stored<'b>,
        handlers: &'b dyn Handlers,
        revision: u64,
    ) -> Result<Building<'b>, RulesError> {
        let index = unique::begin(stored.store, stored.entity_type, revision).await?;
        let (read_start, heads) = (stored.log.read_start(), stored.heads().await?);
        Ok(Building {
            index,
            stored,
            handlers,
            revision,
            read_start,
            heads,
            doubtful: BTreeMap::new(),
        })
    }

    /// Indexes all documents.
    pub(super) async fn fill(&mut self) -> Result<(), RulesError> {
        tracing::info!(
            entity_type = %self.index.entity_type,
            "indexing the unique values of all documents"
        );
        let mut next = Stored::beginning();
        while let Some(after) = next {
            let ids;
            (ids, next) = self.stored.ids_after(&after).await?;
            self.index_documents(&ids).await?;
        }
        Ok(())
    }

    /// Catches up with concurrent writes as far as possible.
    pub(super) async fn catch_up(&mut self) -> Result<(), RulesError> {
        for _ in 0..ROUNDS_MAX {
            let before = self.doubtful.clone();
            let count = self.round().await?;
            let lasting =
                self.doubtful.iter().filter(|(id, reason)| before.get(*id) == Some(reason));
            refuse_misfits(&self.index.entity_type, lasting)?;
            if count <= FEW && self.doubtful.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// The last round.
    pub(super) async fn finish(&mut self) -> Result<(), RulesError> {
        self.round().await?;
        refuse_misfits(&self.index.entity_type, &self.doubtful)?;
        let is_complete = self.stored.log.is_durable_since(self.read_start).await?;
        if is_complete { Ok(()) } else { Err(RulesError::Overtaken) }
    }

    /// Reindexes the documents that changed or could not be indexed. Returns their number.
    async fn round(&mut self) -> Result<usize, RulesError> {
        let mut ids = self.stored.changed_since(&mut self.heads).await?;
        ids.extend(std::mem::take(&mut self.doubtful).into_keys());
        let ids: Vec<EntityId> = ids.into_iter().collect();
        for ids in ids.chunks(PAGE) {
            unique::change(self.stored.store, &Claims::release(&self.index, ids)).await?;
        }
        self.index_documents(&ids).await?;
        Ok(ids.len())
    }

    async fn index_documents(&mut self, mut ids: &[EntityId]) -> Result<(), RulesError> {
        let Stored { store, log, entity_type } = self.stored;
        while !ids.is_empty() {
            log.refresh_catalog().await?;
            if log.rules(entity_type).revision != self.revision {
                return Err(RulesError::Overtaken);
            }
            let events = self.stored.read(&mut ids).await?;
            let made = run(self.handlers, SystemCommand::Index, &events).await?;
            let wanted: Vec<_> = made
                .iter()
                .flatten()
                .flat_map(|made| &made.values)
                .map(|value| value.hash)
                .collect();
            let mut holders = unique::holders(store, &self.index, &wanted).await?;
            let mut claims = Claims::release(&self.index, &[]);
            for (event, made) in events.into_iter().zip(made) {
                let id = event.entity_id;
                match made.and_then(|made| {
                    assign_values(&mut holders, &id, &made.values).map(|()| made.values)
                }) {
                    Ok(values) => {
                        claims.taken.extend(values.iter().map(|value| (value.hash, id.clone())))
                    }
                    Err(reason) => drop(self.doubtful.insert(id, reason)),
                }
            }
            if self.doubtful.len() > DOUBTFUL_MAX {
                return refuse_misfits(entity_type, &self.doubtful);
            }
            unique::change(store, &claims).await?;
        }
        Ok(())
    }
}
