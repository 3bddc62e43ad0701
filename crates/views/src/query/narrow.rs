//! Converts the operands and cursors of a query, which may be any values, to tests that select the
//! same values of a column, and that a sink evaluates exactly.

use super::fields::Fields;
use crate::collection::documents;
use crate::definition::Definition;
use crate::definition::order::compare;
use crate::definition::value::{Kind, Value};
use crate::rows::change::INDEXED_MAX;
use crate::sink::query::{Field, Ordering, Test};

/// The key or a stored column. For an array, it stands for the elements.
pub(crate) struct Column<'f> {
    definition: &'f Definition,
    name: &'f str,
    kind: Kind,
}

/// Where a value sorts among those that a column can hold.
enum Floor {
    /// It equals this one.
    At(Value),
    /// It is between this one and the next.
    After(Value),
    /// It is between `null` and the smallest.
    BeforeAll,
    /// It has a type that sorts later.
    AfterAll,
}

fn above(bound: Value, is_included: bool) -> Test {
    Test::Above { bound, is_included }
}

fn below(bound: Value, is_included: bool) -> Test {
    Test::Below { bound, is_included }
}

/// The nearest float, if the value is a number.
fn approximate(value: &Value) -> Option<f64> {
    match value {
        Value::Number(number) => Some(*number),
        Value::Integer(_) | Value::Decimal(_) | Value::Json(_) => value.text()?.parse().ok(),
        Value::Null | Value::Text(_) | Value::Boolean(_) | Value::Time(_) => None,
    }
}

/// The greatest integer or float that is not greater than a number.
fn round_down(kind: Kind, value: &Value, nearest: f64) -> Option<Value> {
    let nearest = nearest.clamp(f64::MIN, f64::MAX);
    let candidates = match kind {
        Kind::Integer => vec![Value::Integer(nearest.floor() as i64)],
        _ => vec![Value::Number(nearest), Value::Number(nearest.next_down().max(f64::MIN))],
    };
    candidates.into_iter().find(|candidate| compare(candidate, value).is_le())
}

