//! Applies JSON Patches (RFC 6902) directly to the text of a document.
//!
//! A [`Draft`] parses a document only along the paths that a patch touches, and copies the rest
//! unchanged. Documents and patch values are canonical, so the result is byte for byte what writing
//! the whole document would have produced.

pub mod difference;

use super::json::{DEPTH_MAX, Json, write_string};
use super::json_text::{compare_key, depth, elements, members};
use super::pointer::{index, names};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::ops::Range;

/// How many bytes of patches a draft keeps, beyond the size of its document, before it is
/// compacted. This bounds its memory.
const PATCHES_BYTES_MIN: usize = 64 * 1024;

/// A document that patches are applied to, one after another.
#[derive(Debug, Clone)]
pub struct Draft {
    texts: Texts,
    root: Node,
}

/// The buffers that the document is made of: the original, then patches and names of new fields.
#[derive(Debug, Clone)]
struct Texts {
    all: Vec<Json>,
    bytes: usize,
}

/// A range within one of the buffers.
#[derive(Debug, Clone, Copy)]
struct Span {
    text: u32,
    start: u32,
    end: u32,
}

#[derive(Debug, Clone)]
enum Node {
    /// A value that has not been parsed.
    Text(Span),
    Nested(Box<Nested>),
}

#[derive(Debug, Clone)]
enum Nested {
    Array(Vec<Node>),
    /// Keys as literals, with their values, in canonical order.
    Object(Vec<(Span, Node)>),
}

/// A patch that is malformed or does not apply to its document.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot apply a patch to the document: {0}")]
pub struct PatchError(String);

/// One operation of a patch.
#[derive(Deserialize)]
struct Operation<'a> {
    op: Kind,
    #[serde(borrow)]
    path: Cow<'a, str>,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
}

/// The operations that quokka writes.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Add,
    Remove,
    Replace,
}

/// Deserializes a field that is present, even if it is `null`.
fn present<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

impl Texts {
    fn add(&mut self, text: Json) -> Result<Span, PatchError> {
        let too_long = |_| PatchError("the document is too large".into());
        let span = Span {
            text: u32::try_from(self.all.len()).map_err(too_long)?,
            start: 0,
            end: u32::try_from(text.len()).map_err(too_long)?,
        };
        self.bytes += text.len();
        self.all.push(text);
        Ok(span)
    }

    fn get(&self, span: Span) -> &str {
        self.all[span.text as usize]
            .as_str()
            .get(span.start as usize..span.end as usize)
            .unwrap_or_default()
    }
}

impl Span {
    /// A subrange, given by offsets in the whole buffer. They are at most `end`, so they fit in a
    /// `u32`.
    fn part(self, range: &Range<usize>) -> Span {
        Span { start: range.start as u32, end: range.end as u32, ..self }
    }
}

impl Draft {
    /// Starts from a document.
    pub fn new(document: &Json) -> Result<Draft, PatchError> {
        let mut texts = Texts { all: Vec::new(), bytes: 0 };
        let root = Node::Text(texts.add(document.clone())?);
        Ok(Draft { texts, root })
    }

    /// Applies a patch. After an error, the draft must not be used.
    pub fn apply(&mut self, patch: &Json) -> Result<(), PatchError> {
        self.apply_within(patch, &mut { usize::MAX })
    }

    /// Like [`Draft::apply`], for a patch from a caller. An insertion shifts all later elements or
    /// fields, so many insertions take quadratic time. Fails once `shifts_left` is used up.
    pub fn apply_within(
        &mut self,
        patch: &Json,
        shifts_left: &mut usize,
    ) -> Result<(), PatchError> {
        let operations: Vec<Operation<'_>> = serde_json::from_str(patch.as_str()).map_err(error)?;
        if operations.is_empty() {
            return Ok(());
        }
        if self.texts.bytes > 2 * self.texts.all[0].len() + PATCHES_BYTES_MIN {
            *self = Draft::new(&self.text())?;
        }
        let source = self.texts.add(patch.clone())?;
        for Operation { op, path, value } in operations {
            let value = value.map(|value| {
                // The value is a part of the patch's text.
                let start = value.get().as_ptr() as usize - patch.as_str().as_ptr() as usize;
                source.part(&(start..start + value.get().len()))
            });
            *shifts_left = shifts_left.saturating_sub(self.change(op, &path, value)?);
            if *shifts_left == 0 {
                return Err(error("too many insertions into large arrays or objects"));
            }
        }
        Ok(())
    }

