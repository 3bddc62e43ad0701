//! Reads entities and their histories.
//!
//! The version of an entity at a time or an event id is found by a 64-ary search, which takes four
//! steps for a million versions.

use super::catalog::Catalog;
use super::durable::{Log, ReadStart};
use super::prefix;
use super::sequence::Sequence;
use super::states::{Keep, reconstruct, reconstruct_newest};
use crate::store::{Content, Heads, StoreError, WithChain, unique};
use quokka_core::unique::{Holders, UniqueIndex, ValueHash};
use quokka_core::{
    CommandId, EntityId, EntityKey, EntityType, Event, EventPosition, Head, Partition, StateRows,
    StoredEvent, Version,
};
use quokka_platform::task::BoxFuture;
use std::collections::{HashMap, HashSet};

/// The number of versions probed in one step of the search.
const PROBES: u64 = 64;

/// The order in which events are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Oldest first.
    Ascending,
    /// Newest first.
    Descending,
}

/// Which state of an entity to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum When {
    /// The newest one.
    Now,
    /// The one after this version.
    Version(Version),
    /// The one at this time, in microseconds since 1970 by the database's clock. If that clock was
    /// set back, any one of the states that had this time.
    Time(i64),
}

/// The result of reading an entity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionLookup {
    /// The event that produced the requested state. It always has a state.
    Event(Box<StoredEvent>),
    /// The entity did not exist at that point. Holds its current version.
    NotThen(Version),
    /// The entity has never existed.
    Nothing,
    /// The entity does not exist, but may have existed. Holds the id of its newest event.
    Absent(u64),
    /// The entity was erased.
    Erased,
}

/// An entity's newest event with its full state, and how that state is stored.
pub type Newest = (StoredEvent, StateRows);

/// A page of an entity's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    /// The events, in the requested order.
    pub events: Vec<StoredEvent>,
    /// Whether more events follow.
    pub has_more: bool,
}

impl Log {
    /// Reads the events of a partition that follow `after` in the form of an archive file, within
    /// the limits of [`EventStore::read`]. The first event of each entity has its full state, and
    /// later patches are rebased on it. `full` tracks each entity's last snapshot version in the
    /// file.
    pub async fn read_self_contained(
        &self,
        partition: &Partition,
        after: u64,
        limit: usize,
        bytes_max: usize,
        full: &mut HashMap<EntityId, Version>,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let mut events =
            Sequence::Partition(partition).rows(self.store(), after, limit, bytes_max).await?;
        let (mut firsts, mut entities) = (Vec::new(), HashSet::new());
        for (at, StoredEvent { event, .. }) in events.iter().enumerate() {
            let is_first = entities.insert(&event.entity_id);
            if is_first && event.patch.is_some() && !full.contains_key(&event.entity_id) {
                firsts.push(at);
            }
        }
        let patched = firsts.iter().map(|at| events[*at].clone()).collect();
        let completed = self.with_states(&partition.entity_type, patched, bytes_max).await?;
        if let Some(next) = firsts.get(completed.len()) {
            events.truncate(*next);
        }
        for (at, stored) in firsts.into_iter().zip(completed) {
            events[at] = stored;
        }
        for StoredEvent { event, .. } in &mut events {
            match &mut event.patch {
                Some(patch) => {
                    patch.base = full.get(&event.entity_id).copied().unwrap_or(patch.base)
                }
                None => drop(full.insert(event.entity_id.clone(), event.version)),
            }
        }
        Ok(events)
    }

    /// Reads the events of a partition that follow `after` as they are stored in the table or a
    /// file, within the limits of [`EventStore::read`]. They may not be durable yet.
    pub async fn rows_seen(
        &self,
        partition: &Partition,
        after: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let sequence = Sequence::Partition(partition);
        self.retry_if_corrupt(|| sequence.rows(self.store(), after, limit, bytes_max)).await
    }

    /// Reads the current or a past state of an entity.
    pub async fn entity(
        &self,
        entity: &EntityKey,
        when: When,
    ) -> Result<VersionLookup, StoreError> {
        let partition = self.partition_of(entity);
        let is_known = |found: &VersionLookup| match found {
            VersionLookup::Event(stored) => {
                self.published().is_durable(&partition, stored.event.event_id)
            }
            VersionLookup::Absent(event_id) => self.published().is_durable(&partition, *event_id),
            VersionLookup::NotThen(_) | VersionLookup::Erased => false,
            VersionLookup::Nothing => true,
        };
        self.durably(|| self.find_entity(entity, when), is_known).await
    }

