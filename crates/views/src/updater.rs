//! Brings one generation of a view up to date by reading the log from where it is.
//!
//! Events are applied at least once: offsets are written after what they stand for, and what is
//! applied again changes nothing ([`super::document`]). An event that the view cannot take becomes
//! a dead letter, together with all later events of its entity, before the offset passes it. So
//! every event is in the view, a dead letter, or above the offset. Nothing here depends on being
//! the only one: a second updater costs work.

mod erasures;
mod retries;

use super::catalog::{Catalog, DeadLetter};
use super::definition::Definition;
use super::deleted;
use super::document::{CROWDED, Sourced};
use super::error::{STUCK_MAX, Stopped};
use super::fence::Fence;
use super::mapper::{Mapper, sourced};
use super::module::Module;
use super::sink::{self, Offset, Sink};
use quokka_core::{EntityKey, EntityType, EventOutcome, Partition, ShardId, StoredEvent, Version};
use quokka_engine::partition::Partitions;
use quokka_platform::clock::now_micros;
use quokka_storage::log::{self, Entry, Tail};
use quokka_storage::store::{Store, StoreError};
use retries::RetryScan;
use sha2::{Digest, Sha256};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How many events are applied at once, and of how many bytes.
const EVENTS_MAX: usize = 1000;
const BYTES_MAX: usize = 8 << 20;
/// How often offsets are written at most, and dead letters tried again.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// The same with those whose only fault is that their document has no room for them. All of them
/// are read at once when a server starts.
const WAITING_MAX: usize = 250_000;
/// A statement that meets a failover takes longer than this.
const FAILOVER_MIN: Duration = Duration::from_millis(100);

/// What is updated, and from where.
pub struct Parts {
    pub module: Arc<Module>,
    pub generation: u32,
    pub sink: Arc<dyn Sink>,
    pub store: Arc<dyn Store>,
    pub catalog: Catalog,
    pub tail: Arc<Tail>,
    pub partitions: Partitions,
}

/// Updates one generation of a view.
pub struct Updater {
    parts: Parts,
    types: Vec<EntityType>,
    offsets: HashMap<Partition, Offset>,
    /// Those whose offsets were not written yet.
    unsaved: HashSet<Partition>,
    /// Entities with dead letters.
    waiting: HashSet<EntityKey>,
    /// How many of them found no room in a document.
    crowded: usize,
    saved_at: Instant,
    /// When the newest event of the last step was committed, in microseconds since 1970; where
    /// there was none, when it began.
    newest_at: i64,
    dead_letters: u64,
    /// The offsets that the sink has to have at least.
    saved: HashMap<Partition, Offset>,
    fence: Fence,
    /// The sink under that fence, if it can check one.
    fenced: Option<Arc<dyn Sink>>,
    /// Partitions that cannot be read.
    unreadable: HashSet<Partition>,
    /// When dead letters are tried again.
    retry_at: Instant,
    retries: RetryScan,
    /// Events that an operator has skipped for good.
    skipped: HashSet<(EntityKey, Version)>,
    /// Dead letters that were retried with success, and that the sink may still lose.
    applied: HashMap<(EntityKey, Version), Instant>,
    /// With which partition the next step begins, so that none waits behind a busy one.
    turn: usize,
    /// Taken before anything was compared with the log.
    read_start: log::ReadStart,
    /// Changes whenever the log has lost events: see [`fingerprint`].
    restored: u64,
}

/// Identifies an event, so that another log is noticed; stays the same once the event is erased.
///
/// A sink outside of the database may hold documents that were made of events behind its offsets.
/// Where the log has lost such events, nothing there shows it. So the fingerprint changes with
/// every loss (`restored`), and the view is rebuilt. What is on the same database server went
/// back together with the log.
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

