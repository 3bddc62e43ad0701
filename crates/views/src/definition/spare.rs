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

    /// The definition under which this table, with more indexes, serves the `wanted` one. Returns
    /// `None` if that needs other rows, or lacks one of the indexes.
    pub(crate) fn extended_to(&self, wanted: &Definition) -> Option<Definition> {
        let wanted = wanted.without_spare_columns();
        let mut extended = self.clone();
        for (name, kind) in &wanted.columns {
            let spare = extended.columns.remove(&marked(name));
            extended.columns.extend(spare.map(|kind| (name.clone(), kind)));
            let is_bounded = spare.is_some() || self.is_bounded(name);
            if *kind == Kind::String && is_bounded != wanted.is_bounded(name) {
                return None;
            }
        }
        for index in &wanted.indexes {
            if extended.indexes.contains(index) {
                continue;
            } else if wanted.array_of(index).is_some() {
                return None;
            }
            extended.indexes.push(index.clone());
            extended.added_indexes += 1;
        }
        let keeps_indexes = self.indexes.iter().all(|index| wanted.indexes.contains(index));
        let Definition { indexes, added_indexes, .. } = extended.clone();
        let is_same =
            extended.without_spare_columns() == Definition { indexes, added_indexes, ..wanted };
        (keeps_indexes && is_same).then_some(extended)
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
        assert_eq!(extended.extended_to(&wanted), Some(extended));
    }

    #[test]
    fn any_other_change_needs_other_rows() {
        for (more, indexes, search, is_extended) in [
            (json!({"n": "integer"}), json!([["s"]]), json!([]), true),
            (json!({"n": "integer"}), json!([["s"], ["n"]]), json!([]), true),
            (json!({"n": "number"}), json!([["s"], ["n"]]), json!([]), false),
            (json!({"x": "integer"}), json!([["s"], ["x"]]), json!([]), false),
            // The column lacks long strings, or has them.
            (json!({"a": "string"}), json!([["s"]]), json!([]), false),
            (json!({}), json!([["s"], ["a b"]]), json!([]), false),
            (json!({"n": "integer"}), json!([["s", "n"]]), json!([]), false),
            (json!({}), json!([["s"]]), json!(["s"]), false),
        ] {
            let mut columns = json!({"a b": "string", "s": "string"});
            columns.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            let extended = stored().extended_to(&definition(&columns, &indexes, &search));
            assert_eq!(extended.is_some(), is_extended, "{more} {indexes} {search}");
        }
    }
}
