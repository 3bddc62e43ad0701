//! The sink for Elasticsearch and OpenSearch.
//!
//! Each generation has its own index `quokka-VIEW-N`, which also holds its offsets. The alias
//! `quokka-VIEW` gives external readers the current rows, excluding deleted ones. A row's revision
//! is its version in the index, so the server itself rejects stale writes. Words are tokenized as
//! in every other sink, so that a query has the same results everywhere.

mod claim;
mod documents;
mod groups;
mod long_texts;
mod queries;
mod server;
mod source_index;

use super::claim::{Claimant, Guard};
use super::contract::parse_partition;
use super::{
    Claim, Documents, Fetch, Groups, Offset, PREFIX, Read, Sink, SinkError, SinkFactory,
    SourceIndex, Written,
};
use crate::collection::documents::ScalarField;
use crate::definition::Definition;
use crate::rows::merge::Document;
use crate::sink::origin_text::OriginText;
use crate::sink::query::{Field, GroupQuery, Query, Test};
use async_trait::async_trait;
use documents::Hit;
use parking_lot::Mutex;
use quokka_core::{CollectTree, EntityType, Partition};
use quokka_storage::store::owner::Owner;
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use server::{BYTES_MAX, Body, Response, Server, parse, reason, unreadable};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// The approximate size limit of a bulk request with several rows.
const WRITE_BYTES_MAX: usize = 4 << 20;
/// The longest id that servers accept, in bytes.
const ID_MAX: usize = 512;
/// Internal fields. They cannot collide with columns, whose names begin with a letter.
const DELETED: &str = "_deleted";
const ORIGIN: &str = "_origin";
const WORDS: &str = "_words";
const PHRASES: &str = "_phrases";
/// Times as microseconds, since the server's own have milliseconds, and decimals in their
/// sortable form.
const EXACT: &str = "_exact";
/// The offsets of the view and of its source index are stored in separate documents. No row may
/// have their ids.
const OFFSETS: &str = "_offsets";
const OFFSETS_ID: &str = "f1a4e1c8-0d5b-4a57-9f0a-5b1f3a6f2c11-offsets";
const INDEXED_OFFSETS_ID: &str = "f1a4e1c8-0d5b-4a57-9f0a-5b1f3a6f2c11-indexed-offsets";

/// A search server, which can hold any number of views.
pub struct Elasticsearch {
    server: Server,
    prefix: String,
    claimant: Option<Arc<Claimant>>,
}

impl Elasticsearch {
    /// From its URL, `http://user:password@host:port` or `https://…`.
    pub fn new(url: &str) -> Result<Elasticsearch, String> {
        Ok(Elasticsearch { server: Server::new(url)?, prefix: PREFIX.to_owned(), claimant: None })
    }

    /// Sets the prefix of index and alias names, which is `quokka` by default.
    #[must_use]
    pub fn with_prefix(self, prefix: &str) -> Elasticsearch {
        Elasticsearch { prefix: prefix.to_owned(), ..self }
    }

    /// Makes its sinks claim their views for this database, and refuse those of any other.
    #[must_use]
    pub fn with_owner(self, owner: Option<Arc<Owner>>) -> Elasticsearch {
        Elasticsearch { claimant: owner.map(Claimant::new), ..self }
    }

    fn unguarded(
        &self,
        view: &EntityType,
        generation: u32,
        definition: Arc<Definition>,
    ) -> SearchSink {
        let alias = format!("{}-{view}", self.prefix);
        SearchSink {
            server: self.server.clone(),
            index: format!("{alias}-{generation}"),
            own: format!("{alias}-{generation}-own"),
            owners: format!("{}-_owners", self.prefix),
            alias,
            origins: OriginText::new(view.as_str(), &definition),
            definition,
            taken: Arc::default(),
            restrictions: Vec::new(),
        }
    }
}

impl SinkFactory for Elasticsearch {
    fn sink(
        &self,
        view: &EntityType,
        generation: u32,
        definition: Arc<Definition>,
    ) -> Arc<dyn Sink> {
        let sink = self.unguarded(view, generation, definition);
        let guard = Guard::of(view, &sink, self.claimant.as_ref());
        Arc::new(SearchSink { server: self.server.guarded_by(guard), ..sink })
    }

    fn claim(&self, view: &EntityType, definition: &Arc<Definition>) -> Option<Box<dyn Claim>> {
        Some(Box::new(self.unguarded(view, 0, definition.clone())))
    }
}

