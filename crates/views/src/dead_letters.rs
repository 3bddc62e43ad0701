//! Events that views could not take, for operators: to see, to retry, to skip.

use super::catalog::{DeadLetter, Settle};
use super::views::{LiveView, Views};
use quokka_core::EntityKey;
use quokka_storage::store::StoreError;

impl Views {
    /// The generations whose dead letters operators see: the one that readers see, and the one that
    /// will replace it.
    pub(super) fn updated_generations(view: &LiveView) -> impl Iterator<Item = u32> {
        std::iter::once(view.generation).chain(view.building.as_ref().map(|next| next.number))
    }

    /// The first events that a view could not take, or that wait for one, with the generation of
    /// each.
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

    /// Has events that a view could not take tried again, or skipped; returns how many events wait
    /// then.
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
