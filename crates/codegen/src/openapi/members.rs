//! Keeps the finished parts of a document as text. As a tree of values, they would take ten times
//! the memory.

use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;

/// The fields of an object.
pub(super) type Members = BTreeMap<String, Box<RawValue>>;

/// The JSON text of a value.
pub(super) fn serialized(value: &Value) -> Box<RawValue> {
    to_raw_value(value).expect("a JSON value can be serialized")
}