#[derive(Clone)]
struct SearchSink {
    server: Server,
    alias: String,
    index: String,
    /// An alias for writes. A write to it fails if the index is gone, whereas a write to the index
    /// name would recreate the index.
    own: String,
    /// The index that names the owner of each view. No view has its name.
    owners: String,
    definition: Arc<Definition>,
    origins: OriginText,
    /// Keys that were read and whose id belongs to another row.
    taken: Arc<Mutex<HashSet<String>>>,
    /// See [`Sink::restricted`].
    restrictions: Vec<Vec<Vec<(Field, Test)>>>,
}

#[derive(Deserialize)]
struct Hits<'a> {
    #[serde(borrow)]
    hits: Vec<Hit<'a>>,
}

#[derive(Deserialize)]
struct SearchResponse<'a> {
    #[serde(borrow)]
    hits: Hits<'a>,
}

/// A row's key, with the lines of a bulk request that write the row.
struct Action<'d> {
    key: &'d str,
    lines: String,
}

impl SearchSink {
    /// The search path. Partial results count as an error.
    fn search_path(&self) -> String {
        format!("/{}/_search?allow_partial_search_results=false", self.index)
    }

    /// The indexes that the alias of the view points to.
    async fn published_indexes(&self) -> Result<Vec<String>, SinkError> {
        let path = format!("/_alias/{}", self.alias);
        let response = self.server.send(Method::GET, &path, Body::None).await?;
        let indexes: BTreeMap<String, Json> = match response.status {
            StatusCode::NOT_FOUND => BTreeMap::new(),
            _ => parse(&response.success()?)?,
        };
        Ok(indexes.into_keys().collect())
    }

    async fn bulk(&self, lines: String) -> Result<Response, SinkError> {
        let path = format!("/{}/_bulk?require_alias=true", self.own);
        self.server.send(Method::POST, &path, Body::Lines(lines)).await
    }

    fn action<'d>(&self, document: &'d Document) -> Action<'d> {
        let (id, version) = (id(&document.key), document.revision);
        // Servers briefly keep the version of a removed document, and reject lower versions.
        let action = if version == 1 {
            json!({ "create": { "_id": id } })
        } else {
            json!({ "index": { "_id": id, "version": version, "version_type": "external" } })
        };
        Action { key: &document.key, lines: self.bulk_lines(&action, document) }
    }

    /// Why a row can never be written, if that is the case.
    fn refusal(&self, Action { key, lines }: &Action<'_>) -> Option<String> {
        if is_reserved(key) || self.taken.lock().contains(*key) {
            return Some("the id of this key is already in use on the search server".into());
        }
        let bytes = lines.len();
        (bytes > BYTES_MAX).then(|| {
            format!("the row is {bytes} bytes with its search terms, over the limit of {BYTES_MAX}")
        })
    }

    /// Requests rows by key. Returns the response, and how many of the keys it covers.
    async fn get_all(&self, keys: &[&str]) -> Result<(String, usize), SinkError> {
        let ids: Vec<String> = keys.iter().map(|key| id(key)).collect();
        let (path, request_body) =
            (format!("/{}/_mget", self.index), |count| json!({ "ids": ids[..count] }));
        let (response, count) = self.server.fetch_documents(&path, ids.len(), request_body).await?;
        Ok((response.success()?, count))
    }

    async fn read_offsets(&self, id: &str) -> Result<HashMap<Partition, Offset>, SinkError> {
        let path = format!("/{}/_doc/{id}", self.index);
        let response = self.server.send(Method::GET, &path, Body::None).await?;
        if parse::<Json>(&response.text).is_ok_and(|response| response["found"] == false) {
            return Ok(HashMap::new());
        }
        let response: Json = parse(&response.success()?)?;
        let stored: BTreeMap<String, (u64, String)> =
            serde_json::from_value(response["_source"][OFFSETS].clone())
                .map_err(|_| unreadable())?;
        let read = |(partition, (event_id, fingerprint)): (String, (u64, String))| {
            Some((parse_partition(&partition)?, Offset { event_id, fingerprint }))
        };
        stored.into_iter().map(|stored| read(stored).ok_or_else(unreadable)).collect()
    }

    async fn write_offsets(
        &self,
        id: &str,
        offsets: &[(Partition, Offset)],
    ) -> Result<(), SinkError> {
        let partitions: BTreeMap<String, (u64, &String)> = offsets
            .iter()
            .map(|(of, offset)| (of.to_string(), (offset.event_id, &offset.fingerprint)))
            .collect_tree();
        let body = json!({ "doc": { DELETED: true, OFFSETS: partitions }, "doc_as_upsert": true });
        let path = format!("/{}/_update/{id}?retry_on_conflict=10&require_alias=true", self.own);
        self.server.send(Method::POST, &path, Body::Json(&body)).await?.success().map(drop)
    }

    /// Writes rows in requests of a limited size.
    async fn write_actions(
        &self,
        actions: Vec<Action<'_>>,
        written: &mut Written,
    ) -> Result<(), SinkError> {
        let (mut request, mut bytes) = (Vec::new(), 0);
        for action in actions {
            if let Some(reason) = self.refusal(&action) {
                written.refused.insert(action.key.to_owned(), reason);
                continue;
            }
            bytes += action.lines.len();
            request.push(action);
            if bytes >= WRITE_BYTES_MAX {
                self.write_some(&request, written).await?;
                (request, bytes) = (Vec::new(), 0);
            }
        }
        self.write_some(&request, written).await
    }

    /// Writes rows in one request, and splits it if the server or a proxy rejects it as too large.
    async fn write_some(
        &self,
        actions: &[Action<'_>],
        written: &mut Written,
    ) -> Result<(), SinkError> {
        let mut parts = vec![actions];
        while let Some(part) = parts.pop().filter(|part| !part.is_empty()) {
            let response =
                self.bulk(part.iter().map(|action| action.lines.as_str()).collect()).await?;
            if response.status != StatusCode::PAYLOAD_TOO_LARGE {
                read_outcomes(&response.success()?, part, written)?;
            } else if let [Action { key, lines }] = part {
                let reason =
                    format!("the search server rejects a request of {} bytes", lines.len());
                written.refused.insert((*key).to_owned(), reason);
            } else {
                parts.extend(part.chunks(part.len().div_ceil(2)).rev());
            }
        }
        Ok(())
    }
}

