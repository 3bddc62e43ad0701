//! Events: what a store keeps, and what may be asked of it.

use super::error::{AppendError, StoreError};
use async_trait::async_trait;
use quokka_core::tasks::Firing;
use quokka_core::{
    CommandId, EntityId, EntityType, Event, Head, Json, LogIdentity, Partition, Place, ShardCount,
    ShardId, StatePatch, StoredEvent, Version,
};
use std::ops::RangeInclusive;

/// How many events are read first where nobody knows how large they are; and how many times more
/// the next time at most.
pub(crate) const FIRST_READ: usize = 8;

/// How many events to read next, after `wanted` the last time: as many as should fit into what is
/// left of `bytes_max`, since `read` took `bytes`.
pub(crate) fn next_read(wanted: usize, read: usize, bytes: usize, bytes_max: usize) -> usize {
    (bytes_max.saturating_sub(bytes) / (bytes / read).max(1)).clamp(1, wanted * FIRST_READ)
}

/// The columns by which a table of events is known: those of the first schema.
pub(crate) const EVENT_COLUMNS: &[&str] = &[
    "shard",
    "event_id",
    "entity_id",
    "version",
    "command_id",
    "command_name",
    "outcome",
    "handler_version",
    "request",
    "response",
    "state",
    "handled_at",
    "committed_at",
];

/// The columns that came after the first schema.
pub(crate) const ADDED_COLUMNS: [&str; 7] =
    ["state_base", "bundle_id", "bundle_size", "bundle_index", "caller", "shape", "tasks"];

/// What of events is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// All of it.
    Whole,
    /// All but the state, which is then none: it can be far larger than the rest.
    WithoutState,
}

/// What the row of a version holds of the state after it: the whole state, or the change from the
/// version before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptState {
    /// The version of the entity that the row makes.
    pub version: Version,
    /// The whole state; none where the entity does not exist, or where `patch` stands for it.
    pub state: Option<Json>,
    /// The change from the version before.
    pub patch: Option<StatePatch>,
}

impl KeptState {
    /// How many bytes the row holds of it.
    pub fn bytes(&self) -> usize {
        self.state.as_ref().map_or(0, Json::len)
            + self.patch.as_ref().map_or(0, |change| change.patch.len())
    }

    /// From the columns `version`, `state` and `state_base`. A base with no patch is corrupt: it
    /// would pass for an entity that does not exist.
    pub(crate) fn from_columns(
        version: Version,
        state: Option<Json>,
        base: Option<Version>,
    ) -> Result<KeptState, StoreError> {
        match (base, state) {
            (Some(base), Some(patch)) => {
                Ok(KeptState { version, state: None, patch: Some(StatePatch { base, patch }) })
            }
            (Some(_), None) => Err(StoreError::unreadable("state")),
            (None, state) => Ok(KeptState { version, state, patch: None }),
        }
    }
}

/// What all nodes have to know of the log as it is now. It comes with what they read anyway.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogNow {
    /// How many entities were erased so far.
    pub erased: u64,
    /// Changes whenever the log has lost events: see [`LogIdentity::restored`].
    pub restored: u64,
    /// Changes with the list of archived files, and with the rules of any type.
    pub edition: u64,
}

/// The heads of partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Heads {
    /// Those that have events.
    pub partitions: Vec<(Partition, u64)>,
    /// The log as it was then; none where no partition was asked for.
    pub log: Option<LogNow>,
}

/// Two events of a partition, as one moment shows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct End {
    /// The newest event.
    pub newest: Option<Head>,
    /// The one at the place that was asked for.
    pub known: Option<Head>,
}

/// A page of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    /// Existing entities, with their newest versions.
    pub entities: Vec<(EntityId, Version)>,
    /// Where to go on, if the page ends before all entities were seen.
    pub next: Option<EntityId>,
}

