//! Finds any number of fields in a canonical state, in one pass over its text, and follows paths
//! through arrays.

use quokka_core::json_text;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The paths of some fields, as a tree of their keys.
pub struct Paths {
    /// For each node, its children by key. The first node is the state itself.
    children: Vec<BTreeMap<String, usize>>,
    /// For each node, its parent.
    parents: Vec<usize>,
    /// The node at which each path ends.
    ends: Vec<usize>,
}

/// Where a path leads through objects.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Located<'s> {
    Missing,
    /// A value, and the number of keys that remain because it is an array.
    At(&'s str, usize),
}

impl<'s> Located<'s> {
    /// The JSON of the field, or `null` if it is missing or inside an array.
    pub(crate) fn json(self) -> &'s str {
        if let Located::At(json, 0) = self { json } else { "null" }
    }

    /// Whether the field is an array, or inside one.
    pub(crate) fn is_array(self) -> bool {
        matches!(self, Located::At(json, _) if json.starts_with('['))
    }

    /// The values at the path with these keys. `None` stands for an object that lacks the field.
    pub(crate) fn reach(self, steps: &[&str]) -> Vec<Option<&'s str>> {
        let mut found = Vec::new();
        match self {
            Located::Missing => found.push(None),
            Located::At(json, left) => reach(json, &steps[steps.len() - left..], &mut found),
        }
        found
    }

    /// Those values, with each array replaced by its elements.
    pub(crate) fn flatten(self, steps: &[&str]) -> Vec<&'s str> {
        let mut all = Vec::new();
        for json in self.reach(steps).into_iter().flatten() {
            if json.starts_with('[') { all.extend(elements(json)) } else { all.push(json) }
        }
        all
    }
}

/// In an array, a number selects one element, and any other key applies to each object.
fn reach<'s>(json: &'s str, steps: &[&str], found: &mut Vec<Option<&'s str>>) {
    let Some((step, rest)) = steps.split_first() else { return found.push(Some(json)) };
    let next = match position(step) {
        _ if !json.starts_with('[') => members(json).find(|(key, _)| key == step).map(|it| it.1),
        Some(position) => elements(json).nth(position),
        None => {
            let objects = elements(json).filter(|element| element.starts_with('{'));
            return objects.for_each(|object| reach(object, steps, found));
        }
    };
    match next {
        Some(next) => reach(next, rest, found),
        None => found.push(None),
    }
}

/// The position in an array that a key stands for.
pub(crate) fn position(step: &str) -> Option<usize> {
    step.parse().ok().filter(|_| !step.starts_with('+'))
}

/// The elements of a canonical array. Any other value has none.
pub fn elements(json: &str) -> impl Iterator<Item = &str> {
    let mut at = if json.starts_with('[') { 1 } else { json.len() };
    std::iter::from_fn(move || {
        let element = json.get(at..json_text::value_end(json, at)?)?;
        at += element.len() + 1;
        Some(element)
    })
}

/// The keys and values of a canonical object. Any other value has none.
pub fn members(json: &str) -> impl Iterator<Item = (Cow<'_, str>, &str)> {
    let mut at = if json.starts_with('{') { 1 } else { json.len() };
    std::iter::from_fn(move || {
        let (key, start) = key_at(json, at)?;
        at = json_text::value_end(json, start)? + 1;
        Some((key, json.get(start..at - 1)?))
    })
}

