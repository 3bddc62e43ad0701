//! How keywords differ that say something of a value itself, and nothing of its parts.

use serde_json::Value;
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// What a difference does to the values that fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// More fit.
    Wider,
    /// Fewer fit.
    Narrower,
    /// Some fit now, and others no longer.
    Other,
    /// Nobody can tell from the schemas.
    Unknown,
    /// An object may have members that the schema does not name.
    Opened,
    /// It has a new optional member, where it could not have one of that name.
    Added,
    /// The same, where it could have anything under that name.
    Named,
    /// It has a new member that is required.
    Demanded,
    /// It can no longer have a member.
    Removed,
    /// A member is no longer named, and may be anything now.
    Unnamed,
}

/// An effect, and the difference in words.
pub type Found = (Effect, String);

/// The kinds of values. Numbers are of two, so that no kind is a part of another.
const KINDS: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];
/// Up to here, a double tells all whole numbers apart.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// The values that a schema lists; none where it lists none.
pub fn listed(schema: &Value) -> Option<Vec<&Value>> {
    let all = schema["enum"].as_array();
    match schema.get("const") {
        Some(one) => Some(Vec::from_iter(all.is_none_or(|all| all.contains(one)).then_some(one))),
        None => all.map(|all| all.iter().collect()),
    }
}

/// The kinds of values that a schema does not rule out by `type`, `enum` or `const`.
pub fn kinds(schema: &Value) -> BTreeSet<&'static str> {
    let is_named = |kind: &str| match &schema["type"] {
        Value::Array(names) => names.iter().any(|name| name == kind),
        Value::String(name) => name == kind,
        _ => true,
    };
    let values = listed(schema);
    let is_left = |kind: &&str| {
        (is_named(kind) || *kind == "integer" && is_named("number"))
            && values.as_ref().is_none_or(|all| all.iter().any(|value| kind_of(value) == *kind))
    };
    KINDS.into_iter().filter(is_left).collect()
}

fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.as_f64().is_some_and(|it| it.fract() == 0.0) => "integer",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// The effect of having gained, or lost, some values; none where neither is so.
pub fn effect(has_gained: bool, has_lost: bool) -> Option<Effect> {
    match (has_gained, has_lost) {
        (false, false) => None,
        (true, false) => Some(Effect::Wider),
        (false, true) => Some(Effect::Narrower),
        (true, true) => Some(Effect::Other),
    }
}

/// How the kinds differ.
pub fn of_kinds(old: &Value, new: &Value) -> Option<Found> {
    let (old, new) = (kinds(old), kinds(new));
    let words = |kinds: &BTreeSet<&str>| match kinds.len() {
        0 => "nothing".to_owned(),
        7 => "anything".to_owned(),
        _ => {
            let is_told = |kind: &&str| *kind != "integer" || !kinds.contains("number");
            kinds.iter().copied().filter(is_told).collect::<Vec<_>>().join(" or ")
        }
    };
    let effect = effect(!new.is_subset(&old), !old.is_subset(&new))?;
    Some((effect, format!("is {} now, was {}", words(&new), words(&old))))
}

/// How the listed values differ.
pub fn of_values(old: &Value, new: &Value) -> Vec<Found> {
    let words = |values: &[&Value]| {
        values.iter().map(|value| value.to_string()).collect::<Vec<_>>().join(", ")
    };
    match (listed(old), listed(new)) {
        (None, None) => Vec::new(),
        (None, Some(new)) => vec![(Effect::Narrower, format!("can only be {} now", words(&new)))],
        (Some(old), None) => vec![(Effect::Wider, format!("is no longer only {}", words(&old)))],
        (Some(old), Some(new)) => {
            let gained: Vec<&Value> = new.iter().copied().filter(|it| !old.contains(it)).collect();
            let lost: Vec<&Value> = old.iter().copied().filter(|it| !new.contains(it)).collect();
            let gained = (!gained.is_empty()).then(|| format!("can be {} now", words(&gained)));
            let lost = (!lost.is_empty()).then(|| format!("can no longer be {}", words(&lost)));
            let gained = gained.map(|words| (Effect::Wider, words));
            gained.into_iter().chain(lost.map(|words| (Effect::Narrower, words))).collect()
        }
    }
}

