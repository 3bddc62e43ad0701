//! [`Migration::RetokenizeSearchIndexes`]: replaces a generation whose tokens are outdated.
//!
//! The tokens are not changed in place, because other nodes may still search and write them in the
//! outdated format. The successor is a copy of the rows, offsets and dead letters, so it needs no
//! events that retention has dropped. A generated view needs none anyway, and is simply rebuilt.
//! Until the switch, this node refuses searches, and does not update the outdated generation.
//!
//! Several nodes may copy at once, and another may still update the original. The offsets that were
//! stored first in the [`Checkpoint`] stay, and a row is only inserted if it is missing. Every row
//! is therefore at least as new as the offsets, from which the updater of the copy continues.

use super::Migrator;
use crate::catalog::{DeadLetter, Generation, GenerationStatus};
use crate::checkpoint::{Checkpoint, Copied};
use crate::collection::documents::type_of;
use crate::definition::DATABASE;
use crate::definition::search::TokenFormat;
use crate::fence;
use crate::rows::merge::Document;
use crate::sink::{Contribution, Read, Scanned, Sink, SinkError, SourceIndex};
use crate::updating::error::Stopped;
use crate::updating::remove_source::sources_of;
use crate::views::Views;
use quokka_core::{EntityId, EntityType};
use quokka_platform::pacing::Background;
use quokka_storage::store::migrations::Migration;
use std::collections::{HashMap, HashSet};

/// The most rows, and the most dead letters, that are copied at once.
const ROWS_MAX: usize = 500;
/// The most attempts to copy the same rows.
const ATTEMPTS_MAX: usize = 20;

impl Views {
    /// Whether the rows of a generation have tokens in the outdated format.
    pub(crate) fn has_outdated_tokens(&self, generation: &Generation) -> bool {
        let definition = &generation.definition;
        let factory = self.0.parts.sinks.get(&definition.sink);
        definition.token_format == TokenFormat::Outdated
            && factory.map_or(definition.sink == DATABASE, |factory| factory.has_search())
    }

    /// Whether a copy will replace this generation. Until then its shared rows must not be written,
    /// because nodes that search the outdated tokens would miss them.
    pub(crate) fn awaits_copy(&self, view: &EntityType, generation: &Generation) -> bool {
        generation.status == GenerationStatus::Current
            && self.has_outdated_tokens(generation)
            && type_of(view.as_str()).is_none()
            && self.has_code(view.as_str())
    }
}

