//! Compares the keywords that constrain a value itself, as opposed to its elements or fields.

use quokka_core::CollectTree;
use serde_json::Value;
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// How a difference changes the set of valid values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// More values are valid.
    Wider,
    /// Fewer values are valid.
    Narrower,
    /// Some values became valid, and others invalid.
    Other,
    /// It cannot be determined from the schemas.
    Unknown,
    /// An object may now have fields that the schema does not name.
    Opened,
    /// There is a new optional field, whose name was forbidden before.
    Added,
    /// There is a new optional field, whose name allowed any value before.
    Named,
    /// There is a new required field.
    Demanded,
    /// A field is no longer allowed.
    Removed,
    /// A field is no longer described, so it may have any value.
    Unnamed,
}

/// An effect, and a description of the difference.
pub(super) type Finding = (Effect, String);

/// The kinds of values. `number` excludes integers here, so that the kinds are disjoint.
const KINDS: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];
/// A double represents all integers up to this one exactly.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// The values allowed by `enum` and `const`, or `None` if the schema has neither.
pub(super) fn listed(schema: &Value) -> Option<Vec<&Value>> {
    let all = schema["enum"].as_array();
    match schema.get("const") {
        Some(one) => Some(Vec::from_iter(all.is_none_or(|all| all.contains(one)).then_some(one))),
        None => all.map(|all| all.iter().collect()),
    }
}

/// The kinds of values that a schema does not rule out by `type`, `enum` or `const`.
pub(super) fn kinds(schema: &Value) -> BTreeSet<&'static str> {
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
    KINDS.into_iter().filter(is_left).collect_tree()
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

/// The effect of gaining or losing valid values, or `None` if neither happened.
pub(super) fn effect(has_gained: bool, has_lost: bool) -> Option<Effect> {
    match (has_gained, has_lost) {
        (false, false) => None,
        (true, false) => Some(Effect::Wider),
        (false, true) => Some(Effect::Narrower),
        (true, true) => Some(Effect::Other),
    }
}

/// Compares the allowed kinds.
pub(super) fn of_kinds(old: &Value, new: &Value) -> Option<Finding> {
    let (old, new) = (kinds(old), kinds(new));
    let words = |kinds: &BTreeSet<&str>| match kinds.len() {
        0 => "nothing".to_owned(),
        7 => "anything".to_owned(),
        _ => {
            let is_shown = |kind: &&str| *kind != "integer" || !kinds.contains("number");
            kinds.iter().copied().filter(is_shown).collect::<Vec<_>>().join(" or ")
        }
    };
    let effect = effect(!new.is_subset(&old), !old.is_subset(&new))?;
    Some((effect, format!("changed from {} to {}", words(&old), words(&new))))
}

/// Compares the values of `enum` and `const`.
pub(super) fn of_values(old: &Value, new: &Value) -> Vec<Finding> {
    let words = |values: &[&Value]| {
        values.iter().map(|value| value.to_string()).collect::<Vec<_>>().join(", ")
    };
    match (listed(old), listed(new)) {
        (None, None) => Vec::new(),
        (None, Some(new)) => vec![(Effect::Narrower, format!("is now limited to {}", words(&new)))],
        (Some(old), None) => {
            vec![(Effect::Wider, format!("is no longer limited to {}", words(&old)))]
        }
        (Some(old), Some(new)) => {
            let gained: Vec<&Value> = new.iter().copied().filter(|it| !old.contains(it)).collect();
            let lost: Vec<&Value> = old.iter().copied().filter(|it| !new.contains(it)).collect();
            let gained = (!gained.is_empty()).then(|| format!("can now be {}", words(&gained)));
            let lost = (!lost.is_empty()).then(|| format!("can no longer be {}", words(&lost)));
            let gained = gained.map(|words| (Effect::Wider, words));
            gained.into_iter().chain(lost.map(|words| (Effect::Narrower, words))).collect()
        }
    }
}

/// The kind of values that a keyword applies to, or `None` if it applies to all kinds.
pub(super) fn subject(keyword: &str) -> Option<&'static str> {
    Some(match keyword {
        "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" | "multipleOf" => "number",
        "minLength" | "maxLength" | "pattern" => "string",
        "items" | "prefixItems" | "minItems" | "maxItems" | "uniqueItems" | "contains" => "array",
        "properties" | "required" | "additionalProperties" | "patternProperties" => "object",
        "minProperties" | "maxProperties" | "propertyNames" | "dependentRequired" => "object",
        _ => return None,
    })
}

/// Compares two different values of a keyword. Returns `None` if they are equivalent.
pub(super) fn of_keyword(
    keyword: &str,
    old: Option<&Value>,
    new: Option<&Value>,
) -> Option<Finding> {
    // These values constrain nothing.
    let counts = |value: &&Value| match keyword {
        "minLength" | "minItems" | "minProperties" => **value != 0,
        "uniqueItems" => **value != false,
        _ => true,
    };
    let (old, new) = (old.filter(counts), new.filter(counts));
    let is_integers =
        |value: Option<&Value>| value.is_none_or(|it| it == "int64" || it == "uint64");
    // The effect of these depends on other keywords, or on the application that reads the value.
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
        (None, Some(new)) if is_short(&new) => format!("now has {keyword} {new}"),
        (Some(old), Some(new)) if is_short(&old) && is_short(&new) => {
            format!("changed {keyword} from {old} to {new}")
        }
        (None, _) => format!("now has `{keyword}`"),
        (_, None) => format!("no longer has `{keyword}`"),
        _ => format!("has a different `{keyword}`"),
    };
    Some((effect, words))
}

fn changed(keyword: &str, old: &Value, new: &Value) -> Option<Effect> {
    let is_lower = keyword.starts_with("min") || keyword == "exclusiveMinimum";
    let is_upper = keyword.starts_with("max") || keyword == "exclusiveMaximum";
    let divides = |a: &Value, b: &Value| Some(as_integer(b)?.checked_rem(as_integer(a)?)? == 0);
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

fn as_integer(value: &Value) -> Option<i128> {
    value.as_i64().map(i128::from).or_else(|| value.as_u64().map(i128::from))
}

/// Compares numbers exactly, even beyond 53 bits. Returns `None` if that is not possible.
fn compare(old: &Value, new: &Value) -> Option<Ordering> {
    if let (Some(old), Some(new)) = (as_integer(old), as_integer(new)) {
        return Some(old.cmp(&new));
    }
    let (old, new) = (old.as_f64()?, new.as_f64()?);
    old.partial_cmp(&new).filter(|order| order.is_ne() || old.abs() < EXACT_MAX)
}
