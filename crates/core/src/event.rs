//! Events: the rows of the log, as they are written and as they are read.

use super::ids::{CommandId, CommandName, EntityId, EntityKey, Version};
use super::json::Json;
use super::unique::Claims;
use std::fmt;
use std::sync::Arc;

/// Whether the handler accepted or rejected the command. Both create an event and a new version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum EventOutcome {
    /// The response is the handler's; the state may have changed.
    Accepted,
    /// The response is the rejection `{code, message, details}`; the state is unchanged.
    Rejected,
}

/// Identifies the handler code that created an event: the first 16 hexadecimal digits of a hash of
/// its source.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct HandlerVersion(pub compact_str::CompactString);

impl fmt::Display for HandlerVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Identifies a bundle: an xid that the server generated when the bundle arrived.
#[derive(Debug, Clone, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct BundleId(pub compact_str::CompactString);

/// Which part of a bundle an event is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BundlePart {
    /// The bundle.
    pub id: BundleId,
    /// The number of events in the bundle: one for each command that is not read-only.
    pub size: u32,
    /// The index of this event among them, from 0.
    pub index: u32,
}

impl BundlePart {
    /// Reads the columns of a row. Either all three are set, or none is.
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

/// The bundle columns of a row are inconsistent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the bundle columns of the row are inconsistent")]
pub struct BundlePartError;

/// An event to be appended. Its partition is passed separately.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The position in the partition: 1, 2, 3 …
    pub event_id: u64,
    /// The entity it belongs to.
    pub entity_id: EntityId,
    /// The entity's version after it: 1, 2, 3 …
    pub version: Version,
    /// The command that created it.
    pub command_id: CommandId,
    /// The command's name.
    pub command: CommandName,
    /// Accepted or rejected.
    pub outcome: EventOutcome,
    /// The version of the handler code that ran.
    pub handler_version: HandlerVersion,
    /// The command's request, or `null` if there was none.
    pub request: Json,
    /// The handler's response, or the rejection.
    pub response: Json,
    /// The whole state after the event. `None` if the entity does not exist (after a deletion or a
    /// rejected creation), or if `patch` replaces it.
    pub state: Option<Json>,
    /// If set, the row stores this instead of the whole state. Events returned by the log have
    /// their whole state.
    pub patch: Option<StatePatch>,
    /// The time that the handler saw: milliseconds since 1970, by the clock of the node that
    /// received the command.
    pub handled_at: i64,
    /// The bundle that it belongs to. `None` for a single command, and for events that predate the
    /// column.
    pub bundle: Option<BundlePart>,
    /// The caller: a small object with a `subject`. `None` without authentication.
    pub caller: Option<Json>,
    /// The schema version of the state: how many of the type's `reshape` functions were applied.
    pub shape: u32,
    /// The tasks that the event set and cancelled: see [`super::tasks`].
    pub tasks: Option<Json>,
    /// The preconditions for appending it. Empty in events that were read.
    pub needs: Needs,
}

/// Identifies the newest event of a partition, so that a node can check that it still exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// Its position in the partition.
    pub event_id: u64,
    /// Its entity.
    pub entity_id: EntityId,
    /// The entity's version after it.
    pub version: Version,
    /// The time that its handler saw.
    pub handled_at: i64,
    /// Its command id. If the event is lost, another command that arrived at the same moment may
    /// take its position and match all other fields.
    pub command_id: CommandId,
}

impl Head {
    /// Whether `there`, the event now at this position, is the same event, possibly erased.
    pub fn is_still(&self, there: &Head) -> bool {
        let Head { event_id, entity_id, version, handled_at, command_id } = there;
        let position = (*event_id, entity_id, *version, *handled_at);
        position == (self.event_id, &self.entity_id, self.version, self.handled_at)
            && (*command_id == self.command_id || *command_id == erased_id(*version))
    }

    /// The id of the newest event, or 0 if there is none.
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

/// Distinguishes events with the same entity and version. A version recurs after the database has
/// lost commits or retention has forgotten the entity.
///
/// Clients store it as part of entity tags, so the function (64-bit FNV-1a) must never change.
pub fn fingerprint(handled_at: i64, command_id: &CommandId) -> u64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    let bytes = handled_at.to_be_bytes().into_iter().chain(command_id.as_str().bytes());
    bytes.fold(OFFSET_BASIS, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(PRIME))
}

