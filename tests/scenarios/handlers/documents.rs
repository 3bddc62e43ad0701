//! The server runs `put` and `patch` of `quokka:documents` itself, with the results of JavaScript.

use super::*;
use futures_util::FutureExt;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use quokka_handler::js::{Sources, load_sources};
use serde_json::{Value, json};
use std::cell::Cell;

const IMPORT: &str = r#"import { documents } from "quokka:documents";"#;
/// The same commands, hidden behind other functions.
const WRAPPED: &str = r#"
const { put, patch } = documents(schema);
export const commands = {
  put: { ...put, handle: (state, request, context) => put.handle(state, request, context) },
  patch: { ...patch, handle: (state, request) => patch.handle(state, request) },
};"#;
/// Most generated documents match it.
const SCHEMA: &str = r#"{
  type: "object",
  properties: { a: { not: { type: "string" } }, b: { maximum: 7, default: 1 } },
  dependentRequired: { length: ["c"] },
  maxProperties: 4,
}"#;

fn object(values: impl Strategy<Value = Value>) -> impl Strategy<Value = Value> {
    let usual = ["a", "b", "c", "10", "9", "", "\"\n", "é", "\u{e000}", "😀", "a$"];
    let inherited = ["__proto__", "toString", "toJSON", "constructor", "length"];
    let name = prop_oneof![
        80 => select(usual.to_vec()),
        20 => select(inherited.to_vec()),
        1 => select(vec!["a.b", "$set", "$id"]),
    ];
    prop::collection::vec((name, values), 0..5).prop_map(Value::from_iter)
}

fn document() -> impl Strategy<Value = String> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<u64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        select(vec![0.0, -0.0, 0.1, 7.0, 1e15, 9007199254740992.0, 1e21]).prop_map(Value::from),
        "[a\\x00-\\x1f\"\\\\\\x7f\u{2028}é😀]{0,4}".prop_map(Value::from),
    ];
    let value = leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![object(inner.clone()), prop::collection::vec(inner, 0..3).prop_map(Value::from)]
    });
    let large = json!({ "large": "x".repeat(5000) });
    let odd = select(vec![json!(null), json!([]), json!("{"), large]);
    prop_oneof![30 => object(value), 1 => odd].prop_map(|it| it.to_string())
}

/// Also returns whether the batch ran in the server, where it never waits.
async fn run(module: &Module, work: Work) -> (Ran, bool) {
    let mut running = module.handlers.run(work.clone());
    if let Some(ran) = (&mut running).now_or_never() {
        return (ran.unwrap(), true);
    }
    let mut ran = expand_patches(&work, running.await.unwrap());
    for outcome in &mut ran.outcomes {
        if let Outcome::Failed(Failure::HandlerFailed(fault)) = outcome {
            // It would show the wrapping function.
            fault.trace = None;
        }
    }
    (ran, false)
}

#[test]
fn the_server_gives_the_same_bytes_as_javascript() {
    compare_with_javascript("undefined", 600);
}

#[test]
fn the_server_gives_the_same_bytes_as_javascript_with_a_schema() {
    compare_with_javascript(SCHEMA, 300);
}

fn compare_with_javascript(schema: &str, in_server_min: usize) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let [native, wrapped] = ["export const commands = documents(schema);", WRAPPED]
        .map(|source| format!("{IMPORT}\nconst schema = {schema};\n{source}"))
        .map(|source| runtime.block_on(Module::new(&source)));
    let commands = prop::collection::vec((select(vec!["put", "patch", "patch"]), document()), 1..4);
    let config = ProptestConfig {
        cases: 1000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let in_server = Cell::new(0);
    proptest!(config, |(state in prop::option::weighted(0.9, document()), commands in commands)| {
        let commands = Vec::from_iter(commands.iter().map(|(name, it)| (*name, it.as_str())));
        let work = work(state.as_deref(), &commands);
        let (found, is_native) = runtime.block_on(run(&native, work.clone()));
        prop_assert_eq!(runtime.block_on(run(&wrapped, work)), (found, false));
        in_server.set(in_server.get() + usize::from(is_native));
    });
    let in_server = in_server.get();
    assert!(in_server > in_server_min, "only {in_server} batches ran in the server");
}

#[tokio::test]
async fn a_type_with_rules_of_its_own_runs_in_javascript() {
    let all = "export const commands = documents();";
    let put_with =
        |key| format!("export const commands = {{ put: {{ ...documents().put, {key} }} }};");
    let with_schema = |schema: &str| format!("export const commands = documents({schema});");
    for (source, in_server) in [
        (format!("{all} export const query = {{}};"), true),
        (put_with("creates: true"), true),
        (with_schema("{ type: 'object' }"), true),
        (with_schema("{ properties: { a: { type: 'integer', format: 'int64' } } }"), false),
        (with_schema("{ properties: { a: { $ref: '#' } } }"), false),
        (with_schema("{ properties: { a: { pattern: 'b' } } }"), false),
        (with_schema("{ unevaluatedProperties: false }"), false),
        (with_schema("{ properties: { a: { const: 'x'.repeat(5000) } } }"), false),
        (format!("{all} export const state = {{ type: 'object' }};"), true),
        (format!("{all} export const state = {{ required: ['b'] }};"), false),
        (format!("{all} export const state = {{ unevaluatedProperties: false }};"), false),
        (format!("{all} export const unique = {{ a: (state) => state.a }};"), false),
        (format!("{all} export const expires = (state) => state.until;"), false),
        (put_with("request: { type: 'object', required: ['b'] }"), false),
        (put_with("response: { type: 'string' }"), false),
    ] {
        let module = Module::new(&format!("{IMPORT}\n{source}")).await;
        assert_eq!(run(&module, work(None, &[("put", "{}")])).await.1, in_server, "{source}");
    }
    let module =
        Module::new(&format!("{IMPORT}\n{all} export const reshape = [(it) => {{ it.b = 1; }}];"))
            .await;
    let outdated = Work { shape: 1, ..work(Some("{}"), &[("patch", r#"{"a":1}"#)]) };
    assert_eq!(run(&module, outdated).await.0.states, [Some(Json::trusted(r#"{"a":1,"b":1}"#))]);
}

#[tokio::test]
async fn stored_code_keeps_its_copy_of_the_module_and_its_version() {
    let current = Module::new(&format!("{IMPORT}\nexport const commands = documents();")).await;
    let name = current.handlers.entity_type().clone();
    let mut files = current.handlers.copy_files().unwrap();
    files.get_mut("quokka:documents").unwrap().push_str("// Another text.\n");
    let sources = Sources { files: files.clone(), modules: vec![name.clone()] };
    let handlers = load_sources(&sources, "stored", &options()).await.unwrap()[&name].clone();
    assert_eq!(handlers.copy_files(), Some(files));
    assert_ne!(handlers.version(), current.handlers.version());
    assert!(handlers.description().replacing_state.contains("put"));

    let work = work(None, &[("put", r#"{"a":1}"#), ("patch", r#"{"b":2}"#)]);
    let (expected, in_server) = run(&current, work.clone()).await;
    assert!(in_server);
    assert_eq!(run(&Module { handlers, ..current }, work).await, (expected, false));
}
