//! Converts the values that `mongoexport` wraps, such as `{"$date":…}`, to plain JSON. A value that
//! has no exact plain form stays as it is.

use super::columns::types;
use super::described::Described;
use data_encoding::{BASE64, HEXLOWER};
use jiff::Timestamp;
use serde_json::{Number, Value};

/// Unwraps the values for which the schema has a type other than `object`, and with `also_untyped`
/// those for which it has none. Any other handler may expect the wrapper.
pub(super) fn unwrap_all(
    described: &Described,
    schemas: &[&Value],
    also_untyped: bool,
    value: &mut Value,
) {
    if let Some(plain) = unwrapped(value) {
        let types = Vec::from_iter(schemas.iter().flat_map(|schema| types(schema)));
        if (also_untyped || !types.is_empty()) && !types.iter().any(|name| name == "object") {
            *value = plain;
        }
    } else if let Value::Object(fields) = value {
        for (name, field) in fields {
            unwrap_all(described, &described.field(schemas, name), also_untyped, field);
        }
    } else if let Value::Array(items) = value {
        let schemas = Vec::from_iter(schemas.iter().flat_map(|it| described.parts(&it["items"])));
        items.iter_mut().for_each(|item| unwrap_all(described, &schemas, also_untyped, item));
    }
}

pub(super) fn unwrapped(value: &Value) -> Option<Value> {
    let (name, inner) = value.as_object().filter(|fields| fields.len() == 1)?.iter().next()?;
    Some(match (name.as_str(), inner.as_str()) {
        ("$oid" | "$date" | "$uuid" | "$numberDecimal", Some(text)) => text.into(),
        ("$numberInt" | "$numberLong", Some(text)) => text.parse::<i64>().ok()?.into(),
        ("$numberDouble", Some(text)) => Number::from_f64(text.parse().ok()?)?.into(),
        ("$date", None) => {
            let milliseconds = inner.as_i64().or_else(|| unwrapped(inner)?.as_i64())?;
            Timestamp::from_millisecond(milliseconds).ok()?.to_string().into()
        }
        ("$binary", None) if inner["subType"] == "04" => {
            let bytes = BASE64.decode(inner["base64"].as_str()?.as_bytes()).ok()?;
            let bytes: [u8; 16] = bytes.try_into().ok()?;
            [0..4, 4..6, 6..8, 8..10, 10..16].map(|at| HEXLOWER.encode(&bytes[at])).join("-").into()
        }
        _ => return None,
    })
}

/// The digits of `ObjectId(…)`, which is its form in CSV, or else the cell.
pub(super) fn without_object_id(cell: &str) -> &str {
    let digits = cell.strip_prefix("ObjectId(").and_then(|rest| rest.strip_suffix(')'));
    digits
        .filter(|it| it.len() == 24 && it.bytes().all(|it| it.is_ascii_hexdigit()))
        .unwrap_or(cell)
}