/// The rows that an event depends on. After a crash or failover, the database may have lost rows
/// that it returned or even acknowledged. The event must not be appended in that case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Needs {
    /// The previous event of the partition, as the writer knows it. Set for the first event of an
    /// append, unless that is the first of the partition.
    pub event_before: Option<Head>,
    /// If set, the entity's previous version must exist with this commit time
    /// ([`StoredEvent::committed_at`]). Used if the writer read that version and did not commit it.
    pub version_before: Option<i64>,
    /// The fence of the catalog that the writer knows, which must be the current one. The value in
    /// the first event applies to the whole append.
    pub archive: u64,
    /// Whether that catalog has table format 9: see [`Event::request_column`].
    pub is_lean: bool,
    /// Further preconditions. Only those of the first event of an append are checked.
    pub guards: Option<Arc<Guards>>,
}

/// Preconditions in addition to the log's unique keys. A violation is also a key conflict.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Guards {
    /// The unique values that the events claim and release, by type.
    pub claims: Vec<Claims>,
    /// Entities that were only read, and must not change before the commit.
    pub unchanged: Vec<Unchanged>,
}

impl Guards {
    /// Converts to the value of [`Needs::guards`]: `None` if there is nothing to guard.
    pub fn into_needed(self) -> Option<Arc<Guards>> {
        (!self.claims.is_empty() || !self.unchanged.is_empty()).then(|| Arc::new(self))
    }

    /// The guards of an append.
    pub fn of(events: &[Event]) -> Option<&Arc<Guards>> {
        events.first()?.needs.guards.as_ref()
    }
}

/// An entity that must still be at this version when the append commits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unchanged {
    /// The entity.
    pub entity: EntityKey,
    /// Its version, or 0 if it has no event.
    pub version: Version,
    /// When that version was committed, or `None` if the entity has no row.
    pub committed_at: Option<i64>,
}

/// Replaces the command name in the events of an erased entity. It is not a valid command name.
pub const ERASED: &str = "ERASED";

/// What the column `request` holds if the request is the state in the same row. It is not JSON.
pub const SAME_AS_STATE: &str = "=";

/// The command id of an erased event. Ids chosen by callers contain no spaces.
pub fn erased_id(version: Version) -> CommandId {
    CommandId::trusted(&format!(" {version}"))
}

impl Event {
    /// Whether it belongs to an erased entity. Only the position of such an event remains.
    pub fn is_erased(&self) -> bool {
        self.command.as_str() == ERASED
    }

    /// Whether it deleted its entity. Valid only for an event that was read with its state.
    pub fn is_deletion(&self) -> bool {
        self.outcome == EventOutcome::Accepted && self.state_column().is_none()
    }

    /// The value of the column `request`. In table format 9 (`is_lean`), a row does not repeat its
    /// state there.
    pub fn request_column(&self, is_lean: bool) -> Option<&str> {
        let request = self.request.as_str();
        let is_state = || self.state.as_ref().is_some_and(|state| state.as_str() == request);
        match request {
            "null" => None,
            _ if is_lean && self.patch.is_none() && is_state() => Some(SAME_AS_STATE),
            _ => Some(request),
        }
    }

    /// An erased event at this position.
    pub fn empty(event_id: u64, entity_id: EntityId, version: Version) -> Event {
        Event {
            event_id,
            entity_id,
            version,
            command_id: erased_id(version),
            command: CommandName::trusted(ERASED),
            outcome: EventOutcome::Rejected,
            handler_version: HandlerVersion(Default::default()),
            request: Json::null(),
            response: Json::null(),
            state: None,
            patch: None,
            handled_at: 0,
            bundle: None,
            caller: None,
            shape: 0,
            tasks: None,
            needs: Needs::default(),
        }
    }

    /// A copy with the same position and no content.
    #[must_use]
    pub fn erased(&self) -> Event {
        Event {
            handled_at: self.handled_at,
            bundle: self.bundle.clone(),
            ..Event::empty(self.event_id, self.entity_id.clone(), self.version)
        }
    }

    /// The value of the row's state column: the whole state or the patch.
    pub fn state_column(&self) -> Option<&Json> {
        self.patch.as_ref().map(|patch| &patch.patch).or(self.state.as_ref())
    }

    /// The approximate size of the event in a statement, in bytes, before escaping.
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

/// A state stored as a patch against the previous version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatePatch {
    /// The latest earlier version whose row has the whole state. All rows in between have patches.
    pub base: Version,
    /// A JSON Patch (RFC 6902).
    pub patch: Json,
}

/// A generous estimate of the size of a row without its documents and command id.
pub const ROW_OVERHEAD: usize = 256;

