//! Computes the columns of a generated view from a state.

use super::documents::{self, COMMITTED_AT, ELEMENTS, SHAPE, STATE, UNFIT, VERSION};
use super::paths::{Located, Paths};
use crate::definition::sums::SUMMED_MAX;
use crate::definition::value::{Kind, Value};
use crate::definition::{ColumnSet, Definition};
use crate::rows::change::{INDEXED_MAX, check_limits};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most distinct elements of one array that are indexed.
pub(crate) const ELEMENTS_MAX: usize = 1000;

/// The columns of one definition.
pub(crate) struct Columns {
    definition: Arc<Definition>,
    /// The columns that come from the state.
    paths: Paths,
}

fn is_from_state(column: &str) -> bool {
    !documents::is_metadata(column) && column != UNFIT
}

/// The set in a value of the column [`UNFIT`].
pub(crate) fn unfit_in(value: &Value) -> ColumnSet {
    value.text().and_then(|set| ColumnSet::from_str_radix(&set, 16).ok()).unwrap_or(0)
}

/// Whether two values of the column [`UNFIT`] can both be right for one document. Versions before
/// 0.29.0 did not record times in seconds.
pub(crate) fn is_same_unfit(definition: &Definition, one: &Value, other: &Value) -> bool {
    let differing = unfit_in(one) ^ unfit_in(other);
    definition.columns.iter().enumerate().all(|(at, (name, kind))| {
        differing >> at & 1 == 0 || *definition.elements.get(name).unwrap_or(kind) == Kind::Time
    })
}

/// Describes the values that fit a column.
pub(crate) fn expected(definition: &Definition, column: &str) -> String {
    let of_elements = definition.elements.get(column);
    let one = match of_elements.or(definition.columns.get(column)).unwrap_or(&Kind::Json) {
        Kind::String if definition.is_indexed(column) => {
            format!("a string of up to {INDEXED_MAX} characters")
        }
        Kind::Number if definition.is_summed(column) => format!("a number below {SUMMED_MAX:e}"),
        Kind::Number => "a number that a 64-bit float holds exactly".into(),
        Kind::Time => "a time in RFC 3339 or in milliseconds (not seconds)".into(),
        kind => kind.expected().into(),
    };
    match of_elements {
        Some(_) => format!("an array of up to {ELEMENTS_MAX} elements, each {one}"),
        None => one,
    }
}

impl Columns {
    pub(crate) fn new(definition: Arc<Definition>) -> Columns {
        let names = definition.columns.keys().filter(|name| is_from_state(name));
        let paths = Paths::new(names.map(|name| steps(&definition, name)));
        Columns { definition, paths }
    }

    /// The row of a document, given its state, version, schema version and commit time, and the
    /// columns whose values do not fit.
    pub(crate) fn row(
        &self,
        state: &str,
        (version, shape, committed_at): (u64, u32, i64),
    ) -> (Vec<Value>, ColumnSet) {
        let (mut values, unfit) = self.of(state);
        for (value, name) in values.iter_mut().zip(self.definition.columns.keys()) {
            *value = match name.as_str() {
                VERSION => Value::Integer(version as i64),
                COMMITTED_AT => Value::Time(committed_at),
                STATE if !self.definition.omits_states => Value::Json(state.to_owned()),
                SHAPE => Value::Integer(shape.into()),
                UNFIT if unfit != 0 => Value::Text(format!("{unfit:x}")),
                _ => continue,
            };
        }
        (values, unfit)
    }

    /// Like [`Columns::row`], with `null` for the metadata.
    pub(crate) fn of(&self, state: &str) -> (Vec<Value>, ColumnSet) {
        let (mut located, mut unfit) = (self.paths.locate(state).into_iter(), 0);
        let value = |(at, (name, kind)): (usize, (&String, &Kind))| {
            let Some(field) = is_from_state(name).then(|| located.next()).flatten() else {
                return Value::Null;
            };
            let (value, fits) = match self.definition.elements.get(name) {
                Some(kind) => self.elements(name, *kind, field),
                None if field.is_array() && field.json() == "null" => {
                    (Value::Null, self.flatten(name, field).iter().all(|json| *json == "null"))
                }
                None => self.scalar(name, *kind, field.json()),
            };
            unfit |= ColumnSet::from(!fits) << at;
            value
        };
        let values = self.definition.columns.iter().enumerate().map(value).collect();
        (values, unfit)
    }

    /// The value, and whether it is what the document means. A large integer is rounded in a
    /// `number`, and seconds are read as milliseconds in a `time`.
    fn scalar(&self, name: &str, kind: Kind, json: &str) -> (Value, bool) {
        let value = documents::typed(kind, json);
        match value.filter(|value| check_limits(name, value, &self.definition).is_ok()) {
            Some(Value::Number(number)) => {
                let is_rounded = json.parse().is_ok_and(|integer: i128| integer != number as i128);
                (Value::Number(number), !is_rounded)
            }
            Some(value) => (value, kind != Kind::Time || !documents::is_in_seconds(json)),
            None => (Value::Null, false),
        }
    }

    fn elements(&self, name: &str, kind: Kind, field: Located<'_>) -> (Value, bool) {
        let (mut distinct, mut all_fit) = (BTreeSet::new(), true);
        for json in self.flatten(name, field) {
            let ((value, fits), mut text) = (self.scalar(name, kind, json), String::new());
            value.write(&mut text);
            let has_room = distinct.len() < ELEMENTS_MAX || distinct.contains(&text);
            all_fit &= fits && (has_room || value == Value::Null);
            if has_room && value != Value::Null {
                distinct.insert(text);
            }
        }
        let array = format!("[{}]", Vec::from_iter(distinct).join(","));
        (Value::Json(array), all_fit)
    }

    fn flatten<'s>(&self, name: &str, field: Located<'s>) -> Vec<&'s str> {
        field.flatten(&Vec::from_iter(steps(&self.definition, name)))
    }
}

fn steps<'n>(definition: &Definition, column: &'n str) -> impl Iterator<Item = &'n str> + use<'n> {
    let array = column.strip_suffix(ELEMENTS).filter(|_| definition.elements.contains_key(column));
    documents::steps(array.unwrap_or(column))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn values_that_do_not_fit_are_recorded() {
        let columns = json!({"a.b": "integer", "f": "number", "t.u[]": "json"});
        let stored = json!({"from": [], "columns": columns, "elements": {"t.u[]": "integer"}});
        let columns = Columns::new(Definition::stored(&stored.to_string()).unwrap().into());
        let many = json!({"t": {"u": Vec::from_iter(0..=ELEMENTS_MAX)}});
        assert_eq!(columns.of(&many.to_string()).1, 0b100);
        for (state, expected, unfit) in [
            (json!({"a": {"b": 1}, "f": 2, "t": {"u": 3}}), "1 2 [3]", 0),
            (json!({"a": [{}], "t": [{"u": [2, null, 1]}, {"u": 2.0}]}), "null null [1,2]", 0),
            (json!({"a": [{"b": 1}], "t": {"u": [[1], "2", 3]}}), "null null [3]", 0b101),
            (json!({"a": {"b": [1]}, "f": "1"}), "null null []", 0b011),
            (json!({"f": 9_007_199_254_740_993_i64}), "null 9007199254740992 []", 0b010),
        ] {
            let (values, found) = columns.of(&state.to_string());
            let texts = values.iter().map(|value| value.text().unwrap_or("null".into()));
            assert_eq!((&*Vec::from_iter(texts).join(" "), found), (expected, unfit), "{state}");
        }
    }
}