impl Updater {
    /// Goes on from the offsets that are written. The tail has to follow the types by then.
    pub async fn new(parts: Parts) -> Result<Updater, Stopped> {
        parts.sink.prepare().await?;
        let fence = Fence::load(&*parts.store).await?;
        let offsets = parts.sink.offsets().await?;
        if !parts.tail.log().is_sure() {
            // The tail may still hold events that a failover has lost.
            parts.tail.log().look().await?;
        }
        // Its code may have come together with a new shape.
        parts.tail.log().refresh_catalog().await?;
        parts.tail.refresh().await?;
        let read_start = parts.tail.log().read_start();
        let mut shards = (0..parts.store.shards().get()).map(ShardId);
        let has_several_servers = shards.any(|shard| parts.store.server_of(shard) > 0);
        let restored = if parts.sink.can_lose_writes() || has_several_servers {
            parts.tail.log().identity().times_restored()
        } else {
            0
        };
        check_length(&parts.tail, &offsets)?;
        let mut newest_at = None;
        for (partition, offset) in &offsets {
            let there =
                parts.tail.read(partition, (offset.event_id - 1, offset.event_id), 1, 1).await;
            let is_same = match there {
                Ok(entries) => {
                    newest_at =
                        newest_at.max(entries.first().map(|entry| entry.stored.committed_at));
                    entries.first().is_some_and(|entry| {
                        fingerprint(&entry.stored, restored) == offset.fingerprint
                    })
                }
                Err(StoreError::Corrupt(_)) => false,
                Err(error) => return Err(error.into()),
            };
            if !is_same {
                return Err(Stopped::OtherLog(format!("{partition}, event {}", offset.event_id)));
            }
        }
        let (view, generation, catalog) = (&parts.module.name, parts.generation, &parts.catalog);
        // They stay skipped, however often the view is rebuilt.
        let skipped = catalog.inherit_skipped(view, generation).await?;
        let waiting = catalog.waiting_entities(view, generation).await?;
        let crowded = catalog.count_crowded(view, generation).await?;
        let dead_letters = catalog.count_dead_letters(view, generation).await?;
        let types = types_of(&parts.module.definition);
        let now = Instant::now();
        Ok(Updater {
            fenced: parts.sink.fenced(fence.number),
            fence,
            parts,
            types,
            saved: offsets.clone(),
            offsets,
            unsaved: HashSet::new(),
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
            read_start,
            restored,
        })
    }

    /// How many events it does not hold yet, and how old they are about.
    pub fn lag(&self) -> (u64, Duration) {
        let events = self.behind().iter().map(|(_, after, head)| head - after).sum();
        let age =
            Duration::from_micros(u64::try_from(now_micros() - self.newest_at).unwrap_or_default());
        (events, if events > 0 { age } else { Duration::ZERO })
    }

    /// How many events it could not take, or wait for one that it could not.
    pub fn dead_letters(&self) -> u64 {
        self.dead_letters
    }

    /// The entities with dead letters.
    pub fn waiting(&self) -> &HashSet<EntityKey> {
        &self.waiting
    }

    /// Up to which events the partitions were applied.
    pub fn reached(&self) -> HashMap<Partition, u64> {
        self.offsets
            .iter()
            .map(|(partition, offset)| (partition.clone(), offset.event_id))
            .collect()
    }

    /// Applies the next events; how many they were. Fails where the log has lost events: a new
    /// updater finds out what is still true.
    pub async fn step(&mut self) -> Result<usize, Stopped> {
        let mut stepped = self.apply_next().await;
        while stepped.is_err() && matches!(self.reload_fence().await, Ok(true)) {
            stepped = self.apply_next().await;
        }
        if self.parts.tail.log().no_rollback_since(self.read_start) {
            stepped
        } else {
            Err(Stopped::Unavailable("the log went back".into()))
        }
    }

    async fn apply_next(&mut self) -> Result<usize, Stopped> {
        if self.saved_at.elapsed() >= SAVE_EVERY {
            self.save().await?;
        }
        if self.dead_letters > 0 && Instant::now() >= self.retry_at {
            self.retry_dead_letters().await?;
        }
        let (before, started) = (self.parts.tail.log().read_start(), Instant::now());
        let entries = self.read().await?;
        if !entries.is_empty() {
            let letters = self.apply(&entries).await?;
            self.add_dead_letters(&letters).await?;
            self.newest_at =
                entries.iter().map(|entry| entry.stored.committed_at).max().unwrap_or_default();
            let newest: HashMap<&Partition, &Arc<Entry>> =
                entries.iter().map(|entry| (&entry.partition, entry)).collect();
            for (partition, entry) in newest {
                self.offsets.insert(
                    partition.clone(),
                    Offset {
                        event_id: entry.event().event_id,
                        fingerprint: fingerprint(&entry.stored, self.restored),
                    },
                );
                self.unsaved.insert(partition.clone());
            }
            if started.elapsed() >= FAILOVER_MIN || self.parts.tail.log().read_start() != before {
                self.check_log(&entries).await?;
            }
            if self.parts.sink.can_lose_writes() && self.offsets.len() > self.saved.len() {
                // By its offsets it shows whether the sink still has what it was
                // given.
                self.save().await?;
            }
        }
        Ok(entries.len())
    }

