//! Brings one generation of a view up to date by reading the log from its offsets.
//!
//! It moves from one cut of the log to the next, in batches that split no transaction
//! ([`backlog`]). In the database, each batch is one commit, so the rows are always those of a cut.
//!
//! Events are applied at least once: offsets are saved after the rows that they cover, and applying
//! an event is idempotent ([`crate::rows::merge`]). An event that fails becomes a dead letter,
//! together with all later events of its entity, before the offset passes it. Every event is
//! therefore applied, superseded, a dead letter, or beyond the offset, unless its entity is being
//! erased and no longer in any row. Correctness does not depend on a single updater: a second one
//! only duplicates work, and what either has committed adds up to a cut again.

mod applying;
mod backlog;
mod batches;
mod erasures;
mod letters;
mod missing_parts;
mod new_rows;
mod reading;
mod regressions;
mod retention;
mod retries;
mod seed;

use super::error::Stopped;
use crate::catalog::Catalog;
use crate::checkpoint::Checkpoint;
use crate::code::migrations::Migrations;
use crate::code::module::Module;
use crate::definition::Definition;
use crate::fence::Fence;
use crate::rows::journal::Journal;
use crate::sink::{Offset, Sink, fingerprint};
use crate::views::LiveView;
use backlog::{BYTES_MAX, EVENTS_MAX};
use batches::Obstacle;
use new_rows::NewRows;
use quokka_core::{CollectTree, EntityKey, EntityType, Partition, ShardId, StoredEvent, Version};
use quokka_engine::partition::Partitions;
use quokka_platform::clock::now_micros;
use quokka_storage::log::{self, Entry, Tail};
use quokka_storage::store::Store;
use reading::{Target, check_length, offsets_at};
use regressions::Regressions;
use retention::Baseline;
use retries::RetryScan;
use seed::Seed;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::time::Instant;

/// The minimum interval between saves of the offsets, and between retries of dead letters.
const SAVE_EVERY: Duration = Duration::from_secs(1);

/// A version of each of some entities.
type Versions = HashMap<EntityKey, Version>;

/// The dependencies of an updater.
pub(crate) struct Parts {
    pub(crate) module: Arc<Module>,
    pub(crate) generation: u32,
    /// Whether readers already have this generation.
    pub(crate) is_current: bool,
    pub(crate) sink: Arc<dyn Sink>,
    pub(crate) journal: Arc<Journal>,
    /// The current generation, if its definition is different.
    pub(crate) previous: Option<Arc<LiveView>>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) catalog: Catalog,
    pub(crate) tail: Arc<Tail>,
    /// A number that the fence had before any event in the tail's cache was read.
    pub(crate) cached_under: Arc<AtomicU64>,
    pub(crate) partitions: Partitions,
    pub(crate) migrations: Arc<Migrations>,
}

/// Updates one generation of a view.
pub(crate) struct Updater {
    parts: Parts,
    types: Vec<EntityType>,
    offsets: HashMap<Partition, Offset>,
    /// Entities with dead letters, each with its first.
    waiting: Versions,
    /// How far their histories were searched for an event that supersedes those.
    searched: Versions,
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
    /// The rest of the way to a cut. Only a step that succeeds leaves it, so its events are never
    /// older than the fence.
    target: Option<Target>,
    regressions: Regressions,
    /// The number of events at which the next batch is full.
    events_max: usize,
    obstacle: Obstacle,
    new_rows: NewRows,
    /// See [`Updater::is_whole`].
    is_whole: bool,
    /// The entity that kept the rows from being whole at the last cut: see [`missing_parts`].
    missing_part: Option<EntityKey>,
    /// Taken before anything was compared with the log.
    read_start: log::ReadStart,
    /// Changes whenever the log has lost events: see [`fingerprint`].
    restored: u64,
    /// `None` once the updater follows the log.
    seed: Option<Seed>,
    baseline: Option<Baseline>,
    /// Archived deletions that were applied, and are purged once the offsets are saved.
    unpurged: Vec<(EntityKey, Version)>,
}

/// The offset of a view that has applied this event.
fn offset_of(stored: &StoredEvent, restored: u64) -> Offset {
    Offset { event_id: stored.event.event_id, fingerprint: fingerprint(stored, restored) }
}

