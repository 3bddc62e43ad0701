//! The text in which every sink stores the [`Origin`] of a row.
//!
//! | Text | For a row |
//! |---|---|
//! | Empty | Of a type's index, whose key, version and commit time say it all |
//! | `["a/x",7,TIME]` | With one source, whose last event has set all columns |
//! | `["a/x",7,TIME,[AGE,…]]` | With one source: how long before that it was set, deleted, and got each column, or `null` for never |
//! | An object | With any sources. Before table format 9, every row has this |
//!
//! Each is read as exactly the origin that was written, so a second source can merge at any time.

use crate::collection::documents::{COMMITTED_AT, VERSION, type_of};
use crate::definition::Definition;
use crate::definition::value::Value;
use crate::rows::merge::{Document, Origin};
use quokka_core::Version;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Encodes and decodes the origins of one generation.
#[derive(Clone)]
pub(crate) struct OriginText {
    columns: usize,
    is_long: bool,
    document: Option<DocumentColumns>,
}

/// Where a row of a type's index has the parts of its origin.
#[derive(Clone)]
struct DocumentColumns {
    entity_type: String,
    version: usize,
    committed_at: usize,
}

/// The only source of a row, with its version, its time, and the ages if they are not all 0.
#[derive(Serialize, Deserialize)]
struct OneSource(
    String,
    Version,
    i64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")] Vec<Option<i64>>,
);

/// An origin with any sources. [`Origin`] has no text of its own, so that no sink can bypass
/// [`OriginText`].
#[derive(Serialize, Deserialize)]
struct AnySources<'o> {
    sources: Cow<'o, BTreeMap<String, (Version, i64)>>,
    set_at: i64,
    deleted_at: i64,
    times: Cow<'o, [i64]>,
}

impl<'o> From<&'o Origin> for AnySources<'o> {
    fn from(Origin { sources, set_at, deleted_at, times }: &'o Origin) -> AnySources<'o> {
        let (sources, times) = (Cow::Borrowed(sources), Cow::Borrowed(times.as_slice()));
        AnySources { sources, set_at: *set_at, deleted_at: *deleted_at, times }
    }
}

impl From<AnySources<'_>> for Origin {
    fn from(AnySources { sources, set_at, deleted_at, times }: AnySources<'_>) -> Origin {
        Origin { sources: sources.into_owned(), set_at, deleted_at, times: times.into_owned() }
    }
}

impl OriginText {
    pub(crate) fn new(view: &str, definition: &Definition) -> OriginText {
        let document = type_of(view).and_then(|entity_type| {
            Some(DocumentColumns {
                entity_type: entity_type.to_owned(),
                version: definition.column(VERSION)?.0,
                committed_at: definition.column(COMMITTED_AT)?.0,
            })
        });
        let columns = definition.columns.len();
        OriginText { columns, is_long: definition.has_long_origins, document }
    }

    pub(crate) fn encode(&self, row: &Document) -> String {
        let origin = &row.origin;
        let only = origin.sources.first_key_value().filter(|_| origin.sources.len() == 1);
        // Serializing strings and integers cannot fail.
        let Some((source, &(version, time))) = only.filter(|_| !self.is_long) else {
            return serde_json::to_string(&AnySources::from(origin)).unwrap_or_default();
        };
        let is_whole = (origin.set_at, origin.deleted_at) == (time, 0)
            && origin.times.iter().all(|set_at| *set_at == time);
        let mut one = OneSource(source.clone(), version, time, Vec::new());
        if !is_whole {
            let times = [&origin.set_at, &origin.deleted_at].into_iter().chain(&origin.times);
            one.3.extend(times.map(|at| (*at != 0).then(|| time - at)));
        } else if let Some(OneSource(name, its_version, its_time, _)) =
            self.implied(&row.key, &row.values)
            && (&name, its_version, its_time) == (source, version, time)
        {
            return String::new();
        }
        serde_json::to_string(&one).unwrap_or_default()
    }

    /// Returns `None` if the text is corrupt. Only a type's index needs the `values` of the row.
    pub(crate) fn decode(&self, text: &str, key: &str, values: &[Value]) -> Option<Origin> {
        let OneSource(source, version, time, ages) = match text.as_bytes().first() {
            None => self.implied(key, values)?,
            Some(b'[') => serde_json::from_str(text).ok()?,
            Some(_) => return serde_json::from_str::<AnySources<'_>>(text).ok().map(Origin::from),
        };
        let sources = BTreeMap::from([(source, (version, time))]);
        if ages.is_empty() {
            let times = vec![time; self.columns];
            return Some(Origin { sources, set_at: time, deleted_at: 0, times });
        }
        let mut times = ages.into_iter().map(|age| age.map_or(0, |age| time - age));
        let (set_at, deleted_at) = times.next().zip(times.next())?;
        Some(Origin { sources, set_at, deleted_at, times: times.collect() })
    }

