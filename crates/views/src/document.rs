//! Documents with where they come from: the one rule by which events change them, in every sink.
//!
//! A document is what its events make of it in the order in which they were committed: a column
//! holds what was set last, and a deletion takes all that was set before it. Events may come in any
//! other order, any number of times, and by several nodes at once; the outcome is the same. For
//! that a document keeps the version of each source entity up to which it holds that entity's
//! changes, and when it was deleted and its columns were set.

use super::change::Change;
use super::value::Value;
use quokka_core::Version;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// About how many bytes a source takes besides its name.
const SOURCE_OVERHEAD: usize = 30;
/// Why an event is refused where a document has no room for another entity.
pub const CROWDED: &str = "so many entities have made this document that it takes no further one";

/// A change with where it comes from.
#[derive(Debug, Clone, PartialEq)]
pub struct Sourced {
    /// The entity, as `type/id`.
    pub source: String,
    /// Its version after the event.
    pub version: Version,
    /// When the event was committed, in nanoseconds since 1970: microseconds, and its place in its
    /// bundle.
    pub time: i64,
    /// Whether the event only gave its entity another shape. Then it counts as made right after the
    /// entity's last change here, and leaves alone what others have set since.
    pub is_reshaping: bool,
    /// What the event changes.
    pub change: Change,
}

/// Where a document comes from. Times are those of [`Sourced`]; 0 is never.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Origin {
    /// The version up to which each entity was applied, and the time of its last change: 0 once it
    /// is deleted.
    pub sources: BTreeMap<String, (Version, i64)>,
    /// When the document was last set.
    set_at: i64,
    /// When it was last deleted.
    deleted_at: i64,
    /// When each column was last set.
    times: Vec<i64>,
}

impl Origin {
    /// Whether anything that was done up to this time may still show in the document.
    pub fn may_show(&self, time: i64) -> bool {
        self.times
            .iter()
            .chain([&self.set_at, &self.deleted_at])
            .any(|last| (1..=time).contains(last))
    }

    /// About how many bytes it takes.
    pub fn weight(&self) -> usize {
        self.sources.keys().map(|source| Origin::weight_of(source)).sum()
    }

    /// About how many bytes one more entity takes.
    pub fn weight_of(source: &str) -> usize {
        source.len() + SOURCE_OVERHEAD
    }
}

/// A document as a sink keeps it.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Document {
    /// The document's key.
    pub key: String,
    /// By column; nothing where it is deleted.
    pub values: Vec<Value>,
    /// Where it comes from.
    pub origin: Origin,
    /// How often it was changed. Sinks take a change only of the revision that was read.
    pub revision: u64,
}

impl Document {
    /// One that nobody has set yet.
    pub fn new(key: &str, columns: usize) -> Document {
        let origin = Origin { times: vec![0; columns], ..Origin::default() };
        Document { key: key.to_owned(), values: vec![Value::Null; columns], origin, revision: 0 }
    }

    /// Whether readers see it.
    pub fn exists(&self) -> bool {
        self.origin.set_at > self.origin.deleted_at
    }

    /// Makes the changes that are new to it; false where none is.
    pub fn apply(&mut self, changes: &[&Sourced]) -> bool {
        // One event may change a document more than once, so versions are compared with those from
        // before.
        let known: Vec<Version> = changes
            .iter()
            .map(|change| self.origin.sources.get(&change.source).map_or(0, |source| source.0))
            .collect();
        let mut is_changed = false;
        for (Sourced { source, version, time, is_reshaping, change }, _) in
            changes.iter().zip(known).filter(|(change, known)| change.version > *known)
        {
            is_changed = true;
            // The changes of one entity follow one another, whatever the clock of the database
            // says.
            let before = self.origin.sources.get(source).map_or(0, |source| source.1);
            let time =
                if *is_reshaping && before > 0 { before + 1 } else { (*time).max(before + 1) };
            self.origin.sources.insert(source.clone(), (*version, time));
            match &change.set {
                Some(set) => set.iter().for_each(|(column, value)| self.set(*column, value, time)),
                None => self.delete(time),
            }
            if change.set.is_some() {
                self.origin.set_at = self.origin.set_at.max(time);
            }
        }
        self.revision += u64::from(is_changed);
        is_changed
    }

