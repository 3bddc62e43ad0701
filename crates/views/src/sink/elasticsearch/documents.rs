//! The index mappings, and the encoding of rows as documents.

use super::long_texts::{self, COMPARED_MAX};
use super::queries::compared;
use super::{DELETED, EXACT, OFFSETS, ORIGIN, PHRASES, SearchSink, WORDS};
use crate::definition::search::TokenFormat;
use crate::definition::value::{Kind, Value};
use crate::definition::{KEY, search};
use crate::rows::merge::Document;
use crate::sink::Contribution;
use quokka_core::CollectTree;
use quokka_core::json::write_string;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// A document in a response.
#[derive(Deserialize)]
pub(super) struct Hit<'a> {
    #[serde(default, rename = "_version")]
    version: u64,
    /// With `primary_term`, identifies the last write to the document.
    #[serde(default, rename = "_seq_no")]
    pub(crate) seq_no: u64,
    #[serde(default, rename = "_primary_term")]
    pub(crate) primary_term: u64,
    #[serde(borrow, default, rename = "_source")]
    pub(crate) source: Option<&'a RawValue>,
    /// Why the server could not determine whether the document exists.
    #[serde(borrow, default)]
    pub(crate) error: Option<&'a RawValue>,
}

/// The search terms that put a row in the source index.
pub(super) fn source_terms(document: &Document) -> impl Iterator<Item = String> {
    Contribution::all(&document.key, &document.origin).map(|entry| source_term(&entry.source))
}

/// No word, and no marker of a long string, begins with `@`.
pub(super) fn source_term(source: &str) -> String {
    format!("@{source}")
}

impl SearchSink {
    /// The fields of the index.
    pub(super) fn mappings(&self) -> Json {
        let text = |is_found: bool| {
            if is_found {
                json!({ "type": "keyword", "ignore_above": COMPARED_MAX })
            } else {
                json!({ "type": "keyword", "index": false, "doc_values": false })
            }
        };
        let mut properties = BTreeMap::from([
            (KEY.to_owned(), text(true)),
            (DELETED.to_owned(), json!({ "type": "boolean" })),
            (ORIGIN.to_owned(), text(false)),
            (OFFSETS.to_owned(), json!({ "type": "object", "enabled": false })),
            (WORDS.to_owned(), text(true)),
            (PHRASES.to_owned(), json!({ "type": "text", "analyzer": "whitespace" })),
        ]);
        let mut exact = BTreeMap::new();
        for (name, kind) in &self.definition.columns {
            let property = match kind {
                Kind::String => text(true),
                Kind::Integer => json!({ "type": "long" }),
                Kind::Number => json!({ "type": "double" }),
                Kind::Boolean => json!({ "type": "boolean" }),
                Kind::Time => json!({ "type": "date" }),
                Kind::Decimal => text(false),
                Kind::Json => json!({ "type": "object", "enabled": false }),
            };
            properties.insert(name.clone(), property);
            match kind {
                Kind::Time => _ = exact.insert(name.clone(), json!({ "type": "long" })),
                Kind::Decimal => _ = exact.insert(name.clone(), text(true)),
                _ => {}
            }
        }
        properties.insert(EXACT.to_owned(), json!({ "properties": exact }));
        json!({ "dynamic": "strict", "properties": properties })
    }

    /// The lines of a bulk request that write a row with this action.
    pub(super) fn bulk_lines(&self, action: &Json, document: &Document) -> String {
        let mut out = format!("{action}\n{{\"key\":");
        write_string(&mut out, &document.key);
        let origin = self.origins.encode(document);
        out.push_str(&format!(",\"{DELETED}\":{},\"{ORIGIN}\":", !document.exists()));
        write_string(&mut out, &origin);
        let columns = || self.definition.columns.keys().zip(&document.values);
        // An erasure may rewrite a row of an outdated index, whose mapping may lack `PHRASES`.
        let mut terms = document.search_terms(&self.definition);
        if self.definition.token_format == TokenFormat::Outdated {
            terms = search::split(&terms).map(str::to_owned).collect_tree();
        }
        if let phrases @ [_, ..] = &Vec::from_iter(search::phrases(&terms))[..] {
            out.push_str(&format!(",\"{PHRASES}\":{}", json!(phrases)));
        }
        let mut words: BTreeSet<String> = search::split(&terms).map(str::to_owned).collect_tree();
        words.extend(source_terms(document));
        let mut exact = BTreeMap::new();
        for (name, value) in columns() {
            match value {
                Value::Time(_) | Value::Decimal(_) => _ = exact.insert(name, compared(value)),
                Value::Text(text) if document.exists() => {
                    if let Some(mark) = long_texts::mark(name, text) {
                        words.extend([mark, long_texts::flag(name)]);
                    }
                }
                _ => {}
            }
        }
        out.push_str(&format!(",\"{WORDS}\":{}", json!(words)));
        for (name, value) in columns().filter(|(_, value)| **value != Value::Null) {
            out.push_str(&format!(",\"{name}\":"));
            value.write(&mut out);
        }
        out + &format!(",\"{EXACT}\":{}}}\n", json!(exact))
    }

    pub(super) fn read_document(&self, hit: &Hit<'_>) -> Option<Document> {
        let fields: HashMap<String, &RawValue> = serde_json::from_str(hit.source?.get()).ok()?;
        let text = |name: &str| serde_json::from_str::<String>(fields.get(name)?.get()).ok();
        let value = |(name, kind): (&String, &Kind)| {
            fields.get(name).map_or(Some(Value::Null), |json| kind.from_json(json.get()).ok())
        };
        let key = text(KEY)?;
        let values: Vec<_> = self.definition.columns.iter().map(value).collect::<Option<_>>()?;
        let origin = self.origins.decode(&text(ORIGIN)?, &key, &values)?;
        Some(Document { key, values, origin, revision: hit.version })
    }
}