impl Paths {
    /// Each path is given by its keys.
    pub fn new<'k>(paths: impl IntoIterator<Item = impl Iterator<Item = &'k str>>) -> Paths {
        let (mut children, mut parents) = (vec![BTreeMap::new()], vec![0]);
        let mut child = |parent: usize, key: &str| {
            let next = children.len();
            let node = *children[parent].entry(key.to_owned()).or_insert(next);
            if node == next {
                children.push(BTreeMap::new());
                parents.push(parent);
            }
            node
        };
        let ends = paths.into_iter().map(|keys| keys.fold(0, &mut child)).collect();
        Paths { children, parents, ends }
    }

    /// Locates each field, in the order of the paths.
    pub(crate) fn locate<'s>(&self, state: &'s str) -> Vec<Located<'s>> {
        if self.ends.is_empty() {
            return Vec::new();
        }
        let mut values = vec![""; self.parents.len()];
        self.visit(0, state, 0, &mut values);
        let locate = |end: &usize| {
            let (mut node, mut left) = (*end, 0);
            while node > 0 && values[node].is_empty() {
                (node, left) = (self.parents[node], left + 1);
            }
            let is_found = node > 0 && (left == 0 || values[node].starts_with('['));
            if is_found { Located::At(values[node], left) } else { Located::Missing }
        };
        self.ends.iter().map(locate).collect()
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
            values[child] = &state[start..at];
            missing = missing.saturating_sub(1);
            if node == 0 && missing == 0 {
                return None;
            }
        }
        Some(at + 1)
    }

    /// The state with only these fields, and the objects and arrays that lead to them. Fails with
    /// the number of a path that has a position in an array, which cannot be selected.
    pub fn project(&self, state: &str) -> Result<String, usize> {
        let mut out = String::new();
        let leads_to = |node: usize, end: &usize| {
            let parent = |at: &usize| Some(self.parents[*at]).filter(|_| *at > 0);
            std::iter::successors(Some(*end), parent).any(|at| at == node)
        };
        match self.write_part(0, state, &mut out) {
            Ok(()) => Ok(out),
            Err(node) => Err(self.ends.iter().position(|end| leads_to(node, end)).unwrap_or(0)),
        }
    }

    /// Fails with the node of a position.
    fn write_part(&self, node: usize, json: &str, out: &mut String) -> Result<(), usize> {
        let is_whole = |node| self.ends.contains(&node);
        if is_whole(node) {
            out.push_str(json);
            return Ok(());
        }
        for (key, child) in self.children[node].iter().filter(|_| json.starts_with('[')) {
            // A number may also be a key of the objects in an array.
            let has_key = |element| members(element).any(|(known, _)| known == **key);
            if position(key).is_some_and(|at| elements(json).nth(at).is_some())
                && !elements(json).any(has_key)
            {
                return Err(*child);
            }
        }
        let is_kept = |node, json: &str| is_whole(node) || json.starts_with(['{', '[']);
        let in_array = elements(json).map(|element| (None, node, element));
        let in_object = members(json).filter_map(|(key, value)| {
            let child = *self.children[node].get(&*key)?;
            Some((Some(key), child, value))
        });
        out.push(if json.starts_with('[') { '[' } else { '{' });
        let parts = in_array.chain(in_object).filter(|(_, node, json)| is_kept(*node, json));
        for (number, (key, node, part)) in parts.enumerate() {
            out.push_str(if number > 0 { "," } else { "" });
            if let Some(key) = key {
                quokka_core::json::write_string(out, &key);
                out.push(':');
            }
            self.write_part(node, part, out)?;
        }
        out.push(if json.starts_with('[') { ']' } else { '}' });
        Ok(())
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
    use crate::collection::documents::steps;

    fn extract<'s>(state: &'s str, names: &[&str]) -> Vec<&'s str> {
        let located = Paths::new(names.iter().map(|name| steps(name))).locate(state);
        located.into_iter().map(Located::json).collect()
    }

    #[test]
    fn paths_lead_through_arrays() {
        let state = r#"{"a":[{"b":1},{"c":2},3,[{"b":4}],{"b":[5,[6]]}],"e":[]}"#;
        for (name, reached, flat) in [
            ("a.b", &[Some("1"), None, Some("[5,[6]]")][..], &["1", "5", "[6]"][..]),
            ("a.2", &[Some("3")], &["3"]),
            ("a.3.b", &[Some("4")], &["4"]),
            ("a.9", &[None], &[]),
            ("e.b", &[], &[]),
            ("e", &[Some("[]")], &[]),
            ("x.b", &[None], &[]),
        ] {
            let (located, keys) = (Paths::new([steps(name)]).locate(state)[0], steps(name));
            let keys = Vec::from_iter(keys);
            assert_eq!((&*located.reach(&keys), &*located.flatten(&keys)), (reached, flat));
        }
    }

    #[test]
    fn a_projection_keeps_the_structure() {
        let state = r#"{"a":[{"b":1,"c":2},3,[{"b":4}]],"m":{"x":1,"y":2},"n\"":5,"s":6}"#;
        for (names, expected) in [
            (&["a.b", "n\""][..], r#"{"a":[{"b":1},[{"b":4}]],"n\"":5}"#),
            (&["m", "m.x"], r#"{"m":{"x":1,"y":2}}"#),
            (&["m.z", "s.t", "u"], r#"{"m":{}}"#),
            (&[], "{}"),
        ] {
            assert_eq!(
                Paths::new(names.iter().map(|it| steps(it))).project(state).unwrap(),
                expected
            );
        }
        let project = |state| Paths::new(["m", "a.1.b"].map(steps)).project(state);
        assert_eq!(project(state), Err(1));
        for state in [r#"{"a":{"1":{"b":2}}}"#, r#"{"a":[{},{"1":{"b":2}}]}"#] {
            assert_eq!(project(state).as_deref(), Ok(state));
        }
    }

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
            assert_eq!(extract(state, &[name]), [expected], "{name}");
        }
        assert_eq!(extract(state, &cases.map(|it| it.0)), cases.map(|it| it.1));
    }

    #[test]
    fn other_text_has_no_fields() {
        for state in
            ["[1]", "null", "", "{", r#"{"a""#, r#"{"a":"#, r#"{"a":{"b"}}"#, r#"{"x":""é"#]
        {
            assert_eq!(extract(state, &["0", "a.b"]), ["null"; 2], "{state}");
        }
    }
}