    /// Returns how many elements or fields an insertion has shifted.
    fn change(&mut self, op: Kind, path: &str, value: Option<Span>) -> Result<usize, PatchError> {
        let Draft { texts, root } = self;
        let missing = || PatchError(format!("there is nothing at {path:?}"));
        let value = match (op, value) {
            (Kind::Remove, _) => None,
            (Kind::Add | Kind::Replace, Some(value)) => Some(value),
            (Kind::Add | Kind::Replace, None) => {
                return Err(PatchError("an operation has no value".into()));
            }
        };
        let names =
            names(path).ok_or_else(|| PatchError(format!("{path:?} is not a JSON pointer")))?;
        if value.is_some_and(|value| names.len() + depth(texts.get(value)) > DEPTH_MAX) {
            return Err(PatchError(format!("nested deeper than {DEPTH_MAX} levels")));
        }
        let Some((last, way)) = names.split_last() else {
            *root = Node::Text(value.ok_or_else(missing)?);
            return Ok(0);
        };
        let mut node = root;
        for name in way {
            node = node
                .open(texts)
                .and_then(|nested| nested.child(texts, name))
                .ok_or_else(missing)?;
        }
        match (node.open(texts).ok_or_else(missing)?, op, value) {
            (Nested::Array(elements), Kind::Add, Some(value)) => {
                let at = if last == "-" {
                    elements.len()
                } else {
                    index(last).filter(|at| *at <= elements.len()).ok_or_else(missing)?
                };
                elements.insert(at, Node::Text(value));
                return Ok(elements.len() - 1 - at);
            }
            (Nested::Object(members), Kind::Add, Some(value)) => match find(texts, members, last) {
                Ok(at) => members[at].1 = Node::Text(value),
                Err(at) => {
                    let mut literal = String::with_capacity(last.len() + 2);
                    write_string(&mut literal, last);
                    members.insert(at, (texts.add(Json::trusted(literal))?, Node::Text(value)));
                    return Ok(members.len() - 1 - at);
                }
            },
            (nested, _, Some(value)) => {
                *nested.child(texts, last).ok_or_else(missing)? = Node::Text(value)
            }
            (Nested::Array(elements), _, None) => drop(
                elements.remove(index(last).filter(|at| *at < elements.len()).ok_or_else(missing)?),
            ),
            (Nested::Object(members), _, None) => {
                drop(members.remove(find(texts, members, last).map_err(|_| missing())?))
            }
        }
        Ok(0)
    }

    /// The document as it is now.
    pub fn text(&self) -> Json {
        if let Node::Text(Span { text, start: 0, end }) = self.root
            && self.texts.all[text as usize].len() == end as usize
        {
            return self.texts.all[text as usize].clone();
        }
        let mut out = String::with_capacity(self.texts.bytes);
        self.root.write(&self.texts, &mut out);
        out.shrink_to_fit();
        Json::trusted(out)
    }
}

impl Node {
    /// Parses one level of an array or object. Returns `None` for any other value.
    fn open(&mut self, texts: &Texts) -> Option<&mut Nested> {
        if let Node::Text(span) = *self {
            let text = texts.all[span.text as usize].as_str();
            let at = span.start as usize;
            let nested = match text.as_bytes().get(at)? {
                b'[' => Nested::Array(
                    elements(text, at)?
                        .iter()
                        .map(|element| Node::Text(span.part(element)))
                        .collect(),
                ),
                b'{' => Nested::Object(
                    members(text, at)?
                        .iter()
                        .map(|(key, value)| (span.part(key), Node::Text(span.part(value))))
                        .collect(),
                ),
                _ => return None,
            };
            *self = Node::Nested(Box::new(nested));
        }
        match self {
            Node::Nested(nested) => Some(nested),
            Node::Text(_) => None,
        }
    }

