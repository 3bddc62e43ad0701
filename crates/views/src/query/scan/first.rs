//! Sorts the results of a scan in bounded memory.

use super::compare::SortKey;
use super::{Pass, RESULT_BYTES_MAX, ScanPage};
use std::collections::BTreeMap;

/// Keeps the first page after a cursor, of items that arrive in any order.
pub(super) struct First<T> {
    after: Option<SortKey>,
    limit: usize,
    kept: BTreeMap<SortKey, (usize, T)>,
    bytes: usize,
    /// The first item that did not fit.
    end: Option<SortKey>,
}

impl<T> First<T> {
    pub(super) fn new(after: Option<SortKey>, limit: usize) -> First<T> {
        First { after, limit, kept: BTreeMap::new(), bytes: 0, end: None }
    }

    pub(super) fn offer(&mut self, key: SortKey, bytes: usize, item: T) {
        if self.after.as_ref().is_some_and(|after| key <= *after)
            || self.end.as_ref().is_some_and(|end| key >= *end)
        {
            return;
        }
        self.bytes += bytes;
        self.kept.insert(key, (bytes, item));
        while self.kept.len() > self.limit || (self.bytes > RESULT_BYTES_MAX && self.kept.len() > 1)
        {
            let Some((key, (bytes, _))) = self.kept.pop_last() else { break };
            (self.end, self.bytes) = (Some(key), self.bytes - bytes);
        }
    }

    pub(super) fn finish(self, Pass { scanned, warnings, .. }: Pass) -> ScanPage<T> {
        let next = self.end.and(self.kept.last_key_value()).map(|(key, _)| key.values());
        let items = self.kept.into_values().map(|(_, item)| item).collect();
        ScanPage { items, next, scanned: Some(scanned), warnings }
    }
}
