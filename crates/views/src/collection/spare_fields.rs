//! Chooses the fields of a state schema that become [spare columns](crate::definition::spare).

use super::documents::{self, UNFIT};
use super::state_schema::{Allowed, StateSchema};
use crate::definition::spare::marked;
use crate::definition::value::Kind;
use crate::definition::{COLUMN_MAX, Definition, KEY};
use std::collections::HashSet;

/// Every column slows down each write, so none is added to a view that has this many.
const COLUMNS_MAX: usize = 32;

/// The paths and types of the scalar fields that are short and have plain names, outermost first.
#[derive(Debug, Clone, Default)]
pub(crate) struct SpareFields(Vec<(String, Kind)>);

impl SpareFields {
    pub(crate) fn of(schema: &StateSchema) -> SpareFields {
        let is_plain = |key: &String| {
            key.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
                && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
        };
        let mut paths = Vec::from_iter(schema.scalar_fields(&[]).into_iter().map(|it| it.path));
        paths.retain(|path| path.iter().all(is_plain));
        paths.sort_by_key(Vec::len);
        let names =
            paths.iter().map(|path| path.join(".")).filter(|it| !documents::is_metadata(it));
        let typed = names.filter_map(|name| match schema.field(&name) {
            Allowed::Only { kind: Kind::String, may_not_fit: true } => None,
            Allowed::Only { kind, .. } => Some((name, kind)),
            _ => None,
        });
        SpareFields(typed.take(COLUMNS_MAX).collect())
    }

    /// A definition with these as its spare columns, unless it is to store as little as possible.
    pub(crate) fn added_to(&self, definition: &Definition) -> Definition {
        let mut stored = definition.without_spare_columns();
        let sql_name = |column: &str| documents::sql_name(column).to_uppercase();
        let names = stored.columns.keys().map(String::as_str).chain([KEY, UNFIT]);
        let mut taken: HashSet<String> = names.map(sql_name).collect();
        let has_room = |name: &str| (1..=COLUMN_MAX).contains(&sql_name(name).len());
        let free = self.0.iter().filter(|(name, _)| has_room(name) && taken.insert(sql_name(name)));
        let room =
            if stored.omits_states { 0 } else { COLUMNS_MAX.saturating_sub(stored.columns.len()) };
        let spare = Vec::from_iter(free.take(room).map(|(name, kind)| (marked(name), *kind)));
        if !spare.is_empty() && !stored.columns.contains_key(UNFIT) {
            stored.columns.insert(marked(UNFIT), Kind::String);
        }
        stored.columns.extend(spare);
        stored
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_core::Json;
    use serde_json::{Value, json};

    fn columns(properties: &Value, stored: &Value) -> String {
        let schema = Json::trusted(json!({"type": "object", "properties": properties}).to_string());
        let definition = Definition::stored(&stored.to_string()).unwrap();
        let added = SpareFields::of(&StateSchema::new(Some(&schema))).added_to(&definition);
        Vec::from_iter(added.columns.into_keys()).join(" ").replace('\0', "*")
    }

    #[test]
    fn short_scalars_are_stored_unless_their_sql_name_is_taken() {
        let (short, integer) =
            (json!({"type": "string", "maxLength": 9}), json!({"type": "integer"}));
        let properties = json!({
            "n": integer, "code": short, "note": {"type": "string"}, "a.b": integer, "größe": integer,
            "key": short, "Key": short, "zipCode": short, "zip_code": short, "_": integer,
            "tags": {"type": "array", "items": short},
            "home": {"type": "object", "properties": {"city": short}},
        });
        let all = "code* home.city* n* zipCode* ~quokka_unfit.*";
        assert_eq!(columns(&properties, &json!({"from": []})), all);
        let declared =
            json!({"from": [], "columns": {"n": "number", UNFIT: "string", "old\0": "time"}});
        assert_eq!(columns(&properties, &declared), "code* home.city* n zipCode* ~quokka_unfit.");
        assert_eq!(columns(&properties, &json!({"from": [], "omits_states": true})), "");
    }

    #[test]
    fn a_wide_schema_gives_a_limited_number() {
        let fields = (0..200).map(|at| (format!("f{at}"), json!({"type": "boolean"})));
        let found = columns(&Value::from_iter(fields), &json!({"from": []}));
        assert_eq!(found.split(' ').count(), COLUMNS_MAX + 1);
    }
}
