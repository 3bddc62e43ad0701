//! Events: the rows of the log, as they are written and as they are read.

use super::ids::{CommandId, CommandName, EntityId, EntityKey, Version};
use super::json::Json;
use super::unique::Claims;
use std::fmt;
use std::sync::Arc;

/// Whether the handler accepted or rejected the command. Both are events and take the next version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum EventOutcome {
    /// The response is the handler's; the state may have changed.
    Accepted,
    /// The response is the rejection `{code, message, details}`; the state is the one before.
    Rejected,
}

/// Names the handler code that made an event: the first 16 hexadecimal digits of a hash over its
/// source.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct HandlerVersion(pub compact_str::CompactString);

impl fmt::Display for HandlerVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Names a bundle: an xid that the server made when the bundle came.
#[derive(Debug, Clone, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct BundleId(pub compact_str::CompactString);

/// Which part of a bundle an event is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BundlePart {
    /// The bundle.
    pub id: BundleId,
    /// How many events the bundle made: one for each command that does not only read.
    pub size: u32,
    /// The event's place among them, from 0.
    pub index: u32,
}

impl BundlePart {
    /// From the columns of a row: all three hold something, or none does.
    pub fn from_columns(
        id: Option<&str>,
        size: Option<u64>,
        index: Option<u64>,
    ) -> Result<Option<BundlePart>, BundlePartError> {
        match (id, size.map(u32::try_from), index.map(u32::try_from)) {
            (None, None, None) => Ok(None),
            (Some(id), Some(Ok(size)), Some(Ok(index))) if index < size => {
                Ok(Some(BundlePart { id: BundleId(id.into()), size, index }))
            }
            _ => Err(BundlePartError),
        }
    }
}

/// What a row says of its bundle contradicts itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("what the row says of its bundle contradicts itself")]
pub struct BundlePartError;

/// One event of a partition, to be written. Its partition goes beside it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Place in the partition: 1, 2, 3 …
    pub event_id: u64,
    /// The entity it belongs to.
    pub entity_id: EntityId,
    /// The entity's version after it: 1, 2, 3 …
    pub version: Version,
    /// The command that made it.
    pub command_id: CommandId,
    /// The command's name.
    pub command: CommandName,
    /// Accepted or rejected.
    pub outcome: EventOutcome,
    /// The code that decided.
    pub handler_version: HandlerVersion,
    /// The command's request; `null` where there was none.
    pub request: Json,
    /// The handler's response, or the rejection.
    pub response: Json,
    /// The whole state after the event; none where the entity does not exist (deleted, or a
    /// rejected creation), or where `patch` stands for it.
    pub state: Option<Json>,
    /// Where given, the row holds this instead of the whole state; what the log gives out has its
    /// whole state.
    pub patch: Option<StatePatch>,
    /// The time that the handler saw: milliseconds since 1970 by the clock of the node that took
    /// the command.
    pub handled_at: i64,
    /// The bundle that it is a part of; none where its command came alone, and in events older than
    /// the column.
    pub bundle: Option<BundlePart>,
    /// Who sent the command: a small object whose `subject` names them; none where nobody was asked.
    pub caller: Option<Json>,
    /// How many functions of the reshape list of its type the state has seen.
    pub shape: u32,
    /// What the event set and cancelled: see [`super::tasks`].
    pub tasks: Option<Json>,
    /// What has to be there for it to be written; nothing in events that are read.
    pub needs: Needs,
}

/// The newest event of a partition, so that whoever remembers it knows it again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// Its place in the partition.
    pub event_id: u64,
    /// Its entity.
    pub entity_id: EntityId,
    /// The entity's version after it.
    pub version: Version,
    /// The time that its handler saw.
    pub handled_at: i64,
    /// Its command: what came at the same moment and was to be handled next may have taken the
    /// place of an event that was lost.
    pub command_id: CommandId,
}

impl Head {
    /// Whether what is in its place now is this event. It may have been erased since.
    pub fn is_still(&self, there: &Head) -> bool {
        let Head { event_id, entity_id, version, handled_at, command_id } = there;
        let place = (*event_id, entity_id, *version, *handled_at);
        place == (self.event_id, &self.entity_id, self.version, self.handled_at)
            && (*command_id == self.command_id || *command_id == erased_id(*version))
    }

    /// The place of the newest event; 0 where there is none.
    pub fn id_of(head: Option<&Head>) -> u64 {
        head.map_or(0, |head| head.event_id)
    }
}

