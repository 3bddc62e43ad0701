//! Rows with their origin, and the merge rule by which events change them in every sink.
//!
//! A row is the result of its events in commit order: the last write to a column wins, and a
//! deletion clears everything set before it. Events may arrive in any other order, any number of
//! times, and from several nodes at once, with the same result. To achieve that, a row stores the
//! last applied version of each source entity, when it was deleted, and when each column was set.

use super::change::Change;
use crate::definition::value::Value;
use crate::definition::{Definition, search};
use quokka_core::Version;
use std::collections::{BTreeMap, BTreeSet};

/// The approximate size of a source in bytes, excluding its name.
const SOURCE_OVERHEAD: usize = 30;
/// The reason of a dead letter whose row has too many source entities. It is stored and compared,
/// so the text must not change.
pub const CROWDED: &str = "so many entities have made this document that it takes no further one";

/// A change with its source event.
#[derive(Debug, Clone, PartialEq)]
pub struct Sourced {
    /// The entity, as `type/id`.
    pub source: String,
    /// Its version after the event.
    pub version: Version,
    /// When the event was committed, in nanoseconds since 1970: the microseconds, plus the event's
    /// index in its bundle.
    pub time: i64,
    /// Whether the event is only a migration. It then counts as made right after the entity's last
    /// change to this row, and does not overwrite what other entities have set since.
    pub is_reshaping: bool,
    /// What the event changes.
    pub change: Change,
}

/// The sources and change times of a row. Times are as in [`Sourced`]; 0 means never.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Origin {
    /// For each entity, the last applied version and the time of its last change, which is 0 once
    /// it is deleted.
    pub sources: BTreeMap<String, (Version, i64)>,
    /// When the row was last set.
    pub(crate) set_at: i64,
    /// When it was last deleted.
    pub(crate) deleted_at: i64,
    /// When each column was last set.
    pub(crate) times: Vec<i64>,
}

impl Origin {
    /// Whether any change made up to this time may still be visible in the row.
    pub(crate) fn may_show(&self, time: i64) -> bool {
        self.times
            .iter()
            .chain([&self.set_at, &self.deleted_at])
            .any(|last| (1..=time).contains(last))
    }

    /// The last applied version of a source, or 0.
    pub(crate) fn version_of(&self, source: &str) -> Version {
        self.sources.get(source).map_or(0, |(version, _)| *version)
    }

    /// The approximate size in bytes.
    pub(crate) fn weight(&self) -> usize {
        self.sources.keys().map(|source| Origin::weight_of(source)).sum()
    }

    /// The approximate size in bytes of one more source.
    pub(crate) fn weight_of(source: &str) -> usize {
        source.len() + SOURCE_OVERHEAD
    }
}

/// A row of a view, as a sink stores it.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Document {
    /// The row's key.
    pub key: String,
    /// The value of each column. All are null if the row is deleted.
    pub values: Vec<Value>,
    /// Its sources and change times.
    pub origin: Origin,
    /// Counts its changes. A sink accepts a write only if the revision that was read is current.
    pub revision: u64,
}

impl Document {
    /// An empty row that has never been set.
    pub fn new(key: &str, columns: usize) -> Document {
        let origin = Origin { times: vec![0; columns], ..Origin::default() };
        Document { key: key.to_owned(), values: vec![Value::Null; columns], origin, revision: 0 }
    }

    /// Whether readers see it.
    pub fn exists(&self) -> bool {
        self.origin.set_at > self.origin.deleted_at
    }

    /// The approximate size of its content in bytes.
    pub(crate) fn weight(&self) -> usize {
        let values: usize = self.values.iter().map(Value::weight).sum();
        self.key.len() + self.origin.weight() + values
    }

    /// The tokens and phrases under which a search finds it.
    pub(crate) fn search_terms(&self, definition: &Definition) -> BTreeSet<String> {
        if !self.exists() {
            return BTreeSet::new();
        }
        let columns = definition.search.iter().filter_map(|name| definition.column(name));
        let texts = columns.filter_map(|(column, _)| match &self.values[column] {
            Value::Text(text) => Some(text.as_str()),
            _ => None,
        });
        search::kept(texts, definition.loose)
    }