    /// Reads the newest events for a prefix of `ids`, which must be distinct: as many as fit into
    /// `bytes_max`, and at least one. A deleted entity may have none.
    pub fn entities<'a>(
        &'a self,
        entity_type: &'a EntityType,
        ids: &'a [EntityId],
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Vec<Option<StoredEvent>>, StoreError>> {
        Box::pin(async move {
            self.entities_with_rows(entity_type, ids, bytes_max).await.map(prefix::events)
        })
    }

    /// Like [`Log::entities`], with how each state is stored.
    pub async fn entities_with_rows(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        bytes_max: usize,
    ) -> Result<Vec<Option<Newest>>, StoreError> {
        let is_durable = |(StoredEvent { event, .. }, _): &Newest| {
            let partition = self.store().partition(entity_type, &event.entity_id);
            self.published().is_durable(&partition, event.event_id)
        };
        let read = || self.find_prefix(entity_type, ids, bytes_max);
        self.durably(read, |found| found.iter().flatten().all(is_durable)).await
    }

    /// Like [`Log::entities`], but the events may not be durable yet.
    pub async fn entities_seen(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        bytes_max: usize,
    ) -> Result<Vec<Option<StoredEvent>>, StoreError> {
        self.find_prefix(entity_type, ids, bytes_max).await.map(prefix::events)
    }

    async fn find_prefix(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        bytes_max: usize,
    ) -> Result<Vec<Option<Newest>>, StoreError> {
        let read =
            |ids| self.retry_if_corrupt(move || self.find_newest(entity_type, ids, bytes_max));
        self.0.prefixes.read(entity_type, ids, bytes_max, read).await
    }

    /// Returns the entities that hold these unique values.
    pub async fn holders(
        &self,
        index: &UniqueIndex,
        values: &[ValueHash],
    ) -> Result<Holders, StoreError> {
        // A log without an archive has no catalog, and therefore no rules.
        let Some(archive) = self.store().archive() else { return Ok(Holders::new()) };
        self.durably(|| unique::holders(&*archive.store, index, values), Holders::is_empty).await
    }

    pub(super) async fn find_entity(
        &self,
        entity: &EntityKey,
        when: When,
    ) -> Result<VersionLookup, StoreError> {
        let version = match when {
            When::Now => None,
            When::Version(version) => Some(version),
            When::Time(time) => {
                Some(self.last_version(entity, |position| position.committed_at <= time).await?)
            }
        };
        if let Some(version) = version.filter(|version| *version > 0) {
            let sequence = Sequence::Entity(entity, Content::Whole);
            let found = match self.forwards(&sequence, version - 1, 1, 1).await {
                Err(error) if error.is_dropped() => {
                    let saved = Box::pin(self.last_state(entity, version)).await?;
                    // A search by time ends at the last dropped version, however early the time is.
                    let is_later = |at| matches!(when, When::Time(time) if time < at);
                    Some(saved.filter(|it| !is_later(it.committed_at)).ok_or(error)?)
                }
                found => found?.pop(),
            };
            if let Some(stored) = found.filter(|stored| stored.event.state.is_some()) {
                return Ok(VersionLookup::Event(Box::new(stored)));
            }
        }
        let newest = self
            .find_newest(&entity.entity_type, std::slice::from_ref(&entity.entity_id), usize::MAX)
            .await?
            .pop()
            .flatten();
        if newest.as_ref().is_some_and(|(stored, _)| stored.event.is_erased()) {
            return Ok(VersionLookup::Erased);
        }
        Ok(match newest.map(|(stored, _)| stored) {
            Some(stored) if stored.event.state.is_none() && stored.event.version == 1 => {
                VersionLookup::Nothing
            }
            Some(stored) if stored.event.state.is_none() => {
                VersionLookup::Absent(stored.event.event_id)
            }
            Some(stored) if when == When::Now => VersionLookup::Event(Box::new(stored)),
            Some(stored) => VersionLookup::NotThen(stored.event.version),
            None => VersionLookup::Nothing,
        })
    }

