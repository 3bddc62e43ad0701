//! Maps events and writes their rows. In a sink that has transactions, a batch is one of them.

use super::{Parts, Stopped, Updater, Versions, entity_of};
use crate::catalog::DeadLetter;
use crate::code::mapper::{Mapper, sourced};
use crate::rows::merge::{CROWDED, Sourced};
use crate::sink::{self, Refused, RowWriter, Sink, SinkError, Staging};
use crate::updating::deleted;
use quokka_core::{BundleId, EntityKey, Event};
use quokka_storage::log::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The most attempts to commit a batch after write conflicts.
const ATTEMPTS_MAX: usize = 20;

/// What became of a batch. Unless it was committed, nothing has been written.
pub(super) enum Outcome {
    /// Its events are applied, except for the dead letters. `bytes` is the size of its rows.
    Committed {
        letters: Vec<DeadLetter>,
        bytes: usize,
    },
    /// Its rows exceed the size limit.
    TooLarge,
    Split(Split),
}

/// A transaction of which only some events could be applied.
pub(super) struct Split {
    /// The number of events in the batch before its commit.
    pub(super) after: usize,
    /// The first unapplied event of each entity that is the cause.
    pub(super) letters: Vec<DeadLetter>,
}

impl Updater {
    /// The events that change the view. For a generated view, only the last one of each entity.
    pub(super) fn to_apply(&self, entries: &[Arc<Entry>]) -> Vec<Arc<Entry>> {
        let module = &self.parts.module;
        let newest_first = entries.iter().rev().filter(|entry| module.applies(entry.event()));
        let mut found: Vec<&Arc<Entry>> = newest_first.collect();
        if module.is_generated() {
            let mut entities = HashSet::new();
            found.retain(|entry| entities.insert(&entry.event().entity_id));
        }
        found.into_iter().rev().cloned().collect()
    }

    /// Applies the events `due` of a batch, atomically if the sink can. `waiting` has the first
    /// dead letter of each entity.
    pub(super) async fn commit(
        &self,
        batch: &[Arc<Entry>],
        due: &[Arc<Entry>],
        waiting: &Versions,
        bytes_max: usize,
    ) -> Result<Outcome, Stopped> {
        let only_adds = !due.iter().any(|it| self.parts.module.ends_contributions(it.event()));
        for attempt in 0..ATTEMPTS_MAX {
            let expects_new_rows = only_adds && self.new_rows.are_expected();
            let staging = Staging { is_optimistic: attempt == 0, expects_new_rows, bytes_max };
            let mut writer = RowWriter::staged(self.sink(), self.parts.journal.record(), staging);
            let letters = self.apply(&mut writer, due, waiting).await;
            let bytes = writer.bytes();
            if bytes > bytes_max {
                return Ok(Outcome::TooLarge);
            }
            let letters = letters?;
            if let Some(split) = self.find_split(batch, &letters) {
                return Ok(Outcome::Split(split));
            }
            let has_found_rows = writer.has_found_rows();
            let is_committed = writer.commit().await?;
            if let Some(has_found_rows) = has_found_rows {
                self.new_rows.note(is_committed && !has_found_rows);
            }
            if is_committed {
                return Ok(Outcome::Committed { letters, bytes });
            }
        }
        Err(Stopped::Unavailable("too many write conflicts on rows of a view".into()))
    }

    /// Applies a page of newest states, which no reader sees yet. Returns the new dead letters.
    pub(super) async fn copy(&self, entries: &[Arc<Entry>]) -> Result<Vec<DeadLetter>, Stopped> {
        let mut writer = RowWriter::direct(self.sink(), self.parts.journal.record());
        self.apply(&mut writer, entries, &self.waiting).await
    }