    /// Applies the changes that are new to the row. Returns false if there are none.
    pub fn apply(&mut self, changes: &[&Sourced]) -> bool {
        // One event may change a row more than once, so compare with the versions from before this
        // call.
        let known: Vec<Version> =
            changes.iter().map(|change| self.origin.version_of(&change.source)).collect();
        let mut is_changed = false;
        for (Sourced { source, version, time, is_reshaping, change }, _) in
            changes.iter().zip(known).filter(|(change, known)| change.version > *known)
        {
            is_changed = true;
            // The changes of one entity stay in order even if the database clock goes back.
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

    /// Whether another revision has a later change of the row or of a column.
    pub(crate) fn lacks_part_of(&self, other: &Document) -> bool {
        let (own, other) = (&self.origin, &other.origin);
        let of_row = [(&own.set_at, &other.set_at), (&own.deleted_at, &other.deleted_at)];
        own.times.iter().zip(&other.times).chain(of_row).any(|(own, other)| own < other)
    }

    /// Takes over the changes that a stored revision has received after a time.
    pub(crate) fn keep_changes_after(&mut self, time: i64, stored: &Document) {
        let Origin { set_at, deleted_at, times, .. } = &stored.origin;
        if *deleted_at > time {
            self.delete(*deleted_at);
        }
        for (column, changed_at) in times.iter().enumerate().filter(|(_, at)| **at > time) {
            self.values[column] = stored.values[column].clone();
            self.origin.times[column] = *changed_at;
        }
        if *set_at > time {
            self.origin.set_at = self.origin.set_at.max(*set_at);
        }
    }

    fn set(&mut self, column: usize, value: &Value, time: i64) {
        let known = self.origin.times[column];
        // If two entities set a column at the same time, the larger string wins, so that all nodes
        // agree.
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
    fn old_event_does_not_restore_a_deleted_row() {
        let mut document = Document::new("k", 2);
        let (set, deleted) = (sourced("a/1", 1, 1, Some(vec![(0, 1)])), sourced("a/1", 2, 2, None));
        assert!(document.apply(&[&set]) && document.exists());
        assert!(document.apply(&[&deleted]) && !document.exists());
        assert!(!document.apply(&[&set, &deleted]) && !document.exists());
        assert!(document.apply(&[&sourced("a/1", 3, 3, Some(vec![(1, 5)]))]) && document.exists());
        assert_eq!((document.values, document.revision), (vec![Value::Null, Value::Integer(5)], 3));
    }

    #[test]
    fn an_older_value_does_not_make_up_for_a_missing_change() {
        let mut old = Document::new("k", 1);
        old.apply(&[&sourced("a/1", 1, 1, Some(vec![(0, 1)]))]);
        for later in [Some(vec![(0, 2)]), None] {
            let mut new = old.clone();
            new.apply(&[&sourced("b/1", 1, 2, later)]);
            assert!(old.lacks_part_of(&new) && !new.lacks_part_of(&new));
        }
    }

    #[test]
    fn one_event_may_change_a_row_twice() {
        let mut document = Document::new("k", 1);
        assert!(
            document
                .apply(&[&sourced("a/1", 4, 9, None), &sourced("a/1", 4, 9, Some(vec![(0, 7)]))])
        );
        assert_eq!((document.exists(), &document.values[..]), (true, &[Value::Integer(7)][..]));
    }

    #[test]
    fn order_survives_a_clock_going_back() {
        let mut document = Document::new("k", 1);
        assert!(document.apply(&[
            &sourced("a/1", 1, 100, Some(vec![(0, 1)])),
            &sourced("a/1", 2, 50, Some(vec![(0, 2)]))
        ]));
        assert_eq!(document.values, [Value::Integer(2)]);
    }

    #[test]
    fn later_changes_are_kept_without_the_earlier_ones() {
        let earlier = sourced("a/1", 1, 5, Some(vec![(0, 1), (1, 1)]));
        for later in [Some(vec![(1, 2)]), None].map(|set| sourced("b/1", 1, 9, set)) {
            let [mut stored, mut expected, mut kept] = [(); 3].map(|()| Document::new("k", 2));
            stored.apply(&[&earlier, &later]);
            expected.apply(&[&later]);
            kept.keep_changes_after(5, &stored);
            assert_eq!((kept.exists(), &kept.values), (expected.exists(), &expected.values));
        }
    }

    /// The changes of one entity: a column and a value, or a deletion, each with the time since the
    /// previous change.
    fn log() -> impl Strategy<Value = Vec<(Option<(usize, i64)>, i64)>> {
        proptest::collection::vec(
            (proptest::option::weighted(0.7, (0..2_usize, 0..9_i64)), 0..4_i64),
            1..6,
        )
    }

    proptest! {
        /// Several entities set the same columns and delete the row. Any repetition and
        /// interleaving gives the same result.
        #[test]
        fn any_repetition_and_interleaving_converges(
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
                // An updater resumes from an offset that is never ahead of what was applied.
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