    fn set(&mut self, column: usize, value: &Value, time: i64) {
        let known = self.origin.times[column];
        // Of two entities that set a column at the same time, the larger text wins: every node
        // decides alike.
        if time > self.origin.deleted_at
            && (time > known || (time == known && value.text() > self.values[column].text()))
        {
            self.values[column] = value.clone();
            self.origin.times[column] = time;
        }
    }

    fn delete(&mut self, time: i64) {
        self.origin.deleted_at = self.origin.deleted_at.max(time);
        for (value, _) in
            self.values.iter_mut().zip(&self.origin.times).filter(|(_, set_at)| **set_at <= time)
        {
            *value = Value::Null;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sourced(
        source: &str,
        version: Version,
        time: i64,
        set: Option<Vec<(usize, i64)>>,
    ) -> Sourced {
        let set = set.map(|set| {
            set.into_iter().map(|(column, value)| (column, Value::Integer(value))).collect()
        });
        Sourced {
            source: source.into(),
            version,
            time,
            is_reshaping: false,
            change: Change { key: "k".into(), set },
        }
    }

    #[test]
    fn an_old_event_brings_no_deleted_document_back() {
        let mut document = Document::new("k", 2);
        let (set, deleted) = (sourced("a/1", 1, 1, Some(vec![(0, 1)])), sourced("a/1", 2, 2, None));
        assert!(document.apply(&[&set]) && document.exists());
        assert!(document.apply(&[&deleted]) && !document.exists());
        assert!(!document.apply(&[&set, &deleted]) && !document.exists());
        assert!(document.apply(&[&sourced("a/1", 3, 3, Some(vec![(1, 5)]))]) && document.exists());
        assert_eq!((document.values, document.revision), (vec![Value::Null, Value::Integer(5)], 3));
    }

    #[test]
    fn one_event_may_change_a_document_twice() {
        let mut document = Document::new("k", 1);
        assert!(
            document
                .apply(&[&sourced("a/1", 4, 9, None), &sourced("a/1", 4, 9, Some(vec![(0, 7)]))])
        );
        assert_eq!((document.exists(), &document.values[..]), (true, &[Value::Integer(7)][..]));
    }

    #[test]
    fn a_clock_that_was_set_back_changes_no_order() {
        let mut document = Document::new("k", 1);
        assert!(document.apply(&[
            &sourced("a/1", 1, 100, Some(vec![(0, 1)])),
            &sourced("a/1", 2, 50, Some(vec![(0, 2)]))
        ]));
        assert_eq!(document.values, [Value::Integer(2)]);
    }

    /// What one entity does to the document, step by step: a column and a value, or a deletion; and
    /// the time that passes before.
    fn log() -> impl Strategy<Value = Vec<(Option<(usize, i64)>, i64)>> {
        proptest::collection::vec(
            (proptest::option::weighted(0.7, (0..2_usize, 0..9_i64)), 0..4_i64),
            1..6,
        )
    }

    proptest! {
        /// Entities that set the same columns and delete the document: whatever is applied again,
        /// and in whatever order between them, the outcome is one.
        #[test]
        fn any_repetition_and_interleaving_is_right(
            logs in proptest::array::uniform3(log()),
            steps in proptest::collection::vec((0..3_usize, 0..6_usize, 1..4_usize), 0..20),
        ) {
            let events: Vec<Vec<Sourced>> = logs.iter().enumerate().map(|(source, log)| {
                let mut time = 0;
                log.iter().enumerate().map(|(at, (set, pause))| {
                    time += pause;
                    sourced(["a/1", "b/1", "c/1"][source], at as u64 + 1, time, set.map(|set| vec![set]))
                }).collect()
            }).collect();
            let mut expected = Document::new("k", 2);
            expected.apply(&events.iter().flatten().collect::<Vec<_>>());
            let mut document = Document::new("k", 2);
            let mut reached = [0; 3];
            for (source, back, count) in steps {
                // An updater goes on from an offset that is never ahead of what was applied.
                let from = reached[source] - reached[source].min(back);
                let to = events[source].len().min(from + count);
                document.apply(&events[source][from..to].iter().collect::<Vec<_>>());
                reached[source] = reached[source].max(to);
            }
            for (events, reached) in events.iter().zip(reached).rev() {
                document.apply(&events[reached..].iter().collect::<Vec<_>>());
            }
            prop_assert_eq!((document.exists(), &document.values, &document.origin.sources), (expected.exists(), &expected.values, &expected.origin.sources));
            prop_assert!(document.exists() || document.values.iter().all(|value| *value == Value::Null));
        }
    }
}