impl Migrator<'_> {
    pub(super) async fn retokenize(&self) -> Result<(), Stopped> {
        self.announce(Migration::RetokenizeSearchIndexes).await?;
        // An old node would write outdated tokens to the successor, where searches miss them.
        self.views.0.parts.owners.until_no_old_peer().await;
        self.insert_successor().await?;
        let known = self.generations().await?;
        if self.is_current(&known)
            && let Some(copy) = known.iter().find(|it| it.is_unfinished_copy())
        {
            self.copy_to(copy).await?;
        }
        self.views.0.refresh_now.notify_one();
        Ok(())
    }

    /// The generations of the view, the newest first.
    async fn generations(&self) -> Result<Vec<Generation>, Stopped> {
        Ok(self.views.0.catalog.generations().await?.remove(self.view).unwrap_or_default())
    }

    fn is_current(&self, known: &[Generation]) -> bool {
        let current = known.iter().find(|it| it.status == GenerationStatus::Current);
        current.is_some_and(|current| current.number == self.generation.number)
    }

    /// Inserts the generation that will replace this one, unless there is one.
    async fn insert_successor(&self) -> Result<(), Stopped> {
        let known = self.generations().await?;
        let Some(newest) = known.iter().find(|it| it.is_active()) else {
            return Ok(());
        };
        let is_newest = newest.number == self.generation.number;
        let number = self.views.0.catalog.next_number(self.view, &known).await?;
        let shapes = Some(self.views.active_shapes(&newest.definition));
        if !self.is_current(&known) || type_of(self.view.as_str()).is_some() {
            if is_newest {
                self.insert(newest, &newest.rebuilt_as(number, shapes)).await?;
            }
            return Ok(());
        }
        if known.iter().any(Generation::is_unfinished_copy) {
            return Ok(());
        }
        // A build of other code may take long or never end, so it starts again after the copy. It
        // is inserted first, because the newest generation decides which code is served.
        if !is_newest {
            self.insert(newest, &newest.rebuilt_as(number + 1, shapes)).await?;
        }
        let definition = self.generation.definition.with_token_format(TokenFormat::Converting);
        let copy = self.generation.rebuilt_as(number, self.generation.shapes.clone());
        let copy = Generation { definition, ..copy };
        self.insert(self.generation, &copy).await
    }

    /// Inserts a generation with the code of another one.
    async fn insert(&self, original: &Generation, new: &Generation) -> Result<(), Stopped> {
        let catalog = &self.views.0.catalog;
        let code = catalog.code(self.view, original.number).await?;
        Ok(catalog.insert_generation(self.view, new, code.as_ref()).await?)
    }

    /// Fills a copy and switches readers to it, unless another node is faster.
    async fn copy_to(&self, copy: &Generation) -> Result<(), Stopped> {
        let target = self.views.sink(self.view, copy)?;
        target.prepare().await?;
        let checkpoint = Checkpoint::new(&self.views.0.parts.store, self.view, copy.number);
        let saved = self.sink.offsets().await?;
        let offset = |partition| {
            let offset = saved.get(&partition).cloned().unwrap_or_default();
            (partition, offset)
        };
        let offsets = self.partitions().into_iter().map(offset).collect();
        let mut offsets = checkpoint.begin_at(offsets).await?;
        offsets.retain(|(_, offset)| offset.event_id > 0);
        self.copy_dead_letters(copy, &checkpoint).await?;
        if !self.copy_rows(copy, &*target).await? {
            return Ok(());
        }
        self.mark_complete(index_of(&*target)?).await?;
        if !offsets.is_empty() {
            target.save(&offsets).await?;
        }
        target.refresh().await?;
        let reason = self.generation.reason.as_deref().filter(|_| self.generation.needs_history());
        self.views.0.catalog.finish_copy(self.view, copy, reason).await?;
        tracing::info!(view = %self.view, generation = copy.number, "a search index was migrated");
        Ok(())
    }

    /// Copies the pending dead letters before any row is read, and only then: the retry of a later
    /// one could overtake events that a copied row lacks. Skipped events are inherited.
    async fn copy_dead_letters(
        &self,
        copy: &Generation,
        checkpoint: &Checkpoint,
    ) -> Result<(), Stopped> {
        let catalog = &self.views.0.catalog;
        catalog.inherit_skipped(self.view, copy.number).await?;
        let mut last: Option<DeadLetter> = None;
        loop {
            let original = self.generation.number;
            let letters =
                catalog.dead_letters(self.view, original, last.as_ref(), ROWS_MAX).await?;
            if checkpoint.copied().await?.events > 0 {
                return Ok(());
            }
            if letters.is_empty() {
                let started = Copied { last: EntityId::trusted(""), events: 1 };
                return Ok(checkpoint.save(&started).await?);
            }
            catalog.put_dead_letters(self.view, copy.number, &letters).await?;
            last = letters.into_iter().next_back();
        }
    }

    /// Copies all rows, including deleted ones. Returns false if the copy was finished or replaced.
    async fn copy_rows(&self, copy: &Generation, target: &dyn Sink) -> Result<bool, Stopped> {
        let parts = &self.views.0.parts;
        let mut cursor = None;
        loop {
            let Scanned { mut keys, next, .. } =
                index_of(self.sink)?.scan(cursor.as_deref()).await?;
            keys.sort_unstable();
            let mut keys = &Vec::from_iter(keys.iter().map(String::as_str))[..];
            let mut attempts = 0;
            while !keys.is_empty() {
                let throttle = parts.partitions.log().throttle(Background::ViewBuild);
                // In this order, so that no erasure can have skipped the original unnoticed.
                let number = fence::number(&*parts.store).await?;
                if !self.generations().await?.iter().any(|it| is_same_copy(it, copy)) {
                    return Ok(false);
                }
                let count =
                    self.copy_page(&keys[..keys.len().min(ROWS_MAX)], target, number).await?;
                attempts = if count == 0 { attempts + 1 } else { 0 };
                if attempts == ATTEMPTS_MAX {
                    return Err(Stopped::Unavailable(
                        "too many write conflicts on its rows".into(),
                    ));
                }
                keys = &keys[count..];
                throttle.pause().await;
            }
            cursor = next;
            if cursor.is_none() {
                return Ok(true);
            }
        }
    }

    /// Inserts missing rows under a number of the fence. Returns how many of the keys are done,
    /// which is 0 after a conflict with an erasure or another node.
    async fn copy_page(
        &self,
        keys: &[&str],
        target: &dyn Sink,
        number: u64,
    ) -> Result<usize, Stopped> {
        let Read { documents: mut rows, asked } = self.sink.read(keys).await?;
        let Read { documents: stored, asked } = target.read(&keys[..asked]).await?;
        let mut missing: HashSet<&str> = keys[..asked].iter().copied().collect();
        for row in &stored {
            missing.remove(row.key.as_str());
        }
        rows.retain(|row| missing.contains(row.key.as_str()));
        rows.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        let rows = Vec::from_iter(rows.into_iter().map(|row| Document { revision: 1, ..row }));
        let entries = rows.iter().flat_map(|row| Contribution::all(&row.key, &row.origin));
        let entries = Vec::from_iter(entries);

        let fenced = target.fenced(number);
        let index = index_of(fenced.as_deref().unwrap_or(target))?;
        let written = index.write_indexed(&rows, &entries).await;
        if fence::number(&*self.views.0.parts.store).await? != number {
            if fenced.is_none() {
                self.forget_erased(&rows, target).await?;
            }
            return Ok(0);
        }
        let written = written?;
        if let Some(reason) = written.refused.into_values().next() {
            return Err(Stopped::Unavailable(format!("a row cannot be migrated: {reason}")));
        }
        Ok(if written.has_conflicts { 0 } else { asked })
    }

    /// Removes the copied rows whose originals have lost a source since they were read. A sink
    /// without a fence accepts such a late write.
    async fn forget_erased(&self, rows: &[Document], target: &dyn Sink) -> Result<(), Stopped> {
        let keys = rows.iter().map(|row| row.key.clone()).collect();
        let originals: HashMap<_, _> = sources_of(self.sink, &keys).await?.into_iter().collect();
        for row in rows {
            let left = originals.get(&row.key).map_or(&[][..], Vec::as_slice);
            if row.origin.sources.keys().any(|source| left.binary_search(source).is_err()) {
                target.forget(row).await?;
            }
        }
        Ok(())
    }
}

fn is_same_copy(known: &Generation, copy: &Generation) -> bool {
    known.number == copy.number && known.is_unfinished_copy()
}

fn index_of(sink: &dyn Sink) -> Result<&dyn SourceIndex, SinkError> {
    sink.source_index().ok_or_else(|| SinkError::new("a generated view cannot be copied"))
}
