//! JSON Schema 2020-12, compiled once and checked per document.
//!
//! References must stay inside the schema, and nothing is fetched. `pattern` uses a linear-time
//! regular expression engine, so look-around and backreferences are errors when the schema is
//! loaded. `format` is only an annotation, as the standard specifies by default, except for `int64`
//! and `uint64` (see [`super::integers`]). Use `pattern` to validate a string.

use super::integers::{Format, Integers};
use super::keywords;
use super::path::Step;
use super::schema_errors::{self, Audience};
use jsonschema::{Draft, PatternOptions, Validator};
use parking_lot::Mutex;
use quokka_core::execute::{Call, SchemaError};
use quokka_core::origin::Via;
use quokka_core::{Failure, Json};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// A compiled schema.
#[derive(Debug)]
pub(crate) struct Schema {
    root: Validator,
    text: Json,
    /// The parsed text. Only schemas of resident states need it.
    source: OnceLock<Value>,
    /// The `BigInt` fields, or `None` if the schema declares none.
    integers: Option<Integers>,
    /// Whether each subschema keeps its meaning when compiled alone with `$defs`.
    is_local: bool,
    /// Validators of subschemas, by pointer. `None` if a subschema cannot be compiled alone.
    parts: Mutex<BTreeMap<String, Option<Arc<Validator>>>>,
}

/// A change to one field or element of a container.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Edit<'a> {
    /// It was set to this JSON value.
    Put(&'a Step, &'a str),
    /// It was removed. Later array elements have shifted down.
    Remove(&'a Step),
}

impl Schema {
    /// Compiles a schema. An error points to the invalid part of the schema.
    pub(crate) fn compile(schema: &Json) -> Result<Schema, SchemaError> {
        let value = parse(schema)?;
        if let Some(draft) = value
            .get("$schema")
            .filter(|draft| draft.as_str().map(|name| name.trim_end_matches('#')) != Some(DRAFT))
        {
            return Err(SchemaError {
                pointer: "/$schema".into(),
                message: format!("{draft} is not supported; only {DRAFT} is"),
            });
        }
        let root = options().build(&value).map_err(|error| {
            let mut error = schema_errors::describe(&error);
            if error.pointer.ends_with("/type") && error.message.ends_with("'anyOf' keyword") {
                error.message = "must be object, array, string, integer, number, boolean or null, \
                                 or a list of them"
                    .into();
            }
            error
        })?;
        if let Some(unknown) = keywords::unknown(&value) {
            return Err(unknown);
        }
        let integers = Integers::of(&value).map_err(|reference| {
            let message = format!(
                "cannot resolve the reference {reference} in a schema with format int64 or \
                 uint64; use a pointer such as #/$defs/cents"
            );
            SchemaError { pointer: String::new(), message }
        })?;
        Ok(Schema {
            root,
            is_local: is_local(&value, true),
            integers,
            source: OnceLock::new(),
            text: schema.clone(),
            parts: Mutex::default(),
        })
    }

    /// The `BigInt` fields, or `None` if the schema declares none.
    pub(crate) fn integers(&self) -> Option<&Integers> {
        self.integers.as_ref()
    }

    /// The schema as written.
    pub(crate) fn text(&self) -> Json {
        self.text.clone()
    }

    /// Whether it may validate small documents without a time limit, and leaves their numbers as
    /// they are. A field that is named like a costly keyword only makes the result false.
    pub(crate) fn is_simple(&self) -> bool {
        let text = self.text.as_str();
        text.len() <= SIMPLE_BYTES_MAX
            && self.integers.is_none()
            && !COSTLY.iter().any(|keyword| text.contains(keyword))
    }

    /// Whether a document is valid. Unlike [`Schema::check`], it spends no time on errors.
    pub(crate) fn accepts(&self, document: &Json) -> bool {
        document.parse().is_ok_and(|value: Value| self.root.is_valid(&value))
    }

    /// Validates a document. On failure, returns the first errors, each with a JSON pointer.
    /// Their messages quote the document, so only its sender may see them.
    pub(crate) fn check(&self, document: &Json) -> Result<(), Vec<SchemaError>> {
        self.validate(document, Audience::Sender)
    }

    /// Like [`Schema::check`], for errors that may be logged. Erasure cannot reach a log.
    pub(crate) fn check_without_values(&self, document: &Json) -> Result<(), Vec<SchemaError>> {
        self.validate(document, Audience::Log)
    }

