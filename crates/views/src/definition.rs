//! What a view module declares: where its documents come from, and which columns they have. The
//! kinds of columns are in [`super::value`].

use super::search::Matching;
use super::value::Kind;
use quokka_core::EntityType;
use quokka_core::spelling;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The longest name of a column.
const COLUMN_MAX: usize = 48;
/// The most columns.
const COLUMNS_MAX: usize = 100;
/// The most indexes.
pub const INDEXES_MAX: usize = 16;
/// The most columns of an index. Engines take no longer ones where all of them are texts.
pub const INDEX_COLUMNS_MAX: usize = 3;
/// From which likeness on a name may be a misspelt column.
const LIKENESS_MIN: f64 = 0.5;
/// The name under which the key of a document stands beside its columns.
pub const KEY: &str = "key";
/// The sink that is always there.
pub const DATABASE: &str = "database";

/// All but the function of a view module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Definition {
    /// The entity types whose events make the documents.
    pub from: Vec<String>,
    /// Where the documents are kept.
    #[serde(default = "database")]
    pub sink: String,
    /// What a document holds besides its key.
    #[serde(default)]
    pub columns: BTreeMap<String, Kind>,
    /// By which columns documents are found quickly.
    #[serde(default)]
    pub indexes: Vec<Vec<String>>,
    /// The columns whose words are found.
    #[serde(default)]
    pub search: Vec<String>,
    /// Whether words are found by their beginnings, whatever their accents. Left out where it is
    /// not set, since another definition of a view in Rust is another version of it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub loose: bool,
    /// After how many seconds without a change a document is gone; for sinks that can do that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<u32>,
    /// Whether a command is answered once the view holds what it did.
    #[serde(default)]
    pub sync: bool,
    /// Whether queries that no index serves are answered by looking at all documents.
    #[serde(default)]
    pub scans: bool,
}

/// The members of a stored definition.
const MEMBERS: [&str; 9] =
    ["from", "sink", "columns", "indexes", "search", "loose", "ttl", "sync", "scans"];

fn database() -> String {
    DATABASE.into()
}

fn is_column_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    name.len() <= COLUMN_MAX
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(is_allowed)
        && name != KEY
}

/// The names that a view may refer to.
#[derive(Debug, Clone, Default)]
pub struct KnownNames {
    /// Those of entity types.
    pub types: BTreeSet<EntityType>,
    /// The sinks of the configuration, besides the database.
    pub sinks: BTreeSet<String>,
    /// Those of them whose documents can end by themselves.
    pub caches: BTreeSet<String>,
}

/// What is wrong, with the words that lead to its place in the module.
pub type Fault<'d> = (Vec<&'d str>, String);

impl Definition {
    /// Reads what a server has stored, perhaps one of a later version, whose further members are
    /// none of this one's business.
    pub fn stored(text: &str) -> Result<Definition, serde_json::Error> {
        let mut members: serde_json::Map<String, serde_json::Value> = serde_json::from_str(text)?;
        members.retain(|name, _| MEMBERS.contains(&name.as_str()));
        serde_json::from_value(members.into())
    }

