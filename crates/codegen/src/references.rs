//! References within a schema, made independent of where the schema stands.
//!
//! `#/$defs/cents` means something else once its schema is a part of a larger document, and two
//! schemas in one document may have the same `$anchor` or `$id`. Plain pointers have neither
//! trouble, and are the only references that all tools follow.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use quokka_handler::integers;
use quokka_handler::keywords::{NAMED, holds_schemas};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use url::Url;

/// What a pointer cannot hold as it is, behind the `#` of a URI.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'$').remove(b'~').remove(b'_').remove(b'-').remove(b'.');

/// The parts of a schema, by their pointers.
#[derive(Default)]
struct Parts {
    /// What the references of each part are relative to.
    bases: BTreeMap<String, Url>,
    /// The parts that `$id` and anchors name.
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

    /// Where a reference leads; none where that is outside of the schema.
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

/// A name as one step of a JSON pointer.
pub(super) fn step(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}

/// The same schema for the place `root` of a document, such as `#/components/schemas/Cents`, or
/// `#` for itself: each reference is a pointer, and there is no `$id` or anchor. `each` may change
/// every part besides. None where a `$dynamicRef` stands in it, whose target no pointer can say.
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
            // It may stand where no keyword leads, such as below `x-shared`.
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

/// What a reference means in a schema that [`at`] has made for `#`.
pub(super) fn follow<'s>(whole: &'s Value, reference: &Value) -> Option<&'s Value> {
    integers::follow(whole, reference.as_str()?)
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
            // Data and names of members are no keywords.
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