/// Keeps events. Every method may be called from many tasks at once, and from several processes on
/// one database.
///
/// Events are read as their rows hold them: the state whole, or as a change ([`Event::patch`]).
/// What is read may not be durable yet: see [`EventStore::barrier`]. `log` settles both, and is the
/// only one that reads.
///
/// Dropping a returned future may or may not have had its effect, as with [`AppendError::Unknown`].
#[async_trait]
pub trait EventStore: Send + Sync + 'static {
    /// What makes this database's log itself.
    fn identity(&self) -> &LogIdentity;

    /// The number of shards that the database was first used with.
    fn shards(&self) -> ShardCount;

    /// The number of the server that a shard is on. Commits have an order only within a server.
    fn server_of(&self, _shard: ShardId) -> usize {
        0
    }

    /// Whether something on the way to the database may send an [`EventStore::append`] twice, so
    /// that a key which is found taken was taken by the append itself.
    fn may_repeat_appends(&self) -> bool {
        false
    }

    /// The most bytes of events (by [`Event::weight`]) that one [`EventStore::append`] may take
    /// with certainty, escaping left aside.
    fn append_bytes_max(&self) -> usize;

    /// Makes the entity type's table where it is missing, and brings one of an earlier version of
    /// the schema up to date; before that, nothing else may be asked of the type. Safe to repeat
    /// where it was interrupted. Safe to call from several processes at once.
    async fn create_type(&self, entity_type: &EntityType) -> Result<(), StoreError>;

    /// The entity types that have a table of events in this database, sorted. Tables with other
    /// columns, and views, are left out.
    async fn tables(&self) -> Result<Vec<EntityType>, StoreError>;

    /// The largest event id of the partition that is committed; 0 where it has none.
    async fn head(&self, partition: &Partition) -> Result<u64, StoreError>;

    /// Writes the events in one atomic statement and returns once they are durable.
    ///
    /// `events` is not empty, its ids are dense and rise by one, and the first follows a head that
    /// the caller has seen committed. Where something that they need ([`quokka_core::Needs`]) is
    /// not there any more, none of them is written. A returned error says whether the events are
    /// there: see [`AppendError`]. Either all are or none is.
    async fn append(&self, partition: &Partition, events: &[Event]) -> Result<(), AppendError>;

    /// Writes the events of several partitions, of one entity type or several, in one transaction:
    /// all are there once it returns, or none is. Each partition is given once, with events as
    /// [`EventStore::append`] takes them; the partitions are sorted, so that two that write the
    /// same ones do not lock each other out for long. No lock is held across a round trip. Errors
    /// are those of [`EventStore::append`], whichever partition they come from.
    async fn append_all(&self, appends: &[(Partition, Vec<Event>)]) -> Result<(), AppendError>;

    /// Whether the task of each fired command is still there, in the order asked. Appends write
    /// tasks with their events ([`quokka_core::tasks::Effects`]), and meet a taken key where one is
    /// not.
    async fn are_pending(&self, firings: &[Firing]) -> Result<Vec<bool>, StoreError> {
        Ok(vec![false; firings.len()])
    }

    /// The newest event of each entity, in the order asked; none where it has no event. Duplicates
    /// in `ids` are fine. Fails with [`StoreError::TooLarge`] where they take clearly more than
    /// `bytes_max` together; one alone never does.
    async fn newest(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        bytes_max: usize,
    ) -> Result<Vec<Option<StoredEvent>>, StoreError>;

    /// Where the newest event of each entity stands, in the order asked; none where it has no
    /// event.
    async fn newest_places(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
    ) -> Result<Vec<Option<Place>>, StoreError>;

    /// Whether the first event of each entity is in the table, in the order asked. Of many new
    /// entities, that is far cheaper to see than their newest events.
    async fn have_begun(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
    ) -> Result<Vec<bool>, StoreError>;

    /// Where some versions of an entity stand, in ascending order; those that are not there are
    /// left out.
    async fn places(
        &self,
        entity_type: &EntityType,
        id: &EntityId,
        versions: &[Version],
    ) -> Result<Vec<Place>, StoreError>;

    /// The event that each command made, in the order asked; none where it made none. The `state`
    /// of these events is left out.
    async fn find(
        &self,
        entity_type: &EntityType,
        commands: &[(EntityId, CommandId)],
    ) -> Result<Vec<Option<StoredEvent>>, StoreError>;

    /// As [`EventStore::find`]. May fail with [`StoreError::TooLarge`] if several events take more
    /// than `bytes_max` together, in order not to load them.
    async fn find_within(
        &self,
        entity_type: &EntityType,
        commands: &[(EntityId, CommandId)],
        _bytes_max: usize,
    ) -> Result<Vec<Option<StoredEvent>>, StoreError> {
        self.find(entity_type, commands).await
    }

    /// An entity's events above a version, in the order of their versions: at most `limit`, ending
    /// with the one that reaches `bytes_max` (by [`Event::weight`]), so at least one comes where
    /// there is one.
    async fn versions(
        &self,
        entity_type: &EntityType,
        id: &EntityId,
        after: Version,
        limit: usize,
        bytes_max: usize,
        content: Content,
    ) -> Result<Vec<StoredEvent>, StoreError>;

    /// What the rows of some entities, each between two versions (both included), hold of their
    /// states: for each entity in ascending order. Fails with [`StoreError::TooLarge`] where they
    /// take clearly more than `bytes_max` together; those of one entity alone never do.
    async fn states(
        &self,
        entity_type: &EntityType,
        wanted: &[(EntityId, RangeInclusive<Version>)],
        bytes_max: usize,
    ) -> Result<Vec<Vec<KeptState>>, StoreError>;

    /// Existing entities (their newest event has a state) with ids above `after` in byte order, at
    /// most `limit`. Takes time by `limit`, not by the number of entities or events: where many ids
    /// in a row do not exist, the page ends early.
    async fn list(
        &self,
        entity_type: &EntityType,
        after: Option<&EntityId>,
        limit: usize,
    ) -> Result<Listing, StoreError>;

    /// The head of every partition of these entity types that has events. Cheap enough to be asked
    /// ten times a second: its time depends on the number of partitions, not of events.
    async fn heads(&self, entity_types: &[EntityType]) -> Result<Heads, StoreError>;

    /// The newest event of each partition, and the one at the place that is given with it, in the
    /// order asked; with the log as it is then.
    async fn ends(&self, wanted: &[(Partition, u64)]) -> Result<(Vec<End>, LogNow), StoreError>;

    /// Puts another number in the place of [`LogNow::restored`], where that is still as it was
    /// seen; the one that is there then.
    async fn raise_restored(&self, seen: u64, next: u64) -> Result<u64, StoreError>;

    /// Events of a partition above an id, in the order of their ids, with the limits of
    /// [`EventStore::versions`].
    async fn read(
        &self,
        partition: &Partition,
        after: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError>;

    /// A number that changes whenever a connection to the database was lost. Where it changed
    /// between a read and the [`EventStore::barrier`] after it, the database may have crashed in
    /// between and taken back what was read, whatever the barrier says.
    fn connections_lost(&self) -> u64;

    /// Returns once everything that any read saw before the call is durable. At once where the
    /// engine shows only durable rows.
    async fn barrier(&self) -> Result<(), StoreError>;
}