    fn validate(&self, document: &Json, audience: Audience) -> Result<(), Vec<SchemaError>> {
        let value: serde_json::Value = document.parse().map_err(|error| {
            vec![SchemaError { pointer: String::new(), message: error.to_string() }]
        })?;
        if self.root.is_valid(&value) {
            return Ok(());
        }
        Err(schema_errors::list(&self.root, &self.text, &value, audience))
    }
}

impl Schema {
    /// Whether a valid document is certain to stay valid after a change to the container at `path`.
    /// False is inconclusive: call [`Schema::check`].
    ///
    /// This validates only the new value. It is conclusive only if the schema constrains each child
    /// of every container on the path independently.
    pub(crate) fn stays_valid(&self, path: &[Step], edit: Edit<'_>) -> bool {
        if !self.is_local {
            return false;
        }
        let mut pointer = String::new();
        let mut here = self.source();
        for step in path {
            here = match self.descend(here, step, &mut pointer) {
                Descent::To(part) => part,
                Descent::Anything => return true,
                Descent::Unsure => return false,
            };
        }
        match edit {
            Edit::Remove(step) => {
                let Some(container) = self.container(here, &mut pointer) else {
                    return *here == Value::Bool(true);
                };
                let required = container.get("required").and_then(Value::as_array);
                match step {
                    Step::Index(_) => true,
                    Step::Key(name) => !required.is_some_and(|names| {
                        names.iter().any(|required| required.as_str() == Some(name))
                    }),
                }
            }
            Edit::Put(step, text) => match self.descend(here, step, &mut pointer) {
                Descent::Anything => true,
                Descent::Unsure => false,
                Descent::To(part) => {
                    let validator = self.part(part, pointer);
                    validator.is_some_and(|validator| {
                        serde_json::from_str(text).is_ok_and(|value| validator.is_valid(&value))
                    })
                }
            },
        }
    }

    /// Finds the subschema that fully describes a child, given that `here` fully describes its
    /// container.
    fn descend<'a>(&'a self, here: &'a Value, step: &Step, pointer: &mut String) -> Descent<'a> {
        if *here == Value::Bool(true) {
            return Descent::Anything;
        }
        let Some(container) = self.container(here, pointer) else { return Descent::Unsure };
        if let Step::Key(name) = step
            && let Some(part) = container.get("properties").and_then(|fields| fields.get(name))
        {
            pointer.push_str("/properties");
            step.write_pointer(pointer);
            return Descent::To(part);
        }
        let keyword = match step {
            Step::Index(_) => "items",
            Step::Key(_) => "additionalProperties",
        };
        let Some(part) = container.get(keyword) else { return Descent::Anything };
        pointer.push('/');
        pointer.push_str(keyword);
        Descent::To(part)
    }

    /// The keywords of a schema, if each one constrains children independently or is unaffected by
    /// changes to them.
    fn container<'a>(
        &'a self,
        mut here: &'a Value,
        pointer: &mut String,
    ) -> Option<&'a Map<String, Value>> {
        // Treat a longer chain of references as a cycle.
        for _ in 0..8 {
            let keywords = here.as_object()?;
            let Some(reference) = keywords.get("$ref") else {
                return keywords
                    .keys()
                    .all(|keyword| {
                        LOCAL.contains(&keyword.as_str()) || ANNOTATIONS.contains(&keyword.as_str())
                    })
                    .then_some(keywords);
            };
            if !keywords
                .keys()
                .all(|keyword| keyword == "$ref" || ANNOTATIONS.contains(&keyword.as_str()))
            {
                return None;
            }
            let target = reference.as_str()?.strip_prefix('#')?;
            here = self.source().pointer(target)?;
            target.clone_into(pointer);
        }
        None
    }

    fn source(&self) -> &Value {
        self.source.get_or_init(|| parse(&self.text).unwrap_or_default())
    }

    /// The validator of a subschema.
    fn part(&self, part: &Value, pointer: String) -> Option<Arc<Validator>> {
        let mut parts = self.parts.lock();
        if let Some(known) = parts.get(&pointer) {
            return known.clone();
        }
        let mut alone = Map::from_iter([("allOf".to_owned(), Value::Array(vec![part.clone()]))]);
        if let Some(definitions) = self.source().get("$defs") {
            alone.insert("$defs".to_owned(), definitions.clone());
        }
        let validator = options().build(&Value::Object(alone)).ok().map(Arc::new);
        parts.insert(pointer, validator.clone());
        validator
    }
}