impl<'f> Column<'f> {
    /// The column with the values or the indexed elements of a field, if there is one.
    pub(crate) fn of(fields: &'f Fields, field: Field) -> Option<Column<'f>> {
        let definition = &*fields.definition;
        if fields.is_stored(field) {
            return Some(Column::stored(definition, field));
        }
        Some(Column::stored(definition, Field::Column(fields.elements_of(field)?)))
    }

    fn stored(definition: &'f Definition, field: Field) -> Column<'f> {
        let name = field.name(&definition.columns);
        let kind = definition.elements.get(name).or(definition.columns.get(name));
        Column { definition, name, kind: kind.copied().unwrap_or(Kind::String) }
    }

    fn floor(&self, value: &Value) -> Floor {
        let floor = match (self.kind, value) {
            (_, Value::Null)
            | (Kind::Boolean, Value::Boolean(_))
            | (Kind::Integer, Value::Integer(_))
            | (Kind::Number, Value::Number(_)) => return Floor::At(value.clone()),
            (Kind::String, Value::Text(text)) if self.definition.is_bounded(self.name) => {
                Some(Value::Text(text.chars().take(INDEXED_MAX).collect()))
            }
            (Kind::String, Value::Text(_)) => return Floor::At(value.clone()),
            (Kind::Time, Value::Time(_)) | (Kind::Decimal, Value::Decimal(_)) => {
                self.kind.floor(value)
            }
            _ => match (self.kind, approximate(value)) {
                (Kind::Integer | Kind::Number, Some(nearest)) => {
                    round_down(self.kind, value, nearest)
                }
                _ if compare(value, &self.kind.least()).is_lt() => None,
                _ => return Floor::AfterAll,
            },
        };
        match floor {
            Some(floor) if compare(&floor, value).is_eq() => Floor::At(floor),
            Some(floor) => Floor::After(floor),
            None => Floor::BeforeAll,
        }
    }

    /// Like [`Column::floor`] for an operand, in which [`Value::Json`] is a string of unknown type.
    fn floor_of_operand(&self, operand: &Value) -> Floor {
        let Value::Json(text) = operand else { return self.floor(operand) };
        let value = match self.kind {
            Kind::Integer | Kind::Number => {
                // An unescaped plus sign was decoded as a space.
                let text = text.replace(' ', "+");
                let integer = text.parse::<i128>().ok();
                let integer = integer.map(|integer| documents::untyped(&integer.to_string()));
                integer.or_else(|| Kind::Number.from_text(&text))
            }
            kind => kind.from_text(text),
        };
        value.map_or(Floor::AfterAll, |value| self.floor(&value))
    }

    /// The value of the column's type that equals an operand, if there is one.
    pub(crate) fn equal(&self, operand: &Value) -> Option<Value> {
        if let Floor::At(value) = self.floor_of_operand(operand) { Some(value) } else { None }
    }

    /// Whether an operand is not `null`, and a document with that value would fit the column.
    pub(crate) fn fits(&self, operand: &Value) -> bool {
        let value = self.equal(operand).filter(|value| *value != Value::Null);
        value.is_some_and(|value| documents::fits(self.definition, self.name, &value))
    }

    /// The tests that together select the same values of the column. An equality stays one, so that
    /// its operand does not change the plan.
    pub(crate) fn narrow(&self, test: &Test) -> Vec<Test> {
        let nothing = || below(self.kind.least(), false);
        let narrowed = match test {
            Test::Equal(operand) => match self.equal(operand) {
                Some(value) => Test::Equal(value),
                None => return vec![Test::Equal(self.kind.least()), nothing()],
            },
            Test::OneOf(operands) => {
                Test::OneOf(operands.iter().filter_map(|operand| self.equal(operand)).collect())
            }
            Test::Above { bound, is_included } => match self.floor_of_operand(bound) {
                Floor::At(bound) => above(bound, *is_included),
                Floor::After(floor) => above(floor, false),
                Floor::BeforeAll => self.not_null(),
                Floor::AfterAll => nothing(),
            },
            Test::Below { bound, is_included } => match self.floor_of_operand(bound) {
                Floor::At(bound) => below(bound, *is_included),
                Floor::After(floor) => below(floor, true),
                Floor::BeforeAll | Floor::AfterAll => nothing(),
            },
        };
        vec![narrowed]
    }

    fn not_null(&self) -> Test {
        above(self.kind.least(), true)
    }

    /// The alternatives for the values that sort after one, or before it if `is_descending`.
    fn beyond(&self, floor: &Floor, is_descending: bool) -> Vec<Test> {
        let null = Test::Equal(Value::Null);
        if is_descending {
            return match floor {
                Floor::At(Value::Null) => Vec::new(),
                Floor::At(value) => vec![below(value.clone(), false), null],
                Floor::After(floor) => vec![below(floor.clone(), true), null],
                Floor::BeforeAll => vec![null],
                Floor::AfterAll => vec![self.not_null(), null],
            };
        }
        match floor {
            Floor::At(Value::Null) | Floor::BeforeAll => vec![self.not_null()],
            Floor::At(floor) | Floor::After(floor) => vec![above(floor.clone(), false)],
            Floor::AfterAll => Vec::new(),
        }
    }
}

/// The alternatives that select the rows after a position, in an order of stored columns.
pub(crate) fn beyond(
    definition: &Definition,
    order: &[Ordering],
    position: &[Value],
) -> Vec<Vec<(Field, Test)>> {
    let mut alternatives = Vec::new();
    let mut same = Vec::new();
    for (Ordering { field, is_descending }, value) in order.iter().zip(position) {
        let column = Column::stored(definition, *field);
        let floor = column.floor(value);
        for test in column.beyond(&floor, *is_descending) {
            let mut tests = same.clone();
            tests.push((*field, test));
            alternatives.push(tests);
        }
        let Floor::At(value) = floor else { break };
        same.push((*field, Test::Equal(value)));
    }
    alternatives
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cmp::Ordering::{Greater, Less};

    const DEFINITION: &str = r#"{"from":[],"indexes":[["s"]],
        "columns":{"b":"boolean","f":"number","n":"integer","s":"string"}}"#;

    /// Values of all types, and for each the JSON.
    fn values() -> Vec<(Value, String)> {
        let scalars = r#"null false true -1e300 -9223372036854775808 -1.5 0 5 5.5 6
            9007199254740992 9007199254740993 9223372036854775807 9223372036854775808 1e300
            "" "5" "l" [5] {}"#;
        let long = [255, 256].map(|length| format!("\"{}\"", "k".repeat(length)));
        let all = scalars.split_whitespace().map(str::to_owned).chain(long);
        all.map(|json| (documents::untyped(&json), json)).collect()
    }

    /// As in SQL.
    fn passes(value: &Value, test: &Test) -> bool {
        let is_beyond = |bound: &Value, side: std::cmp::Ordering, is_included: bool| {
            let order = compare(value, bound);
            *value != Value::Null && (order == side || (is_included && order.is_eq()))
        };
        match test {
            Test::Equal(other) => value == other,
            Test::OneOf(others) => others.contains(value),
            Test::Above { bound, is_included } => is_beyond(bound, Greater, *is_included),
            Test::Below { bound, is_included } => is_beyond(bound, Less, *is_included),
        }
    }

    #[test]
    fn any_position_selects_the_stored_values_beyond_it() {
        let definition = Definition::stored(DEFINITION).unwrap();
        for (at, (name, kind)) in definition.columns.iter().enumerate() {
            let stored =
                |(_, json): (Value, String)| documents::stored(&definition, name, *kind, &json);
            let stored = Vec::from_iter(values().into_iter().filter_map(stored));
            for (is_descending, side) in [(false, Greater), (true, Less)] {
                let order = [Ordering { field: Field::Column(at), is_descending }];
                for (position, json) in values() {
                    let alternatives = beyond(&definition, &order, std::slice::from_ref(&position));
                    for value in &stored {
                        let is_selected = alternatives.iter().any(|it| passes(value, &it[0].1));
                        let expected = compare(value, &position) == side;
                        assert_eq!(is_selected, expected, "{name}: {value:?} {side:?} {json}");
                    }
                }
            }
        }
    }

    #[test]
    fn operands_are_rounded_to_the_column() {
        let definition = Definition::stored(DEFINITION).unwrap();
        let column = Column::stored(&definition, Field::Column(2));
        let five = Value::Integer(5);
        let half = Value::Number(5.5);
        let least = Value::Integer(i64::MIN);
        for (test, expected) in [
            (above(half.clone(), true), vec![above(five.clone(), false)]),
            (below(half.clone(), false), vec![below(five.clone(), true)]),
            (Test::Equal(Value::Json("5.0".into())), vec![Test::Equal(five.clone())]),
            (Test::OneOf(vec![half.clone(), five.clone()]), vec![Test::OneOf(vec![five.clone()])]),
            (Test::Equal(half), vec![Test::Equal(least.clone()), below(least, false)]),
        ] {
            assert_eq!(column.narrow(&test), expected, "{test:?}");
        }
    }
}