    fn write(&self, texts: &Texts, out: &mut String) {
        let comma = |out: &mut String, at| {
            if at > 0 {
                out.push(',');
            }
        };
        match self {
            Node::Text(span) => out.push_str(texts.get(*span)),
            Node::Nested(nested) => match &**nested {
                Nested::Array(elements) => {
                    out.push('[');
                    for (at, element) in elements.iter().enumerate() {
                        comma(out, at);
                        element.write(texts, out);
                    }
                    out.push(']');
                }
                Nested::Object(members) => {
                    out.push('{');
                    for (at, (key, value)) in members.iter().enumerate() {
                        comma(out, at);
                        out.push_str(texts.get(*key));
                        out.push(':');
                        value.write(texts, out);
                    }
                    out.push('}');
                }
            },
        }
    }
}

impl Nested {
    fn child(&mut self, texts: &Texts, name: &str) -> Option<&mut Node> {
        match self {
            Nested::Array(elements) => elements.get_mut(index(name)?),
            Nested::Object(members) => find(texts, members, name).ok().map(|at| &mut members[at].1),
        }
    }
}

/// The index of a field, or the index at which it would be inserted.
fn find(texts: &Texts, members: &[(Span, Node)], name: &str) -> Result<usize, usize> {
    members.binary_search_by(|(key, _)| compare_key(texts.get(*key), name))
}

impl PatchError {
    /// The patched document does not have the length that the producer of the patches reported, so
    /// the two copies have diverged.
    pub fn length(declared: usize, is: usize) -> PatchError {
        PatchError(format!("expected a result of {declared} bytes, got {is}"))
    }
}

