//! Generates documents and filters in the syntax of MongoDB, and evaluates them simply.

use super::*;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::cmp::Ordering;

/// The paths whose values have one type, except in documents that are not well typed.
const TYPED: [&str; 6] = ["s", "n", "tags", "nums", "lines.sku", "lines.q"];
const UNTYPED: [&str; 8] = ["x", "x", "x", "x.a", "x.a", "x.b", "x.a.a", "x.a.b"];

fn pick(values: Value, random: &mut StdRng) -> Value {
    values.as_array().unwrap().choose(random).unwrap().clone()
}

fn several(max: usize, random: &mut StdRng, make: impl Fn(&mut StdRng) -> Value) -> Value {
    (0..random.random_range(0..=max)).map(|_| make(random)).collect()
}

fn scalar(path: &str, random: &mut StdRng) -> Value {
    let values = match path {
        "s" | "tags" | "lines.sku" | "sku" => json!(["", "a", "a ", "A", "b", "ä", "a\nb"]),
        "n" | "nums" | "lines.q" | "q" => json!([-1, 0, 1, 2, 3, 9_007_199_254_740_993_i64]),
        _ => json!([null, false, true, 0, 1, 1.0, 1.5, 2, "", "1", "a", "1\n"]),
    };
    pick(values, random)
}

fn anything(depth: usize, random: &mut StdRng) -> Value {
    match random.random_range(0..if depth == 0 { 1 } else { 4 }) {
        0 => scalar("x", random),
        1 => several(3, random, |random| anything(depth - 1, random)),
        _ => {
            let keys = ["a", "b"].into_iter().filter(|_| random.random_bool(0.7));
            let keys = Vec::from_iter(keys);
            keys.into_iter().map(|key| (key, anything(depth - 1, random))).collect()
        }
    }
}

pub fn document(is_well_typed: bool, random: &mut StdRng) -> Value {
    let line = |random: &mut StdRng| match random.random_bool(0.8) {
        true => json!({"sku": scalar("sku", random), "q": scalar("q", random)}),
        false => json!({"q": scalar("q", random)}),
    };
    let mut document = json!({"f": random.random_range(-9999..9999) as f64 / 100.0});
    for field in ["s", "n", "tags", "nums", "lines", "x"] {
        document[field] = match (field, random.random_range(0..12)) {
            (_, 0) => continue,
            (_, 1) => Value::Null,
            ("x", _) => anything(3, random),
            (_, 2) if !is_well_typed => anything(2, random),
            ("lines", _) => several(3, random, line),
            ("s" | "n", _) | (_, 3) => scalar(field, random),
            _ => several(4, random, |random| scalar(field, random)),
        };
    }
    document
}

fn operators(path: &str, depth: usize, random: &mut StdRng) -> Value {
    let value = |random: &mut StdRng| match random.random_range(0..12) {
        0 => Value::Null,
        1 if UNTYPED.contains(&path) => anything(2, random),
        1 if !["s", "n"].contains(&path) => several(2, random, |random| scalar(path, random)),
        _ => scalar(path, random),
    };
    let one = |_| {
        let all = json!([
            "$eq",
            "$eq",
            "$eq",
            "$ne",
            "$gt",
            "$gte",
            "$lt",
            "$lte",
            "$in",
            "$in",
            "$nin",
            "$all",
            "$exists",
            "$size",
            "$regex",
            "$type",
            "$not",
            "$elemMatch"
        ]);
        let operator = pick(all, random).as_str().unwrap().to_owned();
        let operand = match &*operator {
            "$eq" | "$ne" => value(random),
            "$in" | "$nin" | "$all" => several(3, random, value),
            "$exists" => random.random_bool(0.5).into(),
            "$regex" if is_number(path) => return ("$eq".into(), value(random)),
            "$regex" => pattern(random).into(),
            "$type" => match random.random_bool(0.8) {
                true => type_name(random),
                false => json!([type_name(random), type_name(random)]),
            },
            "$size" => random.random_range(0..3).into(),
            "$not" | "$elemMatch" if depth == 0 => return ("$eq".into(), value(random)),
            "$elemMatch" if path.starts_with('x') && random.random_bool(0.5) => {
                filter_of(&["a", "b", "a.a"], depth - 1, random)
            }
            "$not" | "$elemMatch" => operators(path, depth - 1, random),
            _ => Some(scalar(path, random)).filter(|it| !it.is_null()).unwrap_or(1.into()),
        };
        (operator, operand)
    };
    let count = if depth == 1 { 2 } else { 1 };
    let mut all: Value = (0..count).map(one).collect();
    if all["$regex"].is_string() && random.random_bool(0.4) {
        all["$options"] = pick(json!(["i", "m", "s", "x", "is"]), random);
    }
    all
}

