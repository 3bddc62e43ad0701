//! Spare columns: fields that the view of a type stores although its `query` does not name them, so
//! that a later index of them is only an `ALTER TABLE`.
//!
//! Their names end with a mark, so queries do not find them. Without the mark, a column keeps its
//! position and its SQL name. A row is therefore the same before and after a spare column is
//! declared, and so is the work of an updater that has not noticed.

use super::Definition;
use super::value::Kind;

/// It sorts before every other character.
const MARK: char = '\0';

/// Whether a column is spare.
pub fn is_spare(column: &str) -> bool {
    column.ends_with(MARK)
}

/// The name that a column has while it is spare.
pub(crate) fn marked(column: &str) -> String {
    format!("{column}{MARK}")
}

/// The name that a column has once it is declared.
pub(crate) fn unmarked(column: &str) -> &str {
    column.strip_suffix(MARK).unwrap_or(column)
}

/// Why more indexes are not enough to turn one table into another.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NeedsRebuild {
    #[error("the table has no suitable column for {0}")]
    Column(String),
    #[error("a new index has an array")]
    Array,
    #[error("an index was removed")]
    RemovedIndex,
    #[error("more than the indexes has changed")]
    Other,
}

impl Definition {
    pub(crate) fn without_spare_columns(&self) -> Definition {
        let mut declared = self.clone();
        declared.columns.retain(|name, _| !is_spare(name));
        declared
    }

    /// Whether queries see the same columns in both.
    pub(crate) fn has_same_columns(&self, other: &Definition) -> bool {
        let is_declared = |(name, _): &(&String, &Kind)| !is_spare(name);
        self.columns.iter().filter(is_declared).eq(other.columns.iter().filter(is_declared))
            && self.elements == other.elements
    }

    /// The definition under which this table, with more indexes, serves the `wanted` one. Fails if
    /// that needs other rows, or lacks one of the indexes.
    pub(crate) fn extended_to(&self, wanted: &Definition) -> Result<Definition, NeedsRebuild> {
        let wanted = wanted.without_spare_columns();
        let mut extended = self.clone();
        for (name, kind) in &wanted.columns {
            let spare = extended.columns.remove(&marked(name));
            extended.columns.extend(spare.map(|kind| (name.clone(), kind)));
            let is_bounded = spare.is_some() || self.is_bounded(name);
            let has_other_length = *kind == Kind::String && is_bounded != wanted.is_bounded(name);
            if has_other_length || extended.columns.get(name) != Some(kind) {
                return Err(NeedsRebuild::Column(name.clone()));
            }
        }
        for index in &wanted.indexes {
            if extended.indexes.contains(index) {
                continue;
            } else if wanted.array_of(index).is_some() {
                return Err(NeedsRebuild::Array);
            }
            extended.indexes.push(index.clone());
            extended.added_indexes += 1;
        }
        if !self.indexes.iter().all(|index| wanted.indexes.contains(index)) {
            return Err(NeedsRebuild::RemovedIndex);
        }
        let Definition { indexes, added_indexes, .. } = extended.clone();
        let is_same =
            extended.without_spare_columns() == Definition { indexes, added_indexes, ..wanted };
        is_same.then_some(extended).ok_or(NeedsRebuild::Other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn definition(columns: &Value, indexes: &Value, search: &Value) -> Definition {
        let stored =
            json!({"from": ["a"], "columns": columns, "indexes": indexes, "search": search});
        Definition::stored(&stored.to_string()).unwrap()
    }

    fn stored() -> Definition {
        let columns = json!({"a\0": "string", "a b": "string", "n\0": "integer", "s": "string"});
        definition(&columns, &json!([["s"]]), &json!([]))
    }

    #[test]
    fn a_declared_column_keeps_its_position_and_a_new_index_comes_last() {
        let columns = json!({"a": "string", "a b": "string", "s": "string"});
        let wanted = definition(&columns, &json!([["a", "s"], ["s"]]), &json!([]));
        let extended = stored().extended_to(&wanted).unwrap();
        assert_eq!(Vec::from_iter(extended.columns.keys()), ["a", "a b", "n\0", "s"]);
        assert_eq!(
            (json!(extended.indexes), extended.added_indexes),
            (json!([["s"], ["a", "s"]]), 1)
        );
        assert_eq!(Definition::stored(&extended.encode().unwrap()).unwrap(), extended);
        assert_eq!(extended.extended_to(&wanted), Ok(extended));
    }

    #[test]
    fn an_index_of_an_array_needs_other_rows() {
        let mut stored = definition(&json!({"tags[]": "json"}), &json!([]), &json!([]));
        stored.elements.insert("tags[]".into(), Kind::String);
        let wanted = Definition { indexes: vec![vec!["tags[]".into()]], ..stored.clone() };
        assert_eq!(stored.extended_to(&wanted), Err(NeedsRebuild::Array));
    }

    #[test]
    fn any_other_change_needs_other_rows() {
        let column = |name: &str| Some(NeedsRebuild::Column(name.into()));
        let removed_index = Some(NeedsRebuild::RemovedIndex);
        for (more, indexes, search, reason) in [
            (json!({"n": "integer"}), json!([["s"]]), json!([]), None),
            (json!({"n": "integer"}), json!([["s"], ["n"]]), json!([]), None),
            (json!({"n": "number"}), json!([["s"], ["n"]]), json!([]), column("n")),
            (json!({"x": "integer"}), json!([["s"], ["x"]]), json!([]), column("x")),
            // The column lacks long strings, or has them.
            (json!({"a": "string"}), json!([["s"]]), json!([]), column("a")),
            (json!({}), json!([["s"], ["a b"]]), json!([]), column("a b")),
            (json!({"n": "integer"}), json!([["s", "n"]]), json!([]), removed_index),
            (json!({}), json!([["s"]]), json!(["s"]), Some(NeedsRebuild::Other)),
        ] {
            let mut columns = json!({"a b": "string", "s": "string"});
            columns.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            let extended = stored().extended_to(&definition(&columns, &indexes, &search));
            assert_eq!(extended.err(), reason, "{more} {indexes} {search}");
        }
    }
}
