//! Claims: the attributes of a caller, and how they are found in the payload of a JWT.

use quokka_core::CollectTree;
use serde::Serialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// A caller's claims, by the names that the configuration gives them.
pub(super) type Claims = BTreeMap<String, Claim>;

/// The value of one claim.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub(super) enum Claim {
    One(String),
    List(Vec<String>),
}

impl Claim {
    /// Numbers and booleans become strings. Objects, `null` and nested lists are dropped.
    pub(super) fn from_json(value: &Value) -> Option<Claim> {
        let scalar = |value: &Value| match value {
            Value::String(text) => Some(text.clone()),
            Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
            Value::Null | Value::Array(_) | Value::Object(_) => None,
        };
        match value {
            Value::Array(values) => Some(Claim::List(values.iter().filter_map(scalar).collect())),
            value => scalar(value).map(Claim::One),
        }
    }

    pub(super) fn values(&self) -> &[String] {
        match self {
            Claim::One(value) => std::slice::from_ref(value),
            Claim::List(values) => values,
        }
    }
}

/// Claims that hold one value each, like those of tokens and certificates.
pub(super) fn from_strings(claims: &BTreeMap<String, String>) -> Claims {
    claims.iter().map(|(name, value)| (name.clone(), Claim::One(value.clone()))).collect_tree()
}

/// Looks up the whole name first, then treats its dots as a path. Field names may contain dots
/// themselves (URLs, Keycloak's client ids), so the longest one that exists is followed.
pub(super) fn find<'p>(payload: &'p Map<String, Value>, name: &str) -> Option<&'p Value> {
    payload.get(name).or_else(|| {
        name.rmatch_indices('.')
            .find_map(|(at, _)| find(payload.get(&name[..at])?.as_object()?, &name[at + 1..]))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_name_is_looked_up_whole_and_then_as_a_path() {
        let payload = json!({
            "a.b": "whole", "a": {"b": "nested", "c": {"d": "deep"}},
            "https://example.com/meta": {"org": "url"},
            "resource_access": {"shop.web": {"roles": "client"}},
            "list": [{"b": "inside"}],
        });
        for (name, expected) in [
            ("a.b", Some("whole")),
            ("a.c.d", Some("deep")),
            ("https://example.com/meta.org", Some("url")),
            ("resource_access.shop.web.roles", Some("client")),
            ("b", None),
            ("a.d", None),
            ("a.b.c", None),
            ("a..b", None),
            ("list.0.b", None),
        ] {
            let found = find(payload.as_object().unwrap(), name);
            assert_eq!(found, expected.map(Value::from).as_ref(), "{name}");
        }
    }
}