fn is_number(path: &str) -> bool {
    ["n", "nums", "lines.q", "q"].contains(&path)
}

fn type_name(random: &mut StdRng) -> Value {
    let names = ["double", "string", "object", "array", "bool", "null", "int", "long", "number"];
    if random.random_bool(0.1) { 2.into() } else { (*names.choose(random).unwrap()).into() }
}

fn pattern(random: &mut StdRng) -> String {
    let parts = [r"\w", r"\W", r"\d", r"\s", r"\b", "a", "a", "a?", "b", "Ä", " ", ".", "[^a]"];
    let mut pattern = String::from(if random.random_bool(0.6) { "^" } else { "" });
    pattern.extend((0..random.random_range(1..3)).map(|_| *parts.choose(random).unwrap()));
    pattern + ["", "", "", "$", "|1"].choose(random).unwrap()
}

/// Whether a pattern of [`pattern`] occurs in a string, with the meaning that PCRE gives it.
fn occurs(pattern: &str, options: &str, text: &str) -> bool {
    let mut pattern = pattern.replace(r"\W", "[[:^word:]]").replace('$', r"(?:$|\n\z)");
    for name in [r"\w", r"\d", r"\s", r"\b"] {
        pattern = pattern.replace(name, &format!("(?-u:{name})"));
    }
    regex::Regex::new(&format!("(?u{options}){pattern}")).unwrap().is_match(text)
}

fn has_type(value: &Value, wanted: &Value) -> bool {
    let name = match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
        _ if value.as_f64().unwrap().fract() != 0.0 => "double",
        _ if value.as_f64().unwrap().abs() <= i32::MAX.into() => "int",
        _ => "long",
    };
    *wanted == name
        || (*wanted == "number" && value.is_number())
        || (*wanted == 2 && value.is_string())
        || wanted.as_array().is_some_and(|all| all.iter().any(|it| has_type(value, it)))
}

fn filter_of(paths: &[&str], depth: usize, random: &mut StdRng) -> Value {
    let mut filter = json!({});
    for _ in 0..*[1, 1, 2].choose(random).unwrap() {
        let path = *paths.choose(random).unwrap();
        match random.random_range(0..10) {
            0..=2 if depth > 0 => {
                let operator = *["$or", "$or", "$or", "$and", "$nor"].choose(random).unwrap();
                let each =
                    (0..random.random_range(1..4)).map(|_| filter_of(paths, depth - 1, random));
                filter[operator] = each.collect();
            }
            3 if path.starts_with("lines") => {
                filter["lines"] = json!({"$elemMatch": filter_of(&["sku", "q"], 1, random)});
            }
            3..=5 => filter[path] = scalar(path, random),
            _ => filter[path] = operators(path, random.random_range(0..3), random),
        }
    }
    filter
}

/// A filter on fields that have a type, on the others, or on both.
pub fn filter(random: &mut StdRng) -> Value {
    let both = [&TYPED[..], &UNTYPED].concat();
    filter_of([&TYPED[..], &TYPED, &UNTYPED, &both].choose(random).unwrap(), 2, random)
}

