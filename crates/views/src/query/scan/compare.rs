//! How a scan compares values of any type.
//!
//! Values sort as null, booleans, numbers, times, strings, and then objects and arrays. Within one
//! type, the order is that of the databases. A comparison matches only values of its own type.

use crate::collection::documents::untyped;
use crate::collection::paths::{elements, members};
use crate::definition::value::{Kind, Value};
use crate::rows::change::INDEXED_MAX;
use crate::sink::query::Test;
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
pub(super) enum Comparable<'v> {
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
    pub(super) fn of(value: &Value) -> Comparable<'_> {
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

/// Whether two canonical JSON values are equal. Numbers are compared by value.
pub(super) fn is_same(one: &str, other: &str) -> bool {
    fn pairwise<T>(
        one: impl Iterator<Item = T>,
        mut other: impl Iterator<Item = T>,
        is_same: impl Fn(T, T) -> bool,
    ) -> bool {
        { one }.all(|it| other.next().is_some_and(|other| is_same(it, other)))
            && other.next().is_none()
    }
    match (one.as_bytes().first(), other.as_bytes().first()) {
        (Some(b'['), Some(b'[')) => pairwise(elements(one), elements(other), is_same),
        (Some(b'{'), Some(b'{')) => pairwise(members(one), members(other), |it, other| {
            it.0 == other.0 && is_same(it.1, other.1)
        }),
        (Some(b'-' | b'0'..=b'9'), Some(b'-' | b'0'..=b'9')) => {
            compare(&untyped(one), &untyped(other)).is_eq()
        }
        _ => one == other,
    }
}

/// A [`Test`] that is ready to be applied. Its values are sorted.
pub(super) enum Comparison {
    OneOf(Vec<Value>),
    Beyond { bounds: Vec<Value>, side: Ordering, is_included: bool },
}

/// Expands each untyped parameter, which is [`Value::Json`], to a string and, if possible, a number
/// or a boolean. A bound that is a number is nothing else.
fn readings(parameters: &[Value], is_bound: bool) -> Vec<Value> {
    let mut values = Vec::new();
    for parameter in parameters {
        let Value::Json(text) = parameter else {
            values.push(parameter.clone());
            continue;
        };
        // An unescaped plus sign was decoded as a space.
        let number = text.replace("e ", "e+");
        let integer = number.parse::<i128>().ok().map(|integer| match i64::try_from(integer) {
            Ok(integer) => Value::Integer(integer),
            Err(_) => Value::Json(integer.to_string()),
        });
        let number = integer.or_else(|| Kind::Number.from_text(&number));
        values.extend((number.is_none() || !is_bound).then(|| Value::Text(text.clone())));
        values.extend(number.or_else(|| text.parse().ok().map(Value::Boolean)));
    }
    values.sort_by(compare);
    values
}

impl Comparison {
    pub(super) fn new(test: &Test) -> Comparison {
        let beyond = |bound, side, is_included: &bool| {
            let bounds = readings(std::slice::from_ref(bound), true);
            Comparison::Beyond { bounds, side, is_included: *is_included }
        };
        match test {
            Test::Equal(value) => Comparison::OneOf(readings(std::slice::from_ref(value), false)),
            Test::OneOf(values) => Comparison::OneOf(readings(values, false)),
            Test::Above { bound, is_included } => beyond(bound, Ordering::Greater, is_included),
            Test::Below { bound, is_included } => beyond(bound, Ordering::Less, is_included),
        }
    }

    pub(super) fn holds(&self, value: &Comparable<'_>) -> bool {
        match self {
            Comparison::OneOf(list) => {
                list.binary_search_by(|it| value.compare(it).reverse()).is_ok()
            }
            Comparison::Beyond { bounds, side, is_included } => {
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
            let comparison = Comparison::new(&test);
            let holds = |json: &&str| comparison.holds(&Comparable::of(&untyped(json)));
            ASCENDING.into_iter().filter(holds).collect::<Vec<_>>()
        };
        let given = |text: &str| Value::Json(text.into());
        assert_eq!(matching(Test::Equal(given("5"))), ["5", "\"5\""]);
        assert_eq!(matching(Test::Equal(given("5.0"))), ["5"]);
        assert_eq!(matching(Test::Equal(given("true"))), ["true", "\"true\""]);
        assert_eq!(matching(Test::OneOf(vec![given("null"), given("[5]"), given("{}")])), [""; 0]);
        assert_eq!(matching(Test::Equal(Value::Null)), ["null"]);
        assert_eq!(matching(Test::Equal(given("9007199254740993"))), ["9007199254740993"]);
        let below = |text| matching(Test::Below { bound: given(text), is_included: false });
        assert_eq!((below("5"), below("a")), (vec!["-1.5"], vec!["\"\"", "\"5\""]));
    }

    #[test]
    fn objects_and_arrays_are_equal_if_their_parts_are() {
        assert!(is_same(r#"[1,{"a":2.0}]"#, r#"[1.0,{"a":2}]"#));
        for (one, other) in [("[1]", "[1,1]"), ("[]", "{}"), (r#"{"a":1}"#, r#"{"b":1}"#)] {
            assert!(!is_same(one, other) && !is_same(other, one), "{one} {other}");
        }
    }
}
