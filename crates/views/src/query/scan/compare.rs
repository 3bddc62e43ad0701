//! How a scan compares values of any type.
//!
//! Values sort as null, booleans, numbers, times, strings, and then objects and arrays. Within one
//! type, the order is that of the databases. A comparison matches only values of its own type.

use crate::definition::value::{Kind, Value};
use crate::rows::change::INDEXED_MAX;
use crate::rows::merge::Document;
use crate::sink::query::{Field, Test};
use sha2::{Digest, Sha256};
use std::cmp::Ordering;

/// A number, exactly.
#[derive(Clone, Copy)]
pub(super) enum Number {
    Integer(i128),
    Float(f64),
}

/// A value without the differences that do not affect its order.
#[derive(PartialEq, PartialOrd)]
enum Comparable<'v> {
    Null,
    Boolean(bool),
    Number(Number),
    Time(i64),
    Text(&'v str),
    Composite(&'v str),
}

impl Number {
    pub(super) fn of(value: &Value) -> Option<Number> {
        match value {
            Value::Integer(integer) => Some(Number::Integer((*integer).into())),
            Value::Number(float) => Some(Number::Float(*float)),
            Value::Json(text) => text.parse().ok().map(Number::Integer),
            Value::Null | Value::Text(_) | Value::Boolean(_) | Value::Time(_) => None,
        }
    }
}

impl PartialEq for Number {
    fn eq(&self, other: &Number) -> bool {
        self.partial_cmp(other) == Some(Ordering::Equal)
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Number) -> Option<Ordering> {
        match (*self, *other) {
            (Number::Integer(one), Number::Integer(other)) => Some(one.cmp(&other)),
            (Number::Float(one), Number::Float(other)) => one.partial_cmp(&other),
            // If they are equal as floats, the float is whole, and the integer may have been
            // rounded.
            (Number::Integer(one), Number::Float(other)) => {
                Some((one as f64).partial_cmp(&other)?.then(one.cmp(&(other as i128))))
            }
            (Number::Float(_), Number::Integer(_)) => {
                other.partial_cmp(self).map(Ordering::reverse)
            }
        }
    }
}

impl Comparable<'_> {
    fn of(value: &Value) -> Comparable<'_> {
        match (value, Number::of(value)) {
            (_, Some(number)) => Comparable::Number(number),
            (Value::Boolean(value), _) => Comparable::Boolean(*value),
            (Value::Time(time), _) => Comparable::Time(*time),
            (Value::Text(text), _) => Comparable::Text(text),
            (Value::Json(text), _) => Comparable::Composite(text),
            _ => Comparable::Null,
        }
    }

    /// No value is NaN, so the order is total.
    fn compare(&self, other: &Value) -> Ordering {
        self.partial_cmp(&Comparable::of(other)).unwrap_or(Ordering::Equal)
    }

    /// The order, if both have the same type.
    fn compare_alike(&self, other: &Value) -> Option<Ordering> {
        let other = Comparable::of(other);
        self.partial_cmp(&other)
            .filter(|_| std::mem::discriminant(self) == std::mem::discriminant(&other))
    }
}

pub(super) fn compare(one: &Value, other: &Value) -> Ordering {
    Comparable::of(one).compare(other)
}

/// Whether a value is neither null, an object nor an array.
pub(super) fn is_scalar(value: &Value) -> bool {
    !matches!(Comparable::of(value), Comparable::Null | Comparable::Composite(_))
}

/// The approximate size of a value in bytes.
pub(super) fn weight(value: &Value) -> usize {
    if let Value::Text(text) | Value::Json(text) = value { text.len() } else { 8 }
}

/// A comparison of a field.
pub(super) struct Condition {
    field: Field,
    check: Check,
}

/// The values of a check are sorted. They include every reading of an untyped parameter.
enum Check {
    OneOf(Vec<Value>),
    NoneOf(Vec<Value>),
    Beyond { bounds: Vec<Value>, side: Ordering, is_included: bool },
    NotNull,
}

/// Expands each untyped parameter, which is [`Value::Json`], to a string and, if possible, a number
/// or a boolean.
fn readings(parameters: impl IntoIterator<Item = Value>) -> Vec<Value> {
    let mut values = Vec::new();
    for parameter in parameters {
        let Value::Json(text) = parameter else {
            values.push(parameter);
            continue;
        };
        // An unescaped plus sign was decoded as a space.
        let number = text.replace("e ", "e+");
        let integer = number.parse::<i128>().ok().map(|integer| match i64::try_from(integer) {
            Ok(integer) => Value::Integer(integer),
            Err(_) => Value::Json(integer.to_string()),
        });
        values.extend(integer.or_else(|| Kind::Number.from_text(&number)));
        values.extend(text.parse().ok().map(Value::Boolean));
        values.push(Value::Text(text));
    }
    values.sort_by(compare);
    values
}