/// The values at a path. `None` is a missing one.
pub fn reach<'v>(value: &'v Value, path: &str) -> Vec<Option<&'v Value>> {
    let (key, rest) = path.split_once('.').unwrap_or((path, ""));
    match value {
        _ if path.is_empty() => vec![Some(value)],
        Value::Array(all) => {
            all.iter().filter(|it| it.is_object()).flat_map(|it| reach(it, path)).collect()
        }
        _ => value.get(key).map_or(vec![None], |next| reach(next, rest)),
    }
}

/// The order of two scalars of the same type.
pub fn compare(one: &Value, other: &Value) -> Option<Ordering> {
    match (one, other) {
        (Value::String(one), Value::String(other)) => Some(one.cmp(other)),
        (Value::Bool(one), Value::Bool(other)) => Some(one.cmp(other)),
        _ if one.is_i64() && other.is_i64() => Some(one.as_i64().cmp(&other.as_i64())),
        _ => one.as_f64()?.partial_cmp(&other.as_f64()?),
    }
}

fn equals(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(a, b)| equals(a, b))
        }
        (Value::Object(one), Value::Object(other)) => {
            one.keys().eq(other.keys())
                && one.values().zip(other.values()).all(|(a, b)| equals(a, b))
        }
        _ => one == other || compare(one, other) == Some(Ordering::Equal),
    }
}

fn has_operators(value: &Value) -> bool {
    let is_operator =
        |key: &String| key.starts_with('$') && !["$or", "$and", "$nor"].contains(&&**key);
    value.as_object().is_some_and(|all| all.keys().any(is_operator))
}

/// Whether the values at a path pass all operators. `elements` if arrays stand for their elements.
fn pass(found: &[Option<&Value>], operators: &Value, elements: bool) -> bool {
    let arrays = || found.iter().flatten().filter_map(|it| it.as_array());
    let whole = found.iter().map(|it| it.unwrap_or(&Value::Null));
    let values = Vec::from_iter(whole.chain(arrays().flatten().filter(|_| elements)));
    let has = |operand: &Value| values.iter().any(|value| equals(value, operand));
    operators.as_object().unwrap().iter().all(|(operator, operand)| {
        let list = || operand.as_array().unwrap().iter();
        let is = |order: fn(Ordering) -> bool| {
            values.iter().any(|value| compare(value, operand).is_some_and(order))
        };
        match &**operator {
            "$eq" => has(operand),
            "$ne" => !has(operand),
            "$gt" => is(Ordering::is_gt),
            "$gte" => is(Ordering::is_ge),
            "$lt" => is(Ordering::is_lt),
            "$lte" => is(Ordering::is_le),
            "$in" => list().any(has),
            "$nin" => !list().any(has),
            "$all" => list().len() > 0 && list().all(has),
            "$exists" => *operand == found.iter().any(Option::is_some),
            "$options" => true,
            "$regex" => values.iter().filter_map(|it| it.as_str()).any(|text| {
                occurs(
                    operand.as_str().unwrap(),
                    operators["$options"].as_str().unwrap_or(""),
                    text,
                )
            }),
            "$type" => {
                let present = found.iter().flatten().copied();
                present
                    .chain(arrays().flatten().filter(|_| elements))
                    .any(|it| has_type(it, operand))
            }
            "$size" => arrays().any(|array| *operand == array.len()),
            "$not" => !pass(found, operand, elements),
            _ => arrays().flatten().any(|element| match element {
                _ if has_operators(operand) => pass(&[Some(element)], operand, false),
                Value::Object(_) => matches(element, operand),
                other => other.is_array() && matches(&json!({}), operand),
            }),
        }
    })
}

pub fn matches(document: &Value, filter: &Value) -> bool {
    filter.as_object().unwrap().iter().all(|(key, operand)| {
        let each = || operand.as_array().unwrap().iter().map(|it| matches(document, it));
        match &**key {
            "$and" => each().all(|it| it),
            "$or" => each().any(|it| it),
            "$nor" => !each().any(|it| it),
            path if has_operators(operand) => pass(&reach(document, path), operand, true),
            path => pass(&reach(document, path), &json!({"$eq": operand}), true),
        }
    })
}
