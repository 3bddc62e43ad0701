//! Finds the fields that a schema declares as `format: "int64"` or `"uint64"`. Handlers receive
//! them as `BigInt`, regardless of their value.
//!
//! Several subschemas can apply to one location in a document (`$ref`, `allOf`, `anyOf` and so on).
//! A [`SchemaNode`] is the set of those subschemas from which such a format is still reachable. It
//! is empty for most fields, so their contents need no inspection.

use super::path::Step;
use jsonschema::{Keyword, ValidationError};
use quokka_core::CollectTree;
use regex::Regex;
use serde_json::{Map, Number, Value};
use std::collections::BTreeMap;

/// The formats, with the minimum and maximum of each.
const FORMATS: [(&str, i128, i128); 2] =
    [("int64", i64::MIN as i128, i64::MAX as i128), ("uint64", 0, u64::MAX as i128)];

fn range(format: &str) -> Option<&'static (&'static str, i128, i128)> {
    FORMATS.iter().find(|(name, ..)| *name == format)
}

/// The `format` keyword. For `int64` and `uint64`, a number must be an integer in range. Any other
/// format is only an annotation.
pub struct Format(Option<&'static (&'static str, i128, i128)>);

impl Format {
    /// Creates the validator from the keyword's value.
    pub fn new(value: &Value) -> Format {
        Format(value.as_str().and_then(range))
    }
}

fn integer(number: &Number) -> Option<i128> {
    number.as_i64().map(i128::from).or_else(|| number.as_u64().map(i128::from))
}

impl<'i> Keyword<'i> for Format {
    fn validate(&self, instance: &'i Value) -> Result<(), ValidationError<'i>> {
        match self.0 {
            Some((name, least, most)) if !self.is_valid(instance) => Err(ValidationError::custom(
                format!("{instance} is not a valid {name} (an integer from {least} to {most})"),
            )),
            _ => Ok(()),
        }
    }

    fn is_valid(&self, instance: &'i Value) -> bool {
        let (Some((_, least, most)), Value::Number(number)) = (self.0, instance) else {
            return true;
        };
        integer(number).is_some_and(|integer| (*least..=*most).contains(&integer))
    }
}

/// The subschemas that lead to 64-bit integers.
#[derive(Debug)]
pub struct Integers {
    parts: Vec<Part>,
    root: Vec<usize>,
}

/// A subschema, reduced to what applies to its fields and elements. Each list is closed under
/// `$ref`, `allOf` and similar keywords.
#[derive(Debug, Default)]
struct Part {
    is_big: bool,
    properties: BTreeMap<String, Vec<usize>>,
    patterns: Vec<(Regex, Vec<usize>)>,
    /// For fields that match neither `properties` nor `patternProperties`.
    other_members: Vec<usize>,
    prefix_items: Vec<Vec<usize>>,
    /// For elements after those of `prefixItems`.
    other_items: Vec<usize>,
    /// For every element.
    all_items: Vec<usize>,
}

/// A location in a document.
#[derive(Debug, Clone)]
pub struct SchemaNode<'a> {
    integers: &'a Integers,
    parts: Vec<usize>,
}