    /// The database may have failed over between the read of events and the write of documents, and
    /// lack the events. Then the offsets that name them are written, so that the next updater
    /// notices.
    async fn check_log(&mut self, entries: &[Arc<Entry>]) -> Result<(), Stopped> {
        let partitions: BTreeSet<Partition> =
            entries.iter().map(|entry| entry.partition.clone()).collect();
        let log = self.parts.tail.log();
        log.heads_of(&partitions.into_iter().collect::<Vec<_>>()).await?;
        if log.no_rollback_since(self.read_start) { Ok(()) } else { self.save().await }
    }

    /// Writes the offsets. Not into a sink that has lost earlier ones: they would stand for
    /// documents that are gone.
    pub async fn save(&mut self) -> Result<(), Stopped> {
        if self.parts.sink.can_lose_writes() {
            let stored = self.parts.sink.offsets().await?;
            let is_lost = |(partition, saved): (&Partition, &Offset)| {
                stored.get(partition).is_none_or(|stored| stored.event_id < saved.event_id)
            };
            if self.saved.iter().any(is_lost) {
                return Err(Stopped::Unavailable(
                    "the sink has lost what was written to it, which is written again".into(),
                ));
            }
        }
        let changed: Vec<(Partition, Offset)> = self
            .unsaved
            .iter()
            .filter_map(|partition| self.offsets.get_key_value(partition))
            .map(|(partition, offset)| (partition.clone(), offset.clone()))
            .collect();
        if !changed.is_empty() {
            self.parts.sink.save(&changed).await?;
        }
        self.unsaved.clear();
        self.saved.extend(changed);
        self.saved_at = Instant::now();
        Ok(())
    }

    /// The next events. Those that happened together in a bundle are read together where readers
    /// are to see them so, as long as they are the log's newest.
    async fn read(&mut self) -> Result<Vec<Arc<Entry>>, Stopped> {
        let entries = self.read_next().await?;
        if !self.parts.module.definition.sync
            || entries.len() >= EVENTS_MAX
            || !has_part_of_bundle(&entries)
        {
            return Ok(entries);
        }
        // The rest may have been committed after this node last looked at its partition.
        self.parts.tail.refresh().await?;
        self.read_next().await
    }