impl From<&Event> for Head {
    fn from(event: &Event) -> Head {
        Head {
            event_id: event.event_id,
            entity_id: event.entity_id.clone(),
            version: event.version,
            handled_at: event.handled_at,
            command_id: event.command_id.clone(),
        }
    }
}

/// Rows that an event is built on. A database that crashed, or failed over to a copy, may lack what
/// it has shown or even confirmed, and then the event must not be written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Needs {
    /// The event before it in its partition, as its writer remembers it. Given for the first event
    /// of an append, unless that is the first of the partition.
    pub event_before: Option<Head>,
    /// Where given, the version before it of its entity has to be there, as it was committed at
    /// this time ([`StoredEvent::committed_at`]): it was only read.
    pub version_before: Option<i64>,
    /// The fence of the catalog that the writer knows, which must be the current one. The value in
    /// the first event applies to the whole append.
    pub archive: u64,
    /// What else the append rests on. Only those of its first event are looked at.
    pub guards: Option<Arc<Guards>>,
}

/// What has to hold beyond the keys of the log. Where it does not, a key is taken all the same.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Guards {
    /// The unique values that the events take and give up, by type.
    pub claims: Vec<Claims>,
    /// Entities that were only read, and get no event until the commit.
    pub unchanged: Vec<Unchanged>,
}

impl Guards {
    /// As an event carries them; none where there is nothing to guard.
    pub fn into_needed(self) -> Option<Arc<Guards>> {
        (!self.claims.is_empty() || !self.unchanged.is_empty()).then(|| Arc::new(self))
    }

    /// Those of an append.
    pub fn of(events: &[Event]) -> Option<&Arc<Guards>> {
        events.first()?.needs.guards.as_ref()
    }
}

/// An entity whose newest version has to stay its newest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unchanged {
    /// The entity.
    pub entity: EntityKey,
    /// 0 where it has no event.
    pub version: Version,
    /// When that version was committed.
    pub committed_at: Option<i64>,
}

/// Stands in the place of the command's name in events of an entity that was erased. No command can
/// have it.
pub const ERASED: &str = "ERASED";

/// The command id of an event that was erased. Ids that callers choose hold no spaces.
pub fn erased_id(version: Version) -> CommandId {
    CommandId::trusted(&format!(" {version}"))
}

impl Event {
    /// Whether it belongs to an entity that was erased: nothing is left of it but its place.
    pub fn is_erased(&self) -> bool {
        self.command.as_str() == ERASED
    }

    /// Whether it deleted its entity. Only one that was read with its state tells.
    pub fn is_deletion(&self) -> bool {
        self.outcome == EventOutcome::Accepted && self.state_column().is_none()
    }

    /// The same place with nothing in it.
    #[must_use]
    pub fn erased(&self) -> Event {
        Event {
            event_id: self.event_id,
            entity_id: self.entity_id.clone(),
            version: self.version,
            command_id: erased_id(self.version),
            command: CommandName::trusted(ERASED),
            outcome: EventOutcome::Rejected,
            handler_version: HandlerVersion(Default::default()),
            request: Json::null(),
            response: Json::null(),
            state: None,
            patch: None,
            handled_at: self.handled_at,
            bundle: self.bundle.clone(),
            caller: None,
            shape: 0,
            tasks: None,
            needs: Needs::default(),
        }
    }

    /// What its row holds of the state: all of it, or the patch.
    pub fn state_column(&self) -> Option<&Json> {
        self.patch.as_ref().map(|patch| &patch.patch).or(self.state.as_ref())
    }

    /// About how many bytes the event takes in a statement, before escaping.
    pub fn weight(&self) -> usize {
        let state = self.state.as_ref().map_or(0, Json::len)
            + self.patch.as_ref().map_or(0, |patch| patch.patch.len());
        ROW_OVERHEAD
            + self.command_id.as_str().len()
            + self.request.len()
            + self.response.len()
            + state
            + self.caller.as_ref().map_or(0, Json::len)
            + self.tasks.as_ref().map_or(0, Json::len)
    }
}

/// A state told as the change from the version before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatePatch {
    /// The closest version below whose row holds the whole state; all rows between hold patches.
    pub base: Version,
    /// A JSON Patch (RFC 6902).
    pub patch: Json,
}

/// What a row takes besides its documents and command id, generously.
pub const ROW_OVERHEAD: usize = 256;