    /// The first transaction that has a dead letter among several events of the view.
    fn find_split(&self, batch: &[Arc<Entry>], letters: &[DeadLetter]) -> Option<Split> {
        if letters.is_empty() || !self.is_transactional() {
            return None;
        }
        let mut first_letters: HashMap<&EntityKey, &DeadLetter> = HashMap::new();
        for letter in letters {
            let first = first_letters.entry(&letter.entity).or_insert(letter);
            if letter.version < first.version {
                *first = letter;
            }
        }
        let module = &self.parts.module;
        let mut bundles: HashMap<&BundleId, Vec<usize>> = HashMap::new();
        for (at, entry) in batch.iter().enumerate() {
            if let Some(part) = &entry.event().bundle
                && module.applies(entry.event())
                && !self.is_excluded(entry)
            {
                bundles.entry(&part.id).or_default().push(at);
            }
        }
        let mut members = Vec::from_iter(bundles.into_values().filter(|it| it.len() > 1).flatten());
        members.sort_unstable();
        let mut split: Option<Split> = None;
        for entry in members.into_iter().map(|at| &batch[at]) {
            let entity = entity_of(entry);
            let Some(&letter) = first_letters.get(&entity) else { continue };
            // In a generated view, the last event of an entity stands for the earlier ones.
            if letter.version <= entry.event().version || module.is_generated() {
                let time = entry.stored.committed_at;
                let after = || batch.iter().take_while(|it| it.stored.committed_at < time).count();
                let split =
                    split.get_or_insert_with(|| Split { after: after(), letters: Vec::new() });
                split.letters.push(letter.clone());
                first_letters.remove(&entity);
            }
        }
        split
    }

    /// Whether an event is left out by design: it was skipped, or its entity is being erased.
    pub(super) fn is_excluded(&self, entry: &Entry) -> bool {
        let event = (entity_of(entry), entry.event().version);
        self.fence.erasing.contains(&event.0) || self.skipped.contains(&event)
    }

    /// Whether the earlier events of its entity have no effect once an event is applied.
    pub(super) fn supersedes(&self, event: &Event) -> bool {
        self.parts.module.is_generated() || self.parts.module.is_undone_by(event)
    }

    /// The last such event of each entity.
    pub(super) fn superseding(&self, due: &[Arc<Entry>]) -> Versions {
        let found = due.iter().filter(|it| self.supersedes(it.event()) && !self.is_excluded(it));
        found.map(|entry| (entity_of(entry), entry.event().version)).collect()
    }

    /// Applies events, except those that wait for a dead letter; returns the new dead letters.
    async fn apply(
        &self,
        writer: &mut RowWriter<'_>,
        due: &[Arc<Entry>],
        waiting: &Versions,
    ) -> Result<Vec<DeadLetter>, Stopped> {
        let superseding = self.superseding(due);
        let (mut superseded, mut rest, mut letters) = (Vec::new(), Vec::new(), Vec::new());
        for entry in due.iter().filter(|entry| !self.is_excluded(entry)) {
            let (entity, version) = (entity_of(entry), entry.event().version);
            let matters_from = superseding.get(&entity).copied().unwrap_or(0);
            let blocker = waiting.get(&entity).filter(|first| **first <= version);
            match blocker {
                Some(_) if version < matters_from => {}
                // Otherwise another updater could write its rows after the deletion.
                None if version < matters_from => superseded.push(entry.clone()),
                Some(first) if *first >= matters_from => letters.push(dead_letter(entry, None)),
                Some(_) | None => rest.push(entry.clone()),
            }
        }
        // A failure among these must not block the deletion that follows it.
        self.apply_in_order(writer, superseded).await?;
        letters.extend(self.apply_in_order(writer, rest).await?);
        Ok(letters)
    }

    /// Applies the events of each entity up to its first failure. Returns the rest as dead letters.
    async fn apply_in_order(
        &self,
        writer: &mut RowWriter<'_>,
        mut rest: Vec<Arc<Entry>>,
    ) -> Result<Vec<DeadLetter>, Stopped> {
        let (mut letters, mut failed) = (Vec::new(), HashSet::new());
        while !rest.is_empty() {
            let (blocked, mut due): (Vec<_>, Vec<_>) =
                rest.into_iter().partition(|entry| failed.contains(&entity_of(entry)));
            letters.extend(blocked.iter().map(|entry| dead_letter(entry, None)));
            let failures = self.apply_each(writer, &due).await?;
            rest = due.split_off(failures.len());
            for (entry, failure) in due.iter().zip(failures) {
                if failure.is_some() || failed.contains(&entity_of(entry)) {
                    failed.insert(entity_of(entry));
                    letters.push(dead_letter(entry, failure));
                }
            }
        }
        Ok(letters)
    }