impl Integers {
    /// Finds the 64-bit integers of a valid schema, or returns `None` if it has none.
    ///
    /// The error is a reference that cannot be resolved. Only references within the schema are
    /// supported: a pointer (`#/$defs/cents`) or an anchor (`#cents`).
    pub fn of(schema: &Value) -> Result<Option<Integers>, String> {
        let mut reading =
            Reading { schema, known: BTreeMap::new(), raw: Vec::new(), unknown_reference: None };
        let root = reading.part(schema);
        let raw = reading.raw;
        let unknown_reference = reading.unknown_reference;
        let all: Vec<Vec<usize>> = (0..raw.len()).map(|part| with_same_value(&raw, part)).collect();
        let leads = leading(&raw, &all);
        let set = |part: &usize| {
            all[*part].iter().copied().filter(|part| leads[*part]).collect::<Vec<usize>>()
        };
        let parts = raw.iter().map(|part| Part {
            is_big: part.is_big,
            properties: part
                .properties
                .iter()
                .map(|(name, part)| (name.clone(), set(part)))
                .collect_tree(),
            patterns: part
                .patterns
                .iter()
                .filter_map(|(pattern, part)| Some((Regex::new(pattern).ok()?, set(part))))
                .collect(),
            other_members: part.other_members.iter().flat_map(set).collect(),
            prefix_items: part.prefix_items.iter().map(set).collect(),
            other_items: part.other_items.iter().flat_map(set).collect(),
            all_items: part.all_items.iter().flat_map(set).collect(),
        });
        let integers = Integers { root: set(&root), parts: parts.collect() };
        match unknown_reference {
            Some(reference) if raw.iter().any(|part| part.is_big) => Err(reference),
            _ if integers.root.is_empty() => Ok(None),
            _ => Ok(Some(integers)),
        }
    }

    /// Whether the type of any array element depends on its index.
    pub fn are_positional(&self) -> bool {
        self.parts.iter().any(|part| part.prefix_items.iter().any(|element| !element.is_empty()))
    }

    /// The root of a document.
    pub fn root(&self) -> SchemaNode<'_> {
        SchemaNode { integers: self, parts: self.root.clone() }
    }

    /// The location at a path.
    pub fn at<'s>(&self, path: impl IntoIterator<Item = &'s Step>) -> SchemaNode<'_> {
        path.into_iter().fold(self.root(), |node, step| match step {
            Step::Key(name) => node.member(name),
            Step::Index(index) => node.element(*index),
        })
    }
}

impl SchemaNode<'_> {
    /// Whether an integer here is a `BigInt`.
    pub fn is_big(&self) -> bool {
        self.parts.iter().any(|part| self.integers.parts[*part].is_big)
    }

    /// Whether no 64-bit integer can occur at or below this location.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// The location of the field with this name.
    pub fn member(&self, name: &str) -> Self {
        let mut parts = Vec::new();
        for part in self.parts.iter().map(|part| &self.integers.parts[*part]) {
            let named = part.properties.get(name);
            let mut is_named = named.is_some();
            parts.extend(named.into_iter().flatten());
            for (_, matching) in part.patterns.iter().filter(|(it, _)| it.is_match(name)) {
                is_named = true;
                parts.extend(matching);
            }
            if !is_named {
                parts.extend(&part.other_members);
            }
        }
        self.with(parts)
    }

    /// The location of any field that is not listed in `properties`.
    pub fn unnamed_members(&self) -> Self {
        let mut parts = Vec::new();
        for part in self.parts.iter().map(|part| &self.integers.parts[*part]) {
            parts.extend(part.patterns.iter().flat_map(|(_, parts)| parts));
            parts.extend(&part.other_members);
        }
        self.with(parts)
    }

    /// The location of the element at this index.
    pub fn element(&self, index: usize) -> Self {
        let mut parts = Vec::new();
        for part in self.parts.iter().map(|part| &self.integers.parts[*part]) {
            parts.extend(part.prefix_items.get(index).unwrap_or(&part.other_items));
            parts.extend(&part.all_items);
        }
        self.with(parts)
    }

    fn with(&self, mut parts: Vec<usize>) -> Self {
        parts.sort_unstable();
        parts.dedup();
        SchemaNode { integers: self.integers, parts }
    }
}

/// A subschema as parsed, with the indexes of its direct children.
#[derive(Debug, Default)]
struct Raw {
    is_big: bool,
    /// Subschemas that apply to the same location.
    same_value: Vec<usize>,
    properties: BTreeMap<String, usize>,
    patterns: Vec<(String, usize)>,
    other_members: Vec<usize>,
    prefix_items: Vec<usize>,
    other_items: Vec<usize>,
    all_items: Vec<usize>,
}