impl Condition {
    pub(super) fn passes(field: Field, test: Test) -> Condition {
        let check = match test {
            Test::Equal(value) => Check::OneOf(readings([value])),
            Test::OneOf(values) => Check::OneOf(readings(values)),
            Test::Above { bound: Value::Null, .. } => Check::NotNull,
            Test::Above { bound, is_included } => {
                Check::Beyond { bounds: readings([bound]), side: Ordering::Greater, is_included }
            }
            Test::Below { bound, is_included } => {
                Check::Beyond { bounds: readings([bound]), side: Ordering::Less, is_included }
            }
        };
        Condition { field, check }
    }

    pub(super) fn differs(field: Field, value: Value) -> Condition {
        Condition { field, check: Check::NoneOf(readings([value])) }
    }

    pub(super) fn holds(&self, row: &Document) -> bool {
        let value = match self.field {
            Field::Key => Comparable::Text(&row.key),
            Field::Column(column) => Comparable::of(&row.values[column]),
        };
        let is_in =
            |list: &[Value]| list.binary_search_by(|it| value.compare(it).reverse()).is_ok();
        match &self.check {
            Check::NotNull => value != Comparable::Null,
            Check::OneOf(values) => is_in(values),
            Check::NoneOf(values) => !matches!(value, Comparable::Composite(_)) && !is_in(values),
            Check::Beyond { bounds, side, is_included } => {
                let mut orders = bounds.iter().filter_map(|bound| value.compare_alike(bound));
                orders.any(|order| order == *side || (*is_included && order.is_eq()))
            }
        }
    }
}

/// The values by which a row or group is sorted, each with whether it is descending.
pub(super) struct SortKey(Vec<(Value, bool)>);

impl SortKey {
    /// The key of these values. It must fit in a cursor, so a long string keeps only as much as an
    /// index would, and a hash that tells it from others.
    pub(super) fn of(values: Vec<Value>, directions: impl Iterator<Item = bool>) -> SortKey {
        let short = |text: String| match text.char_indices().nth(INDEXED_MAX) {
            None => text,
            Some((end, _)) => {
                text[..end].to_owned()
                    + &data_encoding::HEXLOWER.encode(&Sha256::digest(&text)[..16])
            }
        };
        let values = values.into_iter().map(|value| match value {
            Value::Text(text) => Value::Text(short(text)),
            Value::Json(text) => Value::Json(short(text)),
            value => value,
        });
        SortKey::at(values.collect(), directions)
    }

    /// The key that returned these [`SortKey::values`].
    pub(super) fn at(values: Vec<Value>, directions: impl Iterator<Item = bool>) -> SortKey {
        SortKey(values.into_iter().zip(directions).collect())
    }

    pub(super) fn values(&self) -> Vec<Value> {
        self.0.iter().map(|(value, _)| value.clone()).collect()
    }

    pub(super) fn into_values(self) -> Vec<Value> {
        self.0.into_iter().map(|(value, _)| value).collect()
    }
}

impl Ord for SortKey {
    fn cmp(&self, other: &SortKey) -> Ordering {
        let mut orders = self.0.iter().zip(&other.0).map(|((one, is_descending), (other, _))| {
            if *is_descending { compare(other, one) } else { compare(one, other) }
        });
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}

impl PartialOrd for SortKey {
    fn partial_cmp(&self, other: &SortKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for SortKey {
    fn eq(&self, other: &SortKey) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for SortKey {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collection::documents::untyped;

    const ASCENDING: [&str; 14] = [
        "null",
        "false",
        "true",
        "-1.5",
        "5",
        "9007199254740992.0",
        "9007199254740993",
        "18446744073709551615",
        "1e300",
        "\"\"",
        "\"5\"",
        "\"true\"",
        "[5]",
        "{}",
    ];

    #[test]
    fn mixed_types_have_a_total_order() {
        for (at, one) in ASCENDING.iter().enumerate() {
            for (other_at, other) in ASCENDING.iter().enumerate() {
                assert_eq!(
                    compare(&untyped(one), &untyped(other)),
                    at.cmp(&other_at),
                    "{one} {other}"
                );
            }
        }
    }

    #[test]
    fn an_untyped_parameter_is_read_as_the_type_of_the_stored_value() {
        let matching = |test: Test| {
            let condition = Condition::passes(Field::Column(0), test);
            let row = |json: &str| Document { values: vec![untyped(json)], ..Document::default() };
            ASCENDING.into_iter().filter(|json| condition.holds(&row(json))).collect::<Vec<_>>()
        };
        let given = |text: &str| Value::Json(text.into());
        assert_eq!(matching(Test::Equal(given("5"))), ["5", "\"5\""]);
        assert_eq!(matching(Test::Equal(given("5.0"))), ["5"]);
        assert_eq!(matching(Test::Equal(given("true"))), ["true", "\"true\""]);
        assert_eq!(matching(Test::OneOf(vec![given("null"), given("[5]"), given("{}")])), [""; 0]);
        assert_eq!(matching(Test::Equal(Value::Null)), ["null"]);
        assert_eq!(matching(Test::Equal(given("9007199254740993"))), ["9007199254740993"]);
        assert_eq!(
            matching(Test::Below { bound: given("5"), is_included: false }),
            ["-1.5", "\"\""]
        );
        assert_eq!(
            matching(Test::Above { bound: Value::Null, is_included: false }),
            ASCENDING[1..]
        );
    }
}
