//! Operations on dead letters: list, retry and skip.

use crate::catalog::{DeadLetter, Settle};
use crate::views::{LiveView, Views};
use quokka_core::EntityKey;
use quokka_storage::store::StoreError;

impl Views {
    /// The generations whose dead letters operators see: the current one and its replacement.
    pub(crate) fn updated_generations(view: &LiveView) -> impl Iterator<Item = u32> {
        std::iter::once(view.generation).chain(view.building.as_ref().map(|next| next.number))
    }

    /// Lists the first dead letters of a view, each with its generation.
    pub async fn dead_letters(
        &self,
        view: &LiveView,
        limit: usize,
    ) -> Result<Vec<(u32, DeadLetter)>, StoreError> {
        let mut found = Vec::new();
        for generation in Views::updated_generations(view) {
            let letters = self
                .0
                .catalog
                .dead_letters(&view.name, generation, None, limit - found.len())
                .await?;
            found.extend(letters.into_iter().map(|letter| (generation, letter)));
        }
        Ok(found)
    }

    /// Retries or skips the dead letters of a view. Returns how many remain pending.
    pub async fn retry_or_skip(
        &self,
        view: &LiveView,
        entity: Option<&EntityKey>,
        how: Settle,
    ) -> Result<u64, StoreError> {
        let mut left = 0;
        for generation in Views::updated_generations(view) {
            self.0.catalog.retry_or_skip(&view.name, generation, entity, how).await?;
            left += self.0.catalog.count_dead_letters(&view.name, generation).await?;
        }
        Ok(left)
    }
}
