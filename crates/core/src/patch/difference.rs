//! Computes the JSON Patch that turns one document into another.
//!
//! Both documents are canonical, so equal values have equal bytes. They are walked in parallel, and
//! common parts are skipped by comparing memory.

use super::Draft;
use crate::json::{Json, write_string};
use crate::json_text::{compare_key, elements, member};
use crate::pointer::push_segment;
use std::cmp::Ordering;
use std::fmt::Write;
use std::ops::Range;

/// Returns the patch from `old` to `new`, if it has at most `bytes_max` bytes. The patch is
/// verified by applying it, so the result is `None` if a document is not canonical, for example
/// after a manual edit in the database.
pub fn difference(old: &Json, new: &Json, bytes_max: usize) -> Option<Json> {
    let (before, after) = (old.as_str(), new.as_str());
    let mut difference =
        Difference { before, after, path: String::new(), patch: String::from("["), bytes_max };
    difference.value(0..before.len(), 0..after.len())?;
    difference.patch.push(']');
    if difference.patch.len() > bytes_max {
        return None;
    }
    let patch = Json::trusted(difference.patch);
    let mut draft = Draft::new(old).ok()?;
    draft.apply(&patch).ok()?;
    (draft.text() == *new).then_some(patch)
}

struct Difference<'a> {
    before: &'a str,
    after: &'a str,
    /// The JSON pointer to the current value.
    path: String,
    patch: String,
    bytes_max: usize,
}

/// The length of the common prefix.
fn common_start(one: &[u8], other: &[u8]) -> usize {
    const STEP: usize = 64;
    let steps = one
        .chunks_exact(STEP)
        .zip(other.chunks_exact(STEP))
        .take_while(|(one, other)| one == other)
        .count();
    let from = steps * STEP;
    from + one[from..].iter().zip(&other[from..]).take_while(|(one, other)| one == other).count()
}

impl Difference<'_> {
    /// Returns `None` if the patch gets too long or a document is not canonical.
    fn value(&mut self, before: Range<usize>, after: Range<usize>) -> Option<()> {
        let (one, other) = (&self.before[before.clone()], &self.after[after.clone()]);
        if one == other {
            return Some(());
        }
        match (one.as_bytes().first()?, other.as_bytes().first()?) {
            (b'{', b'{') => self.object(before, after),
            (b'[', b'[') => self.array(before, after),
            _ => self.operation("replace", Some(after)),
        }
    }

    /// Writes an operation at the path.
    fn operation(&mut self, op: &str, value: Option<Range<usize>>) -> Option<()> {
        if self.patch.len() > 1 {
            self.patch.push(',');
        }
        let _ = write!(self.patch, "{{\"op\":\"{op}\",\"path\":");
        write_string(&mut self.patch, &self.path);
        if let Some(value) = value {
            if self.patch.len() + value.len() > self.bytes_max {
                return None;
            }
            self.patch.push_str(",\"value\":");
            self.patch.push_str(&self.after[value]);
        }
        self.patch.push('}');
        (self.patch.len() < self.bytes_max).then_some(())
    }

    /// Calls `run` with `name` appended to the path.
    fn at<T>(&mut self, name: &str, run: impl FnOnce(&mut Self) -> T) -> T {
        let length = self.path.len();
        push_segment(&mut self.path, name);
        let done = run(self);
        self.path.truncate(length);
        done
    }

    fn at_key<T>(&mut self, literal: &str, run: impl FnOnce(&mut Self) -> T) -> Option<T> {
        if literal.contains('\\') {
            let key: String = serde_json::from_str(literal).ok()?;
            return Some(self.at(&key, run));
        }
        Some(self.at(literal.get(1..literal.len() - 1)?, run))
    }

    /// Merges the fields of both objects, which are sorted by key.
    fn object(&mut self, before: Range<usize>, after: Range<usize>) -> Option<()> {
        let (one, other) = (self.before, self.after);
        // Each offset is at the start of a field or at the end of the object.
        let (mut from, mut to) = (before.start + 1, after.start + 1);
        let mut same =
            common_start(&one.as_bytes()[from..before.end], &other.as_bytes()[to..after.end]);
        loop {
            let old =
                if one.as_bytes().get(from)? == &b'"' { Some(member(one, from)?) } else { None };
            let length = old.as_ref().map_or(0, |(_, value)| value.end - from);
            if old.is_some() && length < same {
                // The field and the delimiter after it are identical in both.
                (from, to, same) =
                    (next_part(one, from + length)?, next_part(other, to + length)?, same - length);
                same = same.saturating_sub(1);
                continue;
            }
            let new =
                if other.as_bytes().get(to)? == &b'"' { Some(member(other, to)?) } else { None };
            let order = match (&old, &new) {
                (None, None) => return Some(()),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((old, _)), Some((new, _))) if one[old.clone()] == other[new.clone()] => {
                    Ordering::Equal
                }
                (Some((old, _)), Some((new, _))) => {
                    let name: String = serde_json::from_str(&other[new.clone()]).ok()?;
                    compare_key(&one[old.clone()], &name)
                }
            };
            match (order, old, new) {
                (Ordering::Less, Some((key, value)), _) => {
                    self.at_key(&one[key], |at| at.operation("remove", None))??;
                    from = next_part(one, value.end)?;
                }
                (Ordering::Greater, _, Some((key, value))) => {
                    to = next_part(other, value.end)?;
                    self.at_key(&other[key], |at| at.operation("add", Some(value)))??;
                }
                (_, Some((_, old)), Some((key, new))) => {
                    (from, to) = (next_part(one, old.end)?, next_part(other, new.end)?);
                    self.at_key(&other[key], |at| at.value(old, new))??;
                }
                (Ordering::Less | Ordering::Equal | Ordering::Greater, _, _) => return None,
            }
            same =
                common_start(&one.as_bytes()[from..before.end], &other.as_bytes()[to..after.end]);
        }
    }

    /// Skips the common prefix and suffix of the two arrays.
    fn array(&mut self, before: Range<usize>, after: Range<usize>) -> Option<()> {
        let (old, new) = (elements(self.before, before.start)?, elements(self.after, after.start)?);
        let is_same = |old: &Range<usize>, new: &Range<usize>| {
            self.before[old.clone()] == self.after[new.clone()]
        };
        let start = old.iter().zip(&new).take_while(|(old, new)| is_same(old, new)).count();
        let end = old[start..]
            .iter()
            .rev()
            .zip(new[start..].iter().rev())
            .take_while(|(old, new)| is_same(old, new))
            .count();
        let (old, new) = (&old[start..old.len() - end], &new[start..new.len() - end]);
        let both = old.len().min(new.len());
        for (number, (old, new)) in old.iter().zip(new).enumerate() {
            self.at(itoa::Buffer::new().format(start + number), |at| {
                at.value(old.clone(), new.clone())
            })?;
        }
        for number in (both..old.len()).rev() {
            self.at(itoa::Buffer::new().format(start + number), |at| at.operation("remove", None))?;
        }
        for (number, value) in new.iter().enumerate().skip(both) {
            self.at(itoa::Buffer::new().format(start + number), |at| {
                at.operation("add", Some(value.clone()))
            })?;
        }
        Some(())
    }
}

