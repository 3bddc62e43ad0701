//! Writes old events to files, and adds the files to the catalog.
//!
//! An event is written once it is old enough and all views have passed it.

use super::archiver::{Archiver, Scope, Stopped};
use super::files::new_name;
use quokka_core::{EntityId, Partition, StoredEvent, Version};
use quokka_platform::clock::micros;
use quokka_platform::pacing::Background;
use quokka_storage::log::Catalog;
use quokka_storage::log::archive::list::{Changes, File, Stage};
use quokka_storage::store::StoreError;
use quokka_storage::store::erased_callers::Callers;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The maximum number of events per file, and their approximate maximum size.
pub(super) const EVENTS_MAX: usize = 1 << 16;
pub(super) const BYTES_MAX: usize = 32 << 20;
/// The maximum number and size of events per read.
const READ_MAX: usize = 4096;
const READ_BYTES_MAX: usize = 8 << 20;
/// With fewer eligible events than this, a file is postponed until the oldest exceeds
/// `archive.after` by `1 / LATER_PART` of it. Many small files would be slow to read.
const EVENTS_WORTH_IT: u64 = 10_000;
const LATER_PART: u32 = 4;
/// How many files are added before their rows are deleted. Each round makes all writers refresh the
/// catalog.
pub(super) const FILES_MAX: usize = 16;
/// The number of failed partitions after which a run aborts, because the database or the archive
/// may be down. The next run starts with the partitions after them.
const FAILURES_MAX: usize = 3;

/// The state of one archive run.
struct Run {
    scope: Scope,
    /// The start time. Events that become eligible later are left for the next run, to avoid small
    /// files.
    began: SystemTime,
    /// Files that are in the catalog, but whose rows have not been deleted yet.
    entered: Vec<Arc<File>>,
    /// The age of the oldest unarchived event at the start of the run.
    oldest: Duration,
    /// Whether the check that all nodes share the archive has passed.
    is_shared: bool,
}

/// When an event was committed.
struct CommitTime {
    /// In microseconds since the Unix epoch.
    time: i64,
    /// The event that the time comes from. It is a later one if the first has a wrong timestamp.
    shown_by: u64,
}

impl Run {
    /// Whether `time` was at least `age` ago when the run began.
    fn is_older(&self, time: i64, age: Duration) -> bool {
        time <= micros(self.began - age)
    }
}

impl Archiver {
    pub(super) async fn run_partitions(
        &self,
        scope: Scope,
        began: SystemTime,
    ) -> Result<(), Stopped> {
        let mut run =
            Run { scope, began, entered: Vec::new(), oldest: Duration::ZERO, is_shared: false };
        let mut errors = Vec::new();
        let known = self.archive.known();
        let unpruned = self.unpruned_files(scope, &known).await?;
        let pruned = self.prune(&unpruned).await;
        let mut partitions = self.partitions(scope, &mut errors).await?;
        if let Err(error) = pruned {
            // Rows must be deleted in file order, so these types wait. The others continue.
            let waiting: HashSet<_> =
                unpruned.iter().map(|file| &file.partition.entity_type).collect();
            partitions.retain(|(partition, _)| !waiting.contains(&partition.entity_type));
            errors.push(error);
        }
        partitions.sort();
        let first = partitions
            .partition_point(|(partition, _)| Some(partition) <= self.gave_up_at.lock().as_ref());
        partitions.rotate_left(first);
        let mut failures = 0;
        for (partition, until) in partitions {
            let Err(error) = self.write_partition(&mut run, &partition, until).await else {
                continue;
            };
            errors.push(error);
            failures += 1;
            if failures == FAILURES_MAX {
                *self.gave_up_at.lock() = Some(partition);
                break;
            }
        }
        self.prune(&run.entered).await?;
        self.archive.metrics.oldest.set(run.oldest.as_secs_f64());
        errors.into_iter().next().map_or(Ok(()), Err)
    }

