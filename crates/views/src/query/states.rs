//! Reads the states of documents from the log, for a queryable type whose rows omit them.
//!
//! A row gets the state of its own version, not the newest one, so a result always matches its
//! query. A row whose entity has been erased since it was read stays without a state.

use crate::collection::documents::{self, SHAPE, STATE};
use crate::definition::Definition;
use crate::definition::value::Value;
use crate::rows::merge::Document;
use crate::sink::SinkError;
use futures_util::future::try_join_all;
use quokka_core::{EntityId, EntityKey, EntityType, Event, Json, StoredEvent};
use quokka_engine::partition::Partitions;
use quokka_handler::system_commands;
use quokka_storage::log::{Log, VersionLookup, When};

/// The most bytes of states that are read for one page.
const BYTES_MAX: usize = 16 << 20;
/// The most entities of one read. If they exceed the size limit, it is repeated with fewer.
const IDS_MAX: usize = 500;
/// How many past versions are read concurrently.
const READS: usize = 8;

/// Whether a row belongs in a result.
pub(super) fn has_state(definition: &Definition, row: &Document) -> bool {
    !definition.omits_states
        || definition.column(STATE).is_some_and(|(at, _)| row.values[at] != Value::Null)
}

/// Adds the states to rows, if they omit them. Drops the rows beyond the size limit, and returns
/// whether there were any.
pub(super) async fn load(
    definition: &Definition,
    partitions: Option<&Partitions>,
    rows: &mut Vec<Document>,
) -> Result<bool, SinkError> {
    if !definition.omits_states || rows.is_empty() {
        return Ok(false);
    }
    let (Some(partitions), [entity_type], Some((state_at, _)), Some((shape_at, _))) =
        (partitions, &definition.from[..], definition.column(STATE), definition.column(SHAPE))
    else {
        return Err(SinkError::new("the states of this view are in a log that is not available"));
    };
    let entity_type = EntityType::trusted(entity_type);
    let mut events = events_of(partitions.log(), &entity_type, definition, rows).await?;
    let is_cut = events.len() < rows.len();
    rows.truncate(events.len());
    let shape_of = |row: &Document| match row.values[shape_at] {
        Value::Integer(shape) => shape as u32,
        _ => 0,
    };
    let mut behind = Vec::from_iter(events.iter_mut().zip(&*rows).filter_map(|(event, row)| {
        Some((shape_of(row), event.as_mut().filter(|event| event.shape < shape_of(row))?))
    }));
    behind.sort_by_key(|(shape, _)| *shape);
    for events in behind.chunk_by_mut(|one, next| one.0 == next.0) {
        migrate(partitions, &entity_type, events).await?;
    }
    for (row, event) in rows.iter_mut().zip(events) {
        if let Some(Event { state: Some(state), shape, .. }) = event {
            row.values[state_at] = Value::Json(state.as_str().to_owned());
            row.values[shape_at] = Value::Integer(shape.into());
        }
    }
    Ok(is_cut)
}

/// The events that the first rows were computed from: at least one, up to the size limit.
async fn events_of(
    log: &Log,
    entity_type: &EntityType,
    definition: &Definition,
    rows: &[Document],
) -> Result<Vec<Option<Event>>, SinkError> {
    let ids = Vec::from_iter(rows.iter().map(|row| EntityId::trusted(&row.key)));
    let metadata = &documents::metadata(definition);
    let event_of = async |(row, newest): (&Document, &Option<StoredEvent>)| {
        let lost = || SinkError::new("the log has lost an event that the view has applied");
        let [&Value::Integer(version), &Value::Time(committed_at), ..] = metadata(row) else {
            return Err(lost());
        };
        let stored = match newest {
            Some(stored) if stored.event.version == version as u64 => stored.clone(),
            _ => {
                let entity_id = EntityId::trusted(&row.key);
                let entity = EntityKey { entity_type: entity_type.clone(), entity_id };
                match log.entity(&entity, When::Version(version as u64)).await? {
                    VersionLookup::Event(stored) => *stored,
                    VersionLookup::Erased => return Ok(None),
                    _ => return Err(lost()),
                }
            }
        };
        if stored.committed_at == committed_at { Ok(Some(stored.event)) } else { Err(lost()) }
    };
    let (mut events, mut bytes) = (Vec::new(), 0);
    while events.len() < rows.len() {
        let (ids, rows) = (&ids[events.len()..], &rows[events.len()..]);
        // The minimum avoids many small reads at the end of a page.
        let bytes_max = (BYTES_MAX - bytes).max(BYTES_MAX / 8);
        // They need no barrier, because a view applies only durable events.
        let newest =
            log.entities_seen(entity_type, &ids[..ids.len().min(IDS_MAX)], bytes_max).await?;
        for (rows, newest) in rows.chunks(READS).zip(newest.chunks(READS)) {
            let reads = Vec::from_iter(rows.iter().zip(newest).map(&event_of));
            for event in try_join_all(reads).await? {
                bytes += event.as_ref().and_then(|it| it.state.as_ref()).map_or(0, Json::len);
                events.push(event.map(|it| Event {
                    request: Json::null(),
                    response: Json::null(),
                    ..it
                }));
                if bytes >= BYTES_MAX {
                    return Ok(events);
                }
            }
        }
    }
    Ok(events)
}

/// Migrates states to the schema version that their rows were computed from, which is the same for
/// all. If a function throws, the state stays as it is stored, as in a read by id.
async fn migrate(
    partitions: &Partitions,
    entity_type: &EntityType,
    behind: &mut [(u32, &mut Event)],
) -> Result<(), SinkError> {
    let (shape, handlers) = (behind[0].0, partitions.handlers().get(entity_type).cloned());
    let handlers = handlers.filter(|handlers| handlers.description().shape >= shape);
    let handlers = handlers.ok_or_else(|| SinkError::new("this node lacks a newer `reshape`"))?;
    let events = behind.iter_mut().map(|(_, event)| &mut **event).collect();
    let migrated = system_commands::migrate(&*handlers, shape, events).await;
    migrated.map_err(|error| SinkError::new(error.to_string()))
}