/// Records the outcome for each row of a bulk request.
fn read_outcomes(
    response: &str,
    actions: &[Action<'_>],
    written: &mut Written,
) -> Result<(), SinkError> {
    let response: Json = parse(response)?;
    let items = response["items"].as_array().filter(|items| items.len() == actions.len());
    for (action, item) in actions.iter().zip(items.ok_or_else(unreadable)?) {
        let outcome = item.get("create").unwrap_or(&item["index"]);
        let error = &outcome["error"];
        match outcome["status"].as_u64() {
            Some(200 | 201) => {}
            Some(409) => written.has_conflicts = true,
            // The row's content is invalid. All other errors are temporary server faults.
            Some(400) if error["type"] != "index_closed_exception" => {
                written.refused.insert(action.key.to_owned(), reason(error));
            }
            _ => {
                let reason =
                    format!("the search server is not accepting writes: {}", reason(error));
                return Err(SinkError::new(reason));
            }
        }
    }
    Ok(())
}

/// Parses the response of [`SearchSink::get_all`].
fn read_hits(response: &str, count: usize) -> Result<Vec<Hit<'_>>, SinkError> {
    #[derive(Deserialize)]
    struct Response<'a> {
        #[serde(borrow)]
        docs: Vec<Hit<'a>>,
    }
    let Response { docs } = parse(response)?;
    if docs.len() != count || docs.iter().any(|hit| hit.error.is_some()) {
        return Err(SinkError::new("the search server could not read all requested rows"));
    }
    Ok(docs)
}

fn is_reserved(key: &str) -> bool {
    [OFFSETS_ID, INDEXED_OFFSETS_ID].contains(&key)
}

/// The document id of a row: its key, or a hash of the key if that is too long.
fn id(key: &str) -> String {
    if key.len() <= ID_MAX {
        key.to_owned()
    } else {
        data_encoding::HEXLOWER.encode(&Sha256::digest(key))
    }
}

#[async_trait]
impl Sink for SearchSink {
    async fn prepare(&self) -> Result<(), SinkError> {
        let index = json!({
            // Do not keep the versions of removed documents.
            "settings": { "index.gc_deletes": "0s" },
            "aliases": { &self.own: {} },
            "mappings": self.mappings(),
        });
        let path = format!("/{}", self.index);
        let response = self.server.send(Method::PUT, &path, Body::Json(&index)).await?;
        response.success_or("resource_already_exists_exception")
    }

