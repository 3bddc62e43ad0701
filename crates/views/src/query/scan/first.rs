//! Sorts the results of a scan in bounded memory.

use super::compare::{Cursor, SortKey};
use super::{Pass, RESULT_BYTES_MAX, ScanPage};
use crate::sink::SinkError;
use std::collections::BTreeMap;

/// The most bytes of items whose place is not known yet, and what each counts in addition.
const UNDECIDED_BYTES_MAX: usize = 48 << 20;
const UNDECIDED_OVERHEAD: usize = 512;

/// Keeps the first page after a cursor, of items that arrive in any order.
pub(crate) struct First<T> {
    after: Option<Cursor>,
    limit: usize,
    kept: BTreeMap<SortKey, (usize, T)>,
    bytes: usize,
    /// The first item that did not fit.
    end: Option<SortKey>,
    /// The items whose place depends on a string that the cursor has abbreviated.
    undecided: Vec<(SortKey, usize, T)>,
    /// Their size, including those that were dropped for it.
    undecided_bytes: usize,
}

impl<T> First<T> {
    /// `after` has the values of [`SortKey::into_cursor`].
    pub(crate) fn new(after: Option<SortKey>, limit: usize) -> First<T> {
        let after = after.map(Cursor::new);
        First {
            after,
            limit,
            kept: BTreeMap::new(),
            bytes: 0,
            end: None,
            undecided: Vec::new(),
            undecided_bytes: 0,
        }
    }

    pub(crate) fn offer(&mut self, key: SortKey, bytes: usize, item: T) {
        match self.after.as_mut().map_or(Some(true), |after| after.precedes(&key)) {
            None => {
                self.undecided_bytes += bytes + UNDECIDED_OVERHEAD;
                if self.undecided_bytes <= UNDECIDED_BYTES_MAX {
                    self.undecided.push((key, bytes, item));
                }
            }
            Some(true) => self.keep(key, bytes, item),
            Some(false) => {}
        }
    }

    /// Whether an item is known to follow the page.
    pub(crate) fn is_full(&self) -> bool {
        self.end.is_some()
    }

    fn keep(&mut self, key: SortKey, bytes: usize, item: T) {
        if self.end.as_ref().is_some_and(|end| key >= *end) {
            return;
        }
        self.bytes += bytes;
        self.kept.insert(key, (bytes, item));
        while self.kept.len() > self.limit || (self.bytes > RESULT_BYTES_MAX && self.kept.len() > 1)
        {
            let Some((key, (bytes, _))) = self.kept.pop_last() else { break };
            self.end = Some(key);
            self.bytes -= bytes;
        }
    }

    /// Fails if no item had the string that the cursor abbreviates, and the page depends on it.
    pub(crate) fn finish(mut self, pass: Pass) -> Result<ScanPage<T>, SinkError> {
        if std::mem::take(&mut self.undecided_bytes) > UNDECIDED_BYTES_MAX {
            return Err(SinkError::Refused(
                "the cursor is at a long string, and too many others begin like it: sort by a \
                 shorter field"
                    .into(),
            ));
        }
        for (key, bytes, item) in std::mem::take(&mut self.undecided) {
            self.offer(key, bytes, item);
        }
        if !self.undecided.is_empty() {
            return Err(SinkError::Refused(
                "the cursor is at a long string that has changed since, and others begin like it: \
                 omit the cursor to start over"
                    .into(),
            ));
        }
        let next = self.end.and(self.kept.last_key_value()).map(|(key, _)| key.clone());
        let next = next.map(SortKey::into_cursor);
        let items = self.kept.into_values().map(|(_, item)| item).collect();
        Ok(ScanPage { items, next, scanned: Some(pass.scanned), warnings: pass.warnings })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::value::Value;

    /// A page of one of the strings with a long common start and these ends.
    fn page(ends: &str, after: Option<Vec<Value>>) -> Result<ScanPage<char>, SinkError> {
        let key = |values| SortKey::at(values, std::iter::once(false));
        let mut first = First::new(after.map(key), 1);
        for end in ends.chars() {
            first.offer(key(vec![Value::Text(format!("{}{end}", "é".repeat(300)))]), 0, end);
        }
        first.finish(Pass::default())
    }

    #[test]
    fn long_strings_are_paged_in_their_full_order() {
        let mut found = String::new();
        let mut after = None;
        while found.is_empty() || after.is_some() {
            let page = page("dbeac", after).unwrap();
            found.extend(page.items);
            after = page.next;
        }
        assert_eq!(found, "abcde");
    }

    #[test]
    fn bounded_items_that_wait_for_the_string_of_the_cursor_have_a_limit() {
        let key = |values| SortKey::at(values, std::iter::once(false));
        let mut first = First::new(page("ab", None).unwrap().next.map(key), 1);
        for end in "bca".chars() {
            let text = Value::Text(format!("{}{end}", "é".repeat(300)));
            first.offer(key(vec![text]), UNDECIDED_BYTES_MAX / 2, end);
        }
        assert!(matches!(first.finish(Pass::default()), Err(SinkError::Refused(_))));
    }

    #[test]
    fn a_cursor_is_refused_if_its_place_is_unknown() {
        let after = page("abc", None).unwrap().next;
        assert!(matches!(page("bc", after.clone()), Err(SinkError::Refused(_))));
        assert!(page("", after).unwrap().items.is_empty());
    }
}
