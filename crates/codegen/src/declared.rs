//! The entity types and views with their JSON Schemas, as their modules declare them.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// All that callers can rely on.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Declared {
    /// The entity types that have code, by name.
    pub entities: BTreeMap<String, DeclaredEntity>,
    /// The views by name, each with the kinds of its columns, such as `integer`.
    pub views: BTreeMap<String, BTreeMap<String, String>>,
}

/// An entity type.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeclaredEntity {
    /// The schema of its states.
    pub state: Option<Value>,
    /// Its longest id.
    pub id_max: usize,
    /// Its commands, by name.
    pub commands: BTreeMap<String, DeclaredCommand>,
}

/// A command.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeclaredCommand {
    /// Whether it takes entities that do not exist.
    pub is_for_new: bool,
    /// Whether it takes those that do.
    pub is_for_existing: bool,
    /// Whether it only reads.
    pub reads: bool,
    /// The schema of its requests.
    pub request: Option<Value>,
    /// That of its responses.
    pub response: Option<Value>,
    /// All codes of its rejections, each with the schema of its details; none where it does not
    /// tell. Details that are left out count as `null`.
    pub rejects: Option<BTreeMap<String, Value>>,
}

/// The schema of a view's document, without its key. Each column may be `null`.
pub fn document_schema(columns: &BTreeMap<String, String>) -> Value {
    let mut properties = serde_json::Map::new();
    for (name, kind) in columns {
        let schema = match kind.as_str() {
            "integer" => serde_json::json!({"type": ["integer", "null"], "format": "int64"}),
            "time" => serde_json::json!({"type": ["string", "null"], "format": "date-time"}),
            "json" => serde_json::json!({}),
            kind => serde_json::json!({"type": [kind, "null"]}),
        };
        properties.insert(name.clone(), schema);
    }
    let required: Vec<&String> = columns.keys().collect();
    serde_json::json!({"type": "object", "properties": properties, "required": required})
}
