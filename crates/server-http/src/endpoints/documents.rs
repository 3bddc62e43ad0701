//! Reads current documents, migrated to the newest schema version: one, several by id, or a page of
//! a type.

use super::reads::{self, PAGE_BYTES};
use super::{listing, min_token};
use crate::context::Context;
use crate::policy::Types;
use crate::protocol::{Code, EntityTag, HttpResult, Media, Problem, RequestBody, body};
use crate::state::App;
use quokka_core::event::fingerprint;
use quokka_core::{
    EntityId, EntityKey, EntityType, Event, EventPosition, Json, StoredEvent, Version,
};
use quokka_engine::partition::CachedDocument;
use quokka_platform::access::Right;
use quokka_storage::log::{NewestState, Source, When};
use quokka_storage::store::{Listing, StoreError};
use quokka_views::offload::offload;
use serde::Deserialize;
use serde_json::json;
use std::collections::{HashMap, HashSet};
use std::fmt::Write;
use tokio::time::Instant;

/// The maximum number of documents in a batch read.
const ENTITIES_MAX: usize = 1000;
/// How much of a page may come from the cache at once.
const CACHED_BYTES_MAX: usize = 1 << 20;
/// The typical size of a document's fields other than its state.
const FIELDS_BYTES: usize = 192;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    entities: Vec<String>,
}

fn shape_of(app: &App, entity_type: &EntityType) -> u32 {
    app.partitions.handlers().get(entity_type).map_or(0, |code| code.description().shape)
}

/// Like [`quokka_engine::rules::Migrator::read`], but uses the replica if possible.
async fn newest(
    app: &App,
    source: &Source,
    entity_type: &EntityType,
    ids: &[EntityId],
    bytes_max: usize,
) -> Result<Vec<Option<StoredEvent>>, StoreError> {
    match source.entities_of_replica(entity_type, ids, shape_of(app, entity_type), bytes_max).await
    {
        Some(found) => Ok(found),
        None => app.migrator.read(entity_type, ids, bytes_max).await,
    }
}

/// `GET /v1/entities/{type}/{id}`.
pub(crate) async fn one(context: Context<'_>, entity: EntityKey) -> HttpResult {
    let Context { app, parts, .. } = context;
    let (entity @ EntityKey { entity_type, entity_id }, query) = (&entity, context.query());
    let source = min_token::source(app, query, reads::OF_ENTITY)?;
    if reads::when(query)? != When::Now {
        return Box::pin(reads::entity(&source, entity, query, &parts.headers)).await;
    }
    let (ids, all) = (std::slice::from_ref(entity_id), (usize::MAX, usize::MAX));
    let found = read_some(app, &source, entity_type, ids, all).await.map_err(Problem::store)?;
    match found.into_iter().next() {
        Some((_, Document::Found(found))) => {
            let unknown = || Problem::internal("the document was read without its event");
            let fingerprint = found.fingerprint.ok_or_else(unknown)?;
            let tag = EntityTag { version: found.version, fingerprint };
            let write = |out: &mut String| found.write(out, entity_type, entity_id);
            reads::respond(entity, tag, &parts.headers, write)
        }
        Some((_, Document::Absent(Code::Erased))) => {
            Err(Problem::erased().with_entity(entity_type, entity_id))
        }
        _ => Err(reads::entity_not_found(entity)),
    }
}

/// `GET /v1/entities/{type}` without a query.
pub(crate) async fn list(context: Context<'_>, entity_type: &str) -> HttpResult {
    let Context { app, access, .. } = context;
    let (types, query) = (context.types(), context.query());
    let source = min_token::source(app, query, listing::PARAMETERS)?;
    let request = listing::Request::parse(&types, entity_type, query)?;
    if !request.shows_states {
        return listing::respond(&request.find(&source, access).await?.0);
    }
    let (turn, entity_type) = (context.page_turn().await?, &request.entity_type);
    let (Listing { entities, mut next }, states) = request.find(&source, access).await?;
    let shape = shape_of(app, entity_type);
    let states = states.into_iter().filter(|(_, it)| it.shape >= shape);
    let mut listed: Vec<(EntityId, Document)> = states.map(|(id, it)| (id, it.into())).collect();
    if app.partitions.has_expiry(entity_type) {
        Box::pin(expire_overdue(app, entity_type, &mut listed)).await.map_err(Problem::store)?;
    }
    let mut found: HashMap<EntityId, Document> = listed.into_iter().collect();
    let mut unread = Vec::from_iter(entities.iter().map(|(id, _)| id.clone()));
    unread.retain(|id| !found.contains_key(id));
    let mut bytes: usize = found.values().map(Document::weight).sum();
    let limits = (CACHED_BYTES_MAX, PAGE_BYTES.saturating_sub(bytes));
    let read = read_some(app, &source, entity_type, &unread, limits).await;
    for (id, document) in read.map_err(Problem::store)? {
        bytes += document.weight();
        found.insert(id, document);
    }
    let count = entities.iter().take_while(|(id, _)| found.contains_key(id)).count();
    if count < entities.len() {
        next = entities[..count].last().map(|(id, _)| id.clone());
    }
    let mut out = String::with_capacity(bytes + (count + 1) * FIELDS_BYTES);
    out.push_str("{\"entities\":[");
    offload(bytes, || {
        for (id, _) in &entities[..count] {
            if let Some(Document::Found(found)) = found.remove(id) {
                out.push_str(if out.ends_with('[') { "" } else { "," });
                found.write(&mut out, entity_type, id);
            }
        }
    })
    .await;
    let _ = write!(out, "],\"next\":{}}}", json!(next));
    Ok(turn.with(body::response(out)))
}

