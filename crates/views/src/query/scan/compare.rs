//! How a scan tests and sorts values of any type. A comparison matches only values of its own type.

use crate::collection::documents::read;
use crate::collection::paths::{elements, members};
use crate::definition::order::{Comparable, compare};
use crate::definition::value::{Kind, Value};
use crate::rows::change::INDEXED_MAX;
use crate::sink::query::Test;
use sha2::{Digest, Sha256};
use std::cmp::Ordering;

/// No time or number needs more bytes. Longer JSON is not parsed again for each comparison.
const SCALAR_BYTES_MAX: usize = 4096;

/// Whether two canonical JSON values of a field are equal. Numbers, and the times or decimals of a
/// field of that type, are compared by value.
pub(super) fn is_same(kind: Kind, one: &str, other: &str) -> bool {
    fn pairwise<T>(
        one: impl Iterator<Item = T>,
        mut other: impl Iterator<Item = T>,
        is_same: impl Fn(T, T) -> bool,
    ) -> bool {
        { one }.all(|it| other.next().is_some_and(|other| is_same(it, other)))
            && other.next().is_none()
    }
    let has_spellings = |json: &str| {
        let is_typed = matches!(kind, Kind::Time | Kind::Decimal) && json.starts_with('"');
        let is_number = json.starts_with(|first: char| first == '-' || first.is_ascii_digit());
        (is_typed || is_number) && json.len() <= SCALAR_BYTES_MAX
    };
    match (one.as_bytes().first(), other.as_bytes().first()) {
        (Some(b'['), Some(b'[')) => {
            pairwise(elements(one), elements(other), |it, other| is_same(kind, it, other))
        }
        (Some(b'{'), Some(b'{')) => pairwise(members(one), members(other), |it, other| {
            it.0 == other.0 && is_same(Kind::Json, it.1, other.1)
        }),
        _ if has_spellings(one) && has_spellings(other) => {
            compare(&read(kind, one), &read(kind, other)).is_eq()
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
#[derive(Clone)]
pub(crate) struct SortKey(Vec<(Value, bool)>);

impl SortKey {
    /// The key of these values.
    pub(crate) fn at(values: Vec<Value>, directions: impl Iterator<Item = bool>) -> SortKey {
        SortKey(values.into_iter().zip(directions).collect())
    }

    /// Whether [`SortKey::into_cursor`] changes a value, or may have changed it.
    pub(super) fn has_long_value(&self) -> bool {
        self.0.iter().any(|(value, _)| start_of_long(value).is_some())
    }

    pub(crate) fn values(&self) -> Vec<Value> {
        self.0.iter().map(|(value, _)| value.clone()).collect()
    }

    pub(crate) fn into_values(self) -> Vec<Value> {
        self.0.into_iter().map(|(value, _)| value).collect()
    }

    /// Its values, short enough for a URL.
    pub(crate) fn into_cursor(self) -> Vec<Value> {
        self.0.into_iter().map(|(value, _)| abbreviation(&value).unwrap_or(value)).collect()
    }
}

impl FromIterator<(Value, bool)> for SortKey {
    fn from_iter<I: IntoIterator<Item = (Value, bool)>>(parts: I) -> SortKey {
        SortKey(Vec::from_iter(parts))
    }
}

/// As much of a long string, object or array as an index would hold.
fn start_of_long(value: &Value) -> Option<&str> {
    let (Value::Text(text) | Value::Json(text)) = value else { return None };
    text.char_indices().nth(INDEXED_MAX).map(|(end, _)| &text[..end])
}

/// The start of a long value, and a hash that identifies all of it. It compares with any value that
/// has another start as the long value does.
fn abbreviation(value: &Value) -> Option<Value> {
    let start = start_of_long(value)?;
    let short = |text: &str| {
        start.to_owned() + &data_encoding::HEXLOWER.encode(&Sha256::digest(text)[..16])
    };
    match value {
        Value::Text(text) => Some(Value::Text(short(text))),
        Value::Json(text) => Some(Value::Json(short(text))),
        _ => None,
    }
}

/// The key at which the previous page has ended. It recovers its abbreviated values from the keys
/// with which it is compared.
pub(super) struct Cursor {
    key: SortKey,
    /// For each value, whether it is still abbreviated.
    is_abbreviated: Vec<bool>,
}

impl Cursor {
    pub(super) fn new(key: SortKey) -> Cursor {
        let is_abbreviated = key.0.iter().map(|it| start_of_long(&it.0).is_some()).collect();
        Cursor { key, is_abbreviated }
    }

    /// Whether a key comes after it, or `None` if that depends on a value that it has not met yet.
    pub(super) fn precedes(&mut self, key: &SortKey) -> Option<bool> {
        let own = self.key.0.iter_mut().zip(&mut self.is_abbreviated);
        for (((own, is_descending), is_abbreviated), (value, _)) in own.zip(&key.0) {
            if *is_abbreviated && start_of_long(own) == start_of_long(value) {
                if abbreviation(value).as_ref() != Some(&*own) {
                    return None;
                }
                own.clone_from(value);
                *is_abbreviated = false;
            }
            let order = compare(own, value);
            if order.is_ne() {
                return Some(order.is_lt() != *is_descending);
            }
        }
        Some(false)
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
        assert!(is_same(Kind::Json, r#"[1,{"a":2.0}]"#, r#"[1.0,{"a":2}]"#));
        assert!(is_same(Kind::Decimal, r#"["1.50"]"#, "[1.5]"));
        assert!(is_same(Kind::Time, r#"["2027-03-01"]"#, r#"["2027-03-01T01:00:00+01:00"]"#));
        let is_same = |one, other| is_same(Kind::Json, one, other);
        for (one, other) in [("[1]", "[1,1]"), ("[]", "{}"), (r#"{"a":1}"#, r#"{"b":1}"#)] {
            assert!(!is_same(one, other) && !is_same(other, one), "{one} {other}");
        }
    }
}