/// Validates a document if it has a schema. `failure` wraps the errors, which quote no values.
pub(crate) fn check(
    schema: Option<&Schema>,
    document: &Json,
    failure: fn(Vec<SchemaError>) -> Failure,
) -> Result<(), Failure> {
    schema.map_or(Ok(()), |schema| schema.check_without_values(document).map_err(failure))
}

/// Validates a request if it has a schema.
pub(crate) fn check_request(schema: Option<&Schema>, call: Call<'_>) -> Result<(), Failure> {
    match schema.map(|schema| schema.check(call.request)) {
        Some(Err(_)) if is_from_handler(call) => {
            check(schema, call.request, Failure::InvalidRequest)
        }
        Some(Err(errors)) => Err(Failure::InvalidRequest(errors)),
        Some(Ok(())) | None => Ok(()),
    }
}

/// Whether a task or a transaction sent the command. No client gets the errors of such a request,
/// so they are logged.
pub(crate) fn is_from_handler(call: Call<'_>) -> bool {
    call.command_id.origin().is_task() || Via::of(call.command_id).is_some()
}

/// The subschema for a path step.
enum Descent<'a> {
    To(&'a Value),
    /// The value is unconstrained.
    Anything,
    /// No single subschema fully describes the value.
    Unsure,
}

/// The largest schema that is [simple](Schema::is_simple).
const SIMPLE_BYTES_MAX: usize = 4 << 10;
/// The beginnings of the keywords whose cost the size of a schema does not limit.
const COSTLY: [&str; 4] = [r#""$ref"#, r#""$dynamicRef"#, r#""unevaluated"#, r#""pattern"#];

/// Keywords that constrain the children of a container independently, or are unaffected by changes
/// to them.
const LOCAL: &[&str] = &["type", "properties", "additionalProperties", "items", "required"];
/// Keywords that impose no constraint here, and that [`keywords::drop_descriptions`] keeps.
const ANNOTATIONS: &[&str] = &["$schema", "$defs", "default", "format"];

/// Whether all references point into the top-level `$defs`, and no keyword changes how they
/// resolve.
fn is_local(schema: &Value, is_top: bool) -> bool {
    match schema {
        Value::Object(members) => members.iter().all(|(name, member)| {
            let is_harmless = match name.as_str() {
                "$ref" => member
                    .as_str()
                    .is_some_and(|target| target.starts_with("#/$defs/") && !target.contains('%')),
                "$schema" => is_top,
                name => !name.starts_with('$') || ["$defs", "$comment"].contains(&name),
            };
            is_harmless && is_local(member, false)
        }),
        Value::Array(elements) => elements.iter().all(|element| is_local(element, false)),
        _ => true,
    }
}

fn parse(schema: &Json) -> Result<Value, SchemaError> {
    let mut value = schema
        .parse()
        .map_err(|error| SchemaError { pointer: String::new(), message: error.to_string() })?;
    keywords::drop_descriptions(&mut value);
    Ok(value)
}

fn options() -> jsonschema::ValidationOptions<'static> {
    let options = jsonschema::options()
        .with_draft(Draft::Draft202012)
        .with_pattern_options(PatternOptions::regex())
        .should_validate_formats(false);
    options.with_keyword("format", |_, value, _| Ok(Box::new(Format::new(value)))).offline()
}

const DRAFT: &str = "https://json-schema.org/draft/2020-12/schema";

#[cfg(test)]
mod tests {
    use super::*;

    fn json(text: &str) -> Json {
        Json::canonical(text.as_bytes()).unwrap()
    }