fn error(error: impl std::fmt::Display) -> PatchError {
    PatchError(error.to_string())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    #[test]
    fn a_patched_document_is_canonical() {
        let mut draft =
            Draft::new(&Json::trusted(r#"{"a":1.5,"b":[1,2,{"c":9007199254740993}],"~/":null}"#))
                .unwrap();
        for (patch, expected) in [
            (r#"[]"#, r#"{"a":1.5,"b":[1,2,{"c":9007199254740993}],"~/":null}"#),
            (
                r#"[{"op":"replace","path":"/a","value":1e300}]"#,
                r#"{"a":1e300,"b":[1,2,{"c":9007199254740993}],"~/":null}"#,
            ),
            (
                r#"[{"op":"add","path":"/b/3","value":{"y":-0.5,"z":null}}]"#,
                r#"{"a":1e300,"b":[1,2,{"c":9007199254740993},{"y":-0.5,"z":null}],"~/":null}"#,
            ),
            (
                r#"[{"op":"remove","path":"/~0~1"},{"op":"remove","path":"/b/1"}]"#,
                r#"{"a":1e300,"b":[1,{"c":9007199254740993},{"y":-0.5,"z":null}]}"#,
            ),
            (
                r#"[{"op":"add","path":"/b/-","value":null},{"op":"add","path":"/b/0","value":0}]"#,
                r#"{"a":1e300,"b":[0,1,{"c":9007199254740993},{"y":-0.5,"z":null},null]}"#,
            ),
            (
                r#"[{"op":"add","path":"/a\u0001\"","value":"ü\u0001"}]"#,
                r#"{"a":1e300,"a\u0001\"":"ü\u0001","b":[0,1,{"c":9007199254740993},{"y":-0.5,"z":null},null]}"#,
            ),
            (
                r#"[{"op":"replace","path":"","value":[18446744073709551615]}]"#,
                "[18446744073709551615]",
            ),
        ] {
            draft.apply(&Json::trusted(patch)).unwrap();
            assert_eq!(draft.text().as_str(), expected, "{patch}");
        }
    }

    pub(crate) fn documents() -> impl Strategy<Value = Value> {
        let number = prop_oneof![
            any::<i64>().prop_map(Value::from),
            any::<u64>().prop_map(Value::from),
            any::<f64>().prop_map(Value::from)
        ];
        let text = "[a~/\"\\\\\u{0}-\u{1f}\u{7f}\u{fc}\u{2028}\u{1f363}]{0,3}";
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            number,
            text.prop_map(Value::from)
        ];
        leaf.prop_recursive(4, 40, 5, move |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
                proptest::collection::vec((text, inner), 0..5)
                    .prop_map(|members| Value::Object(members.into_iter().collect())),
            ]
        })
    }

    /// All paths in a document, and some that do not exist.
    fn paths(value: &Value, path: &str, found: &mut Vec<String>) {
        found.push(path.to_owned());
        match value {
            Value::Array(elements) => {
                elements
                    .iter()
                    .enumerate()
                    .for_each(|(at, element)| paths(element, &format!("{path}/{at}"), found));
                found.extend([
                    format!("{path}/-"),
                    format!("{path}/{}", elements.len()),
                    format!("{path}/01"),
                ]);
            }
            Value::Object(members) => {
                members.iter().for_each(|(key, value)| {
                    paths(
                        value,
                        &format!("{path}/{}", key.replace('~', "~0").replace('/', "~1")),
                        found,
                    )
                });
                found.push(format!("{path}/new"));
            }
            _ => found.push(format!("{path}/0")),
        }
    }

    proptest! {
        /// Compares results and errors with an implementation that parses whole documents.
        #[test]
        fn any_change_is_applied_as_the_standard_says(document in documents(), changes in proptest::collection::vec((0..3_usize, any::<prop::sample::Index>(), documents()), 1..8)) {
            let mut expected = document.clone();
            let mut draft = Draft::new(&Json::from_serialize(&document).unwrap()).unwrap();
            for (kind, at, value) in changes {
                let mut found = Vec::new();
                paths(&expected, "", &mut found);
                let operation = match kind {
                    0 => json!({"op": "add", "path": at.get(&found), "value": value}),
                    1 => json!({"op": "replace", "path": at.get(&found), "value": value}),
                    _ => json!({"op": "remove", "path": at.get(&found)}),
                };
                // The other implementation allows removing the root, and replaces it with null.
                prop_assume!(kind != 2 || !at.get(&found).is_empty());
                let patch = json!([operation]);
                let applied = json_patch::patch(&mut expected, &serde_json::from_value::<json_patch::Patch>(patch.clone()).unwrap());
                let mut changed = draft.clone();
                prop_assert_eq!(changed.apply(&Json::from_serialize(&patch).unwrap()).is_ok(), applied.is_ok(), "{} on {}", patch, draft.text());
                if applied.is_ok() {
                    draft = changed;
                }
                prop_assert_eq!(draft.text(), Json::from_serialize(&expected).unwrap(), "{}", patch);
            }
        }
    }

    #[test]
    fn a_patch_cannot_exceed_the_nesting_limit() {
        for (depth, fits) in [(DEPTH_MAX - 1, true), (DEPTH_MAX, false)] {
            let mut draft = Draft::new(&Json::trusted(r#"{"a":0}"#)).unwrap();
            let value = format!("{}{}", "[".repeat(depth), "]".repeat(depth));
            let applied = draft.apply(&Json::trusted(format!(
                r#"[{{"op":"replace","path":"/a","value":{value}}}]"#
            )));
            assert_eq!(applied.is_ok(), fits, "{depth}");
        }
    }

    #[test]
    fn bounded_a_draft_does_not_keep_every_applied_patch() {
        let mut draft = Draft::new(&Json::trusted(r#"{"a":0}"#)).unwrap();
        for number in 0..10_000 {
            draft
                .apply(&Json::trusted(format!(
                    r#"[{{"op":"replace","path":"/a","value":"{number}"}}]"#
                )))
                .unwrap();
            assert!(draft.texts.bytes <= PATCHES_BYTES_MIN + 1000);
        }
        assert_eq!(draft.text().as_str(), r#"{"a":"9999"}"#);
    }

    #[test]
    fn a_patch_that_does_not_fit_is_an_error() {
        for patch in [
            r#"[{"op":"replace","path":"/x","value":1}]"#,
            r#"[{"op":"remove","path":"/a/0"}]"#,
            r#"[{"op":"remove","path":""}]"#,
            r#"[{"op":"add","path":"x","value":1}]"#,
            r#"[{"op":"add","path":"/b"}]"#,
            r#"[{"from":"/a","op":"move","path":"/b"}]"#,
            r#"{"op":"remove"}"#,
            "null",
        ] {
            let mut draft = Draft::new(&Json::trusted(r#"{"a":1}"#)).unwrap();
            assert!(draft.apply(&Json::trusted(patch)).is_err(), "{patch}");
        }
    }
}
