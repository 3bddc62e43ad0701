//! Finds request schemas that no webhook can match.
//!
//! That is undecidable in general, so only keywords that certainly exclude every request count.

use serde_json::{Map, Value};

/// How many subschemas are examined, and how deep. References can form cycles.
const STEPS_MAX: usize = 10_000;
const DEPTH_MAX: usize = 64;

/// What is known about a part of every request.
enum Shape<'s> {
    Any,
    /// A value of this JSON type.
    Of(&'static str),
    /// An object with these fields and no others, each with whether it is always present.
    Fields(Vec<(&'s str, bool, Shape<'s>)>),
}

/// Whether a schema rejects all requests of a hook that exposes these headers. `has_object` says
/// that its bodies are objects. Undecodable bodies are ignored.
pub(super) fn excludes_all(schema: &Value, expose: &[String], has_object: bool) -> bool {
    let headers = expose.iter().map(|name| (name.as_str(), false, Shape::Of("string"))).collect();
    let body = if has_object { Shape::Of("object") } else { Shape::Any };
    let request = vec![("body", true, body), ("headers", true, Shape::Fields(headers))];
    Search { root: schema, steps: 0 }.excludes(schema, &Shape::Fields(request), 0)
}

struct Search<'v> {
    root: &'v Value,
    steps: usize,
}

impl Search<'_> {
    fn excludes(&mut self, schema: &Value, shape: &Shape<'_>, depth: usize) -> bool {
        self.steps += 1;
        let Some(keywords) = schema.as_object() else { return *schema == false };
        // An `$id` changes what the references below it mean.
        if self.steps > STEPS_MAX || depth > DEPTH_MAX || depth > 0 && keywords.contains_key("$id")
        {
            return false;
        }
        let root = self.root;
        let list = |keyword: &str| keywords.get(keyword).and_then(Value::as_array);
        let reference = keywords.get("$ref").and_then(Value::as_str);
        let target = reference.and_then(|it| root.pointer(it.strip_prefix('#')?));
        let mut excludes = |schema: &Value| self.excludes(schema, shape, depth + 1);
        if list("allOf").into_iter().flatten().chain(target).any(&mut excludes)
            || ["anyOf", "oneOf"]
                .into_iter()
                .filter_map(list)
                .any(|it| it.iter().all(&mut excludes))
        {
            return true;
        }
        match shape {
            Shape::Any => false,
            Shape::Of(name) => excludes_type(keywords, name),
            Shape::Fields(fields) => {
                excludes_type(keywords, "object") || self.excludes_fields(keywords, fields, depth)
            }
        }
    }

    fn excludes_fields(
        &mut self,
        keywords: &Map<String, Value>,
        fields: &[(&str, bool, Shape<'_>)],
        depth: usize,
    ) -> bool {
        let required = keywords.get("required").and_then(Value::as_array).into_iter().flatten();
        let required = Vec::from_iter(required.filter_map(Value::as_str));
        if required.iter().any(|name| fields.iter().all(|(known, ..)| known != name)) {
            return true;
        }
        let has_patterns = keywords.contains_key("patternProperties");
        let others = keywords.get("additionalProperties").filter(|_| !has_patterns);
        fields.iter().filter(|(name, is_present, _)| *is_present || required.contains(name)).any(
            |(name, _, shape)| {
                let own = keywords.get("properties").and_then(|properties| properties.get(*name));
                own.or(others).is_some_and(|schema| self.excludes(schema, shape, depth + 1))
            },
        )
    }
}

fn excludes_type(keywords: &Map<String, Value>, name: &str) -> bool {
    match keywords.get("type") {
        Some(Value::String(only)) => only != name,
        Some(Value::Array(all)) => all.iter().all(|one| one != name),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_schemas_that_reject_every_request_are_reported() {
        let headers = |schema: Value| json!({"properties": {"headers": schema}});
        let (body, payment) = (json!({"required": ["body"]}), json!({"required": ["amount"]}));
        for (schema, expected) in [
            (json!(true), false),
            (json!(false), true),
            (json!({"type": ["object", "null"], "required": ["body", "headers"]}), false),
            (json!({"type": "string"}), true),
            (payment.clone(), true),
            (json!({"properties": {"body": payment}}), false),
            (json!({"properties": {"body": {"type": "array"}}}), true),
            (json!({"properties": {"body": {}}, "additionalProperties": false}), true),
            (json!({"patternProperties": {".": {}}, "additionalProperties": false}), false),
            (headers(json!({"required": ["x-topic"]})), false),
            (headers(json!({"required": ["x-hidden"]})), true),
            (headers(json!({"additionalProperties": false})), false),
            (headers(json!({"required": ["x-topic"], "additionalProperties": false})), true),
            (json!({"anyOf": [body, payment]}), false),
            (json!({"oneOf": [payment, false]}), true),
            (json!({"allOf": [body, {"$ref": "#/$defs/it"}], "$defs": {"it": payment}}), true),
            (json!({"allOf": [{"$ref": "#"}, {"$ref": "#"}]}), false),
        ] {
            assert_eq!(excludes_all(&schema, &["x-topic".into()], true), expected, "{schema}");
        }
    }
}
