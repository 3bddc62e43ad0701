//! Lists the entities of a type, with those of their states that come at no extra cost.

use super::document_scan::NewestState;
use super::durable::Log;
use super::states::fold;
use crate::store::{Listing, StateChain, StoreError};
use quokka_core::{EntityId, EntityType};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a listing keeps skipping ids of nonexistent entities before it returns an empty page.
const PASS_TIME_MAX: Duration = Duration::from_millis(100);

/// A page of a listing, and the newest states of some of its entities.
pub type WithStates = (Listing, HashMap<EntityId, NewestState>);

impl Log {
    /// Reads a page of the entities of a type, ordered by id, with up to `bytes_max` of their
    /// states. [`Log::entities`] finds the others.
    pub async fn list(
        &self,
        entity_type: &EntityType,
        after: Option<&EntityId>,
        limit: usize,
        bytes_max: usize,
    ) -> Result<WithStates, StoreError> {
        self.durably(|| self.find_listing(entity_type, after, limit, bytes_max), |_| false).await
    }

    pub(super) async fn find_listing(
        &self,
        entity_type: &EntityType,
        after: Option<&EntityId>,
        limit: usize,
        bytes_max: usize,
    ) -> Result<WithStates, StoreError> {
        let (started, table, mut after) = (Instant::now(), self.store().table(), after.cloned());
        let (Listing { mut entities, next }, chains) = loop {
            // One extra entity shows whether there is another page.
            match table.list(entity_type, after.as_ref(), limit + 1, bytes_max).await? {
                // Avoid returning empty pages, which look like the end of the listing.
                (Listing { entities, next: next @ Some(_) }, _)
                    if entities.is_empty() && started.elapsed() < PASS_TIME_MAX =>
                {
                    after = next
                }
                page => break page,
            }
        };
        let has_more = entities.len() > limit;
        entities.truncate(limit);
        let last = entities.last().map(|(id, _)| id.clone());
        // A read by id completes a chain from the archive, or reports what is wrong with it.
        let state = |StateChain { entity_id, position, shape, rows }| {
            let state = fold(&rows).filter(|_| Some(&entity_id) <= last.as_ref())?;
            Some((entity_id, NewestState { position, shape, state }))
        };
        let states = chains.into_iter().filter_map(state).collect();
        Ok((Listing { next: if has_more { last } else { next }, entities }, states))
    }
}