impl Updater {
    /// Resumes from the saved offsets. The sink must be prepared and migrated, and the tail must
    /// already follow the source types.
    pub(crate) async fn new(parts: Parts) -> Result<Updater, Stopped> {
        let fence = parts.load_fence().await?;
        let mut offsets = parts.sink.offsets().await?;
        let types = types_of(&parts.module.definition);
        if !parts.tail.log().is_sure() {
            // The tail may still hold events that a failover has lost.
            let known = known_heads(&parts.tail, &types).into_iter();
            let partitions = Vec::from_iter(known.map(|(partition, _)| partition));
            if !partitions.is_empty() {
                parts.tail.log().heads_of(&partitions).await?;
            }
        }
        // Its code may have been deployed together with a new schema version.
        parts.tail.log().refresh_catalog().await?;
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
        let waiting = catalog.first_dead_letters(view, generation).await?;
        let crowded = catalog.count_crowded(view, generation).await?;
        let dead_letters = catalog.count_dead_letters(view, generation).await?;
        let baseline = Baseline::begin(&parts, &offsets);
        let now = Instant::now();
        Ok(Updater {
            fenced: parts.sink.fenced(fence.number),
            fence,
            erased: HashSet::new(),
            is_whole: parts.is_current && seed.is_none() && baseline.is_none(),
            missing_part: None,
            baseline,
            unpurged: Vec::new(),
            new_rows: NewRows::default(),
            parts,
            types,
            saved: offsets.clone(),
            offsets,
            waiting,
            searched: Versions::new(),
            crowded,
            saved_at: now,
            newest_at: newest_at.unwrap_or_else(now_micros),
            dead_letters,
            unreadable: HashSet::new(),
            retry_at: now,
            retries: RetryScan::default(),
            skipped,
            applied: HashMap::new(),
            target: None,
            regressions: Regressions::default(),
            events_max: EVENTS_MAX,
            obstacle: Obstacle::default(),
            read_start,
            restored,
            seed,
        })
    }

    /// The number of unapplied events, and their approximate age.
    pub(crate) fn lag(&self) -> (u64, Duration) {
        let heads = known_heads(&self.parts.tail, &self.types);
        let events: u64 = heads.iter().map(|(of, head)| head.saturating_sub(self.offset(of))).sum();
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

    /// Whether the rows are those of one cut. After a copy of the newest states, that takes a cut
    /// which was read after its end, and no [`missing_parts`]. An earlier updater of a generation
    /// that is being built may have left such a copy.
    pub(crate) fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// The entities with dead letters, each with the version of its first.
    pub(crate) fn waiting(&self) -> &HashMap<EntityKey, Version> {
        &self.waiting
    }

    /// The last applied event of each partition.
    pub(crate) fn reached(&self) -> HashMap<Partition, u64> {
        if self.is_hidden() {
            return HashMap::new();
        }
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
        let target = self.target.take();
        if self.saved_at.elapsed() >= SAVE_EVERY {
            self.save().await?;
        }
        if self.dead_letters > 0 && Instant::now() >= self.retry_at {
            self.retry_dead_letters().await?;
        }
        if self.is_seeding() {
            Box::pin(self.baseline_next()).await?;
            return self.seed_next().await;
        }
        let count = Box::pin(self.apply_batch(target)).await?;
        // Only saved offsets reveal that the sink has lost writes, and tell other nodes that a
        // generation is filled.
        let Parts { module, sink, .. } = &self.parts;
        let is_filled = !self.offsets.is_empty() && !self.is_hidden();
        let is_awaited = module.is_generated() || module.definition.partial;
        if (sink.can_lose_writes() && self.offsets.len() > self.saved.len())
            || (is_filled && is_awaited && self.saved.is_empty())
        {
            self.save().await?;
        }
        Ok(count)
    }

    /// Saves the offsets, unless they are withheld.
    pub(crate) async fn save(&mut self) -> Result<(), Stopped> {
        if self.is_hidden() { Ok(()) } else { self.save_offsets().await }
    }

    /// Fails if the sink has lost earlier offsets, because the new ones would cover rows that are
    /// gone.
    async fn save_offsets(&mut self) -> Result<(), Stopped> {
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
            let Parts { module, generation, sink, store, .. } = &self.parts;
            sink.save(&changed).await?;
            if module.is_generated() && self.saved.is_empty() {
                // The database user may lack the permission, and nothing reads it from now on.
                let _ = Checkpoint::new(store, &module.name, *generation).delete().await;
            }
        }
        self.saved.extend(changed);
        Box::pin(self.purge_archived()).await?;
        self.saved_at = Instant::now();
        Ok(())
    }

    /// Fails if another updater has saved later offsets, so that a new one resumes from those.
    async fn check_not_overtaken(&self) -> Result<(), Stopped> {
        let stored = self.parts.sink.offsets().await?;
        if stored.iter().any(|(partition, stored)| stored.event_id > self.offset(partition)) {
            return Err(Stopped::Unavailable("another node updated the view concurrently".into()));
        }
        Ok(())
    }

    /// The last applied event of a partition.
    fn offset(&self, partition: &Partition) -> u64 {
        self.offsets.get(partition).map_or(0, |offset| offset.event_id)
    }

    fn is_transactional(&self) -> bool {
        self.parts.sink.transactional().is_some()
    }

    /// Whether the offsets are withheld, which keeps readers away from a first generation.
    fn is_hidden(&self) -> bool {
        self.parts.is_current && !self.is_whole && self.is_transactional()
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

/// Notes a version of an entity, unless an earlier one is there.
fn note_first(versions: &mut Versions, entity: &EntityKey, version: Version) {
    let first = versions.entry(entity.clone()).or_insert(version);
    *first = version.min(*first);
}
