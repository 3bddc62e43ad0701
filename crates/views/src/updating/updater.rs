//! Brings one generation of a view up to date by reading the log from its offsets.
//!
//! Events are applied at least once: offsets are saved after the rows that they cover, and applying
//! an event is idempotent ([`crate::rows::merge`]). An event that fails becomes a dead letter,
//! together with all later events of its entity, before the offset passes it. Every event is
//! therefore applied, a dead letter, or beyond the offset, unless its entity is being erased and no
//! longer in any row. Correctness does not depend on a single updater: a second one only duplicates
//! work.

mod erasures;
mod indexing;
mod reading;
mod retention;
mod retries;
mod seed;

use super::deleted;
use super::error::{STUCK_MAX, Stopped};
use crate::catalog::{Catalog, DeadLetter};
use crate::code::mapper::{Mapper, sourced};
use crate::code::migrations::Migrations;
use crate::code::module::Module;
use crate::collection::columns::unfit_in;
use crate::collection::documents::UNFIT;
use crate::definition::Definition;
use crate::fence::Fence;
use crate::rows::journal::Journal;
use crate::rows::merge::{CROWDED, Sourced};
use crate::sink::{self, Offset, Sink};
use crate::views::LiveView;
use indexing::Indexing;
use quokka_core::{CollectTree, EntityKey, EntityType, Partition, ShardId, StoredEvent, Version};
use quokka_engine::partition::Partitions;
use quokka_platform::clock::now_micros;
use quokka_storage::log::{self, Entry, Tail};
use quokka_storage::store::Store;
use reading::{Batch, check_length, offsets_at};
use retention::Baseline;
use retries::RetryScan;
use seed::Seed;
use sha2::{Digest, Sha256};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::time::Instant;

/// The most events, and bytes of events, that are applied at once.
const EVENTS_MAX: usize = 1000;
const BYTES_MAX: usize = 8 << 20;
/// The minimum interval between saves of the offsets, and between retries of dead letters.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// Like `STUCK_MAX`, but including entities whose only problem is a row with too many sources. All
/// of them are loaded at once when a server starts.
const WAITING_MAX: usize = 250_000;
/// A statement that runs into a failover takes longer than this.
const FAILOVER_MIN: Duration = Duration::from_millis(100);

/// The dependencies of an updater.
pub(crate) struct Parts {
    pub module: Arc<Module>,
    pub generation: u32,
    pub sink: Arc<dyn Sink>,
    pub journal: Arc<Journal>,
    /// The current generation, if its definition is different.
    pub previous: Option<Arc<LiveView>>,
    pub store: Arc<dyn Store>,
    pub catalog: Catalog,
    pub tail: Arc<Tail>,
    /// A number that the fence had before any event in the tail's cache was read.
    pub cached_under: Arc<AtomicU64>,
    pub partitions: Partitions,
    pub migrations: Arc<Migrations>,
}

/// Updates one generation of a view.
pub(crate) struct Updater {
    parts: Parts,
    types: Vec<EntityType>,
    offsets: HashMap<Partition, Offset>,
    /// Entities with dead letters.
    waiting: HashSet<EntityKey>,
    /// How many of them are blocked by a row with too many sources.
    crowded: usize,
    saved_at: Instant,
    /// The commit time of the newest event of the last step, in microseconds since 1970. Without
    /// such an event, the start time of the updater.
    newest_at: i64,
    dead_letters: u64,
    /// The saved offsets. If the sink has lower ones, it has lost writes.
    saved: HashMap<Partition, Offset>,
    fence: Fence,
    /// The sink under that fence, if it can check one.
    fenced: Option<Arc<dyn Sink>>,
    /// The entities being erased that this updater has removed from the rows.
    erased: HashSet<EntityKey>,
    /// Partitions that cannot be read.
    unreadable: HashSet<Partition>,
    /// When dead letters are retried next.
    retry_at: Instant,
    retries: RetryScan,
    /// Events that an operator has permanently skipped.
    skipped: HashSet<(EntityKey, Version)>,
    /// Dead letters that were retried successfully, but whose writes the sink may still lose.
    applied: HashMap<(EntityKey, Version), Instant>,
    /// The partition at which the next step starts, so that a busy one cannot starve the others.
    turn: usize,
    /// The events after the offsets, if they were read during the previous write. Only a step that
    /// succeeds leaves them, so they are never older than the fence.
    ahead: Option<Batch>,
    /// Taken before anything was compared with the log.
    read_start: log::ReadStart,
    /// Changes whenever the log has lost events: see [`fingerprint`].
    restored: u64,
    /// `None` once the updater follows the log.
    seed: Option<Seed>,
    baseline: Option<Baseline>,
    /// Archived deletions that were applied, and are purged once the offsets are saved.
    unpurged: Vec<(EntityKey, Version)>,
    /// `None` once the source index is complete.
    indexing: Option<Indexing>,
}