    /// The source of a document's row, unless its event was a later part of a bundle.
    fn implied(&self, key: &str, values: &[Value]) -> Option<OneSource> {
        let DocumentColumns { entity_type, version, committed_at } = self.document.as_ref()?;
        let (Value::Integer(version), Value::Time(micros)) =
            (values.get(*version)?, values.get(*committed_at)?)
        else {
            return None;
        };
        let (version, time) = (Version::try_from(*version).ok()?, micros.checked_mul(1000)?);
        Some(OneSource(format!("{entity_type}/{key}"), version, time, Vec::new()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::change::Change;
    use crate::rows::merge::Sourced;
    use proptest::prelude::*;

    const COLUMNS: &str =
        r#"{"from":["a"],"columns":{"committed_at":"time","entity_version":"integer"}}"#;

    /// A change by the event with this version and time. `columns` has a bit for each that it sets.
    fn change(source: &str, version: Version, time: i64, columns: Option<u8>) -> Sourced {
        let values = [Value::Time(time / 1000), Value::Integer(version as i64)];
        let set = columns.map(|columns| {
            values.into_iter().enumerate().filter(|(at, _)| columns >> at & 1 == 1).collect()
        });
        let change = Change { key: "x".into(), set };
        Sourced { source: source.into(), version, time, is_reshaping: false, change }
    }

    fn row(changes: &[Sourced]) -> Document {
        let mut row = Document::new("x", 2);
        row.apply(&Vec::from_iter(changes));
        row
    }

    #[test]
    fn a_row_with_one_source_has_a_short_origin() {
        let definition = Definition::stored(COLUMNS).unwrap();
        let first = || change("a/x", 1, 5000, Some(0b11));
        for (view, changes, expected) in [
            ("_a", vec![first(), change("a/x", 2, 7000, Some(0b11))], ""),
            ("_a", vec![change("a/x", 1, 5001, Some(0b11))], r#"["a/x",1,5001]"#),
            (
                "_a",
                vec![first(), change("a/x", 2, 7000, None)],
                r#"["a/x",2,7000,[2000,0,2000,2000]]"#,
            ),
            ("v", vec![first()], r#"["a/x",1,5000]"#),
            ("v", vec![change("a/x", 1, 5000, Some(0b10))], r#"["a/x",1,5000,[0,null,null,0]]"#),
        ] {
            assert_eq!(OriginText::new(view, &definition).encode(&row(&changes)), expected);
        }
    }

    #[test]
    fn an_earlier_table_format_gets_the_text_that_its_readers_know() {
        let definition =
            Definition { has_long_origins: true, ..Definition::stored(COLUMNS).unwrap() };
        let text =
            OriginText::new("_a", &definition).encode(&row(&[change("a/x", 1, 5000, Some(3))]));
        let expected =
            r#"{"sources":{"a/x":[1,5000]},"set_at":5000,"deleted_at":0,"times":[5000,5000]}"#;
        assert_eq!(text, expected);
    }

    proptest! {
        #[test]
        fn every_origin_is_read_as_it_was_written(
            view in prop::sample::select(vec!["_a", "v"]),
            has_long_origins: bool,
            steps in prop::collection::vec(
                (prop::sample::select(vec!["a/x", "a/x", "a/x", "b/y"]), 1..9_i64, 0..2_i64, prop::option::of(0..4_u8)),
                0..4,
            ),
            is_source_deleted: bool,
        ) {
            let definition = Definition { has_long_origins, ..Definition::stored(COLUMNS).unwrap() };
            let changes = steps.into_iter().zip(1..).map(|((source, micros, index, columns), version)| {
                change(source, version, micros * 1000 + index, columns)
            });
            let mut row = row(&Vec::from_iter(changes));
            row.origin.sources.values_mut().filter(|_| is_source_deleted).for_each(|it| it.1 = 0);
            let texts = OriginText::new(view, &definition);
            let read = texts.decode(&texts.encode(&row), &row.key, &row.values);
            prop_assert_eq!(read, Some(row.origin));
        }
    }
}