    /// Applies as many events as [`Mapper::map`] maps, stopping for each entity at its first
    /// failure. Returns the error, if any, for each event.
    async fn apply_each(
        &self,
        writer: &mut RowWriter<'_>,
        entries: &[Arc<Entry>],
    ) -> Result<Vec<Option<String>>, Stopped> {
        let mut failures = self.apply_changes(writer, entries).await?;
        if self.parts.module.is_generated() {
            return Ok(failures);
        }
        let entries = &entries[..failures.len()];
        let (mut deletions, mut positions, mut failed) = (Vec::new(), Vec::new(), HashSet::new());
        for (at, entry) in entries.iter().enumerate() {
            if failures[at].is_some() {
                failed.insert(entity_of(entry));
            } else if self.parts.module.ends_contributions(entry.event()) {
                let deletion = (entity_of(entry), entry.event().version);
                if !failed.contains(&deletion.0) {
                    deletions.push(deletion);
                    positions.push(at);
                }
            }
        }
        let mut refused = deleted::take_out(self.mapper(), writer, &deletions).await?;
        for (deletion, at) in deletions.iter().zip(positions) {
            failures[at] = refused.remove(deletion);
        }
        Ok(failures)
    }

    /// The sink to write rows to.
    fn sink(&self) -> &dyn Sink {
        &**self.fenced.as_ref().unwrap_or(&self.parts.sink)
    }

    async fn write(
        &self,
        writer: &mut RowWriter<'_>,
        changes: &[Sourced],
    ) -> Result<Refused, SinkError> {
        let columns = self.parts.module.definition.columns.len();
        if self.parts.module.is_generated() {
            sink::apply_whole(writer, columns, changes).await
        } else {
            sink::apply_with(writer, columns, changes).await
        }
    }

    pub(super) fn mapper(&self) -> Mapper<'_> {
        let Parts { module, partitions, migrations, .. } = &self.parts;
        Mapper { module, partitions, migrations, skipped: Some(&self.skipped) }
    }

    /// Like `apply_each`, but ignores deletions unless the view is generated.
    async fn apply_changes(
        &self,
        writer: &mut RowWriter<'_>,
        entries: &[Arc<Entry>],
    ) -> Result<Vec<Option<String>>, Stopped> {
        let mapped = self.mapper().map(entries).await?;
        let (entries, mut failures) = (&entries[..mapped.len()], vec![None; mapped.len()]);
        let (mut changes, mut causes, mut failed) = (Vec::new(), Vec::new(), HashSet::new());
        for (at, (entry, made)) in entries.iter().zip(mapped).enumerate() {
            let entity = entity_of(entry);
            match made {
                _ if failed.contains(&entity) => {}
                Ok(made) => {
                    let source = entity.to_string();
                    causes.extend(made.iter().map(|_| at));
                    changes.extend(made.into_iter().map(|change| sourced(&source, entry, change)));
                }
                Err(reason) => {
                    failures[at] = Some(reason);
                    failed.insert(entity);
                }
            }
        }
        let refused = self.write(writer, &changes).await;
        // Check even after an error, because some rows may have been written.
        self.check_fence(&changes).await?;
        let refused = refused?;
        if refused.is_empty() {
            return Ok(failures);
        }
        // Find the first failed event of each entity. It blocks later events, but not earlier ones.
        let mut failed: HashMap<EntityKey, usize> = HashMap::new();
        for (Sourced { source, change, .. }, at) in changes.iter().zip(&causes) {
            let is_crowded = refused.crowded.contains(&(change.key.clone(), source.clone()));
            let entity = entity_of(&entries[*at]);
            if is_crowded && !failed.contains_key(&entity) {
                failures[*at] = Some(CROWDED.to_owned());
                failed.insert(entity, *at);
            }
        }
        if refused.documents.is_empty() {
            return Ok(failures);
        }
        // Only events that are also rejected on their own become dead letters.
        for (at, entry) in entries.iter().enumerate() {
            let own: Vec<Sourced> = changes
                .iter()
                .zip(&causes)
                .filter(|(_, cause)| **cause == at)
                .map(|(change, _)| change.clone())
                .collect();
            if own.iter().all(|change| !refused.documents.contains_key(&change.change.key))
                || failed.get(&entity_of(entry)).is_some_and(|first| *first <= at)
            {
                continue;
            }
            let refused = self.write(writer, &own).await?;
            let is_crowded = !refused.crowded.is_empty();
            let reason = refused.documents.into_values().next();
            if let Some(reason) = reason.or(is_crowded.then(|| CROWDED.to_owned())) {
                failures[at] = Some(reason);
                failed.insert(entity_of(entry), at);
            }
        }
        Ok(failures)
    }
}

fn dead_letter(entry: &Entry, reason: Option<String>) -> DeadLetter {
    DeadLetter { entity: entity_of(entry), version: entry.event().version, reason }
}