/// Identifies an event, to detect that the log was replaced. Erasing the event does not change it.
///
/// An external sink may hold rows derived from events beyond its offsets. If the log loses those
/// events, nothing in the sink reveals it. The fingerprint therefore changes with every loss
/// (`restored`), which causes a rebuild. Rows on the same database server are rolled back together
/// with the log.
fn fingerprint(StoredEvent { event, committed_at }: &StoredEvent, restored: u64) -> String {
    let mut hash = Sha256::new();
    if restored > 0 {
        hash.update(restored.to_be_bytes());
    }
    hash.update(event.entity_id.as_str());
    hash.update(event.version.to_be_bytes());
    hash.update(committed_at.to_be_bytes());
    let mut text = data_encoding::HEXLOWER.encode(&hash.finalize());
    text.truncate(16);
    text
}

/// The offset of a view that has applied this event.
fn offset_of(stored: &StoredEvent, restored: u64) -> Offset {
    Offset { event_id: stored.event.event_id, fingerprint: fingerprint(stored, restored) }
}

impl Updater {
    /// Resumes from the saved offsets. The tail must already follow the source types.
    pub(crate) async fn new(parts: Parts) -> Result<Updater, Stopped> {
        parts.sink.prepare().await?;
        let fence = parts.load_fence().await?;
        let mut offsets = parts.sink.offsets().await?;
        if !parts.tail.log().is_sure() {
            // The tail may still hold events that a failover has lost.
            parts.tail.log().look().await?;
        }
        // Its code may have been deployed together with a new schema version.
        parts.tail.log().refresh_catalog().await?;
        let types = types_of(&parts.module.definition);
        parts.tail.refresh_types(&types).await?;
        let read_start = parts.tail.log().read_start();
        let restored = if parts.sink.can_lose_writes() || parts.store.has_several_servers() {
            parts.tail.log().identity().times_restored()
        } else {
            0
        };
        let seed = Seed::begin(&parts, &mut offsets, restored).await?;
        check_length(&parts.tail, &offsets)?;
        let positions = offsets.iter().map(|(partition, it)| (partition.clone(), it.event_id));
        let there = offsets_at(&parts.tail, Vec::from_iter(positions), restored).await?;
        let known = parts.tail.log().catalog();
        for (partition, offset) in offsets.iter().filter(|(it, at)| at.event_id > known.dropped(it))
        {
            if there.get(partition).is_none_or(|(there, _)| there != offset) {
                return Err(Stopped::OtherLog(format!("{partition}, event {}", offset.event_id)));
            }
        }
        let newest_at = there.values().map(|(_, committed_at)| *committed_at).max();
        let (view, generation, catalog) = (&parts.module.name, parts.generation, &parts.catalog);
        // Skipped events stay skipped across rebuilds.
        let skipped = catalog.inherit_skipped(view, generation).await?;
        let waiting = catalog.waiting_entities(view, generation).await?;
        let crowded = catalog.count_crowded(view, generation).await?;
        let dead_letters = catalog.count_dead_letters(view, generation).await?;
        let indexing = Indexing::begin(&*parts.sink, &offsets).await?;
        let now = Instant::now();
        Ok(Updater {
            fenced: parts.sink.fenced(fence.number),
            fence,
            erased: HashSet::new(),
            baseline: Baseline::begin(&parts, &offsets),
            unpurged: Vec::new(),
            parts,
            types,
            saved: offsets.clone(),
            offsets,
            waiting,
            crowded,
            saved_at: now,
            newest_at: newest_at.unwrap_or_else(now_micros),
            dead_letters,
            unreadable: HashSet::new(),
            retry_at: now,
            retries: RetryScan::default(),
            skipped,
            applied: HashMap::new(),
            turn: 0,
            ahead: None,
            read_start,
            restored,
            seed,
            indexing,
        })
    }