/// The kind of values of which a keyword says something; none where it is for all kinds.
pub fn subject(keyword: &str) -> Option<&'static str> {
    Some(match keyword {
        "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" | "multipleOf" => "number",
        "minLength" | "maxLength" | "pattern" => "string",
        "items" | "prefixItems" | "minItems" | "maxItems" | "uniqueItems" | "contains" => "array",
        "properties" | "required" | "additionalProperties" | "patternProperties" => "object",
        "minProperties" | "maxProperties" | "propertyNames" | "dependentRequired" => "object",
        _ => return None,
    })
}

/// How a keyword differs that is not the same in both; none where it demands the same.
pub fn of_keyword(keyword: &str, old: Option<&Value>, new: Option<&Value>) -> Option<Found> {
    // These demand nothing.
    let counts = |value: &&Value| match keyword {
        "minLength" | "minItems" | "minProperties" => **value != 0,
        "uniqueItems" => **value != false,
        _ => true,
    };
    let (old, new) = (old.filter(counts), new.filter(counts));
    let is_integers =
        |value: Option<&Value>| value.is_none_or(|it| it == "int64" || it == "uint64");
    // What these demand depends on others, or is up to whoever reads the value.
    let is_vague = matches!(keyword, "if" | "then" | "else" | "minContains" | "maxContains")
        || keyword.starts_with("content")
        || keyword == "format" && !(is_integers(old) && is_integers(new));
    let effect = match (old, new) {
        (None, None) => return None,
        _ if is_vague => Effect::Unknown,
        (None, Some(_)) => Effect::Narrower,
        (Some(_), None) => Effect::Wider,
        (Some(old), Some(new)) => changed(keyword, old, new)?,
    };
    let is_short = |value: &&Value| !value.is_object() && !value.is_array();
    let words = match (old, new) {
        (None, Some(new)) if is_short(&new) => format!("has {keyword} {new} now"),
        (Some(old), Some(new)) if is_short(&old) && is_short(&new) => {
            format!("has {keyword} {new} now, had {old}")
        }
        (None, _) => format!("has `{keyword}` now"),
        (_, None) => format!("has no `{keyword}` any more"),
        _ => format!("has another `{keyword}`"),
    };
    Some((effect, words))
}

fn changed(keyword: &str, old: &Value, new: &Value) -> Option<Effect> {
    let is_lower = keyword.starts_with("min") || keyword == "exclusiveMinimum";
    let is_upper = keyword.starts_with("max") || keyword == "exclusiveMaximum";
    let divides = |a: &Value, b: &Value| Some(whole(b)?.checked_rem(whole(a)?)? == 0);
    Some(match compare(old, new) {
        Some(Ordering::Equal) => return None,
        Some(order) if is_lower || is_upper => {
            if order.is_lt() == is_upper {
                Effect::Wider
            } else {
                Effect::Narrower
            }
        }
        _ if keyword == "format" => Effect::Other,
        _ if keyword == "multipleOf" => match (divides(new, old), divides(old, new)) {
            (Some(is_finer), Some(is_coarser)) => effect(!is_coarser, !is_finer)?,
            _ => Effect::Unknown,
        },
        _ => Effect::Unknown,
    })
}

fn whole(value: &Value) -> Option<i128> {
    value.as_i64().map(i128::from).or_else(|| value.as_u64().map(i128::from))
}

/// Exactly, also for amounts of more than 53 bits; none where that cannot be done.
fn compare(old: &Value, new: &Value) -> Option<Ordering> {
    if let (Some(old), Some(new)) = (whole(old), whole(new)) {
        return Some(old.cmp(&new));
    }
    let (old, new) = (old.as_f64()?, new.as_f64()?);
    old.partial_cmp(&new).filter(|order| order.is_ne() || old.abs() < EXACT_MAX)
}