/// The offset of the next field, or of the end of the object, after a field that ends at `end`.
fn next_part(text: &str, end: usize) -> Option<usize> {
    match text.as_bytes().get(end)? {
        b',' => Some(end + 1),
        b'}' => Some(end),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::patch::tests::documents;
    use proptest::prelude::*;

    fn json(text: &str) -> Json {
        Json::canonical(text.as_bytes()).unwrap()
    }

    #[test]
    fn a_patch_contains_only_the_changes() {
        for (before, after, expected) in [
            ("1", "1", Some("[]")),
            ("1", "2", Some(r#"[{"op":"replace","path":"","value":2}]"#)),
            (
                r#"{"a":1,"b":2}"#,
                r#"{"a":1,"b":3}"#,
                Some(r#"[{"op":"replace","path":"/b","value":3}]"#),
            ),
            (
                r#"{"a":1,"b":12}"#,
                r#"{"a":1,"b":123}"#,
                Some(r#"[{"op":"replace","path":"/b","value":123}]"#),
            ),
            (
                r#"{"a":1,"b":2}"#,
                r#"{"b":2,"c":null}"#,
                Some(r#"[{"op":"remove","path":"/a"},{"op":"add","path":"/c","value":null}]"#),
            ),
            (
                r#"{"a":{"~/\"":[1,2]}}"#,
                r#"{"a":{"~/\"":[1,3]}}"#,
                Some(r#"[{"op":"replace","path":"/a/~0~1\"/1","value":3}]"#),
            ),
            ("[1,2,3]", "[0,1,2,3]", Some(r#"[{"op":"add","path":"/0","value":0}]"#)),
            (
                "[1,2,3,4]",
                "[1,4]",
                Some(r#"[{"op":"remove","path":"/2"},{"op":"remove","path":"/1"}]"#),
            ),
            ("[[1],2]", "[[1,5],2]", Some(r#"[{"op":"add","path":"/0/1","value":5}]"#)),
            (
                "{}",
                r#"{"a":"0123456789012345678901234567890123456789012345678901234567890123456789"}"#,
                None,
            ),
        ] {
            assert_eq!(
                difference(&json(before), &json(after), 90).as_ref().map(Json::as_str),
                expected,
                "{before} {after}"
            );
        }
    }

    #[test]
    fn a_non_canonical_document_gets_no_patch() {
        let after = json(r#"{"a":1,"m":2,"z":"zzzzz"}"#);
        for before in [r#"{"z":"zzzzz","a":1,"m":2}"#, r#"{"a":1, "m":2}"#, r#"{"a":1"#, "{"] {
            assert_eq!(difference(&Json::trusted(before), &after, 1000), None, "{before}");
        }
    }

    proptest! {
        #[test]
        fn applying_the_patch_yields_the_new_document(before in documents(), after in documents(), changes in proptest::collection::vec((any::<prop::sample::Index>(), documents()), 0..4)) {
            let mut near = before.clone();
            for (at, value) in changes {
                match &mut near {
                    serde_json::Value::Object(members) if !members.is_empty() => {
                        let key = at.get(&members.keys().cloned().collect::<Vec<_>>()).clone();
                        members.insert(key, value);
                    }
                    serde_json::Value::Array(elements) => elements.insert(at.index(elements.len() + 1), value),
                    _ => {}
                }
            }
            let before = Json::from_serialize(&before).unwrap();
            for after in [near, after] {
                let after = Json::from_serialize(&after).unwrap();
                let patch = difference(&before, &after, usize::MAX).unwrap();
                prop_assert_eq!(&Json::canonical(patch.as_str().as_bytes()).unwrap(), &patch);
                let mut draft = Draft::new(&before).unwrap();
                draft.apply(&patch).unwrap();
                prop_assert_eq!(draft.text(), after, "{}", patch);
            }
        }
    }
}
