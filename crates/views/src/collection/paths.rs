//! Finds any number of fields in a canonical state, in one pass over its text.

use quokka_core::json_text;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The paths of some fields, as a tree of their keys.
pub(crate) struct Paths {
    /// For each node, its children by key. The first node is the state itself.
    children: Vec<BTreeMap<String, usize>>,
    /// The node at which each path ends.
    ends: Vec<usize>,
}

impl Paths {
    /// Each path is given by its keys.
    pub(crate) fn new<'k>(paths: impl IntoIterator<Item = impl Iterator<Item = &'k str>>) -> Paths {
        let mut children = vec![BTreeMap::new()];
        let mut child = |parent: usize, key: &str| {
            let next = children.len();
            let node = *children[parent].entry(key.to_owned()).or_insert(next);
            if node == next {
                children.push(BTreeMap::new());
            }
            node
        };
        let ends = paths.into_iter().map(|keys| keys.fold(0, &mut child)).collect();
        Paths { children, ends }
    }

    /// The JSON of each field, in the order of the paths. A missing field is `null`.
    pub(crate) fn extract<'s>(&self, state: &'s str) -> Vec<&'s str> {
        let mut values = vec!["null"; self.ends.len()];
        if !values.is_empty() {
            self.visit(0, state, 0, &mut values);
        }
        values
    }

    /// Reads the value of a node, which starts at `at`, and returns its end. Returns `None` if
    /// there is nothing more to find, or the text is malformed.
    fn visit<'s>(
        &self,
        node: usize,
        state: &'s str,
        mut at: usize,
        values: &mut [&'s str],
    ) -> Option<usize> {
        let (children, bytes) = (&self.children[node], state.as_bytes());
        if children.is_empty() || !bytes.get(at..)?.starts_with(b"{\"") {
            return json_text::value_end(state, at);
        }
        let mut missing = children.len();
        while *bytes.get(at)? != b'}' {
            let (key, start) = key_at(state, at + 1)?;
            let Some(&child) = children.get(&*key) else {
                at = json_text::value_end(state, start)?;
                continue;
            };
            at = self.visit(child, state, start, values)?;
            for (value, _) in values.iter_mut().zip(&self.ends).filter(|(_, end)| **end == child) {
                *value = &state[start..at];
            }
            missing = missing.saturating_sub(1);
            if node == 0 && missing == 0 {
                return None;
            }
        }
        Some(at + 1)
    }
}

/// The key of the field that starts at `at` in canonical JSON, and the start of its value.
pub fn key_at(json: &str, at: usize) -> Option<(Cow<'_, str>, usize)> {
    let end = json_text::value_end(json, at)?;
    let literal = json.get(at..end).filter(|_| json.as_bytes().get(end) == Some(&b':'))?;
    let key = match literal.strip_prefix('"')?.strip_suffix('"')? {
        escaped if escaped.contains('\\') => Cow::Owned(serde_json::from_str(literal).ok()?),
        plain => Cow::Borrowed(plain),
    };
    Some((key, end + 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collection::documents::{extract, steps};

    #[test]
    fn fields_are_found_by_path() {
        let state = r#"{"a":{"b":[1,{"c":2}],"c":"x\",}"},"a\"":3,"key":4,"z":{}}"#;
        let cases = [
            ("z", "{}"),
            ("a.b", r#"[1,{"c":2}]"#),
            ("a.c", r#""x\",}""#),
            ("a", r#"{"b":[1,{"c":2}],"c":"x\",}"}"#),
            ("a\"", "3"),
            ("$.key", "4"),
            ("key", "4"),
            ("a.b.c", "null"),
            ("a.c.x", "null"),
            ("z.a", "null"),
            ("c", "null"),
        ];
        for (name, expected) in cases {
            assert_eq!(extract(state, name), expected, "{name}");
        }
        assert_eq!(Paths::new(cases.map(|it| steps(it.0))).extract(state), cases.map(|it| it.1));
    }

    #[test]
    fn other_text_has_no_fields() {
        for state in
            ["[1]", "null", "", "{", r#"{"a""#, r#"{"a":"#, r#"{"a":{"b"}}"#, r#"{"x":""é"#]
        {
            assert_eq!(Paths::new(["0", "a.b"].map(steps)).extract(state), ["null"; 2], "{state}");
        }
    }
}
