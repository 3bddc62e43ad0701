//! How the documents of a queryable type are named and addressed in their generated view.
//!
//! The view of the type `account` is `_account`, which no user can choose. Its columns are the
//! metadata below, and fields of the state under their paths, such as `address.city`. The
//! definition alone therefore says how to compute a row.

use crate::definition::value::{Kind, Value, decimal_in};
use crate::definition::{Definition, KEY, sums, time};
use crate::rows::change::check_limits;
use crate::rows::merge::Document;
use quokka_core::EntityType;
use std::ops::Range;

/// Another name for the key in queries.
pub const ID: &str = "entity_id";
/// The column of the entity's version.
pub const VERSION: &str = "entity_version";
/// The column of the commit time of that version.
pub const COMMITTED_AT: &str = "committed_at";
/// The column of the whole state.
pub const STATE: &str = "entity_state";
/// The column of the state's schema version.
pub(crate) const SHAPE: &str = "entity_shape";
/// The columns that every generated view has.
pub(crate) const METADATA: [(&str, Kind); 4] = [
    (VERSION, Kind::Integer),
    (COMMITTED_AT, Kind::Time),
    (STATE, Kind::Json),
    (SHAPE, Kind::Integer),
];
pub use crate::definition::UNFIT;
/// Marks an array in an index.
pub const ELEMENTS: &str = "[]";
pub use quokka_core::csv::IN_STATE;

/// The longest path of a field.
const PATH_BYTES_MAX: usize = 16 << 10;

/// The times from 1973 to 2286 in seconds. As milliseconds, they are all in early 1970.
pub(crate) const SECONDS_RANGE: Range<i64> = 100_000_000..10_000_000_000;

/// A field of the state that has one scalar type according to the schema.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScalarField {
    /// The keys that lead to it.
    pub(crate) path: Vec<String>,
    /// Its type.
    pub(crate) kind: Kind,
    /// Whether it holds unsigned 64-bit integers.
    pub(crate) is_unsigned: bool,
    /// Whether the schema allows values that are too long or too large for an index.
    pub(crate) may_not_fit: bool,
}

/// The name of a type's generated view.
pub fn view_of(entity_type: &str) -> EntityType {
    EntityType::trusted(&format!("_{entity_type}"))
}

/// The type whose documents a view holds, or `None` if the view is hand-written.
pub fn type_of(view: &str) -> Option<&str> {
    view.strip_prefix('_')
}

/// Whether a name refers to metadata, unless it has the prefix [`IN_STATE`].
pub fn is_metadata(name: &str) -> bool {
    name == KEY || name == ID || METADATA.iter().any(|(known, _)| *known == name)
}

/// Returns a function that takes the version, commit time, state and schema version from a row of a
/// generated view.
pub fn metadata(definition: &Definition) -> impl Fn(&Document) -> [&Value; 4] + use<> {
    let columns = [VERSION, COMMITTED_AT, STATE, SHAPE].map(|name| definition.column(name));
    move |row| columns.map(|column| column.map_or(&Value::Null, |(at, _)| &row.values[at]))
}

/// The one spelling of a field's name: with [`IN_STATE`] only if it needs that.
pub fn canonical(name: &str) -> &str {
    name.strip_prefix(IN_STATE).filter(|path| !is_metadata(path)).unwrap_or(name)
}

/// The keys that lead to a field of the state.
pub fn steps(name: &str) -> impl Iterator<Item = &str> {
    name.strip_prefix(IN_STATE).unwrap_or(name).split('.')
}

/// Fails unless the name is a path of non-empty keys.
pub(crate) fn check_path(name: &str) -> Result<(), String> {
    if name.len() > PATH_BYTES_MAX {
        return Err(format!("the path of a field can have at most {PATH_BYTES_MAX} bytes"));
    }
    if steps(name).any(str::is_empty) {
        return Err(format!("{name:?} is not the path of a field, such as address.city"));
    }
    Ok(())
}

/// The column with the elements of an array, given its path, or `tags[]` or `lines[].sku`.
pub(crate) fn elements_column(name: &str) -> String {
    canonical(&name.replace(ELEMENTS, "")).to_owned() + ELEMENTS
}

/// Converts JSON to a value of whatever type it has. Objects, arrays and integers above `i64::MAX`
/// remain JSON.
pub fn untyped(json: &str) -> Value {
    let kind = match json.as_bytes().first() {
        Some(b'"') => Kind::String,
        Some(b't' | b'f') => Kind::Boolean,
        Some(b'-' | b'0'..=b'9') if json.contains(['.', 'e', 'E']) => Kind::Number,
        Some(b'-' | b'0'..=b'9') => Kind::Integer,
        _ => Kind::Json,
    };
    kind.from_json(json).unwrap_or_else(|_| Value::Json(json.to_owned()))
}

/// Converts JSON to a type without loss, or returns `None` if that is not possible. This accepts
/// more than [`Kind::from_json`] does, because JSON Schema does, and more than a column holds.
pub fn typed(kind: Kind, json: &str) -> Option<Value> {
    match kind {
        _ if json == "null" => Some(Value::Null),
        // 5.0 and 1e16 are integers.
        Kind::Integer if json.contains(['.', 'e', 'E']) => {
            let range = i64::MIN as f64..i64::MAX as f64;
            let is_integer = |number: &f64| number.fract() == 0.0 && range.contains(number);
            json.parse().ok().filter(is_integer).map(|number| Value::Integer(number as i64))
        }
        Kind::Number if json.parse().is_ok_and(is_rounded_as_float) => None,
        Kind::Time if json.starts_with('"') => {
            let text: String = serde_json::from_str(json).ok()?;
            // Digits alone could be a date or milliseconds.
            time::parse(&text).filter(|_| text.parse::<i64>().is_err()).map(Value::Time)
        }
        Kind::Time => time::parse_milliseconds(json).map(Value::Time),
        Kind::Decimal => decimal_in(json).map(Value::Decimal),
        _ => kind.from_json(json).ok(),
    }
}