/// The result of reading an entity.
enum Document {
    Found(Found),
    Absent(Code),
}

struct Found {
    version: Version,
    state: Json,
    shape: u32,
    committed_at: i64,
    /// That of its event. Only a listing, which has no `ETag`, leaves it out.
    fingerprint: Option<u64>,
}

impl From<Option<StoredEvent>> for Document {
    fn from(newest: Option<StoredEvent>) -> Document {
        match newest {
            Some(StoredEvent { event, .. }) if event.is_erased() => Document::Absent(Code::Erased),
            Some(StoredEvent {
                event: Event { version, state: Some(state), shape, handled_at, command_id, .. },
                committed_at,
            }) => {
                let fingerprint = Some(fingerprint(handled_at, &command_id));
                Document::Found(Found { version, state, shape, committed_at, fingerprint })
            }
            _ => Document::Absent(Code::EntityNotFound),
        }
    }
}

impl From<NewestState> for Document {
    fn from(NewestState { position, shape, state }: NewestState) -> Document {
        let EventPosition { version, committed_at, .. } = position;
        Document::Found(Found { version, state, shape, committed_at, fingerprint: None })
    }
}

impl Found {
    fn write(&self, out: &mut String, entity_type: &EntityType, entity_id: &EntityId) {
        out.reserve(FIELDS_BYTES + self.state.len());
        reads::write_name(out, entity_type, entity_id);
        reads::write_state(out, self.version, self.state.as_str(), self.committed_at, self.shape);
    }
}

impl Document {
    fn weight(&self) -> usize {
        if let Document::Found(found) = self { found.state.len() } else { 0 }
    }

    /// Appends it as `POST /v1/reads` lists it.
    fn write(&self, out: &mut String, EntityKey { entity_type, entity_id }: &EntityKey) {
        match self {
            Document::Found(found) => found.write(out, entity_type, entity_id),
            Document::Absent(code) => {
                reads::write_name(out, entity_type, entity_id);
                let _ = write!(out, ",\"code\":\"{}\"}}", code.as_str());
            }
        }
    }
}

/// Reads some of the documents, including the first one: up to `cached_max` bytes from the cache,
/// and about `bytes_max` from the database.
async fn read_some(
    app: &App,
    source: &Source,
    entity_type: &EntityType,
    ids: &[EntityId],
    (cached_max, bytes_max): (usize, usize),
) -> Result<Vec<(EntityId, Document)>, StoreError> {
    let mut found = Vec::with_capacity(ids.len());
    if source.is_primary() {
        for cached in app.partitions.read_cached(entity_type, ids, cached_max).await? {
            let fingerprint = Some(cached.fingerprint);
            let CachedDocument { entity_id, version, state, shape, committed_at, .. } = cached;
            let document = Found { version, state, shape, committed_at, fingerprint };
            found.push((entity_id, Document::Found(document)));
        }
    }
    if found.len() < ids.len() {
        let cached: HashSet<&EntityId> = found.iter().map(|(id, _)| id).collect();
        let ids = Vec::from_iter(ids.iter().filter(|id| !cached.contains(id)).cloned());
        let stored = Box::pin(newest(app, source, entity_type, &ids, bytes_max)).await?;
        found.extend(ids.into_iter().zip(stored.into_iter().map(Document::from)));
    }
    if app.partitions.has_expiry(entity_type) {
        Box::pin(expire_overdue(app, entity_type, &mut found)).await?;
    }
    Ok(found)
}