struct Reading<'a> {
    schema: &'a Value,
    /// The index of each visited subschema, by address.
    known: BTreeMap<*const Value, usize>,
    raw: Vec<Raw>,
    unknown_reference: Option<String>,
}

impl<'a> Reading<'a> {
    fn part(&mut self, value: &'a Value) -> usize {
        if let Some(number) = self.known.get(&std::ptr::from_ref(value)) {
            return *number;
        }
        let number = self.raw.len();
        self.known.insert(value, number);
        self.raw.push(Raw::default());
        if let Some(keywords) = value.as_object() {
            self.raw[number] = self.read(keywords);
        }
        number
    }

    fn read(&mut self, keywords: &'a Map<String, Value>) -> Raw {
        let mut raw = Raw {
            is_big: keywords.get("format").and_then(Value::as_str).and_then(range).is_some(),
            ..Raw::default()
        };
        for (keyword, value) in keywords {
            match keyword.as_str() {
                "$ref" | "$dynamicRef" => {
                    match value.as_str().and_then(|reference| follow(self.schema, reference)) {
                        Some(target) => {
                            let target = self.part(target);
                            raw.same_value.push(target);
                        }
                        None => self.unknown_reference = Some(value.to_string()),
                    }
                }
                "allOf" | "anyOf" | "oneOf" => raw.same_value.extend(self.list(value)),
                "if" | "then" | "else" => raw.same_value.push(self.part(value)),
                "dependentSchemas" => raw.same_value.extend(
                    value.as_object().into_iter().flat_map(Map::values).map(|part| self.part(part)),
                ),
                "properties" => raw.properties = self.named(value).collect_tree(),
                "patternProperties" => raw.patterns = self.named(value).collect(),
                "additionalProperties" | "unevaluatedProperties" => {
                    raw.other_members.push(self.part(value))
                }
                "prefixItems" => raw.prefix_items = self.list(value).collect(),
                "items" | "unevaluatedItems" => raw.other_items.push(self.part(value)),
                "contains" => raw.all_items.push(self.part(value)),
                _ => {}
            }
        }
        raw
    }

    fn list(&mut self, value: &'a Value) -> impl Iterator<Item = usize> + use<'_, 'a> {
        value.as_array().into_iter().flatten().map(|part| self.part(part))
    }

    fn named(&mut self, value: &'a Value) -> impl Iterator<Item = (String, usize)> + use<'_, 'a> {
        value.as_object().into_iter().flatten().map(|(name, part)| (name.clone(), self.part(part)))
    }
}

/// Resolves a reference within its schema.
pub fn follow<'a>(schema: &'a Value, reference: &str) -> Option<&'a Value> {
    let fragment =
        percent_encoding::percent_decode_str(reference.strip_prefix('#')?).decode_utf8().ok()?;
    if fragment.is_empty() || fragment.starts_with('/') {
        schema.pointer(&fragment)
    } else {
        anchored(schema, &fragment)
    }
}

/// Finds the subschema with this anchor.
fn anchored<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    match value {
        Value::Object(members)
            if ["$anchor", "$dynamicAnchor"]
                .iter()
                .any(|key| members.get(*key).and_then(Value::as_str) == Some(name)) =>
        {
            Some(value)
        }
        Value::Object(members) => members.values().find_map(|member| anchored(member, name)),
        Value::Array(elements) => elements.iter().find_map(|element| anchored(element, name)),
        _ => None,
    }
}

/// A subschema and, transitively, all that apply to the same location.
fn with_same_value(raw: &[Raw], part: usize) -> Vec<usize> {
    let mut found = vec![part];
    let mut at = 0;
    while let Some(part) = found.get(at) {
        for next in &raw[*part].same_value {
            if !found.contains(next) {
                found.push(*next);
            }
        }
        at += 1;
    }
    found
}