    /// Returns the highest version of an entity whose position satisfies `is_within`, or 0 if there
    /// is none. The predicate must also hold for all lower versions. Takes a few queries, however
    /// long the history is. Dropped versions count as satisfying it.
    pub async fn last_version(
        &self,
        entity: &EntityKey,
        is_within: impl Fn(&EventPosition) -> bool + Send + Sync,
    ) -> Result<Version, StoreError> {
        let Some(newest) = Box::pin(self.newest_place_seen(entity)).await? else { return Ok(0) };
        if is_within(&newest) {
            return Ok(newest.version);
        }
        // Invariant: the predicate is true for `low`, and false for `high` and above.
        let (mut low, mut high) = (0, newest.version);
        while high - low > 1 {
            let step = (high - low).div_ceil(PROBES);
            let probes: Vec<Version> = (1..PROBES)
                .map(|number| low + number * step)
                .take_while(|version| *version < high)
                .collect();
            let positions =
                self.store().positions(&entity.entity_type, &entity.entity_id, &probes).await?;
            let (missing, present) = probes.split_at(probes.len() - positions.len());
            let are_oldest = positions.iter().map(|it| &it.version).eq(present);
            if !(missing.is_empty() || are_oldest && self.has_dropped(entity)) {
                return Err(StoreError::Corrupt(format!(
                    "{entity} is missing versions below {high}"
                )));
            }
            low = missing.last().copied().unwrap_or(low);
            let count = positions.partition_point(&is_within);
            high = positions.get(count).map_or(high, |position| position.version);
            low = count.checked_sub(1).map_or(low, |last| positions[last].version);
        }
        Ok(low)
    }

    /// The last version of an entity that retention has dropped, or 0.
    pub async fn last_dropped(&self, entity: &EntityKey) -> Result<Version, StoreError> {
        if self.has_dropped(entity) { self.last_version(entity, |_| false).await } else { Ok(0) }
    }

    fn has_dropped(&self, entity: &EntityKey) -> bool {
        self.catalog().dropped(&self.partition_of(entity)) > 0
    }

    /// Reads a page of an entity's history: the versions above `next_to` in ascending order, or
    /// below it in descending order. Returns `None` if the entity has no events.
    pub async fn history(
        &self,
        entity: &EntityKey,
        order: Order,
        next_to: Option<Version>,
        limits: (usize, usize),
        content: Content,
    ) -> Result<Option<History>, StoreError> {
        let read = || self.find_history(entity, order, next_to, limits, content);
        self.durably(read, Option::is_none).await
    }

    pub(super) async fn find_history(
        &self,
        entity: &EntityKey,
        order: Order,
        next_to: Option<Version>,
        (limit, bytes_max): (usize, usize),
        content: Content,
    ) -> Result<Option<History>, StoreError> {
        let Some(newest) = Box::pin(self.newest_place_seen(entity)).await? else { return Ok(None) };
        let sequence = Sequence::Entity(entity, content);
        let (events, end) = match order {
            Order::Ascending => {
                let after = next_to.unwrap_or(0).min(newest.version);
                let left = usize::try_from(newest.version - after).unwrap_or(usize::MAX);
                (self.forwards(&sequence, after, limit.min(left), bytes_max).await?, newest.version)
            }
            Order::Descending => {
                let from = next_to.map_or(newest.version, |next_to| {
                    next_to.saturating_sub(1).min(newest.version)
                });
                (self.backwards(&sequence, from, limit, bytes_max).await?, 1)
            }
        };
        let has_more = events.last().is_some_and(|last| last.event.version != end);
        Ok(Some(History { events, has_more }))
    }

    /// Finds the event of each command, without its state, in the order given. An entry is `None`
    /// if the command has no event. `bytes_max` is as in [`crate::store::EventStore::find`].
    pub fn find<'a>(
        &'a self,
        entity_type: &'a EntityType,
        commands: &'a [(EntityId, CommandId)],
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Vec<Option<StoredEvent>>, StoreError>> {
        Box::pin(async move {
            let read_start = self.read_start();
            let found = self
                .durably(
                    || self.store().find(entity_type, commands, bytes_max),
                    |found| found.iter().all(Option::is_none),
                )
                .await?;
            self.remember(read_start, entity_type, found.iter().flatten()).await?;
            Ok(found)
        })
    }