    /// The number of unapplied events, and their approximate age.
    pub(crate) fn lag(&self) -> (u64, Duration) {
        let events = self.behind().iter().map(|range| range.until - range.after).sum();
        let age =
            Duration::from_micros(u64::try_from(now_micros() - self.newest_at).unwrap_or_default());
        (events, if events > 0 { age } else { Duration::ZERO })
    }

    /// How many events failed, or are blocked by one that failed.
    pub(crate) fn dead_letters(&self) -> u64 {
        self.dead_letters
    }

    /// Whether it is still copying the newest states, so that rows are missing.
    pub(crate) fn is_seeding(&self) -> bool {
        self.seed.is_some() || self.baseline.is_some()
    }

    /// The entities with dead letters.
    pub(crate) fn waiting(&self) -> &HashSet<EntityKey> {
        &self.waiting
    }

    /// The last applied event of each partition.
    pub(crate) fn reached(&self) -> HashMap<Partition, u64> {
        self.offsets
            .iter()
            .map(|(partition, offset)| (partition.clone(), offset.event_id))
            .collect()
    }

    /// Applies the next events. Returns 0 if it is idle. Fails if the log has lost events, so that
    /// a new updater can revalidate the offsets.
    pub(crate) async fn step(&mut self) -> Result<usize, Stopped> {
        let mut stepped = self.apply_next().await;
        while stepped.is_err() && matches!(self.reload_fence().await, Ok(true)) {
            stepped = self.apply_next().await;
        }
        if self.parts.tail.log().no_rollback_since(self.read_start) {
            stepped
        } else {
            Err(Stopped::Unavailable("the log was rolled back".into()))
        }
    }

    async fn apply_next(&mut self) -> Result<usize, Stopped> {
        let ahead = self.ahead.take();
        if self.saved_at.elapsed() >= SAVE_EVERY {
            self.save().await?;
        }
        self.index_next().await?;
        let is_indexing = self.indexing.is_some();
        if self.dead_letters > 0 && !is_indexing && Instant::now() >= self.retry_at {
            self.retry_dead_letters().await?;
        }
        if self.is_seeding() {
            Box::pin(self.baseline_next()).await?;
            return self.seed_next().await;
        }
        let Batch { entries, read_start: before, started, .. } = self.read(ahead).await?;
        let is_deletion = |entry: &Arc<Entry>| self.parts.module.ends_contributions(entry.event());
        if is_indexing && (entries.is_empty() || entries.iter().any(is_deletion)) {
            return Ok(1);
        }
        if !entries.is_empty() {
            let newest: HashMap<&Partition, &Arc<Entry>> =
                entries.iter().map(|entry| (&entry.partition, entry)).collect();
            let due = self.to_apply(&entries);
            self.remove_erased(&due).await?;
            let (letters, ahead) = tokio::join!(self.apply(due), self.read_ahead(&newest));
            let letters = letters?;
            self.retry_superseded(&entries).await?;
            self.add_dead_letters(&letters).await?;
            self.note_archived(&entries);
            self.newest_at =
                entries.iter().map(|entry| entry.stored.committed_at).max().unwrap_or_default();
            for (partition, entry) in newest {
                self.offsets.insert(partition.clone(), offset_of(&entry.stored, self.restored));
            }
            if started.elapsed() >= FAILOVER_MIN || self.parts.tail.log().read_start() != before {
                self.check_log(&entries).await?;
            }
            // Only saved offsets reveal that the sink has lost writes, and tell other nodes that a
            // generated view is filled.
            if (self.parts.sink.can_lose_writes() && self.offsets.len() > self.saved.len())
                || (self.parts.module.is_generated() && self.saved.is_empty())
            {
                self.save().await?;
            }
            self.ahead = ahead;
        }
        Ok(entries.len())
    }

    /// The database may have failed over between reading events and writing rows, and lost those
    /// events. In that case, saves the offsets that refer to them, so that the next updater detects
    /// it.
    async fn check_log(&mut self, entries: &[Arc<Entry>]) -> Result<(), Stopped> {
        let partitions: BTreeSet<Partition> =
            entries.iter().map(|entry| entry.partition.clone()).collect_tree();
        let log = self.parts.tail.log();
        log.heads_of(&partitions.into_iter().collect::<Vec<_>>()).await?;
        if log.no_rollback_since(self.read_start) { Ok(()) } else { self.save().await }
    }