/// For each subschema, whether a 64-bit format is reachable from it.
fn leading(raw: &[Raw], all: &[Vec<usize>]) -> Vec<bool> {
    let mut leads: Vec<bool> = raw.iter().map(|part| part.is_big).collect();
    loop {
        let reaches = |part: &Raw, leads: &[bool]| {
            let named = part.properties.values().chain(part.patterns.iter().map(|(_, part)| part));
            let below = named
                .chain(&part.other_members)
                .chain(&part.prefix_items)
                .chain(&part.other_items)
                .chain(&part.all_items);
            below.flat_map(|part| &all[*part]).any(|part| leads[*part])
        };
        let next: Vec<bool> = raw
            .iter()
            .zip(&leads)
            .map(|(part, is_known)| *is_known || reaches(part, &leads))
            .collect();
        if next == leads {
            return leads;
        }
        leads = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Whether the integer at a pointer is a `BigInt`.
    fn is_big(schema: &Value, pointer: &str) -> bool {
        let Some(integers) = Integers::of(schema).unwrap() else { return false };
        let steps: Vec<Step> = pointer
            .split('/')
            .skip(1)
            .map(|part| part.parse().map_or_else(|_| Step::Key(part.to_owned()), Step::Index))
            .collect();
        integers.at(&steps).is_big()
    }

    #[test]
    fn formats_are_found_in_every_applicable_subschema() {
        let big = json!({ "format": "int64" });
        let by_reference = json!({ "$ref": "#/$defs/cents" });
        let schema = json!({
            "$defs": { "cents": big, "node": { "properties": { "n": by_reference, "next": { "$ref": "#/$defs/node" } } }, "named": { "$anchor": "here", "format": "uint64" } },
            "properties": {
                "plain": { "type": "integer" }, "a": big, "b": by_reference, "text": { "format": "date" }, "c": { "$ref": "#here" },
                "list": { "prefixItems": [true, big], "items": { "items": by_reference } }, "some": { "contains": big },
                "chain": { "$ref": "#/$defs/node" }, "not": { "not": big },
                "map": { "properties": { "x": true }, "patternProperties": { "^y": true, "^z": big }, "additionalProperties": big },
            },
            "allOf": [{ "anyOf": [{ "if": true, "then": { "properties": { "plain2": big } } }] }],
        });
        for (pointer, expected) in [
            ("", false),
            ("/plain", false),
            ("/a", true),
            ("/a/b", false),
            ("/b", true),
            ("/text", false),
            ("/c", true),
            ("/list/0", false),
            ("/list/1", true),
            ("/list/2", false),
            ("/list/2/7", true),
            ("/some/3", true),
            ("/chain/n", true),
            ("/chain/next/next/n", true),
            ("/chain/next/m", false),
            ("/not", false),
            ("/map/x", false),
            ("/map/y1", false),
            ("/map/z1", true),
            ("/map/other", true),
            ("/plain2", true),
            ("/unknown", false),
        ] {
            assert_eq!(is_big(&schema, pointer), expected, "{pointer}");
        }
    }

    #[test]
    fn schemas_without_such_formats_cost_nothing() {
        for schema in [
            json!(true),
            json!({ "properties": { "a": { "format": "date", "$ref": "#/$defs/x" } }, "$defs": { "x": { "format": "email" } } }),
            json!({ "$ref": "#" }),
        ] {
            assert!(Integers::of(&schema).unwrap().is_none(), "{schema}");
        }
        let unused = json!({ "$defs": { "x": { "format": "int64" } }, "type": "object" });
        assert!(Integers::of(&unused).unwrap().is_none());
    }

    #[test]
    fn unresolvable_references_fail_only_in_schemas_with_int64() {
        let reference = json!({ "$ref": "other.json#/x" });
        assert_eq!(
            Integers::of(&json!({ "properties": { "a": { "format": "int64" }, "b": reference } }))
                .unwrap_err(),
            "\"other.json#/x\""
        );
        assert!(Integers::of(&json!({ "properties": { "b": reference } })).unwrap().is_none());
    }
}
