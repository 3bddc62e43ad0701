//! The schemas that operations refer to: quokka's own, and those of modules.

use super::members::{Members, serialized};
use crate::names::{Scope, pascal};
use crate::references;
use jsonschema::Draft;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The components of a document.
pub(super) struct Components {
    /// quokka's own components, by section and name.
    pub(crate) own: Value,
    /// The schemas of modules.
    added: Members,
    names: Scope,
}

/// A reference to one of the schemas.
pub(super) fn named(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// The schema of an array of such items.
pub(super) fn list(items: Value) -> Value {
    json!({"type": "array", "items": items})
}

/// Whether a schema accepts `null`, which is what an omitted request or omitted details count as.
pub(super) fn takes_null(schema: &Value) -> bool {
    // Most schemas have a single `type`, which saves compiling them.
    if schema["type"].as_str().is_some_and(|name| name != "null") {
        return false;
    }
    let plain =
        references::at(schema, "#", drop_invalid_annotations).unwrap_or_else(|| schema.clone());
    let compiled = jsonschema::options().with_draft(Draft::Draft202012).offline().build(&plain);
    compiled.is_ok_and(|compiled| compiled.is_valid(&Value::Null))
}

impl Components {
    pub(super) fn new() -> Components {
        let read = |text| serde_json::from_str::<Map<String, Value>>(text).unwrap_or_default();
        let mut schemas = read(include_str!("schemas.json"));
        schemas.extend(read(include_str!("operating.json")));
        let names = Scope::new(&schemas.keys().map(String::as_str).collect::<Vec<_>>());
        let mut own = Value::from(read(include_str!("parameters.json")));
        own["schemas"] = schemas.into();
        Components { own, added: Members::new(), names }
    }

    /// All components, by section and name.
    pub(super) fn into_sections(self) -> BTreeMap<String, Members> {
        let mut sections = BTreeMap::from([("schemas".to_owned(), self.added)]);
        for (section, components) in self.own.as_object().into_iter().flatten() {
            let members = sections.entry(section.clone()).or_default();
            for (name, component) in components.as_object().into_iter().flatten() {
                members.insert(name.clone(), serialized(component));
            }
        }
        sections
    }

    /// Adds a schema under a name derived from `words`, and returns a reference to it.
    pub(super) fn add(&mut self, words: &str, schema: Value) -> Value {
        let name = self.names.take(&pascal(words));
        self.added.insert(name.clone(), serialized(&schema));
        named(&name)
    }

    /// Like `add`, for a module's schema, whose references are local to it. `None` accepts any
    /// value.
    pub(super) fn add_declared(&mut self, words: &str, schema: Option<&Value>) -> Value {
        let Some(schema) = schema else { return json!({}) };
        let name = self.names.take(&pascal(words));
        let root = format!("#/components/schemas/{name}");
        let moved = match references::at(schema, &root, drop_invalid_annotations) {
            // Many tools require a component to be an object.
            Some(Value::Bool(true)) => json!({}),
            Some(Value::Bool(false)) => json!({"not": {}}),
            Some(moved) => moved,
            // Its own `$id` keeps its references local, in tools that follow the standard.
            None => {
                let mut apart = schema.clone();
                if apart.get("$id").is_none() {
                    apart["$id"] = format!("https://quokka.invalid/{name}/").into();
                }
                apart
            }
        };
        self.added.insert(name.clone(), serialized(&moved));
        named(&name)
    }

    /// One of quokka's own object schemas, with more specific types for some fields. It is a copy,
    /// because generators produce poor types for `allOf`.
    pub(super) fn refined<const N: usize>(&self, name: &str, members: [(&str, Value); N]) -> Value {
        let mut schema = self.own["schemas"][name].clone();
        for (member, exact) in members {
            schema["properties"][member] = exact;
        }
        schema
    }
}

/// Drops annotations that OpenAPI would consider malformed. Modules may write them in any form.
fn drop_invalid_annotations(schema: &mut Value) {
    let Some(keywords) = schema.as_object_mut() else { return };
    keywords.retain(|keyword, value| match keyword.as_str() {
        "title" | "description" | "$comment" => value.is_string(),
        "deprecated" | "readOnly" | "writeOnly" => value.is_boolean(),
        "examples" => value.is_array(),
        "discriminator" => value["propertyName"].is_string(),
        "externalDocs" => value["url"].is_string(),
        "xml" => value.is_object(),
        _ => true,
    });
}
