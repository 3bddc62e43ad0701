//! Reads current documents, migrated to the newest schema version: one, several by id, or a page of
//! a type.

use super::reads::{self, PAGE_BYTES};
use super::{listing, min_token};
use crate::policy::{ClientAddress, Types};
use crate::protocol::{Code, HttpResult, Media, Problem, RequestBody, body, request};
use crate::state::{App, Shared};
use crate::transport::Outgoing;
use hyper::http::request::Parts;
use quokka_core::{EntityId, EntityKey, EntityType, Json, StoredEvent};
use quokka_engine::partition::CachedDocument;
use quokka_platform::access::{Access, Right};
use quokka_storage::log::{Source, When};
use quokka_storage::store::StoreError;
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
pub(crate) async fn one(app: &App, entity: EntityKey, parts: &Parts) -> HttpResult {
    let (entity @ EntityKey { entity_type, entity_id }, query) = (&entity, parts.uri.query());
    let source = min_token::source(app, query, reads::OF_ENTITY)?;
    if shape_of(app, entity_type) == 0 || reads::when(query)? != When::Now {
        return reads::entity(&source, entity, query, &parts.headers).await;
    }
    let found =
        newest(app, &source, entity_type, std::slice::from_ref(entity_id), usize::MAX).await;
    match found.map_err(Problem::store)?.pop().flatten() {
        Some(stored) if stored.event.state.is_some() => {
            Ok(reads::respond(entity_type, &stored, &parts.headers))
        }
        Some(stored) if stored.event.is_erased() => {
            Err(Problem::erased().with_entity(entity_type, entity_id))
        }
        _ => Err(reads::entity_not_found(entity)),
    }
}

/// `GET /v1/entities/{type}` without a query.
pub(crate) async fn list(
    shared: &Shared,
    access: &Access,
    entity_type: &str,
    parts: &Parts,
) -> HttpResult {
    let (app, query) = (&shared.app, parts.uri.query());
    let types = app.types(access);
    let source = min_token::source(app, query, listing::PARAMETERS)?;
    let (entity_type, listing, shows_states) =
        listing::find(&source, access, &types, entity_type, query).await?;
    if !shows_states {
        return listing::respond(&listing);
    }
    let turn = Outgoing::page_turn(parts, &shared.stop).await?;
    let ids: Vec<EntityId> = listing.entities.into_iter().map(|(id, _)| id).collect();
    let found =
        newest(app, &source, &entity_type, &ids, PAGE_BYTES).await.map_err(Problem::store)?;
    let next =
        if found.len() < ids.len() { ids[..found.len()].last() } else { listing.next.as_ref() };
    let mut out = String::from("{\"entities\":[");
    let bytes = found.iter().flatten().map(|stored| stored.event.weight()).sum();
    let existing = found.into_iter().flatten().filter(|stored| stored.event.state.is_some());
    offload(bytes, || {
        for (number, stored) in existing.enumerate() {
            out.push_str(if number > 0 { "," } else { "" });
            reads::write_entity(&mut out, &entity_type, &stored);
        }
    })
    .await;
    let _ = write!(out, "],\"next\":{}}}", json!(next));
    Ok(turn.with(body::response(out)))
}

enum Document {
    Cached(CachedDocument),
    Stored(Option<Box<StoredEvent>>),
}

impl Document {
    fn weight(&self) -> usize {
        match self {
            Document::Cached(cached) => cached.state.len(),
            Document::Stored(newest) => newest.as_ref().map_or(0, |stored| stored.event.weight()),
        }
    }
}

/// Reads about `bytes_max` of the documents, including the first one.
async fn read_some(
    app: &App,
    source: &Source,
    entity_type: &EntityType,
    mut ids: Vec<EntityId>,
    bytes_max: usize,
) -> Result<HashMap<EntityId, Document>, StoreError> {
    let mut found = HashMap::new();
    if source.is_primary() {
        let cached = app.partitions.read_cached(entity_type, &ids, CACHED_BYTES_MAX).await?;
        found.extend(cached.into_iter().map(|it| (it.entity_id.clone(), Document::Cached(it))));
        ids.retain(|id| !found.contains_key(id));
    }
    if !ids.is_empty() {
        let stored = newest(app, source, entity_type, &ids, bytes_max).await?;
        found.extend(
            ids.into_iter().zip(stored.into_iter().map(|it| Document::Stored(it.map(Box::new)))),
        );
    }
    Ok(found)
}

/// `POST /v1/reads`.
pub(crate) async fn many(
    shared: &Shared,
    access: &Access,
    parts: &Parts,
    body: impl RequestBody,
) -> HttpResult {
    let app = &shared.app;
    let source = min_token::source(app, parts.uri.query(), ["min"])?;
    request::check_content(&parts.headers, Media::Json)?;
    let text = shared.read_body(body, app.options.body_max).await?;
    let find = |types: &Types<'_>| parse(types, &text);
    let wanted = shared.resolve_in_body(access, Instant::now(), text.len(), find).await?;
    // The request itself has already been counted as one.
    shared.rates.take_content(access, ClientAddress::of(parts), wanted.len().saturating_sub(1))?;
    let turn = Outgoing::page_turn(parts, &shared.stop).await?;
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
            let read = read_some(app, &source, entity_type, ids, PAGE_BYTES - bytes).await;
            for (entity_id, document) in read.map_err(Problem::store)? {
                bytes += document.weight();
                found.insert(EntityKey { entity_type: entity_type.clone(), entity_id }, document);
            }
        }
        out.push_str(if index > 0 { "," } else { "" });
        match &found[entity] {
            Document::Stored(newest) => write_found(&mut out, entity, newest.as_deref()),
            Document::Cached(CachedDocument { version, state, committed_at, shape, .. }) => {
                reads::write_name(&mut out, entity_type, &entity.entity_id);
                reads::write_state(&mut out, *version, state.as_str(), *committed_at, *shape);
            }
        }
    }
    let _ = write!(out, "],\"next\":{}}}", json!(next));
    Ok(turn.with(body::response(out)))
}

/// A document as `POST /v1/reads` lists it.
pub(super) async fn current(app: &App, entity: &EntityKey) -> Result<String, Problem> {
    let ids = std::slice::from_ref(&entity.entity_id);
    let found = app.migrator.read(&entity.entity_type, ids, usize::MAX).await;
    let mut out = String::new();
    write_found(&mut out, entity, found.map_err(Problem::store)?.pop().flatten().as_ref());
    Ok(out)
}

fn write_found(out: &mut String, entity: &EntityKey, newest: Option<&StoredEvent>) {
    let code = match newest {
        Some(stored) if stored.event.state.is_some() => {
            return reads::write_entity(out, &entity.entity_type, stored);
        }
        Some(stored) if stored.event.is_erased() => Code::Erased,
        _ => Code::EntityNotFound,
    };
    reads::write_name(out, &entity.entity_type, &entity.entity_id);
    let _ = write!(out, ",\"code\":\"{}\"}}", code.as_str());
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