    /// The next events of all partitions, each partition's in their order. One that cannot be read
    /// does not hold up the others.
    async fn read_next(&mut self) -> Result<Vec<Arc<Entry>>, Stopped> {
        check_length(&self.parts.tail, &self.offsets)?;
        let mut behind = self.behind();
        if behind.is_empty() {
            return Ok(Vec::new());
        }
        self.turn = (self.turn + 1) % behind.len();
        behind.rotate_left(self.turn);
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for (partition, after, head) in behind {
            if entries.len() >= EVENTS_MAX || bytes >= BYTES_MAX {
                break;
            }
            match self
                .parts
                .tail
                .read(&partition, (after, head), EVENTS_MAX - entries.len(), BYTES_MAX - bytes)
                .await
            {
                Ok(read) => {
                    self.unreadable.remove(&partition);
                    bytes += read.iter().map(|entry| entry.weight()).sum::<usize>();
                    entries.extend(read);
                }
                Err(StoreError::Corrupt(reason)) => {
                    if self.unreadable.insert(partition.clone()) {
                        tracing::error!(%partition, reason, view = %self.parts.module.name, "a view cannot follow a partition");
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(entries)
    }

    /// The partitions that have more events: up to where they were applied, and up to where they
    /// go.
    fn behind(&self) -> Vec<(Partition, u64, u64)> {
        let tail = &self.parts.tail;
        let shards = usize::from(tail.log().shards().get());
        let mut behind = Vec::new();
        for entity_type in &self.types {
            for (shard, head) in tail.recent().heads(entity_type, shards).into_iter().enumerate() {
                let partition =
                    Partition { entity_type: entity_type.clone(), shard: ShardId(shard as u16) };
                let after = self.offsets.get(&partition).map_or(0, |offset| offset.event_id);
                if after < head {
                    behind.push((partition, after, head));
                }
            }
        }
        behind
    }

    /// Applies events, except those of entities with dead letters; returns the new dead letters.
    async fn apply(&self, entries: &[Arc<Entry>]) -> Result<Vec<DeadLetter>, Stopped> {
        let accepted = entries.iter().filter(|entry| {
            entry.event().outcome == EventOutcome::Accepted
                && !self.fence.erasing.contains(&entity_of(entry))
        });
        let mut rest: Vec<Arc<Entry>> = accepted.cloned().collect();
        let (mut letters, mut failed) = (Vec::new(), HashSet::new());
        while !rest.is_empty() {
            let (blocked, mut due): (Vec<_>, Vec<_>) = rest.into_iter().partition(|entry| {
                let entity = entity_of(entry);
                self.waiting.contains(&entity) || failed.contains(&entity)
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

    /// Applies as many events as [`Mapper::map`] maps, up to the first one of each entity that the
    /// view cannot take; returns what was wrong with each.
    async fn apply_each(&self, entries: &[Arc<Entry>]) -> Result<Vec<Option<String>>, Stopped> {
        let mut failures = self.apply_changes(entries).await?;
        let entries = &entries[..failures.len()];
        let (mut deletions, mut places, mut failed) = (Vec::new(), Vec::new(), HashSet::new());
        for (at, entry) in entries.iter().enumerate() {
            if failures[at].is_some() {
                failed.insert(entity_of(entry));
            } else if entry.event().is_deletion() {
                let deletion = (entity_of(entry), entry.event().version);
                if !failed.contains(&deletion.0) && !self.skipped.contains(&deletion) {
                    deletions.push(deletion);
                    places.push(at);
                }
            }
        }
        let mut refused = deleted::take_out(self.mapper(), self.sink(), &deletions).await?;
        for (deletion, at) in deletions.iter().zip(places) {
            failures[at] = refused.remove(deletion);
        }
        Ok(failures)
    }

    /// The sink to write documents to.
    fn sink(&self) -> &dyn Sink {
        &**self.fenced.as_ref().unwrap_or(&self.parts.sink)
    }

    fn mapper(&self) -> Mapper<'_> {
        let Parts { module, partitions, .. } = &self.parts;
        Mapper { module, partitions, skipped: Some(&self.skipped) }
    }

    /// The same for all but deletions.
    async fn apply_changes(&self, entries: &[Arc<Entry>]) -> Result<Vec<Option<String>>, Stopped> {
        let mapped = self.mapper().map(entries).await?;
        let (entries, mut failures) = (&entries[..mapped.len()], vec![None; mapped.len()]);
        let (mut changes, mut causes, mut failed) = (Vec::new(), Vec::new(), HashSet::new());
        let definition = &self.parts.module.definition;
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
        let refused = sink::apply(self.sink(), definition.columns.len(), &changes).await;
        // Also after an error: a part may have been written.
        self.check_fence(entries, &changes, &causes).await?;
        let refused = refused?;
        if refused.is_empty() {
            return Ok(failures);
        }
        // Of each entity the first event that the view cannot take: later ones wait for it, and
        // earlier ones do not.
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
        // Only those are at fault that are refused by themselves.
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
            let refused = sink::apply(self.sink(), definition.columns.len(), &own).await?;
            let is_crowded = !refused.crowded.is_empty();
            let reason = refused.documents.into_values().next();
            if let Some(reason) = reason.or(is_crowded.then(|| CROWDED.to_owned())) {
                failures[at] = Some(reason);
                failed.insert(entity_of(entry), at);
            }
        }
        Ok(failures)
    }

    /// Records dead letters. Stops the view where they are too many.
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
        // Whoever may make entities can make too many for one document: that stops no other.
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
            tracing::warn!(view = %module.name, %entity, version, reason, "a view cannot take an event");
        }
        catalog.put_dead_letters(&module.name, *generation, letters).await?;
        self.dead_letters += letters.len() as u64;
        self.waiting.extend(letters.iter().map(|letter| letter.entity.clone()));
        self.retries.newly_waiting.extend(letters.iter().map(|letter| letter.entity.clone()));
        Ok(())
    }
}

/// Whether some events of a bundle are there, and others are not.
fn has_part_of_bundle(entries: &[Arc<Entry>]) -> bool {
    let mut counts: HashMap<&str, (u32, u32)> = HashMap::new();
    for part in entries.iter().filter_map(|entry| entry.event().bundle.as_ref()) {
        let (count, size) = counts.entry(&part.id.0).or_default();
        *count += 1;
        *size = part.size;
    }
    counts.values().any(|(count, size)| count < size)
}

/// The entity types that a view is made of.
pub fn types_of(definition: &Definition) -> Vec<EntityType> {
    definition
        .from
        .iter()
        .map(|name| EntityType::trusted(name))
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect()
}

/// A log that ends before an offset is another one.
fn check_length(tail: &Tail, offsets: &HashMap<Partition, Offset>) -> Result<(), Stopped> {
    let recent = tail.recent();
    match offsets.iter().find(|(partition, offset)| recent.head(partition) < offset.event_id) {
        Some((partition, offset)) => {
            Err(Stopped::OtherLog(format!("{partition}, event {}", offset.event_id)))
        }
        None => Ok(()),
    }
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
