//! Gives a queryable type new indexes without a rebuild, where the database can add them online.
//!
//! New code inserts a generation as always. If the current one already has every column that the
//! code needs, as a [spare](crate::definition::spare) one or not, the task of the new generation
//! adds the indexes to the current table, stores the code there, and abandons its own generation.
//! Each step can be repeated. If one fails, the generation is built like any other.

use crate::catalog::{Generation, GenerationStatus, newest};
use crate::code::module::Module;
use crate::definition::Definition;
use crate::sink::database::Database;
use crate::updating::updater::{known_heads, types_of};
use crate::views::Views;
use quokka_core::EntityType;
use quokka_storage::store::{Alteration, StoreError};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The fewest attempts while a dump or a long query holds the table, and the shortest pause. Each
/// attempt holds up the view for a second.
const ATTEMPTS_MIN: usize = 3;
const PAUSE_MIN: Duration = Duration::from_secs(3);
/// About how many documents a rebuild copies in a second.
const REBUILD_RATE: u64 = 10_000;

impl Views {
    /// Earlier versions know neither spare columns nor added indexes.
    fn may_add_indexes(&self, module: &Module) -> bool {
        module.is_generated() && self.0.parts.store.adds_indexes_online() && self.is_lean()
    }

    /// What a new generation stores for a definition.
    pub(super) fn with_spare_columns(
        &self,
        module: &Module,
        definition: Arc<Definition>,
    ) -> Arc<Definition> {
        if !self.may_add_indexes(module) {
            return definition;
        }
        Arc::new(module.spare_fields.added_to(&definition))
    }

    /// See [`Generation::may_keep_rows`]. A rebuild that is under way must not be lost.
    pub(super) fn may_keep_rows(&self, module: &Module, known: &[Generation]) -> bool {
        let has_no_rebuild = newest(known)
            .is_some_and(|it| it.status == GenerationStatus::Current || it.may_keep_rows);
        has_no_rebuild && self.may_add_indexes(module)
    }

    /// Returns whether the current generation has taken the code of this one, which is abandoned.
    pub(super) async fn index_in_place(&self, view: &EntityType, next: &Generation) -> bool {
        match self.try_in_place(view, next).await {
            Ok(is_done) => is_done,
            Err(error) => {
                tracing::warn!(%view, %error, "cannot add an index to the table; rebuilding it");
                false
            }
        }
    }

    async fn try_in_place(&self, view: &EntityType, next: &Generation) -> Result<bool, StoreError> {
        let catalog = &self.0.catalog;
        let known = self.generations_now(view).await?;
        let current = current_of(&known).filter(|it| it.shapes == next.shapes);
        let Some(current) = current.filter(|it| it.number < next.number) else { return Ok(false) };
        let definition = match current.definition.extended_to(&next.definition) {
            Ok(definition) => Arc::new(definition),
            Err(reason) => {
                tracing::info!(%view, %reason, "a view cannot be indexed in place; rebuilding it");
                return Ok(false);
            }
        };
        let store = self.0.parts.store.clone();
        let table = Database::new(store, view, current.number, definition.clone());
        retry_while_locked(|| table.add_indexes(), self.wait_max(&definition)).await?;
        // The code may have changed again meanwhile.
        if newest(&self.generations_now(view).await?).is_none_or(|it| it.number != next.number) {
            return Ok(false);
        }
        catalog.set_code(view, current, &next.version, definition).await?;
        let known = self.generations_now(view).await?;
        if current_of(&known).is_none_or(|it| it.version != next.version) {
            return Ok(false);
        }
        let is_replaced =
            |it: &&Generation| it.status == GenerationStatus::Building && it.number <= next.number;
        let replaced = Vec::from_iter(known.iter().filter(is_replaced).map(|it| it.number));
        catalog.mark_replaced(view, &replaced).await?;
        tracing::info!(%view, generation = current.number, "a view was indexed in place");
        self.0.refresh_now.notify_one();
        Ok(true)
    }

    /// How long it pays to wait for the table: as long as a rebuild may take, or else a scan.
    fn wait_max(&self, definition: &Definition) -> Duration {
        let heads = known_heads(&self.0.parts.tail, &types_of(definition));
        let events: u64 = heads.iter().map(|(_, head)| head).sum();
        Duration::from_secs(events / REBUILD_RATE).min(self.0.parts.scan_limits.timeout)
    }
}

fn current_of(known: &[Generation]) -> Option<&Generation> {
    known.iter().find(|it| it.status == GenerationStatus::Current)
}

async fn retry_while_locked<F: Future<Output = Result<Alteration, StoreError>>>(
    alter: impl Fn() -> F,
    wait_max: Duration,
) -> Result<(), StoreError> {
    let began = Instant::now();
    let mut attempts = 0;
    while alter().await? == Alteration::Locked {
        attempts += 1;
        if attempts >= ATTEMPTS_MIN && began.elapsed() >= wait_max {
            let reason = "a backup or a long query is using the table";
            return Err(StoreError::Unavailable(reason.into()));
        }
        sleep(PAUSE_MIN.max(began.elapsed() / 4)).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_large_table_is_worth_waiting_for() {
        for (locked_for, wait_max, is_added) in
            [(5, 0, true), (7, 0, false), (190, 200, true), (300, 200, false)]
        {
            let free_at = Instant::now() + Duration::from_secs(locked_for);
            let alter = || async move {
                Ok(if Instant::now() < free_at { Alteration::Locked } else { Alteration::Done })
            };
            let outcome = retry_while_locked(alter, Duration::from_secs(wait_max)).await;
            assert_eq!(outcome.is_ok(), is_added, "locked for {locked_for} s of {wait_max}");
        }
    }
}