    /// The files whose events an earlier run has left in their tables.
    async fn unpruned_files(
        &self,
        scope: Scope,
        known: &Catalog,
    ) -> Result<Vec<Arc<File>>, Stopped> {
        let mut unpruned = Vec::new();
        for file in known.all().filter(|file| self.covers(scope, &file.partition)) {
            let is_unpruned = match file.stage {
                Stage::Listed => true,
                Stage::Pruned
                | Stage::Compacted
                | Stage::Dropping
                | Stage::Forgetting
                | Stage::Dropped => false,
                // Another node may be about to restore it.
                Stage::Restoring => self.is_due(file).await?,
            };
            unpruned.extend(is_unpruned.then(|| Arc::clone(file)));
        }
        Ok(unpruned)
    }

    /// The partitions to archive, each with its last eligible event. A type is skipped if the
    /// offsets of its views are unknown.
    async fn partitions(
        &self,
        scope: Scope,
        errors: &mut Vec<Stopped>,
    ) -> Result<Vec<(Partition, u64)>, Stopped> {
        let mut partitions = Vec::new();
        for entity_type in self.store.tables().await? {
            let consumed = match self.policy.consumed_up_to(&entity_type).await {
                Ok(consumed) => consumed,
                Err(reason) => {
                    errors.push(Stopped::UnknownPosition(reason));
                    continue;
                }
            };
            for (partition, head) in self.log.heads_seen(std::slice::from_ref(&entity_type)).await?
            {
                if self.covers(scope, &partition) {
                    let until = consumed.as_ref().map_or(head, |consumed| {
                        consumed.get(&partition).copied().unwrap_or(0).min(head)
                    });
                    partitions.push((partition, until));
                }
            }
        }
        Ok(partitions)
    }

    /// Writes the files of a partition.
    async fn write_partition(
        &self,
        run: &mut Run,
        partition: &Partition,
        until: u64,
    ) -> Result<(), Stopped> {
        let mut after = self.archive.known().end(partition);
        while let Some(file) = self.write_next(run, partition, after, until).await? {
            after = file.last;
            run.entered.push(file);
            if run.entered.len() >= FILES_MAX {
                self.prune(&std::mem::take(&mut run.entered)).await?;
            }
        }
        Ok(())
    }

    /// Writes the next file of a partition and adds it to the catalog. Returns `None` if there is
    /// nothing to archive now.
    async fn write_next(
        &self,
        run: &mut Run,
        partition: &Partition,
        after: u64,
        until: u64,
    ) -> Result<Option<Arc<File>>, Stopped> {
        if after >= until {
            return Ok(None);
        }
        let Some(first) = self.committed_at(run, partition, after + 1, until).await? else {
            return Ok(None);
        };
        let age = micros(run.began) - first.time;
        run.oldest = run.oldest.max(Duration::from_micros(u64::try_from(age).unwrap_or(0)));
        if !self.is_worth_a_file(run, partition, after, until, first.time).await? {
            return Ok(None);
        }
        if !run.is_shared {
            self.check_shared().await?;
            run.is_shared = true;
        }
        let read_start = self.log.read_start();
        let events = self.read_old_events(run, partition, after, until, first.shown_by).await?;
        let is_durable = self.log.is_durable_since(read_start).await?;
        let Some(last) = events.last().map(|last| last.event.event_id).filter(|_| is_durable)
        else {
            return Ok(None);
        };
        let throttle = self.log.throttle(Background::Archive);
        let file = self.write(partition, (after + 1, last), events).await?;
        throttle.pause().await;
        Ok(file)
    }

    /// The commit time of an event. A timestamp after the start of the run means that a clock was
    /// wrong, so a later event provides a lower bound on the age.
    async fn committed_at(
        &self,
        run: &Run,
        partition: &Partition,
        event_id: u64,
        until: u64,
    ) -> Result<Option<CommitTime>, StoreError> {
        let (mut shown_by, mut step) = (event_id, 1);
        loop {
            let read = self.store.read(partition, shown_by - 1, 1, 1).await?;
            let time = read.first().map(|stored| stored.committed_at);
            if shown_by == until || time.is_none_or(|time| time <= micros(run.began)) {
                return Ok(time.map(|time| CommitTime { time, shown_by }));
            }
            (shown_by, step) = (until.min(shown_by + step), step * 2);
        }
    }

