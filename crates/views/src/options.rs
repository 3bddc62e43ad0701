//! What a view declares in addition to its [`Definition`]. Programs construct that struct, and
//! would no longer compile if it gained a field.

use super::definition::{DATABASE, Definition, Fault, INDEX_COLUMNS_MAX};
use super::value::Kind;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// The most totals of a view, and the most sums of a total.
const TOTALS_MAX: usize = 4;
const SUMS_MAX: usize = 8;

/// The options `totals` and `retain`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Options {
    /// The aggregates that are stored with the rows.
    pub totals: Vec<Total>,
    /// Whether the deletion of an entity is mapped like any other event, instead of removing what
    /// the entity has contributed.
    pub retain: bool,
}

/// A stored count, and sums, for each group of rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Total {
    /// The columns to group by.
    pub by: Vec<String>,
    /// The columns to sum.
    pub sum: Vec<String>,
}

impl Options {
    /// Those of a view that declares none.
    pub const NONE: &Options = &Options { totals: Vec::new(), retain: false };
    pub(super) const FIELDS: [&str; 2] = ["totals", "retain"];

    /// Removes the options from what a view declares, and returns them for parsing.
    pub(super) fn split_off(declared: &mut Value) -> Value {
        let mut take = |name: &str| declared.as_object_mut()?.remove_entry(name);
        Value::Object(Options::FIELDS.into_iter().filter_map(&mut take).collect())
    }

    /// Indexes the strings that totals group by, because only indexed strings have a length limit.
    pub(super) fn add_indexes(&self, definition: &mut Definition) {
        for name in self.totals.iter().flat_map(|total| &total.by) {
            if definition.columns.get(name) == Some(&Kind::String) && !definition.is_indexed(name) {
                definition.indexes.push(vec![name.clone()]);
            }
        }
    }

    /// Validates the options, and returns all errors.
    pub(super) fn faults(&self, definition: &Definition) -> Vec<Fault<'_>> {
        let mut faults = Vec::new();
        let mut fail =
            |message: String| faults.push((vec!["totals"], format!("totals: {message}")));
        if self.totals.len() > TOTALS_MAX {
            fail(format!("a view can have at most {TOTALS_MAX}"));
        }
        if !self.totals.is_empty() && definition.sink != DATABASE {
            fail(format!("only views in the sink {DATABASE:?} can have them"));
        }
        let groupable = [Kind::String, Kind::Integer, Kind::Boolean, Kind::Time];
        for Total { by, sum } in &self.totals {
            for (option, names, max, kinds, expected) in [
                ("by", by, INDEX_COLUMNS_MAX, &groupable[..], "a string, integer, boolean or time"),
                ("sum", sum, SUMS_MAX, &[Kind::Integer], "an integer, so that the sum is exact"),
            ] {
                if names.len() > max || BTreeSet::from_iter(names).len() < names.len() {
                    fail(format!("{option} can name at most {max} columns, each once"));
                }
                for name in names {
                    match definition.columns.get(name) {
                        None => fail(definition.no_column(name)),
                        Some(kind) if kinds.contains(kind) => {}
                        Some(_) => {
                            fail(format!("the column {name:?} in {option} must be {expected}"))
                        }
                    }
                }
            }
        }
        faults
    }
}
