//! Rewrites the references in a schema so that it can be embedded anywhere.
//!
//! `#/$defs/cents` changes its meaning once its schema is part of a larger document, and two
//! schemas in one document may have the same `$anchor` or `$id`. Plain JSON pointers have neither
//! problem, and are the only references that all tools follow.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use quokka_handler::integers;
use quokka_handler::keywords::{NAMED, holds_schemas};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use url::Url;

/// The characters of a pointer that must be escaped in a URI fragment.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'$').remove(b'~').remove(b'_').remove(b'-').remove(b'.');

/// The subschemas of a schema, by pointer.
#[derive(Default)]
struct Parts {
    /// The base URI of each subschema.
    bases: BTreeMap<String, Url>,
    /// The subschemas that are named by `$id` or an anchor.
    named: BTreeMap<Url, String>,
}

impl Parts {
    fn add(&mut self, schema: &Value, pointer: String, base: &Url) -> Option<()> {
        let Some(keywords) = schema.as_object() else { return Some(()) };
        let mut base = base.clone();
        if let Some(id) = schema["$id"].as_str() {
            base = base.join(id).ok()?;
            base.set_fragment(None);
            self.named.insert(base.clone(), pointer.clone());
        }
        for anchor in ["$anchor", "$dynamicAnchor"].iter().filter_map(|name| schema[name].as_str())
        {
            self.named.insert(base.join(&format!("#{anchor}")).ok()?, pointer.clone());
        }
        for (keyword, value) in keywords {
            match value {
                Value::Array(list) if holds_schemas(keyword) => {
                    for (index, part) in list.iter().enumerate() {
                        self.add(part, format!("{pointer}/{keyword}/{index}"), &base)?;
                    }
                }
                part if holds_schemas(keyword) => {
                    self.add(part, format!("{pointer}/{keyword}"), &base)?;
                }
                Value::Object(named) if NAMED.contains(&keyword.as_str()) => {
                    for (name, part) in named {
                        self.add(part, format!("{pointer}/{keyword}/{}", step(name)), &base)?;
                    }
                }
                _ => {}
            }
        }
        self.bases.insert(pointer, base);
        Some(())
    }

    /// Resolves a reference to a pointer. Returns `None` if the target is outside the schema.
    fn find(&self, mut target: Url) -> Option<String> {
        let fragment = target.fragment().unwrap_or_default().to_owned();
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return self.named.get(&target).cloned();
        }
        target.set_fragment(None);
        let within = percent_decode_str(&fragment).decode_utf8_lossy();
        Some(format!("{}{within}", self.named.get(&target)?))
    }
}

/// Escapes a name as one segment of a JSON pointer.
pub(super) fn step(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}

/// Rewrites a schema for the location `root` in a document, such as `#/components/schemas/Cents`,
/// or `#` if it stands alone. Every reference becomes a pointer, and `$id` and anchors are removed.
/// `each` may also modify every subschema. Returns `None` if the schema has a `$dynamicRef`, whose
/// target no pointer can express.
pub(super) fn at(schema: &Value, root: &str, each: impl Fn(&mut Value)) -> Option<Value> {
    let (mut parts, base) = (Parts::default(), Url::parse("json-schema:///").ok()?);
    parts.named.insert(base.clone(), String::new());
    parts.add(schema, String::new(), &base)?;
    let (mut moved, mut done) = (schema.clone(), BTreeSet::new());
    while let Some((pointer, base)) = parts.bases.pop_first() {
        if !done.insert(pointer.clone()) {
            continue;
        }
        let Some(part) = moved.pointer_mut(&pointer) else { continue };
        if let Some(reference) = part["$ref"].as_str()
            && let Some(target) = parts.find(base.join(reference).ok()?)
        {
            part["$ref"] = format!("{root}{}", utf8_percent_encode(&target, ESCAPED)).into();
            // The target may be under an unknown keyword, such as `x-shared`.
            if !done.contains(&target) && !parts.bases.contains_key(&target) {
                parts.add(schema.pointer(&target)?, target, &base)?;
            }
        }
        let keywords = part.as_object_mut().filter(|all| !all.contains_key("$dynamicRef"))?;
        for name in ["$id", "$anchor", "$dynamicAnchor", "$schema", "$vocabulary"] {
            keywords.remove(name);
        }
        each(part);
    }
    Some(moved)
}

/// Resolves a reference in a schema that [`at`] has rewritten for `#`.
pub(super) fn follow<'s>(root: &'s Value, reference: &Value) -> Option<&'s Value> {
    integers::follow(root, reference.as_str()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_become_pointers_from_the_new_root() {
        for (schema, expected) in [
            ("true", "true"),
            (r##"{"items":{"$ref":"#"}}"##, r##"{"items":{"$ref":"#/s"}}"##),
            (
                r##"{"$ref":"#/$defs/a%20b~1c","$defs":{"a b/c":true}}"##,
                r##"{"$ref":"#/s/$defs/a%20b~1c","$defs":{"a b/c":true}}"##,
            ),
            (
                r##"{"anyOf":[{"$ref":"#word"},{"$anchor":"word"}]}"##,
                r##"{"anyOf":[{"$ref":"#/s/anyOf/1"},{}]}"##,
            ),
            (
                r##"{"$id":"https://a.example/x","$ref":"y#/not","$defs":{"y":{"$id":"y","not":{"$ref":"#"}}}}"##,
                r##"{"$ref":"#/s/$defs/y/not","$defs":{"y":{"not":{"$ref":"#/s/$defs/y"}}}}"##,
            ),
            (
                r##"{"$id":"urn:shop:order","items":{"$ref":"urn:shop:order"}}"##,
                r##"{"items":{"$ref":"#/s"}}"##,
            ),
            (
                r##"{"$ref":"#/x-a","x-a":{"items":{"$ref":"#"}}}"##,
                r##"{"$ref":"#/s/x-a","x-a":{"items":{"$ref":"#/s"}}}"##,
            ),
            // Data and field names are not keywords.
            (
                r##"{"const":{"$ref":"#"},"properties":{"$id":{"$ref":"#"}}}"##,
                r##"{"const":{"$ref":"#"},"properties":{"$id":{"$ref":"#/s"}}}"##,
            ),
            (
                r#"{"$ref":"https://json-schema.org/draft/2020-12/schema"}"#,
                r#"{"$ref":"https://json-schema.org/draft/2020-12/schema"}"#,
            ),
            (r##"{"$dynamicAnchor":"a","items":{"$dynamicRef":"#a"}}"##, "null"),
        ] {
            let moved = at(&serde_json::from_str(schema).unwrap(), "#/s", |_| {});
            let expected: Value = serde_json::from_str(expected).unwrap();
            assert_eq!(moved.unwrap_or_default(), expected, "{schema}");
        }
    }
}