/// Deletes the documents whose time has passed, unless that is held, and reads them again.
async fn expire_overdue(
    app: &App,
    entity_type: &EntityType,
    documents: &mut [(EntityId, Document)],
) -> Result<(), StoreError> {
    let mut existing = Vec::new();
    for (id, document) in documents.iter() {
        if let Document::Found(found) = document {
            let (state, shape) = (Some(found.state.clone().into()), found.shape);
            let new = quokka_core::LoadedEntity::new(id.clone());
            existing.push(quokka_core::LoadedEntity { state, shape, ..new });
        }
    }
    let overdue = app.partitions.expire_overdue(entity_type, existing).await?;
    if overdue.is_empty() {
        return Ok(());
    }
    let newest = app.migrator.read(entity_type, &overdue, usize::MAX).await?;
    let mut newest: HashMap<EntityId, _> = overdue.into_iter().zip(newest).collect();
    for (id, document) in documents {
        if let Some(stored) = newest.remove(&*id) {
            *document = Document::from(stored);
        }
    }
    Ok(())
}

/// `POST /v1/reads`.
pub(crate) async fn many(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    let Context { app, shared, access, .. } = context;
    let source = min_token::source(app, context.query(), ["min"])?;
    let text = context.read_body(body, Media::Json).await?;
    let find = |types: &Types<'_>| parse(types, &text);
    let wanted = shared.resolve_in_body(access, Instant::now(), text.len(), find).await?;
    context.count_items(wanted.len())?;
    let turn = context.page_turn().await?;
    let mut found: HashMap<EntityKey, Document> = HashMap::new();
    let (mut out, mut bytes, mut next) = (String::from("{\"entities\":["), 0, None);
    for (index, entity) in wanted.iter().enumerate() {
        let (entity_type, is_read) = (&entity.entity_type, found.contains_key(entity));
        if out.len() >= PAGE_BYTES || (!is_read && bytes >= PAGE_BYTES) {
            next = Some(index);
            break;
        }
        if !is_read {
            let mut rest: Vec<&EntityKey> = wanted[index..].iter().collect();
            rest.retain(|other| other.entity_type == *entity_type && !found.contains_key(other));
            let mut distinct = HashSet::new();
            rest.retain(|other| distinct.insert(*other));
            let ids: Vec<EntityId> = rest.iter().map(|other| other.entity_id.clone()).collect();
            let limits = (CACHED_BYTES_MAX, PAGE_BYTES - bytes);
            let read = read_some(app, &source, entity_type, &ids, limits).await;
            for (entity_id, document) in read.map_err(Problem::store)? {
                bytes += document.weight();
                found.insert(EntityKey { entity_type: entity_type.clone(), entity_id }, document);
            }
        }
        out.push_str(if index > 0 { "," } else { "" });
        found[entity].write(&mut out, entity);
    }
    let _ = write!(out, "],\"next\":{}}}", json!(next));
    Ok(turn.with(body::response(out)))
}

/// A document as `POST /v1/reads` lists it.
pub(super) async fn current(app: &App, entity: &EntityKey) -> Result<String, Problem> {
    let found = app.migrator.read_unexpired(&entity.entity_type, &entity.entity_id).await;
    let mut out = String::new();
    Document::from(found.map_err(Problem::store)?.pop().flatten()).write(&mut out, entity);
    Ok(out)
}

/// Parses the entities in a body. The caller must be allowed to read all of them.
fn parse(types: &Types<'_>, body: &[u8]) -> Result<Vec<EntityKey>, Problem> {
    let invalid = || Problem::invalid_request(r#"the body must be {"entities":["type/id", …]}"#);
    let text = Json::canonical(body).map_err(|error| Problem::malformed_json(&error))?;
    let wanted = text.parse().ok().filter(|_| text.as_str().starts_with('{'));
    let Wanted { entities } = wanted.ok_or_else(invalid)?;
    if entities.len() > ENTITIES_MAX {
        let detail = format!(
            "the request lists {} entities; at most {ENTITIES_MAX} are allowed",
            entities.len()
        );
        return Err(Problem::new(Code::RequestTooLarge, detail));
    }
    let entity = |(index, name): (usize, &String)| {
        let parts = name.split_once('/').ok_or_else(invalid);
        let found = parts.and_then(|(name, id)| types.entity(name, id, Right::Read(name)));
        found.map_err(|problem| problem.with_number("index", index as u64))
    };
    entities.iter().enumerate().map(entity).collect()
}
