//! Tests with modules that have awkward names and schemas.

use super::queries::PARAMETERS_MAX;
use super::{Reader, document};
use crate::Declared;
use serde_json::{Value, json};

fn described(entities: Value, may_ask: &dyn Fn(&str, &str) -> bool) -> Value {
    let declared: Declared = serde_json::from_value(json!({"entities": entities})).unwrap();
    json!(document(&declared, &[], &Reader { shows_token: false, may_ask }))
}

/// Validates a value against a schema of the document, with a plain JSON Schema validator.
fn fits(document: &Value, name: &str, value: Value) -> bool {
    let schemas = &document["components"]["schemas"];
    let mut full = json!({"$ref": format!("#/$defs/{name}"), "$defs": schemas});
    full["$defs"]["ProblemCode"] = json!({});
    let full = full.to_string().replace("#/components/schemas/", "#/$defs/");
    jsonschema::draft202012::is_valid(&serde_json::from_str(&full).unwrap(), &value)
}

#[test]
fn operation_ids_are_unique_for_any_names() {
    let entities = json!({
        "a": {"commands": {"b_c": {}, "open": {"is_for_new": true}, "open_with_new_id": {}}},
        "a_b": {"commands": {"c": {}, "c_of_a": {}}},
        "get": {"commands": {"a": {}, "events": {}}},
    });
    let document = described(entities, &|_, _| true);
    let id = |method: &str, path: &str| {
        document["paths"][format!("/v1/entities/{path}")][method]["operationId"].clone()
    };
    for (method, path, expected) in [
        ("post", "a/{id}/open", "a_open"),
        ("post", "a/{id}/open_with_new_id", "a_open_with_new_id"),
        ("post", "a/open", "a_open_with_new_id2"),
        ("post", "a_b/{id}/c_of_a", "a_b_c_of_a"),
        ("post", "a/{id}/b_c", "a_b_c_of_a2"),
        ("post", "a_b/{id}/c", "a_b_c_of_a_b"),
        ("post", "get/{id}/a", "get_a"),
        ("get", "a/{id}", "get_a2"),
        ("post", "get/{id}/events", "get_events"),
        ("get", "get/{id}/events", "get_get_history"),
    ] {
        assert_eq!(id(method, path), expected, "{method} {path}");
    }
}

#[test]
fn embedded_schemas_keep_their_meaning() {
    let of = |kind: &str| {
        let defs = json!({"one": {"$anchor": "one", "type": kind}});
        json!({"$id": "urn:same", "type": "array", "items": {"$ref": "#one"}, "$defs": defs})
    };
    let tree = json!({"$dynamicAnchor": "a", "type": "array", "items": {"$dynamicRef": "#a"}});
    let commands = json!({"b": {"request": of("integer"), "response": of("string")}});
    let document = described(json!({"a": {"state": tree, "commands": commands}}), &|_, _| true);
    for (name, good, bad) in [
        ("ABRequest", json!([1]), json!(["1"])),
        ("ABResponse", json!(["1"]), json!([1])),
        ("AState", json!([[[]]]), json!([[1]])),
    ] {
        assert!(fits(&document, name, good) && !fits(&document, name, bad), "{name}");
    }
}

#[test]
fn declared_rejections_are_described_with_their_details() {
    let rejects = json!({"low": {"type": "integer"}, "closed": true});
    let document = described(json!({"a": {"commands": {"b": {"rejects": rejects}}}}), &|_, _| true);
    for (mut rejection, expected) in [
        (json!({"code": "low", "details": 5}), true),
        (json!({"code": "low", "details": "5"}), false),
        (json!({"code": "low"}), false),
        (json!({"code": "closed"}), true),
        (json!({"code": "other"}), false),
    ] {
        rejection["message"] = "no".into();
        let mut problem = json!({"type": "", "title": "", "status": 422, "code": "", "detail": ""});
        problem["rejection"] = rejection.clone();
        assert_eq!(fits(&document, "ABProblem", problem), expected, "{rejection}");
    }
}

#[test]
fn body_is_required_if_null_is_invalid() {
    for (request, expected) in [
        (json!(null), false),
        (json!({"type": "object"}), true),
        (json!({"type": ["object", "null"], "description": 5}), false),
        (json!({"$ref": "#/$defs/a", "$defs": {"a": {"enum": [1]}}}), true),
    ] {
        let entities = json!({"a": {"commands": {"b": {"request": request}}}});
        let operation = &described(entities, &|_, _| true)["paths"]["/v1/entities/a/{id}/b"];
        assert_eq!(operation["post"]["requestBody"]["required"], expected, "{request}");
    }
}

#[test]
fn forbidden_operations_leave_no_trace() {
    let secret = json!({"title": "secret"});
    let commands = json!({"shown": {}, "secret": {"request": secret, "rejects": {"secret": true}}});
    let entities = json!({"a": {"state": secret, "commands": commands}, "secret": {}});
    let text = described(entities, &|_, path| path.ends_with("/shown")).to_string().to_lowercase();
    assert!(text.contains("a_shown") && !text.contains("secret"), "{text}");
}