    /// Whether the next events of a partition are old enough, and either many or very old.
    async fn is_worth_a_file(
        &self,
        run: &Run,
        partition: &Partition,
        after: u64,
        until: u64,
        first_time: i64,
    ) -> Result<bool, Stopped> {
        let old = self.options.after;
        if !run.is_older(first_time, old) {
            return Ok(false);
        }
        if run.scope == Scope::All || run.is_older(first_time, old + old / LATER_PART) {
            return Ok(true);
        }
        if after + EVENTS_WORTH_IT > until {
            return Ok(false);
        }
        let last = self.committed_at(run, partition, after + EVENTS_WORTH_IT, until).await?;
        Ok(last.is_some_and(|last| run.is_older(last.time, old)))
    }

    /// Reads eligible events, up to the limits of one file. Events up to `first_shown_by` are
    /// eligible regardless of their timestamps.
    async fn read_old_events(
        &self,
        run: &Run,
        partition: &Partition,
        after: u64,
        until: u64,
        first_shown_by: u64,
    ) -> Result<Vec<StoredEvent>, Stopped> {
        let (mut events, mut bytes) = (Vec::<StoredEvent>::new(), 0);
        // The versions whose full states are already in the file.
        let mut full_versions: HashMap<EntityId, Version> = HashMap::new();
        while events.len() < EVENTS_MAX && bytes < BYTES_MAX {
            let last = events.last().map_or(after, |last| last.event.event_id);
            let limit = READ_MAX
                .min(EVENTS_MAX - events.len())
                .min(usize::try_from(until - last).unwrap_or(usize::MAX));
            if limit == 0 {
                break;
            }
            let throttle = self.log.throttle(Background::Archive);
            let bytes_max = READ_BYTES_MAX.min(BYTES_MAX - bytes);
            let read = self
                .log
                .read_self_contained(partition, last, limit, bytes_max, &mut full_versions)
                .await?;
            throttle.pause().await;
            let count = read.len();
            bytes += read.iter().map(|stored| stored.event.weight()).sum::<usize>();
            let is_old = |stored: &StoredEvent| {
                stored.event.event_id <= first_shown_by
                    || run.is_older(stored.committed_at, self.options.after)
            };
            events.extend(read.into_iter().take_while(is_old));
            let end = events.last().map_or(after, |last| last.event.event_id);
            if count == 0 || end < last + count as u64 {
                break;
            }
        }
        Ok(events)
    }

    /// Writes a file and adds it to the catalog. Returns `None` if another process has added one
    /// with the same first event.
    async fn write(
        &self,
        partition: &Partition,
        (first, last): (u64, u64),
        events: Vec<StoredEvent>,
    ) -> Result<Option<Arc<File>>, Stopped> {
        self.find_earlier_files(Some(partition)).await?;
        let name = new_name(partition, (first, last), &events);
        let callers = Callers::of(&events);
        let (bytes, filter) = self.write_events(partition, &name, events).await?;
        let file = File::new(partition, (first, last), name, bytes);
        if !self.archive.list.enter(&file, &filter).await? {
            self.archive.reload(Changes::all_of(partition)).await?;
            self.delete_file(partition, &file.name).await?;
            return Ok(None);
        }
        // The rows may have been read before a caller was erased in them.
        if !callers.erased(&*self.store).await?.is_empty() {
            self.erase_in_file(&file, &HashSet::new()).await?;
        }
        self.archive.metrics.events.increment(file.events());
        self.archive.metrics.bytes.increment(file.bytes);
        self.update_operation(|it| it.events += file.events());
        Ok(Some(Arc::new(file)))
    }
}