/// States with fewer bytes are always stored whole.
const CHANGES_MIN: usize = 256;
/// The cost of one patch when a state is rebuilt, in addition to its bytes.
const CHANGE_OVERHEAD: usize = 64;
/// The most patches that a state is rebuilt from. Each is a row to read, however small it is.
const CHANGES_MAX: Version = 500;

/// The rows from which an entity's newest state is rebuilt: a whole state and the patches after it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StateRows {
    /// The version whose row has the whole state.
    pub whole: Version,
    /// The total cost of the patches after it, in bytes.
    pub changes: usize,
}

impl StateRows {
    /// The rows of a deleted entity whose events are only in the archive.
    pub const ARCHIVED: StateRows = StateRows { whole: 0, changes: usize::MAX / 2 };

    /// Advances to the next version, whose row has either a whole state or a patch.
    pub fn follow(&mut self, version: Version, patch: Option<&StatePatch>) {
        match patch {
            None => *self = StateRows { whole: version, changes: 0 },
            Some(patch) => self.changes += patch.patch.len() + CHANGE_OVERHEAD,
        }
    }

    /// The size limit for the patch to `version`, whose state has `bytes` bytes. The patches since
    /// the last whole state may not cost more than the state itself. Returns 0 if the row must have
    /// the whole state.
    pub fn room(&self, version: Version, bytes: usize) -> usize {
        let is_worth_it = bytes >= CHANGES_MIN && version - self.whole <= CHANGES_MAX;
        if is_worth_it { bytes.saturating_sub(self.changes + CHANGE_OVERHEAD) } else { 0 }
    }
}

/// An event read from the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEvent {
    /// The event.
    pub event: Event,
    /// When the database stored it: microseconds since 1970, UTC, by the database's clock. It is
    /// informational and must not be used for ordering.
    pub committed_at: i64,
}

impl StoredEvent {
    /// Its position in the log.
    pub fn place(&self) -> EventPosition {
        EventPosition {
            version: self.event.version,
            event_id: self.event.event_id,
            committed_at: self.committed_at,
        }
    }
}

/// The position of one version of an entity in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventPosition {
    /// The version.
    pub version: Version,
    /// Its event's id in the partition.
    pub event_id: u64,
    /// As [`StoredEvent::committed_at`].
    pub committed_at: i64,
}

/// An entity, loaded for running commands.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LoadedEntity {
    /// Its id.
    pub id: EntityId,
    /// Its newest version, or 0 if it has no event.
    pub version: Version,
    /// Its state, or `None` if it does not exist.
    pub state: Option<State>,
    /// As [`Event::shape`].
    pub shape: u32,
    /// The commit time of its newest event, if that was read from the database and could still be
    /// lost in a crash. `None` if this node committed it or a later event of its partition, or if
    /// it has no row.
    pub seen: Option<i64>,
    /// The [`fingerprint`] of its newest event. `None` if it has none, or that is not built yet.
    pub fingerprint: Option<u64>,
    /// Whether it was erased. An erased entity accepts no commands.
    pub is_erased: bool,
    /// How its state is stored. Not sent to handler processes.
    #[serde(skip)]
    pub rows: StateRows,
}

impl LoadedEntity {
    /// An entity without events.
    pub fn new(id: EntityId) -> LoadedEntity {
        LoadedEntity {
            id,
            version: 0,
            state: None,
            shape: 0,
            seen: None,
            fingerprint: None,
            is_erased: false,
            rows: StateRows::default(),
        }
    }

    /// Builds the entity from its newest event and the rows of its state, if it has an event.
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
            seen: Some(committed_at).filter(|_| rows != StateRows::ARCHIVED),
            fingerprint: Some(fingerprint(event.handled_at, &event.command_id)),
            is_erased,
            rows,
        }
    }

    /// Whether the entity is up to date, given the current position of its newest event.
    pub fn is_still(&self, newest: Option<EventPosition>) -> bool {
        let is_same =
            |committed_at| newest.is_some_and(|position| position.committed_at == committed_at);
        newest.map_or(0, |position| position.version) == self.version
            && self.seen.is_none_or(is_same)
    }
}

/// A state while a batch runs on it.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum State {
    /// The JSON text.
    Whole(Json),
    /// The runtime of the handlers holds the state in its own representation.
    Held {
        /// The size of its JSON text, in bytes.
        len: usize,
    },
}

impl State {
    /// The size of its JSON text, in bytes.
    pub fn len(&self) -> usize {
        match self {
            State::Whole(text) => text.len(),
            State::Held { len } => *len,
        }
    }

    /// Always false, because a document has at least one character.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The JSON text, unless the state is held elsewhere.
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
