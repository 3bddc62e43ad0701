//! Maps a CSV column to a field of the request. The field's type comes from the command's schema,
//! and is never inferred from the cells.

use super::described::Described;
use anyhow::{bail, ensure};
use quokka_core::Json;
use quokka_core::json::DEPTH_MAX;
use serde_json::{Map, Number, Value};
use std::collections::BTreeSet;

/// The advice if the request schema has no fields at all.
const NEEDS_SCHEMA: &str = "the command's request schema declares no fields, so the types of the \
    columns are unknown. In a collection, pass a schema to `documents` and send the file to `put`; \
    give any other command a `request` schema. Or send JSON Lines, which needs no schema";
const NEEDS_TYPE: &str = "Declare its type in the schema, or ignore the column with --skip";

pub(super) struct Column {
    /// The path of the field in the request.
    path: Vec<String>,
    /// The allowed JSON Schema types.
    types: BTreeSet<String>,
    is_required: bool,
    /// Whether its `format` is `date` or `date-time`, which the server does not check.
    pub is_date: bool,
}

impl Column {
    /// Looks up a column by name. Dots in the name select nested fields.
    pub(super) fn of(described: &Described, request: &Value, name: &str) -> anyhow::Result<Column> {
        let mut parts = described.parts(request);
        let is_nested = parts.iter().any(|part| part["properties"].get(name).is_some());
        let path: Vec<&str> = if is_nested { vec![name] } else { name.split('.').collect() };
        ensure!(path.len() <= DEPTH_MAX, "the field is nested deeper than {DEPTH_MAX} levels");
        let mut is_required = true;
        for (depth, step) in path.iter().enumerate() {
            let lists = parts.iter().filter_map(|part| part["required"].as_array());
            is_required &= lists.flatten().any(|required| required == step);
            let fields = parts.iter().filter_map(|part| {
                let other = part.get("additionalProperties").filter(|other| other.is_object());
                part["properties"].get(step).or(other)
            });
            let fields: Vec<&Value> = fields.flat_map(|field| described.parts(field)).collect();
            if fields.is_empty() {
                let known = parts.iter().filter_map(|part| part["properties"].as_object());
                let known: Vec<&str> = known.flat_map(Map::keys).map(String::as_str).collect();
                ensure!(!known.is_empty() || depth > 0, NEEDS_SCHEMA);
                ensure!(
                    !known.is_empty(),
                    "the request schema declares no fields at this path. {NEEDS_TYPE}"
                );
                bail!(
                    "the request has no field {step:?}; its fields are: {}. Rename the column, or \
                     ignore it with --skip",
                    known.join(", ")
                );
            }
            parts = fields;
        }
        let mut formats = parts.iter().filter_map(|part| part["format"].as_str());
        let is_date = formats.any(|format| matches!(format, "date" | "date-time"));
        let types: BTreeSet<String> = parts.into_iter().flat_map(types).collect();
        ensure!(
            !types.is_empty(),
            "the request schema declares no type for this field. {NEEDS_TYPE}"
        );
        Ok(Column {
            path: path.into_iter().map(str::to_owned).collect(),
            types,
            is_required,
            is_date,
        })
    }

    /// Whether one of the two fields contains the other.
    pub(super) fn overlaps(&self, other: &Column) -> bool {
        self.path.starts_with(&other.path) || other.path.starts_with(&self.path)
    }

    /// Whether the schema allows this type.
    pub(super) fn takes(&self, name: &str) -> bool {
        self.types.contains(name)
    }

    /// Sets the field. A cell of the wrong type is sent as a string, so the server reports the
    /// error.
    pub(super) fn put(&self, cell: &str, request: &mut Value) {
        let value = match cell.trim() {
            "" if cell.is_empty() || !self.takes("string") => {
                if !(self.is_required && self.takes("null")) {
                    return;
                }
                Some(Value::Null)
            }
            _ if self.takes("string") => None,
            text => self.types.iter().find_map(|name| match name.as_str() {
                "boolean" => boolean(text).map(Value::Bool),
                "integer" => integer(text).map(Value::Number),
                "number" => number(text).map(Value::Number),
                "array" | "object" => Json::canonical(text.as_bytes())
                    .ok()?
                    .parse()
                    .ok()
                    .filter(|value: &Value| value.is_array() || value.is_object()),
                _ => None,
            }),
        };
        let target = self.path.iter().fold(request, |target, step| &mut target[step]);
        *target = value.unwrap_or_else(|| cell.into());
    }
}

fn types(schema: &Value) -> Vec<String> {
    let mut found: Vec<&str> = schema["type"].as_str().into_iter().collect();
    found.extend(schema["type"].as_array().into_iter().flatten().filter_map(Value::as_str));
    for value in schema["enum"].as_array().into_iter().flatten().chain(schema.get("const")) {
        found.push(match value {
            Value::Null => "null",
            Value::Bool(_) => "boolean",
            Value::Number(number) if number.is_f64() => "number",
            Value::Number(_) => "integer",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
        });
    }
    found.into_iter().map(str::to_owned).collect()
}

fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "1" => Some(true),
        "false" | "no" | "0" => Some(false),
        _ => None,
    }
}

/// Accepts digits only. `1.000` may be a thousand, `10.00` may mean 1000 cents, and `1.2E+15` is a
/// longer number that a spreadsheet has rounded.
fn integer(text: &str) -> Option<Number> {
    text.parse::<i64>().map(Number::from).or_else(|_| text.parse::<u64>().map(Number::from)).ok()
}

/// Accepts a decimal point or comma. `screen` has already ruled out thousands separators.
fn number(text: &str) -> Option<Number> {
    let digits = text.trim_start_matches(['+', '-']);
    if digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return integer(text);
    }
    let value: f64 = text.replace(',', ".").parse().ok()?;
    let mantissa = text.split(['e', 'E']).next()?;
    let has_underflowed = value == 0.0 && mantissa.contains(|digit| ('1'..='9').contains(&digit));
    Number::from_f64(value).filter(|_| !has_underflowed)
}
