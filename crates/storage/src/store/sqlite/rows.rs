//! Column lists, and decoding of rows into events.

use crate::store::KeptState;
use crate::store::error::StoreError;
use crate::store::events::read_outcome;
use quokka_core::{
    BundlePart, CommandId, CommandName, EntityId, Event, EventPosition, HandlerVersion, Head, Json,
    Needs, StoredEvent, Version,
};
use rusqlite::Row;
use rusqlite::types::{FromSql, ValueRef};

/// All columns of an event; the table follows.
pub(super) const SELECT_FULL: &str = "SELECT event_id, entity_id, version, command_id, command_name, outcome, handler_version, request, response, \
    handled_at, committed_at, state, state_base, bundle_id, bundle_size, bundle_index, caller, shape, tasks";
/// The columns that [`state`] reads; the table follows.
pub(super) const SELECT_STATE: &str = "SELECT version, state, state_base";
/// The columns that [`position`] reads; the table follows.
pub(super) const SELECT_POSITION: &str = "SELECT version, event_id, committed_at";
/// The columns that [`head`] reads; the table follows.
pub(super) const SELECT_HEAD: &str = "SELECT event_id, entity_id, version, handled_at, command_id";
/// The same as [`SELECT_FULL`] with no state.
pub(super) const SELECT_WITHOUT_STATE: &str = "SELECT event_id, entity_id, version, command_id, command_name, outcome, handler_version, request, response, \
    handled_at, committed_at, NULL, NULL, bundle_id, bundle_size, bundle_index, caller, shape, tasks";

/// Converts a number that must not be negative.
pub(super) fn integer(value: i64, column: &str) -> Result<u64, StoreError> {
    u64::try_from(value).map_err(|_| StoreError::unreadable(column))
}

fn get<T: FromSql>(row: &Row, at: usize) -> Result<T, StoreError> {
    row.get(at).map_err(|error| match error {
        rusqlite::Error::InvalidColumnType(_, column, _) => StoreError::unreadable(&column),
        error => error.into(),
    })
}

fn state_of(
    version: Version,
    state: Option<String>,
    base: Option<i64>,
) -> Result<KeptState, StoreError> {
    let base = base.map(|base| integer(base, "state_base")).transpose()?;
    KeptState::from_columns(version, state.map(Json::trusted), base)
}

/// Reads a row of [`SELECT_POSITION`].
pub(super) fn position(row: &Row) -> Result<EventPosition, StoreError> {
    Ok(EventPosition {
        version: integer(get(row, 0)?, "version")?,
        event_id: integer(get(row, 1)?, "event_id")?,
        committed_at: get(row, 2)?,
    })
}

/// Reads a row of [`SELECT_HEAD`].
pub(super) fn head(row: &Row) -> Result<Head, StoreError> {
    Ok(Head {
        event_id: integer(get(row, 0)?, "event_id")?,
        entity_id: EntityId::trusted(&get::<String>(row, 1)?),
        version: integer(get(row, 2)?, "version")?,
        handled_at: get(row, 3)?,
        command_id: CommandId::trusted(&get::<String>(row, 4)?),
    })
}

/// Reads a row of [`SELECT_HEAD`] that is followed by the commit time.
pub(super) fn timed_head(row: &Row) -> Result<(Head, i64), StoreError> {
    Ok((head(row)?, get(row, 5)?))
}

/// Reads a row of [`SELECT_STATE`].
pub(super) fn state(row: &Row) -> Result<KeptState, StoreError> {
    state_of(integer(get(row, 0)?, "version")?, get(row, 1)?, get(row, 2)?)
}

/// Reads a row of [`SELECT_FULL`] or [`SELECT_WITHOUT_STATE`].
pub(super) fn event(row: &Row) -> Result<StoredEvent, StoreError> {
    let text = |at| get::<String>(row, at);
    let outcome = read_outcome(&text(5)?)?;
    let version = integer(get(row, 2)?, "version")?;
    let KeptState { state, patch, .. } = state_of(version, get(row, 11)?, get(row, 12)?)?;
    let number =
        |at, column| get::<Option<i64>>(row, at)?.map(|value| integer(value, column)).transpose();
    let (bundle_id, size, index) =
        (get::<Option<String>>(row, 13)?, number(14, "bundle_size")?, number(15, "bundle_index")?);
    let event = Event {
        event_id: integer(get(row, 0)?, "event_id")?,
        entity_id: EntityId::trusted(&text(1)?),
        version,
        command_id: CommandId::trusted(&text(3)?),
        command: CommandName::trusted(&text(4)?),
        outcome,
        handler_version: HandlerVersion(text(6)?.into()),
        request: get::<Option<String>>(row, 7)?.map_or_else(Json::null, Json::trusted),
        response: Json::trusted(text(8)?),
        patch,
        handled_at: get(row, 9)?,
        bundle: BundlePart::from_columns(bundle_id.as_deref(), size, index)
            .map_err(|_| StoreError::unreadable("bundle_id"))?,
        caller: get::<Option<String>>(row, 16)?.map(Json::trusted),
        shape: get::<Option<u32>>(row, 17)?.unwrap_or(0),
        tasks: get::<Option<String>>(row, 18)?.map(Json::trusted),
        state,
        needs: Needs::default(),
    };
    Ok(StoredEvent { event, committed_at: get(row, 10)? })
}

/// All cells of a row of an auxiliary table, as strings.
pub(super) fn texts(row: &Row) -> Result<Vec<Option<String>>, StoreError> {
    let text = |at| {
        Ok(match row.get_ref(at)? {
            ValueRef::Null => None,
            ValueRef::Integer(number) => Some(number.to_string()),
            ValueRef::Real(number) => Some(ryu::Buffer::new().format(number).to_owned()),
            ValueRef::Text(text) | ValueRef::Blob(text) => {
                Some(String::from_utf8_lossy(text).into_owned())
            }
        })
    };
    (0..row.as_ref().column_count()).map(text).collect()
}