/// Smaller states are written whole each time.
const CHANGES_MIN: usize = 256;
/// What a change costs besides its bytes whenever a state is put together from it.
const CHANGE_OVERHEAD: usize = 64;
/// The most changes that a state is put together from: each is a row to look up, however small it
/// is.
const CHANGES_MAX: Version = 500;

/// The rows that an entity's newest state is put together from: one that holds it whole, and the
/// changes after it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StateRows {
    /// The version whose row is whole.
    pub whole: Version,
    /// What the changes after it cost, in bytes.
    pub changes: usize,
}

impl StateRows {
    /// Goes on to the next version, whose row is whole or holds a change.
    pub fn follow(&mut self, version: Version, patch: Option<&StatePatch>) {
        match patch {
            None => *self = StateRows { whole: version, changes: 0 },
            Some(patch) => self.changes += patch.patch.len() + CHANGE_OVERHEAD,
        }
    }

    /// How many bytes the change to the next version may take, where its state takes `bytes`: all
    /// changes since the whole one cost no more than the state itself. 0 where the row is to be
    /// whole.
    pub fn room(&self, version: Version, bytes: usize) -> usize {
        let is_worth_it = bytes >= CHANGES_MIN && version - self.whole <= CHANGES_MAX;
        if is_worth_it { bytes.saturating_sub(self.changes + CHANGE_OVERHEAD) } else { 0 }
    }
}

/// An event that was read back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEvent {
    /// The event.
    pub event: Event,
    /// When the database stored it: microseconds since 1970, UTC, by the database's clock. For
    /// people, never for order.
    pub committed_at: i64,
}

impl StoredEvent {
    /// Where it stands.
    pub fn place(&self) -> Place {
        Place {
            version: self.event.version,
            event_id: self.event.event_id,
            committed_at: self.committed_at,
        }
    }
}

/// Where a version of an entity stands in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// The version.
    pub version: Version,
    /// Its event's id in the partition.
    pub event_id: u64,
    /// As [`StoredEvent::committed_at`].
    pub committed_at: i64,
}

/// An entity as commands find it.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LoadedEntity {
    /// Its id.
    pub id: EntityId,
    /// Its newest version; 0 where it has no event.
    pub version: Version,
    /// Its state; none where it does not exist.
    pub state: Option<State>,
    /// As [`Event::shape`].
    pub shape: u32,
    /// When its newest event was committed, where that was only read: a crash of the database may
    /// still take it back. None where this node has committed it.
    pub seen: Option<i64>,
    /// Whether it was erased, and so takes no commands any more.
    pub is_erased: bool,
    /// How its state is kept. Those who run handlers need not know.
    #[serde(skip)]
    pub rows: StateRows,
}

impl LoadedEntity {
    /// One without any event.
    pub fn new(id: EntityId) -> LoadedEntity {
        LoadedEntity {
            id,
            version: 0,
            state: None,
            shape: 0,
            seen: None,
            is_erased: false,
            rows: StateRows::default(),
        }
    }

    /// As its newest event leaves it, and how its state is kept; none where it has no event.
    pub fn read(id: EntityId, newest: Option<(StoredEvent, StateRows)>) -> LoadedEntity {
        let Some((StoredEvent { event, committed_at }, rows)) = newest else {
            return LoadedEntity::new(id);
        };
        let is_erased = event.is_erased();
        LoadedEntity {
            id,
            version: event.version,
            state: event.state.map(State::Whole),
            shape: event.shape,
            seen: Some(committed_at),
            is_erased,
            rows,
        }
    }

    /// Whether it is still so where its newest event stands here now.
    pub fn is_still(&self, newest: Option<Place>) -> bool {
        let is_same = |seen| newest.is_some_and(|place| place.committed_at == seen);
        newest.map_or(0, |place| place.version) == self.version && self.seen.is_none_or(is_same)
    }
}

/// A state while a batch runs on it.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum State {
    /// Its text.
    Whole(Json),
    /// Whoever runs the handlers holds it in a form of its own.
    Held {
        /// How many bytes its text takes.
        len: usize,
    },
}

impl State {
    /// How many bytes its text takes.
    pub fn len(&self) -> usize {
        match self {
            State::Whole(text) => text.len(),
            State::Held { len } => *len,
        }
    }

    /// Never true: the shortest document has one character. Here because `len` is.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Its text, where it is here.
    pub fn text(&self) -> Option<&Json> {
        match self {
            State::Whole(text) => Some(text),
            State::Held { .. } => None,
        }
    }
}

impl From<Json> for State {
    fn from(text: Json) -> State {
        State::Whole(text)
    }
}
