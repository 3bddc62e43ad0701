//! Computes the columns of a generated view from a state.

use super::dependence::{EQUALS_NO_TEXT, EQUALS_NO_VALUE};
use super::documents::{self, COMMITTED_AT, ELEMENTS, SHAPE, STATE, UNFIT, VERSION};
use super::paths::{Located, Paths};
use crate::definition::spare::{is_spare, unmarked};
use crate::definition::value::{Kind, Value};
use crate::definition::{ColumnSet, Definition};
use crate::rows::change::INDEXED_MAX;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most distinct elements of one array that are indexed.
pub(crate) const ELEMENTS_MAX: usize = 1000;
const FLAGS: ColumnSet = EQUALS_NO_VALUE | EQUALS_NO_TEXT;

/// The columns of one definition.
pub(crate) struct Columns {
    definition: Arc<Definition>,
    /// The columns that come from the state.
    paths: Paths,
}

/// How well a column represents a value. Less is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Exact,
    /// The column lacks it, and it equals no value that fits.
    Distinct,
    /// Likewise, but it has the text of a value that fits.
    SameText,
    /// Only the document shows whether it equals a value that fits.
    Ambiguous,
}

impl Fit {
    /// That of a value that the column lacks.
    fn of_missing(kind: Kind, json: &str) -> Fit {
        let is_number = |text: &str| text.replace(' ', "+").parse::<f64>().is_ok();
        match (kind, documents::untyped(json)) {
            _ if json.starts_with('[') => Fit::Ambiguous,
            (Kind::String, _) if !json.starts_with(['"', '{']) => Fit::SameText,
            (Kind::Integer | Kind::Number, Value::Text(text)) if is_number(&text) => Fit::SameText,
            (Kind::Boolean, Value::Text(text)) if text.parse::<bool>().is_ok() => Fit::SameText,
            _ => Fit::Distinct,
        }
    }

    /// The flags of a row in which this is the worst.
    fn flags(self) -> ColumnSet {
        match self {
            Fit::Exact | Fit::Ambiguous => 0,
            Fit::Distinct => FLAGS,
            Fit::SameText => EQUALS_NO_VALUE,
        }
    }
}

fn is_from_state(column: &str) -> bool {
    !documents::is_metadata(column) && unmarked(column) != UNFIT
}

/// The set in a value of the column [`UNFIT`], with its flags.
pub(crate) fn unfit_in(value: &Value) -> ColumnSet {
    if let Value::Text(text) = value { parse_unfit(text) } else { 0 }
}

/// Like [`unfit_in`], for the text of the value.
pub(crate) fn parse_unfit(text: &str) -> ColumnSet {
    ColumnSet::from_str_radix(text, 16).unwrap_or(0)
}

/// The value of the column [`UNFIT`] for a set.
pub(crate) fn unfit_value(set: ColumnSet) -> Value {
    if set == 0 { Value::Null } else { Value::Text(format!("{set:x}")) }
}

/// The set of a row, which is empty in a view without the column [`UNFIT`].
pub(crate) fn unfit_of(definition: &Definition, values: &[Value]) -> ColumnSet {
    definition.column(UNFIT).and_then(|(at, _)| values.get(at)).map_or(0, unfit_in)
}

/// The columns in which a stored row is wrong. It may lack flags, and may count a time as unfit
/// needlessly: both only make queries read its document.
pub(crate) fn differences<'d>(
    definition: &'d Definition,
    stored: &[Value],
    expected: &[Value],
) -> Vec<&'d str> {
    let stored_set = unfit_of(definition, stored);
    let expected_set = unfit_of(definition, expected);
    let mut allowed_set = expected_set;
    for (at, (name, kind)) in definition.columns.iter().enumerate() {
        let is_time = *definition.elements.get(name).unwrap_or(kind) == Kind::Time;
        allowed_set |= ColumnSet::from(is_time) << at;
    }
    let is_set_wrong = stored_set & !allowed_set != 0 || expected_set & !stored_set & !FLAGS != 0;
    let mut wrong = Vec::new();
    for (at, name) in definition.columns.keys().enumerate() {
        // Queries ignore an unfit column, except that they rely on the flags.
        let is_ignored = stored_set & FLAGS == 0 && (stored_set & allowed_set) >> at & 1 == 1;
        let differs = !is_ignored && stored.get(at) != expected.get(at);
        let is_wrong = if name == UNFIT { is_set_wrong } else { differs };
        wrong.extend(is_wrong.then(|| unmarked(name)));
    }
    wrong
}