    /// Saves the offsets. Fails if the sink has lost earlier offsets, because the new ones would
    /// cover rows that are gone.
    pub(crate) async fn save(&mut self) -> Result<(), Stopped> {
        if self.parts.sink.can_lose_writes() {
            let stored = self.parts.sink.offsets().await?;
            let is_lost = |(partition, saved): (&Partition, &Offset)| {
                stored.get(partition).is_none_or(|stored| stored.event_id < saved.event_id)
            };
            if self.saved.iter().any(is_lost) {
                return Err(Stopped::Unavailable(
                    "the sink has lost writes; they are being applied again".into(),
                ));
            }
        }
        let changed = self.offsets.iter().filter(|(it, offset)| self.saved.get(it) != Some(offset));
        let changed = Vec::from_iter(changed.map(|(it, offset)| (it.clone(), offset.clone())));
        if !changed.is_empty() {
            if let (Some(index), None) = (self.parts.sink.source_index(), &self.indexing) {
                index.save_indexed_offsets(&changed).await?;
            }
            self.parts.sink.save(&changed).await?;
        }
        self.saved.extend(changed);
        Box::pin(self.purge_archived()).await?;
        self.saved_at = Instant::now();
        Ok(())
    }

    /// The events that change the view. For a generated view, only the last one of each entity.
    fn to_apply(&self, entries: &[Arc<Entry>]) -> Vec<Arc<Entry>> {
        let module = &self.parts.module;
        let newest_first = entries.iter().rev().filter(|entry| module.applies(entry.event()));
        let mut found: Vec<&Arc<Entry>> = newest_first.collect();
        if module.is_generated() {
            let mut entities = HashSet::new();
            found.retain(|entry| entities.insert(&entry.event().entity_id));
        }
        found.into_iter().rev().cloned().collect()
    }

    /// Applies events, except those that wait for a dead letter; returns the new dead letters.
    async fn apply(&self, mut rest: Vec<Arc<Entry>>) -> Result<Vec<DeadLetter>, Stopped> {
        rest.retain(|entry| !self.fence.erasing.contains(&entity_of(entry)));
        let keeps_order = !self.parts.module.is_generated();
        let (mut letters, mut failed) = (Vec::new(), HashSet::new());
        while !rest.is_empty() {
            let (blocked, mut due): (Vec<_>, Vec<_>) = rest.into_iter().partition(|entry| {
                let entity = entity_of(entry);
                keeps_order && (self.waiting.contains(&entity) || failed.contains(&entity))
            });
            letters.extend(blocked.iter().map(|entry| dead_letter(entry, None)));
            let failures = self.apply_each(&due).await?;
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
    async fn apply_each(&self, entries: &[Arc<Entry>]) -> Result<Vec<Option<String>>, Stopped> {
        let mut failures = self.apply_changes(entries).await?;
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
                if !failed.contains(&deletion.0) && !self.skipped.contains(&deletion) {
                    deletions.push(deletion);
                    positions.push(at);
                }
            }
        }
        let mut refused =
            deleted::take_out(self.mapper(), self.sink(), &deletions, self.parts.journal.record())
                .await?;
        for (deletion, at) in deletions.iter().zip(positions) {
            failures[at] = refused.remove(deletion);
        }
        Ok(failures)
    }

    /// The sink to write rows to.
    fn sink(&self) -> &dyn Sink {
        &**self.fenced.as_ref().unwrap_or(&self.parts.sink)
    }

    async fn write(&self, changes: &[Sourced]) -> Result<sink::Refused, sink::SinkError> {
        let Parts { module, journal, .. } = &self.parts;
        let (sink, columns) = (self.sink(), module.definition.columns.len());
        let unfit = module.definition.column(UNFIT).map_or(0, |(column, _)| {
            let values = changes.iter().flat_map(|it| it.change.set.iter().flatten());
            let sets = values.filter(|(at, _)| *at == column).map(|(_, value)| unfit_in(value));
            sets.fold(0, |all, set| all | set)
        });
        let write = match module.is_generated() {
            true => Box::pin(sink::apply_whole(sink, columns, changes, journal.record())),
            false => sink::apply_recording(sink, columns, changes, journal.record()),
        };
        journal.write_unfit(unfit, write).await
    }