fn is_rounded_as_float(integer: i128) -> bool {
    integer != integer as f64 as i128
}

/// What JSON means in a field of this type. A value of another type keeps its own, so only `null`
/// is null.
pub fn read(kind: Kind, json: &str) -> Value {
    match kind {
        Kind::Json => untyped(json),
        kind => typed(kind, json).unwrap_or_else(|| untyped(json)),
    }
}

/// The value that a column stores for this JSON, or `None` if it cannot hold exactly what
/// [`read`] returns. `kind` is the type of the column, or of its elements.
pub(crate) fn stored(
    definition: &Definition,
    column: &str,
    kind: Kind,
    json: &str,
) -> Option<Value> {
    typed(kind, json).filter(|value| fits(definition, column, value))
}

/// Whether a column, its indexes and its totals hold a value that has the column's type.
pub(crate) fn fits(definition: &Definition, column: &str, value: &Value) -> bool {
    match value {
        Value::Time(moment) => time::COLUMN_RANGE.contains(moment),
        Value::Decimal(decimal) => decimal.fits_column(),
        Value::Number(number) => sums::fits_total(*number) || !definition.is_summed(column),
        value => check_limits(column, value, definition).is_ok(),
    }
}

/// Whether the JSON of a time is a number that was probably meant as seconds.
pub(crate) fn is_in_seconds(json: &str) -> bool {
    json.parse().is_ok_and(|number: f64| SECONDS_RANGE.contains(&(number as i64)))
}

/// The SQL name of a column: `address.zipCode` becomes `address_zip_code`. Tables are created with
/// these names, so the rule must not change.
pub(crate) fn sql_name(column: &str) -> String {
    let path = column.strip_prefix(IN_STATE).map(|path| format!("state.{path}"));
    let (mut name, mut before) = (String::new(), '_');
    for letter in path.as_deref().unwrap_or(column).chars() {
        // MySQL allows no names with characters beyond the Basic Multilingual Plane.
        let is_kept = letter.is_alphanumeric() && letter <= '\u{ffff}';
        if !is_kept || (letter.is_uppercase() && (before.is_lowercase() || before.is_numeric())) {
            name.push('_');
        }
        name.extend(letter.to_lowercase().filter(|_| is_kept));
        before = letter;
    }
    name.split('_').filter(|word| !word.is_empty()).collect::<Vec<_>>().join("_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_get_their_type_only_without_loss() {
        for (kind, json, expected) in [
            (Kind::Integer, "5.0", Some("5")),
            (Kind::Integer, "1e16", Some("10000000000000000")),
            (Kind::Integer, "5.5", None),
            (Kind::Integer, "1e19", None),
            (Kind::Integer, "9223372036854775808", None),
            (Kind::Number, "9007199254740992", Some("9007199254740992")),
            (Kind::Number, "9007199254740993", None),
            (Kind::Decimal, r#""1.50""#, Some("1.5")),
            (Kind::Decimal, "19.99", Some("19.99")),
            (Kind::Decimal, r#""free""#, None),
            (Kind::Time, r#""9999-12-31T23:59:59Z""#, Some("9999-12-31T23:59:59.000000Z")),
            (Kind::Time, r#""0001-01-01T00:00:00Z""#, Some("0001-01-01T00:00:00.000000Z")),
            (Kind::Time, r#""0 days""#, None),
            (Kind::Time, r#""2027-03-02T10:00:00""#, Some("2027-03-02T10:00:00.000000Z")),
            (Kind::Time, r#""2027-02-01""#, Some("2027-02-01T00:00:00.000000Z")),
            (Kind::Time, r#""2027""#, None),
        ] {
            assert_eq!(typed(kind, json).and_then(|it| it.text()).as_deref(), expected, "{json}");
        }
    }

    #[test]
    fn a_column_stores_a_value_only_as_a_scan_reads_it() {
        let text = r#"{"from":[],"indexes":[["a"]],"totals":[{"sum":["a"]}]}"#;
        let definition: Definition = serde_json::from_str(text).unwrap();
        let long = format!("{:?}", "x".repeat(256));
        for (kind, json, fits_limited, fits_plain) in [
            (Kind::String, long.as_str(), false, true),
            (Kind::Integer, "19.5", false, false),
            (Kind::Number, "19.5", true, true),
            (Kind::Number, "1e-25", false, true),
            (Kind::Number, "1e18", false, true),
            (Kind::Number, "18446744073709551615", false, false),
            (Kind::Decimal, r#""1e-18""#, true, true),
            (Kind::Decimal, r#""1e-19""#, false, false),
            (Kind::Time, r#""0000-01-01""#, false, false),
            (Kind::Time, r#""soon""#, false, false),
        ] {
            let value = read(kind, json);
            assert_ne!(value, Value::Null, "{json}");
            for (column, fits) in [("a", fits_limited), ("b", fits_plain)] {
                let expected = fits.then(|| value.clone());
                assert_eq!(stored(&definition, column, kind, json), expected, "{column} {json}");
            }
        }
    }

    #[test]
    fn sql_names_are_snake_case() {
        for (column, expected) in [
            ("address.zipCode", "address_zip_code"),
            ("_id", "id"),
            ("$.key", "state_key"),
            ("URL", "url"),
            ("a`b\"?c", "a_b_c"),
            ("Größe", "größe"),
            ("entity_state", "entity_state"),
        ] {
            assert_eq!(sql_name(column), expected);
        }
    }
}