    async fn read(&self, keys: &[&str]) -> Result<Read, SinkError> {
        let (text, asked) = self.get_all(keys).await?;
        let (hits, mut documents) = (read_hits(&text, asked)?, Vec::with_capacity(asked));
        for (hit, key) in
            hits.iter().zip(keys).filter(|(hit, key)| hit.source.is_some() && !is_reserved(key))
        {
            let document = self.read_document(hit).ok_or_else(unreadable)?;
            if document.key == *key {
                documents.push(document);
            } else {
                self.taken.lock().insert((*key).to_owned());
            }
        }
        Ok(Read { documents, asked })
    }

    async fn write(&self, documents: &[Document]) -> Result<Written, SinkError> {
        let mut written = Written::default();
        let actions = documents.iter().map(|document| self.action(document));
        self.write_actions(actions.collect(), &mut written).await?;
        Ok(written)
    }

    fn source_index(&self) -> Option<&dyn SourceIndex> {
        Some(self)
    }

    async fn forget(&self, document: &Document) -> Result<bool, SinkError> {
        let action = json!({ "delete": { "_id": id(&document.key), "version": document.revision + 1, "version_type": "external" } });
        let text = self.bulk(format!("{action}\n")).await?.success()?;
        match parse::<Json>(&text)?["items"][0]["delete"]["status"].as_u64() {
            Some(200 | 404) => Ok(true),
            Some(409) => Ok(false),
            _ => Err(SinkError::new("the search server is not accepting deletions")),
        }
    }

    async fn offsets(&self) -> Result<HashMap<Partition, Offset>, SinkError> {
        self.read_offsets(OFFSETS_ID).await
    }

    async fn save(&self, offsets: &[(Partition, Offset)]) -> Result<(), SinkError> {
        self.write_offsets(OFFSETS_ID, offsets).await
    }

    async fn refresh(&self) -> Result<(), SinkError> {
        let path = format!("/{}/_refresh", self.index);
        let text = self.server.send(Method::POST, &path, Body::None).await?.success()?;
        match parse::<Json>(&text)?["_shards"]["failed"].as_u64() {
            Some(1..) => Err(SinkError::new("the search server has not refreshed all its shards")),
            _ => Ok(()),
        }
    }

    fn restricted(&self, alternatives: Vec<Vec<(Field, Test)>>) -> Option<Arc<dyn Sink>> {
        let mut sink = self.clone();
        sink.restrictions.push(alternatives);
        Some(Arc::new(sink))
    }

    async fn find(&self, query: &Query, _: Fetch) -> Result<Documents, SinkError> {
        let mut filter = self.filter(&query.filter);
        filter.extend(query.after.as_ref().map(|position| self.after(&query.plan.order, position)));
        let sort = self.sort(&query.plan.order);
        let wanted = json!({ "bool": { "filter": filter } });
        let request_body =
            |size| json!({ "query": wanted, "sort": sort, "size": size, "version": true });
        let (response, requested) =
            self.server.fetch_documents(&self.search_path(), query.limit + 1, request_body).await?;
        let text = response.found()?;
        let hits = parse::<SearchResponse<'_>>(&text)?.hits.hits;
        let page = hits.iter().take(query.limit).map(|hit| self.read_document(hit));
        let documents = page.collect::<Option<_>>().ok_or_else(unreadable)?;
        Ok(Documents { documents, has_more: hits.len() == requested })
    }

    async fn group(&self, query: &GroupQuery) -> Result<Groups, SinkError> {
        self.find_groups(query).await
    }

    async fn show(&self, _: &[ScalarField]) -> Result<(), SinkError> {
        let before = self.published_indexes().await?;
        let removed =
            before.iter().map(|index| json!({ "remove": { "index": index, "alias": self.alias } }));
        let added = json!({ "add": { "index": self.index, "alias": self.alias, "filter": { "term": { DELETED: false } } } });
        let actions: Vec<Json> = removed.chain([added]).collect();
        let body = json!({ "actions": actions });
        self.server.send(Method::POST, "/_aliases", Body::Json(&body)).await?.success().map(drop)
    }

    async fn remove(&self) -> Result<(), SinkError> {
        let path = format!("/{}", self.index);
        let response = self.server.send(Method::DELETE, &path, Body::None).await?;
        response.success_or("index_not_found_exception")
    }
}