fn with_queries(may_ask: &dyn Fn(&str, &str) -> bool) -> Value {
    let fields = json!({"limit": {"type": "integer"}, "maker": {"properties": {"city": true}}});
    let entities = json!({"product": {"state": {"properties": fields}}, "plain": {}});
    let views = json!({"_product": {"seen": "time", "entity_state": "json"}, "v": {"a": "number"}});
    let declared = serde_json::from_value(json!({"entities": entities, "views": views})).unwrap();
    json!(document(&declared, &[], &Reader { shows_token: false, may_ask }))
}

/// The names of the parameters of a listing, which must be distinct.
fn parameter_names<'d>(document: &'d Value, path: &str) -> Vec<&'d str> {
    let name = |it: &'d Value| {
        let shared = it["$ref"].as_str().and_then(|at| document.pointer(&at[1..]));
        shared.unwrap_or(it)["name"].as_str().unwrap()
    };
    let parameters = &document["paths"][format!("/v1/{path}")]["get"]["parameters"];
    let names = Vec::from_iter(parameters.as_array().unwrap().iter().map(name));
    assert!((0..names.len()).all(|at| !names[..at].contains(&names[at])), "{names:?}");
    names
}

#[test]
fn listings_have_a_bounded_number_of_parameters() {
    let numbered = |count: usize, value: Value| {
        Value::Object((0..count).map(|at| (format!("f{at}"), value.clone())).collect())
    };
    // Whether `f0`, which is a column if there are any, and the last field have parameters.
    for (fields, columns, of_type, of_view) in [
        (18, 0, [true, true], false),
        (19, 0, [false, false], false),
        (200, 18, [true, false], true),
        (200, 20, [false, false], true),
        (200, 21, [false, false], false),
        (1000, 100, [false, false], false),
    ] {
        let state = json!({"properties": numbered(fields, json!({"type": "string"}))});
        let kinds = numbered(columns, json!("string"));
        let declared =
            json!({"entities": {"a": {"state": state}}, "views": {"_a": kinds, "v": kinds}});
        let reader = Reader { shows_token: false, may_ask: &|_, _| true };
        let document = json!(document(&serde_json::from_value(declared).unwrap(), &[], &reader));
        let [a, v] = ["entities/a", "views/v"].map(|path| parameter_names(&document, path));
        let case = format!("{fields} fields, {columns} columns");
        for (names, key) in [(&a, "entity_id[in]"), (&v, "key[in]")] {
            assert!(names.len() <= PARAMETERS_MAX, "{case}: {}", names.len());
            assert!([key, "zone", "filters[]"].iter().all(|it| names.contains(it)), "{case}");
        }
        let has = [0, fields - 1].map(|at| a.contains(&format!("f{at}[ne]").as_str()));
        assert_eq!((has, v.contains(&"f0[ne]")), (of_type, of_view), "{case}");
    }
}

#[test]
fn a_field_named_zone_shares_the_parameter() {
    let declared = serde_json::from_value(json!({"views": {"v": {"zone": "string"}}})).unwrap();
    let document =
        json!(document(&declared, &[], &Reader { shows_token: false, may_ask: &|_, _| true }));
    let names = parameter_names(&document, "views/v");
    assert_eq!(names.iter().filter(|name| **name == "zone").count(), 1, "{names:?}");
}

#[test]
fn only_queryable_types_and_views_have_queries() {
    let document = with_queries(&|_, _| true);
    let of_product = ["after", "$.limit", "maker.city[prefix]", "seen[ne]", "entity_id[not]"];
    for (path, is_query, own) in [
        ("entities/product", true, &of_product[..]),
        ("views/v", true, &["a[ne]", "a[not]", "key[in]"]),
        ("entities/plain", false, &["after"]),
    ] {
        let operation = &document["paths"][format!("/v1/{path}")]["get"];
        let names = parameter_names(&document, path);
        assert!(own.iter().all(|name| names.contains(name)), "{path}");
        assert!(names.contains(&"filters[]"), "{path}");
        assert_eq!(["order", "cursor", "zone"].map(|it| names.contains(&it)), [is_query; 3]);
        let content = &operation["responses"]["200"]["content"];
        let has = ["text/csv", "text/event-stream"].map(|media| content[media].is_object());
        assert_eq!(has, [is_query; 2], "{path}");
    }
    let groups = json!({"groups": [{"count": 1}], "next": null, "scanned": 1});
    assert!(fits(&document, "ProductListing", groups.clone()));
    assert!(!fits(&document, "PlainListing", groups));
    assert!(!fits(&document, "VViewPage", json!({"next": null, "scanned": "all"})));
    let text = document.to_string();
    assert!(!text.contains("/_product") && !text.contains("entity_state"));
}

#[test]
fn a_hidden_queryable_type_leaves_no_trace() {
    let text = with_queries(&|_, path| !path.starts_with("/v1/entities/product")).to_string();
    assert!(!text.to_lowercase().contains("product") && !text.contains("seen["));
}