/// Describes the values that fit a column.
pub(crate) fn expected(definition: &Definition, column: &str) -> String {
    let of_elements = definition.elements.get(column);
    let one = match of_elements.or(definition.columns.get(column)).unwrap_or(&Kind::Json) {
        Kind::String if definition.is_bounded(column) => {
            format!("a string of up to {INDEXED_MAX} characters")
        }
        Kind::Number if definition.is_summed(column) => "a number that a total can sum".into(),
        Kind::Number => "a number that a 64-bit float holds exactly".into(),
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

    /// The row of a document, given its state, version, schema version and commit time.
    pub(crate) fn row(
        &self,
        state: &str,
        (version, shape, committed_at): (u64, u32, i64),
    ) -> Vec<Value> {
        let (mut values, unfit) = self.of(state);
        for (value, name) in values.iter_mut().zip(self.definition.columns.keys()) {
            *value = match unmarked(name) {
                VERSION => Value::Integer(version as i64),
                COMMITTED_AT => Value::Time(committed_at),
                STATE if !self.definition.omits_states => Value::Json(state.to_owned()),
                SHAPE => Value::Integer(shape.into()),
                UNFIT => unfit_value(unfit),
                _ => continue,
            };
        }
        values
    }

    /// Like [`Columns::row`], with `null` for the metadata, and the set for the column [`UNFIT`].
    pub(crate) fn of(&self, state: &str) -> (Vec<Value>, ColumnSet) {
        let mut located = self.paths.locate(state).into_iter();
        let mut values = Vec::with_capacity(self.definition.columns.len());
        let mut unfit: ColumnSet = 0;
        let mut worst = Fit::Exact;
        for (at, (name, kind)) in self.definition.columns.iter().enumerate() {
            let Some(field) = is_from_state(name).then(|| located.next()).flatten() else {
                values.push(Value::Null);
                continue;
            };
            let (value, fit) = match self.definition.elements.get(name) {
                Some(kind) => self.elements(name, *kind, field),
                None if field.is_array() => (Value::Null, Fit::Ambiguous),
                None => self.scalar(name, *kind, field.json()),
            };
            values.push(value);
            unfit |= ColumnSet::from(fit != Fit::Exact) << at;
            worst = worst.max(fit);
        }
        (values, unfit | worst.flags())
    }

    /// How many values of a row do not fit a declared column.
    pub(crate) fn count_unfit(&self, values: &[Value]) -> usize {
        let unfit = unfit_of(&self.definition, values);
        let columns = self.definition.columns.keys().enumerate();
        columns.filter(|(at, name)| unfit >> at & 1 == 1 && !is_spare(name)).count()
    }

    fn scalar(&self, name: &str, kind: Kind, json: &str) -> (Value, Fit) {
        if let Some(value) = documents::stored(&self.definition, name, kind, json) {
            return (value, Fit::Exact);
        }
        // The SQL view has a float there, so it needs the large integer rounded.
        let rounded = (kind == Kind::Number).then(|| kind.from_text(json)).flatten();
        match rounded.filter(|value| documents::fits(&self.definition, name, value)) {
            Some(rounded) => (rounded, Fit::Ambiguous),
            None => (Value::Null, Fit::of_missing(kind, json)),
        }
    }

    fn elements(&self, name: &str, kind: Kind, field: Located<'_>) -> (Value, Fit) {
        let mut distinct = BTreeSet::new();
        let mut worst = Fit::Exact;
        for json in field.flatten(&Vec::from_iter(steps(&self.definition, name))) {
            match documents::stored(&self.definition, name, kind, json) {
                None => worst = worst.max(Fit::of_missing(kind, json)),
                Some(Value::Null) => {}
                Some(value) => {
                    let mut text = String::new();
                    value.write(&mut text);
                    if distinct.len() < ELEMENTS_MAX {
                        distinct.insert(text);
                    } else if !distinct.contains(&text) {
                        worst = Fit::Ambiguous;
                    }
                }
            }
        }
        let array = format!("[{}]", Vec::from_iter(distinct).join(","));
        (Value::Json(array), worst)
    }
}

fn steps<'n>(definition: &Definition, column: &'n str) -> impl Iterator<Item = &'n str> + use<'n> {
    let array = column.strip_suffix(ELEMENTS).filter(|_| definition.elements.contains_key(column));
    documents::steps(array.unwrap_or(unmarked(column)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn columns() -> Columns {
        let columns = json!({"a.b": "integer", "f": "number", "t.u[]": "json", UNFIT: "string"});
        let stored = json!({"from": [], "columns": columns, "elements": {"t.u[]": "integer"}});
        Columns::new(Definition::stored(&stored.to_string()).unwrap().into())
    }

    #[test]
    fn values_that_do_not_fit_are_recorded() {
        let columns = columns();
        let many = json!({"t": {"u": Vec::from_iter(0..=ELEMENTS_MAX)}});
        assert_eq!(columns.of(&many.to_string()).1, 0b100);
        for (state, expected, unfit) in [
            (json!({"a": {"b": 1}, "f": 2, "t": {"u": 3}}), "1 2 [3]", 0),
            (json!({"t": [{"u": [2, null, 1]}, {"u": 2.0}]}), "null null [1,2]", 0),
            (json!({"a": []}), "null null []", 0b001),
            (json!({"a": [{"b": 1}], "t": {"u": [[1], "2", 3]}}), "null null [3]", 0b101),
            (json!({"a": {"b": [1]}, "f": "1"}), "null null []", 0b011),
            (json!({"a": {"b": 1.5}, "t": {"u": ["x", 3]}}), "null null [3]", 0b101 | FLAGS),
            (json!({"a": {"b": 1.5}, "f": "1"}), "null null []", 0b011 | EQUALS_NO_VALUE),
            (json!({"f": 9_007_199_254_740_993_i64}), "null 9007199254740992 []", 0b010),
        ] {
            let (values, found) = columns.of(&state.to_string());
            let texts = values[..3].iter().map(|value| value.text().unwrap_or("null".into()));
            assert_eq!((&*Vec::from_iter(texts).join(" "), found), (expected, unfit), "{state}");
        }
    }

    #[test]
    fn a_stored_row_may_lack_flags_but_no_unfit_column() {
        let columns = columns();
        let expected = columns.row(r#"{"f":"1"}"#, (1, 0, 0));
        for (set, is_right) in [
            (0b010 | EQUALS_NO_VALUE, true),
            (0b010, true),
            (0b010 | FLAGS, false),
            (0b011, false),
            (0, false),
        ] {
            let mut stored = expected.clone();
            stored[3] = unfit_value(set);
            let wrong = differences(&columns.definition, &stored, &expected);
            assert_eq!(wrong.is_empty(), is_right, "{set:x}");
        }
    }
}
