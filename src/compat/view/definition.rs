//! The definition of a view as it was released, and the functions that take one.

use crate::compat::convert::convert;
use quokka_core::EntityType;
use quokka_views::definition::search::Tokenizer;
use quokka_views::definition::value::Kind;
use quokka_views::definition::{self as internal, DATABASE, Fault, KnownNames};
use quokka_views::rows::change::{self, Change};
use quokka_views::sink::query::{self, Filter, Ordering, Plan};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Definition {
    pub from: Vec<String>,
    #[serde(default = "database")]
    pub sink: String,
    #[serde(default)]
    pub columns: BTreeMap<String, Kind>,
    #[serde(default)]
    pub indexes: Vec<Vec<String>>,
    #[serde(default)]
    pub search: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub loose: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<u32>,
    #[serde(default)]
    pub sync: bool,
    #[serde(default)]
    pub scans: bool,
}

fn database() -> String {
    DATABASE.into()
}

convert! {
    internal::Definition => Definition {
        from, sink, columns, indexes, search, loose, ttl, sync, scans
    }
    Definition => internal::Definition {
        from, sink, columns, indexes, search, loose, ttl, sync, scans;
        totals: |_| Vec::new(), retain: |_| false, omits_states: |_| false,
        replace: |_| false, partial: |_| false,
        weights: |_| BTreeMap::new(), elements: |_| BTreeMap::new(),
        tokenizer: |_| Tokenizer::Legacy
    }
}

/// The methods of `Field` take the columns, and programs pass the definition.
impl Deref for Definition {
    type Target = BTreeMap<String, Kind>;

    fn deref(&self) -> &Self::Target {
        &self.columns
    }
}

impl Definition {
    pub(super) fn of(definition: &internal::Definition) -> Arc<Definition> {
        Arc::new(definition.clone().into())
    }

    pub(super) fn internal(&self) -> internal::Definition {
        self.clone().into()
    }

    pub fn stored(text: &str) -> Result<Definition, serde_json::Error> {
        internal::Definition::stored(text).map(Definition::from)
    }

    pub fn faults(&self, known: &KnownNames) -> Vec<Fault<'_>> {
        let names = || {
            let lists = [&self.from, &self.search].into_iter().chain(&self.indexes);
            lists.flatten().chain(self.columns.keys()).chain([&self.sink]).map(String::as_str)
        };
        // The tokens borrow from the copy. Each is the name of a field, or a name in this one.
        let borrow = |token| internal::FIELDS.into_iter().chain(names()).find(|own| *own == token);
        let copy = self.internal();
        (copy.faults(known).into_iter())
            .map(|(tokens, message)| (tokens.into_iter().filter_map(borrow).collect(), message))
            .collect()
    }

    pub fn is_from(&self, entity_type: &EntityType) -> bool {
        self.from.iter().any(|name| name == entity_type.as_str())
    }

    pub fn column(&self, name: &str) -> Option<(usize, Kind)> {
        self.columns.keys().position(|known| known == name).zip(self.columns.get(name).copied())
    }

    pub fn no_column(&self, name: &str) -> String {
        self.internal().no_column(name)
    }

    pub fn is_indexed(&self, column: &str) -> bool {
        self.internal().is_indexed(column)
    }
}

pub fn read(returned: &str, definition: &Definition) -> Result<Vec<Change>, String> {
    change::read(returned, &definition.internal())
}

pub fn plan(definition: &Definition, filter: &Filter, wanted: &[Ordering]) -> Result<Plan, String> {
    query::plan(&definition.internal(), filter, wanted)
}

pub fn words(text: &str, definition: &Definition) -> Option<Vec<String>> {
    query::words(text, &definition.internal())
}