    fn mapper(&self) -> Mapper<'_> {
        let Parts { module, partitions, migrations, .. } = &self.parts;
        Mapper { module, partitions, migrations, skipped: Some(&self.skipped) }
    }

    /// Like `apply_each`, but ignores deletions unless the view is generated.
    async fn apply_changes(&self, entries: &[Arc<Entry>]) -> Result<Vec<Option<String>>, Stopped> {
        let mapped = self.mapper().map(entries).await?;
        let (entries, mut failures) = (&entries[..mapped.len()], vec![None; mapped.len()]);
        let (mut changes, mut causes, mut failed) = (Vec::new(), Vec::new(), HashSet::new());
        for (at, (entry, made)) in entries.iter().zip(mapped).enumerate() {
            let entity = entity_of(entry);
            match made {
                _ if failed.contains(&entity)
                    || self.fence.erasing.contains(&entity)
                    || self.skipped.contains(&(entity.clone(), entry.event().version)) => {}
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
        let refused = self.write(&changes).await;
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
            let refused = self.write(&own).await?;
            let is_crowded = !refused.crowded.is_empty();
            let reason = refused.documents.into_values().next();
            if let Some(reason) = reason.or(is_crowded.then(|| CROWDED.to_owned())) {
                failures[at] = Some(reason);
                failed.insert(entity_of(entry), at);
            }
        }
        Ok(failures)
    }

    /// Records dead letters. Stops the view if there are too many.
    async fn add_dead_letters(&mut self, letters: &[DeadLetter]) -> Result<(), Stopped> {
        if letters.is_empty() {
            return Ok(());
        }
        let Parts { module, generation, catalog, .. } = &self.parts;
        let stuck: HashSet<&EntityKey> = letters
            .iter()
            .map(|letter| &letter.entity)
            .filter(|entity| !self.waiting.contains(entity))
            .collect();
        // Any caller who can create entities can overfill one row. That must not stop other rows.
        let is_crowded = |letter: &&DeadLetter| letter.reason.as_deref() == Some(CROWDED);
        let crowded = self.crowded + letters.iter().filter(is_crowded).count();
        let waiting = self.waiting.len() + stuck.len();
        if waiting.saturating_sub(crowded) > STUCK_MAX || waiting > WAITING_MAX {
            return Err(Stopped::TooManyDeadLetters);
        }
        self.crowded = crowded;
        for DeadLetter { entity, version, reason } in
            letters.iter().filter(|letter| letter.reason.is_some())
        {
            tracing::warn!(
                view = %module.name,
                %entity,
                version,
                reason,
                "a view failed to apply an event"
            );
        }
        catalog.put_dead_letters(&module.name, *generation, letters).await?;
        self.dead_letters += letters.len() as u64;
        self.waiting.extend(letters.iter().map(|letter| letter.entity.clone()));
        self.retries.newly_waiting.extend(letters.iter().map(|letter| letter.entity.clone()));
        Ok(())
    }
}

/// The source types of a view.
pub(crate) fn types_of(definition: &Definition) -> Vec<EntityType> {
    definition
        .from
        .iter()
        .map(|name| EntityType::trusted(name))
        .collect_tree::<BTreeSet<_>>()
        .into_iter()
        .collect()
}

/// The newest event id that the tail knows of each non-empty partition of these types.
pub(crate) fn known_heads(tail: &Tail, types: &[EntityType]) -> Vec<(Partition, u64)> {
    let mut found = Vec::new();
    for entity_type in types {
        let heads = tail.recent().heads(entity_type, tail.log().shards().get().into());
        for (shard, head) in (0..).map(ShardId).zip(heads).filter(|(_, head)| *head > 0) {
            found.push((Partition { entity_type: entity_type.clone(), shard }, head));
        }
    }
    found
}

fn entity_of(entry: &Entry) -> EntityKey {
    EntityKey {
        entity_type: entry.partition.entity_type.clone(),
        entity_id: entry.event().entity_id.clone(),
    }
}

fn dead_letter(entry: &Entry, reason: Option<String>) -> DeadLetter {
    DeadLetter { entity: entity_of(entry), version: entry.event().version, reason }
}