    /// Records durable events whose responses may be cached, so that this node notices if a
    /// rollback loses one of them. Archived events cannot be lost.
    async fn remember(
        &self,
        read_start: ReadStart,
        entity_type: &EntityType,
        found: impl Iterator<Item = &StoredEvent>,
    ) -> Result<(), StoreError> {
        let catalog = self.catalog();
        let mut newest: HashMap<Partition, &Event> = HashMap::new();
        for StoredEvent { event, .. } in found {
            let partition = self.store().partition(entity_type, &event.entity_id);
            let known = newest
                .get(&partition)
                .map_or_else(|| self.published().last_id(&partition), |newest| newest.event_id);
            if event.event_id > known.max(catalog.end(&partition)) {
                newest.insert(partition, event);
            }
        }
        // The new heads replace the known ones, so first check that those are still in the log.
        let known: Vec<Partition> = newest
            .keys()
            .filter(|partition| self.published().last(partition).is_some())
            .cloned()
            .collect();
        if !known.is_empty() {
            self.heads_of(&known).await?;
        }
        for (partition, event) in newest {
            self.published().find(read_start.beginning, &partition, Head::from(event));
        }
        Ok(())
    }

    /// Replaces the patches in a prefix of these events, which must be of distinct entities, with
    /// full states. It stops at the one that reaches `bytes_max`.
    pub async fn with_states(
        &self,
        entity_type: &EntityType,
        events: Vec<StoredEvent>,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        reconstruct(self.store(), entity_type, events, Keep::First, bytes_max).await
    }

    pub(super) async fn find_newest(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        bytes_max: usize,
    ) -> Result<Vec<Option<Newest>>, StoreError> {
        let table = self.store().table();
        let mut found = table.newest(entity_type, ids, bytes_max).await?;
        let changed: Vec<usize> = (0..found.len())
            .filter(|at| found[*at].as_ref().is_some_and(|it| it.0.event.patch.is_some()))
            .collect();
        let events = changed.iter().filter_map(|at| found[*at].take()).collect();
        let full = reconstruct_newest(self.store(), entity_type, events, bytes_max).await?;
        let with_rows = |(stored, _): WithChain| {
            let rows = StateRows { whole: stored.event.version, changes: 0 };
            (stored, rows)
        };
        let mut found: Vec<Option<Newest>> =
            found.into_iter().map(|stored| stored.map(with_rows)).collect();
        for (at, newest) in changed.into_iter().zip(full) {
            found[at] = Some(newest);
        }
        Ok(found)
    }

    /// Returns whether each entity may have events, assuming that `catalog` lists all archive
    /// files. The append verifies that assumption. This is a cheap check to run before
    /// [`Log::newest_seen`] when many entities are likely to be new.
    pub async fn may_exist(
        &self,
        catalog: &Catalog,
        entity_type: &EntityType,
        ids: &[EntityId],
    ) -> Result<Vec<bool>, StoreError> {
        let is_archived = |id: &EntityId| catalog.end(&self.store().partition(entity_type, id)) > 0;
        let begun = self.store().table().have_begun(entity_type, ids).await?;
        Ok(begun.into_iter().zip(ids).map(|(has_begun, id)| has_begun || is_archived(id)).collect())
    }

    /// As [`crate::store::EventStore::newest_since`]. The events may not be durable yet.
    pub(crate) async fn newest_since(
        &self,
        entity_type: &EntityType,
        versions: &[(EntityId, Version)],
    ) -> Result<Vec<Option<(Head, i64)>>, StoreError> {
        self.store().table().newest_since(entity_type, versions).await
    }

    /// The heads of all non-empty partitions of these types. They may not be durable yet.
    pub async fn heads_seen(
        &self,
        entity_types: &[EntityType],
    ) -> Result<Vec<(Partition, u64)>, StoreError> {
        let read_start = self.read_start();
        let Heads { partitions, log } = self.store().table().heads(entity_types).await?;
        if let Some(log) = log {
            self.observe(read_start, log).await?;
        }
        Ok(partitions)
    }

    /// Identifies the event with this id in the table. It may not be durable yet.
    pub async fn row_seen(
        &self,
        partition: &Partition,
        event_id: u64,
    ) -> Result<Option<Head>, StoreError> {
        let (mut ends, _) = self.store().table().ends(&[(partition.clone(), event_id)]).await?;
        Ok(ends.pop().and_then(|end| end.known))
    }

    /// The event with this id as the table stores it, if it has a row. It may not be durable yet.
    pub async fn table_row_seen(
        &self,
        partition: &Partition,
        event_id: u64,
    ) -> Result<Option<StoredEvent>, StoreError> {
        let mut rows = self.store().table().read(partition, event_id - 1, 1, 1).await?;
        Ok(rows.pop().filter(|stored| stored.event.event_id == event_id))
    }

    /// The highest event id of a partition, or 0 if it is empty. It may not be durable yet.
    pub async fn head_seen(&self, partition: &Partition) -> Result<u64, StoreError> {
        self.store().table().head(partition).await
    }
}