    #[test]
    fn documents_are_checked_with_pointers() {
        let schema = Schema::compile(&json(
            r##"{"type":"object","properties":{"a":{"type":"integer"},"b":{"items":{"$ref":"#/$defs/word"}}},
                 "required":["a"],"additionalProperties":false,"$defs":{"word":{"pattern":"^[a-z]+$"}}}"##,
        ))
        .unwrap();
        for (document, pointers) in [
            (r#"{"a":1,"b":["x"]}"#, vec![]),
            (r#"{"a":18446744073709551615}"#, vec![]),
            (r#"{"a":1.5}"#, vec!["/a"]),
            ("{}", vec![""]),
            (r#"{"a":1,"b":["x","Y"]}"#, vec!["/b/1"]),
            (r#"{"a":"x","c":1}"#, vec!["", "/a"]),
        ] {
            let mut found: Vec<String> = schema
                .check(&json(document))
                .err()
                .unwrap_or_default()
                .into_iter()
                .map(|error| error.pointer)
                .collect();
            found.sort();
            assert_eq!(found, pointers, "{document}");
        }
    }

    #[test]
    fn errors_for_the_log_name_the_keyword_and_no_value() {
        for (schema, document, expected) in [
            (r#"{"items":{"maxLength":1}}"#, r#"["secret"]"#, r#"violates "maxLength" at /0"#),
            (r#"{"type":"string"}"#, r#"{"a":"secret"}"#, r#"violates "type""#),
            (r#"{"required":["b"]}"#, r#"{"a":"secret"}"#, r#""b" is a required property"#),
            (r#"{"propertyNames":{"maxLength":1}}"#, r#"{"secret":1}"#, "violates"),
            (r#"{"additionalProperties":false}"#, r#"{"secret":1}"#, "violates"),
            (r#"{"format":"int64"}"#, "0.25", "violates"),
        ] {
            let schema = Schema::compile(&json(schema)).unwrap();
            let error = schema.check_without_values(&json(document)).unwrap_err()[0].to_string();
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("secret") && !error.contains("0.25"), "{error}");
        }
    }

    #[test]
    fn errors_for_the_log_name_declared_fields_and_no_key_of_a_map() {
        let schema = Schema::compile(&json(
            r##"{"properties":{"a/b":{"additionalProperties":{"items":{"$ref":"#/$defs/one"}}}},
                 "patternProperties":{"@":{"required":["age"]}},
                 "$defs":{"one":{"properties":{"age":{"type":"integer"}}}}}"##,
        ))
        .unwrap();
        for (document, for_sender, for_log) in [
            (r#"{"a/b":{"ann":[{},{"age":"x"}]}}"#, "/a~1b/ann/1/age", "/a~1b/*/1/age"),
            (r#"{"a/b":{"5550100":[{"age":"x"}]}}"#, "/a~1b/5550100/0/age", "/a~1b/*/0/age"),
            (r#"{"ann@example.org":{}}"#, "/ann@example.org", "/*"),
        ] {
            let document = json(document);
            assert_eq!(schema.check(&document).unwrap_err()[0].pointer, for_sender);
            assert_eq!(schema.check_without_values(&document).unwrap_err()[0].pointer, for_log);
        }
    }

    #[test]
    fn integers_of_64_bits_are_checked() {
        let schema = Schema::compile(&json(r#"{"properties":{"a":{"format":"int64"},"b":{"format":"uint64"},"c":{"format":"date"}}}"#)).unwrap();
        for (document, is_valid) in [
            (r#"{"a":-9223372036854775808,"b":18446744073709551615,"c":"no date"}"#, true),
            (r#"{"a":9223372036854775807,"b":0}"#, true),
            (r#"{"a":"text","b":null,"c":1.5}"#, true),
            (r#"{"a":9223372036854775808}"#, false),
            (r#"{"a":1.5}"#, false),
            (r#"{"a":1e300}"#, false),
            (r#"{"b":-1}"#, false),
        ] {
            assert_eq!(schema.check(&json(document)).is_ok(), is_valid, "{document}");
        }
        let errors = schema.check(&json(r#"{"b":-1}"#)).unwrap_err();
        assert_eq!(
            (errors[0].pointer.as_str(), errors[0].message.as_str()),
            ("/b", "-1 is not a valid uint64 (an integer from 0 to 18446744073709551615)")
        );
    }

    /// Calls [`Schema::stays_valid`] with the path and the key given as one pointer.
    fn stays_valid(schema: &Schema, pointer: &str, value: Option<&str>) -> bool {
        let step = |part: &str| {
            part.parse()
                .map_or_else(|_| Step::Key(part.replace("~1", "/").replace("~0", "~")), Step::Index)
        };
        let steps: Vec<Step> = pointer.split('/').skip(1).map(step).collect();
        let (last, path) = steps.split_last().unwrap();
        schema.stays_valid(path, value.map_or(Edit::Remove(last), |text| Edit::Put(last, text)))
    }

    #[test]
    fn changes_are_validated_against_their_subschema() {
        let schema = Schema::compile(&json(
            r##"{"type":"object","title":"t","properties":{"a":{"type":"integer"},"words":{"type":"array","items":{"$ref":"#/$defs/word"}},
                 "by/name":{"additionalProperties":{"$ref":"#/$defs/person"},"type":"object"},"few":{"maxItems":3,"items":true},"free":true,
                 "either":{"anyOf":[{"required":["x"]},{"required":["y"]}]}},
                 "required":["a"],"additionalProperties":false,"$defs":{"word":{"pattern":"^[a-z]+$"},
                 "person":{"properties":{"age":{"minimum":0},"boss":{"$ref":"#/$defs/person"}},"required":["age"]}}}"##,
        ))
        .unwrap();
        for (pointer, value, expected) in [
            ("/a", Some("1"), true),
            ("/a", Some("1.5"), false),
            ("/a", None, false),
            ("/words", None, true),
            ("/words", Some(r#"["x","Y"]"#), false),
            ("/words/7", Some(r#""x""#), true),
            ("/words/7", Some(r#""X""#), false),
            ("/words/7", None, true),
            ("/by~1name/bob", Some(r#"{"age":1}"#), true),
            ("/by~1name/bob", Some("{}"), false),
            ("/by~1name/bob", None, true),
            ("/by~1name/bob/age", None, false),
            ("/by~1name/bob/boss/boss/age", Some("-1"), false),
            ("/by~1name/bob/boss/boss/age", Some("1"), true),
            ("/by~1name/bob/boss/boss/hat", Some("1"), true),
            ("/few/0", Some("1"), false),
            ("/few", Some("[1,2,3]"), true),
            ("/free/x/y", Some("1"), true),
            ("/free/x", None, true),
            ("/either/x", None, false),
            ("/either/x", Some("1"), false),
            ("/either", Some(r#"{"y":1}"#), true),
            ("/other", Some("1"), false),
        ] {
            assert_eq!(stays_valid(&schema, pointer, value), expected, "{pointer} {value:?}");
        }
        for foreign in [
            r##"{"properties":{"a":{"$ref":"#"}}}"##,
            r##"{"properties":{"a":{"$ref":"#/properties/b"},"b":true}}"##,
            r#"{"$id":"https://x.test/"}"#,
        ] {
            assert!(
                !stays_valid(&Schema::compile(&json(foreign)).unwrap(), "/c", Some("1")),
                "{foreign}"
            );
        }
        for (boolean, expected) in [("true", true), ("false", false)] {
            let schema = Schema::compile(&json(boolean)).unwrap();
            assert_eq!(
                (stays_valid(&schema, "/a", Some("1")), stays_valid(&schema, "/a", None)),
                (expected, expected)
            );
        }
    }

    mod properties {
        use super::*;
        use proptest::prelude::*;
        use serde_json::json;

        fn leaf() -> impl Strategy<Value = Value> {
            prop_oneof![
                Just(json!(null)),
                (0..4).prop_map(|n| json!(n)),
                Just(json!(1.5)),
                "[ab]{0,2}".prop_map(|text| json!(text)),
                any::<bool>().prop_map(|b| json!(b))
            ]
        }

        fn key() -> impl Strategy<Value = String> {
            prop::sample::select(vec!["a", "b", "c", "/~"]).prop_map(str::to_owned)
        }

        fn document() -> impl Strategy<Value = Value> {
            leaf().prop_recursive(4, 24, 4, |inner| {
                prop_oneof![
                    prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                    prop::collection::btree_map(key(), inner, 0..4)
                        .prop_map(|members| Value::Object(members.into_iter().collect())),
                ]
            })
        }

        fn schema() -> impl Strategy<Value = Value> {
            let simple = prop_oneof![
                Just(json!(true)),
                Just(json!({})),
                prop::sample::select(vec!["integer", "string", "object", "array", "null"])
                    .prop_map(|name| json!({ "type": name })),
                Just(json!({"minimum": 1})),
                Just(json!({"$ref": "#/$defs/d"})),
                Just(json!({"$ref": "#/$defs/d", "title": "x"})),
            ];
            simple.prop_recursive(4, 24, 4, |inner| {
                let keyword = prop_oneof![
                    6 => prop::collection::btree_map(key(), inner.clone(), 0..3).prop_map(|parts| ("properties", json!(parts))),
                    3 => inner.clone().prop_map(|part| ("additionalProperties", part)),
                    3 => inner.clone().prop_map(|part| ("items", part)),
                    2 => prop::collection::vec(key(), 0..2).prop_map(|mut names| { names.dedup(); ("required", json!(names)) }),
                    1 => inner.clone().prop_map(|part| ("allOf", json!([part]))),
                    1 => inner.clone().prop_map(|part| ("not", part)),
                    1 => inner.clone().prop_map(|part| ("propertyNames", part)),
                    1 => inner.clone().prop_map(|part| ("contains", part)),
                    1 => inner.clone().prop_map(|part| ("patternProperties", json!({"a": part}))),
                    1 => (0..3).prop_map(|n| ("maxProperties", json!(n))),
                    1 => (0..3).prop_map(|n| ("minItems", json!(n))),
                    1 => Just(("uniqueItems", json!(true))),
                    1 => inner.clone().prop_map(|part| ("prefixItems", json!([part]))),
                    1 => inner.prop_map(|part| ("unevaluatedProperties", part)),
                    1 => Just(("dependentRequired", json!({"a": ["b"]}))),
                    2 => Just(("$ref", json!("#/$defs/d"))),
                ];
                prop::collection::vec(keyword, 0..4)
                    .prop_map(|keywords| Value::Object(keywords.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()))
            })
        }

        /// All containers of a document, as paths.
        fn containers(value: &Value, path: &mut Vec<Step>, found: &mut Vec<(Vec<Step>, Value)>) {
            let parts: Vec<(Step, &Value)> = match value {
                Value::Array(elements) => elements
                    .iter()
                    .enumerate()
                    .map(|(index, part)| (Step::Index(index), part))
                    .collect(),
                Value::Object(members) => {
                    members.iter().map(|(name, part)| (Step::Key(name.clone()), part)).collect()
                }
                _ => return,
            };
            found.push((path.clone(), value.clone()));
            for (step, part) in parts {
                path.push(step);
                containers(part, path, found);
                path.pop();
            }
        }

        proptest! {
            #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, max_global_rejects: 1 << 20, ..ProptestConfig::default() })]
            #[test]
            fn incremental_validation_is_sound(
                root in schema(), definition in schema(), document in document(), value in document(), name in key(), number in 0..64_usize, removes in any::<bool>(),
            ) {
                let mut root = root;
                if let Some(root) = root.as_object_mut() {
                    root.insert("$defs".into(), json!({ "d": definition }));
                }
                // A definition that only refers to itself does not compile.
                let Ok(schema) = Schema::compile(&Json::from_serialize(&root).unwrap()) else { return Ok(()) };
                prop_assume!(schema.check(&Json::from_serialize(&document).unwrap()).is_ok());
                let mut found = Vec::new();
                containers(&document, &mut Vec::new(), &mut found);
                prop_assume!(!found.is_empty());
                let (path, container) = &found[number % found.len()];
                let mut pointer = String::new();
                path.iter().for_each(|step| step.write_pointer(&mut pointer));
                let mut after = document.clone();
                let text = value.to_string();
                let step = match (after.pointer_mut(&pointer).unwrap(), container) {
                    (Value::Object(members), _) => {
                        let step = Step::Key(name.clone());
                        if removes { members.remove(&name); } else { members.insert(name, value); }
                        step
                    }
                    (Value::Array(elements), _) => {
                        let index = number % (elements.len() + usize::from(!removes)).max(1);
                        if removes && index < elements.len() { elements.remove(index); } else if !removes { elements.insert(index, value); }
                        Step::Index(index)
                    }
                    _ => unreachable!("containers are arrays and objects"),
                };
                let edit = if removes { Edit::Remove(&step) } else { Edit::Put(&step, &text) };
                if schema.stays_valid(path, edit) {
                    let checked = schema.check(&Json::from_serialize(&after).unwrap());
                    prop_assert!(checked.is_ok(), "{} {:?}", after, checked);
                }
            }
        }
    }

    #[test]
    fn invalid_schemas_are_reported_with_a_pointer() {
        for (schema, pointer) in [
            (r#"{"properties":{"a":{"type":"whole"}}}"#, "/properties/a/type"),
            (r#"{"required":"a"}"#, "/required"),
            (r#"{"properties":{"a":{"pattern":"("}}}"#, "/properties/a/pattern"),
            (r#"{"$schema":"http://json-schema.org/draft-07/schema#"}"#, "/$schema"),
        ] {
            let error = Schema::compile(&json(schema)).unwrap_err();
            assert_eq!(error.pointer, pointer, "{schema}: {}", error.message);
        }
        for schema in [
            r#"{"$ref":"https://example.com/other.json"}"#,
            r##"{"$ref":"#/$defs/missing"}"##,
            r#"{"$ref":"file:///etc/hostname"}"#,
            r#"{"pattern":"(a)\\1"}"#,
            r#"{"pattern":"(?<!a)b"}"#,
        ] {
            assert!(Schema::compile(&json(schema)).is_err(), "{schema}");
        }
    }
}
