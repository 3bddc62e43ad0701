//! Retries the dead letters that an operator has marked for retry, and those that are no longer
//! blocked by an earlier one.

use super::{Parts, SAVE_EVERY, Stopped, Updater, entity_of};
use crate::catalog::{DeadLetter, Settle};
use quokka_core::{EntityKey, Version};
use quokka_storage::log::{Entry, Sequence};
use quokka_storage::store::Content;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How many dead letters are read at once.
const READ_MAX: usize = 500;
/// Greater than any version.
const VERSION_MAX: Version = i64::MAX as Version;
/// How long a step may take for retries.
const RETRY_MAX: Duration = Duration::from_millis(200);
/// Counting dead letters takes at most one part in this many of the updater's time.
const COUNT_PART: u32 = 20;
/// After this long, a write is assumed to be durable even in a sink that can lose writes.
const DURABLE_AFTER: Duration = Duration::from_secs(10);

/// The state of one pass over all dead letters.
#[derive(Default)]
pub(super) struct RetryScan {
    /// The last dead letter that was visited.
    cursor: Option<DeadLetter>,
    /// The entity whose later events have to wait.
    blocked: Option<EntityKey>,
    /// The entities whose dead letters are still pending.
    still_waiting: HashSet<EntityKey>,
    /// The entities that got dead letters during the pass.
    pub newly_waiting: HashSet<EntityKey>,
}

impl RetryScan {
    /// Blocks all later events of an entity.
    fn block(&mut self, entity: &EntityKey) {
        self.blocked = Some(entity.clone());
        self.still_waiting.insert(entity.clone());
    }
}

impl Updater {
    /// Applies the events that can be retried now, in order for each entity, up to its first
    /// failure. Stops after `RETRY_MAX`, and resumes in the next step.
    pub(super) async fn retry_dead_letters(&mut self) -> Result<(), Stopped> {
        let started = Instant::now();
        if self.retries.cursor.is_none() {
            // Earlier dead letters are found during the pass.
            self.retries = RetryScan::default();
        }
        loop {
            let Parts { module, generation, catalog, .. } = &self.parts;
            let after = self.retries.cursor.as_ref();
            let letters = catalog.dead_letters(&module.name, *generation, after, READ_MAX).await?;
            let is_last = letters.len() < READ_MAX;
            for letter in letters {
                self.retry(&letter).await?;
                self.retries.cursor = Some(letter);
                if started.elapsed() >= RETRY_MAX {
                    return Ok(());
                }
            }
            let RetryScan { cursor, blocked, .. } = &mut self.retries;
            if let Some(cursor) = cursor
                && blocked.as_ref() == Some(&cursor.entity)
            {
                // All later events of the entity wait as well, however many there are.
                cursor.version = VERSION_MAX;
            }
            if is_last {
                return self.end_retries().await;
            }
        }
    }

    /// In a generated view, a later event replaces the whole row. The earlier dead letters of its
    /// entity then have no effect, so a retry removes them.
    pub(super) async fn retry_superseded(&self, applied: &[Arc<Entry>]) -> Result<(), Stopped> {
        let Parts { module, generation, catalog, .. } = &self.parts;
        if module.is_generated() && !self.waiting.is_empty() {
            let changed: HashSet<_> = applied.iter().map(|entry| entity_of(entry)).collect();
            for entity in changed.intersection(&self.waiting).map(Some) {
                catalog.retry_or_skip(&module.name, *generation, entity, Settle::Retry).await?;
            }
        }
        Ok(())
    }

    /// Counts the remaining dead letters at the end of a pass.
    async fn end_retries(&mut self) -> Result<(), Stopped> {
        let RetryScan { still_waiting, newly_waiting, .. } = std::mem::take(&mut self.retries);
        self.waiting = still_waiting.into_iter().chain(newly_waiting).collect();
        let started = Instant::now();
        let Parts { module, generation, catalog, .. } = &self.parts;
        self.dead_letters = catalog.count_dead_letters(&module.name, *generation).await?;
        self.crowded = catalog.count_crowded(&module.name, *generation).await?;
        self.retry_at = Instant::now() + SAVE_EVERY.max(started.elapsed() * COUNT_PART);
        Ok(())
    }

    async fn retry(&mut self, letter: &DeadLetter) -> Result<(), Stopped> {
        let Parts { module, generation, catalog, tail, sink, .. } = &self.parts;
        if letter.reason.is_some() {
            self.retries.block(&letter.entity);
        }
        if self.retries.blocked.as_ref() == Some(&letter.entity) {
            return Ok(());
        }
        let event = (letter.entity.clone(), letter.version);
        if let Some(applied_at) = self.applied.get(&event) {
            if applied_at.elapsed() >= DURABLE_AFTER {
                catalog.delete_dead_letter(&module.name, *generation, letter).await?;
                self.applied.remove(&event);
            }
            return Ok(());
        }
        let sequence = Sequence::Entity(&letter.entity, Content::Whole);
        let entries =
            tail.log().entries_after(&sequence, letter.version - 1, letter.version, 1, 1).await?;
        match self.apply_each(&entries).await?.into_iter().flatten().next() {
            // The offset passed this event long ago, so it cannot reveal a lost write. Keep the
            // dead letter until the write is durable.
            None if sink.can_lose_writes() => {
                self.applied.insert(event, Instant::now());
            }
            None => catalog.delete_dead_letter(&module.name, *generation, letter).await?,
            Some(reason) => {
                let failed = DeadLetter { reason: Some(reason), ..letter.clone() };
                catalog.put_dead_letters(&module.name, *generation, &[failed]).await?;
                self.retries.block(&letter.entity);
            }
        }
        Ok(())
    }
}