    /// All that is wrong.
    pub fn faults(&self, known: &KnownNames) -> Vec<Fault<'_>> {
        let mut faults = self.reference_faults(known);
        faults.extend(self.column_faults());
        faults.extend(self.index_faults());
        for name in self.search.iter().filter(|name| self.columns.get(*name) != Some(&Kind::String))
        {
            faults.push((
                vec!["search", name],
                format!("search names {name:?}, which is no column that holds a string"),
            ));
        }
        if self.loose && self.search.is_empty() {
            faults.push((
                vec!["loose"],
                "loose says how words are found, and search names no columns".into(),
            ));
        }
        faults
    }

    /// What is wrong with its entity types and its sink.
    fn reference_faults(&self, known: &KnownNames) -> Vec<Fault<'_>> {
        let mut faults = Vec::new();
        if self.from.is_empty() {
            faults.push((vec!["from"], "from names no entity type".into()));
        }
        for name in self.from.iter().filter(|name| !known.types.contains(name.as_str())) {
            let types = known.types.iter().map(EntityType::as_str).collect::<Vec<_>>().join(", ");
            faults.push((
                vec!["from", name],
                format!("there is no entity type {name:?}; there are: {types}"),
            ));
        }
        if self.sink != DATABASE && !known.sinks.contains(&self.sink) {
            let sinks = std::iter::once(DATABASE)
                .chain(known.sinks.iter().map(String::as_str))
                .collect::<Vec<_>>()
                .join(", ");
            faults.push((
                vec!["sink", &self.sink],
                format!(
                    "there is no sink {:?} in the configuration; there are: {sinks}",
                    self.sink
                ),
            ));
        }
        if self.ttl.is_some_and(|ttl| ttl == 0 || !known.caches.contains(&self.sink)) {
            faults.push((
                vec!["ttl"],
                "ttl is a number of seconds, and only for sinks of kind redis".into(),
            ));
        }
        faults
    }

    fn column_faults(&self) -> Vec<Fault<'_>> {
        let mut faults = Vec::new();
        if self.columns.len() > COLUMNS_MAX || self.indexes.len() > INDEXES_MAX {
            faults.push((
                vec!["columns"],
                format!("a view has at most {COLUMNS_MAX} columns and {INDEXES_MAX} indexes"),
            ));
        }
        for name in self.columns.keys().filter(|name| !is_column_name(name)) {
            let message = format!(
                "the column {name:?} must be named by 1 to {COLUMN_MAX} of a-z, 0-9 and _, a letter first, and not {KEY}"
            );
            faults.push((vec!["columns", name], message));
        }
        faults
    }

    fn index_faults(&self) -> Vec<Fault<'_>> {
        let mut faults = Vec::new();
        for index in &self.indexes {
            let columns: BTreeSet<&String> = index.iter().collect();
            if index.is_empty() || index.len() > INDEX_COLUMNS_MAX || columns.len() < index.len() {
                faults.push((vec!["indexes"], format!("an index has 1 to {INDEX_COLUMNS_MAX} columns, each once; {index:?} has not")));
            }
            for name in columns {
                match self.columns.get(name) {
                    None => faults.push((
                        vec!["indexes", name],
                        format!(
                            "the index {index:?} names the column {name:?}, which does not exist"
                        ),
                    )),
                    Some(Kind::Json) => faults.push((
                        vec!["indexes", name],
                        format!("the column {name:?} is json, which no index can hold"),
                    )),
                    Some(_) => {}
                }
            }
        }
        faults
    }

    /// Which words `q` finds.
    pub(super) fn matching(&self) -> Matching {
        if self.loose { Matching::Beginnings } else { Matching::Whole }
    }

    /// Whether events of an entity type make its documents.
    pub fn is_from(&self, entity_type: &EntityType) -> bool {
        self.from.iter().any(|name| name == entity_type.as_str())
    }

    /// Where a column stands among all, and what it holds.
    pub fn column(&self, name: &str) -> Option<(usize, Kind)> {
        self.columns
            .iter()
            .enumerate()
            .find(|(_, (column, _))| *column == name)
            .map(|(at, (_, kind))| (at, *kind))
    }

    /// Says that there is no such column, and which one may be meant.
    pub fn no_column(&self, name: &str) -> String {
        match spelling::nearest(name, self.columns.keys().map(String::as_str), LIKENESS_MIN) {
            Some(nearest) => {
                format!("the view has no column {name:?}; did you mean {nearest:?}?")
            }
            None => format!("the view has no column {name:?}"),
        }
    }

    /// Whether a column stands in an index.
    pub fn is_indexed(&self, column: &str) -> bool {
        self.indexes.iter().flatten().any(|indexed| indexed == column)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definitions_of_later_versions_can_be_read() {
        let text = r#"{"from":["a"],"loose":true,"ttl":5,"of_tomorrow":{"x":1}}"#;
        let read = Definition::stored(text).unwrap();
        assert!(read.loose && read.ttl == Some(5));
        let written: serde_json::Value = serde_json::to_value(&read).unwrap();
        let members = written.as_object().unwrap().keys();
        assert_eq!(members.len(), MEMBERS.len(), "each member is kept");
        assert!(serde_json::from_str::<Definition>(text).is_err(), "in a module it is a mistake");
    }

    #[test]
    fn definitions_are_checked() {
        let known = KnownNames {
            types: ["a", "account"].map(EntityType::trusted).into(),
            ..KnownNames::default()
        };
        for (text, expected) in [
            (
                r#"{"from":["account"],"columns":{"owner":"string","balance":"integer"},"indexes":[["owner","balance"]],"search":["owner"]}"#,
                "",
            ),
            (r#"{"from":[]}"#, "from names no entity type"),
            (r#"{"from":["b"]}"#, "no entity type \"b\"; there are: a, account"),
            (r#"{"from":["a"],"sink":"file"}"#, "there is no sink \"file\""),
            (r#"{"from":["a"],"ttl":5}"#, "only for sinks of kind redis"),
            (r#"{"from":["a"],"columns":{"key":"string"}}"#, "the column \"key\""),
            (r#"{"from":["a"],"columns":{"_x":"string"}}"#, "the column \"_x\""),
            (
                r#"{"from":["a"],"columns":{"x":"string"},"indexes":[["y"]]}"#,
                "which does not exist",
            ),
            (r#"{"from":["a"],"columns":{"x":"json"},"indexes":[["x"]]}"#, "is json"),
            (r#"{"from":["a"],"columns":{"x":"time"},"indexes":[["x","x"]]}"#, "each once"),
            (r#"{"from":["a"],"loose":true}"#, "search names no columns"),
            (
                r#"{"from":["a"],"columns":{"x":"time"},"search":["x"]}"#,
                "no column that holds a string",
            ),
        ] {
            let definition: Definition = serde_json::from_str(text).unwrap();
            let found = definition
                .faults(&known)
                .into_iter()
                .map(|(_, message)| message)
                .collect::<Vec<_>>()
                .join("; ");
            assert!(
                if expected.is_empty() { found.is_empty() } else { found.contains(expected) },
                "{text}: {found}"
            );
        }
        serde_json::from_str::<Definition>(r#"{"from":["a"],"colums":{}}"#).unwrap_err();
    }

    #[test]
    fn what_is_not_set_changes_no_version_of_a_view() {
        let definition: Definition = serde_json::from_str(r#"{"from":["a"]}"#).unwrap();
        assert_eq!(
            serde_json::to_string(&definition).unwrap(),
            r#"{"from":["a"],"sink":"database","columns":{},"indexes":[],"search":[],"sync":false,"scans":false}"#
        );
    }
}
