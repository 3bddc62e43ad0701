//! Reads the candidates of a scan from its sink, in pages.
//!
//! The first page is small, because it may be enough. Later ones grow until the cost of a statement
//! no longer matters. Each is a short statement, so nothing keeps running when a client leaves.

use super::plan::Source;
use super::virtual_columns::VirtualColumns;
use super::{Budget, PAGE};
use crate::definition::value::Value;
use crate::query::states;
use crate::rows::merge::Document;
use crate::sink::query::{Field, Index, Query, Test, position};
use crate::sink::{Fetch, Sink, SinkError};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most rows of a page, and the size that it aims for.
const PAGE_ROWS_MAX: usize = 4000;
const PAGE_BYTES: usize = 4 << 20;
/// For each page of an unordered source, the sink sorts all remaining entries. With more entries or
/// pages than these, it is likely to be cheaper to read the rest of the table.
const SORTED_ROWS_MAX: usize = 40_000;
const SORTED_PAGES_MAX: usize = 12;

pub(super) struct Candidates<'s> {
    sink: &'s dyn Sink,
    source: &'s Source,
    /// Replaces the sink once an unordered source has proved too large.
    without_branches: Option<Arc<dyn Sink>>,
    /// The query of the next page.
    query: Query,
    columns: &'s VirtualColumns<'s>,
    budget: &'s Budget,
    /// How much it has read.
    rows: usize,
    pages: usize,
    has_more: bool,
}

pub(super) struct CandidatePage {
    pub(crate) rows: Vec<Document>,
    /// Whether a row without a state is that of an erased entity.
    pub(crate) has_states: bool,
    /// Whether the source has further rows.
    pub(crate) has_more: bool,
}

impl<'s> Candidates<'s> {
    pub(super) fn new(
        sink: &'s dyn Sink,
        source: &'s Source,
        after: Option<Vec<Value>>,
        columns: &'s VirtualColumns<'s>,
        budget: &'s Budget,
    ) -> Candidates<'s> {
        let Source { filter, plan, .. } = source;
        let query = Query { filter: filter.clone(), plan: plan.clone(), after, limit: PAGE };
        Candidates {
            sink,
            source,
            without_branches: None,
            query,
            columns,
            budget,
            rows: 0,
            pages: 0,
            has_more: true,
        }
    }

    /// Returns `None` after the last page, or the most rows that a scan may read.
    pub(super) async fn next_page(
        &mut self,
        fetch: Fetch,
    ) -> Result<Option<CandidatePage>, SinkError> {
        self.query.limit = self.query.limit.min(self.budget.rows_max() - self.rows);
        if !self.has_more || self.query.limit == 0 {
            return Ok(None);
        }
        if self.is_too_large_to_sort().await? {
            self.leave_branches();
        }
        let page = self.read(fetch).await?;
        self.advance(&page);
        Ok(Some(page))
    }

    /// How many pages it has read.
    pub(super) fn pages(&self) -> usize {
        self.pages
    }

    async fn read(&self, fetch: Fetch) -> Result<CandidatePage, SinkError> {
        let sink = self.without_branches.as_deref().unwrap_or(self.sink);
        let fields = self.columns.fields;
        let mut page = sink.find(&self.query, fetch).await?;
        let mut has_states = fields.needs_states();
        if !has_states && page.documents.iter().any(|row| self.columns.may_be_date(row)) {
            page = sink.find(&self.query, Fetch::Values).await?;
            has_states = true;
        }
        if has_states {
            let partitions = self.budget.partitions.as_ref();
            let loading = states::load(&fields.definition, partitions, &mut page.documents);
            page.has_more |= loading.await?;
        }
        let has_more = page.has_more && !page.documents.is_empty();
        Ok(CandidatePage { rows: page.documents, has_states, has_more })
    }

    fn advance(&mut self, CandidatePage { rows, has_more, .. }: &CandidatePage) {
        self.has_more = *has_more;
        self.rows += rows.len();
        self.pages += 1;
        self.query.after = rows.last().map(|last| position(last, &self.query.plan.order));
        let bytes = rows.iter().map(Document::weight).sum();
        self.query.limit = next_limit(rows.len(), bytes);
    }

    async fn is_too_large_to_sort(&self) -> Result<bool, SinkError> {
        if !self.source.is_unordered || self.budget.limits_rows() {
            return Ok(false);
        }
        match self.pages {
            1 => self.source.exceeds(self.sink, SORTED_ROWS_MAX).await,
            pages => Ok(pages == SORTED_PAGES_MAX),
        }
    }

    /// An unordered source is read in the order of the keys, so its cursor stays valid.
    fn leave_branches(&mut self) {
        self.without_branches = self.sink.among(Vec::new());
        self.query.plan.index = Some(Index::Key);
    }
}

/// Reads all stored columns of rows again. The sink must still be in their snapshot.
pub(super) async fn complete_rows(sink: &dyn Sink, rows: &mut [Document]) -> Result<(), SinkError> {
    let without_branches = sink.among(Vec::new());
    let sink = without_branches.as_deref().unwrap_or(sink);
    let mut missing = BTreeMap::new();
    for row in rows {
        missing.insert(row.key.clone(), row);
    }
    while !missing.is_empty() {
        let keys = missing.keys().take(PAGE).cloned().map(Value::Text).collect();
        let mut query = Query::all_by_key(PAGE);
        query.filter.tests.push((Field::Key, Test::OneOf(keys)));
        let found = sink.find(&query, Fetch::Values).await?.documents;
        if found.is_empty() {
            return Err(SinkError::new("a row has disappeared from the snapshot of a scan"));
        }
        for Document { key, values, .. } in found {
            let Some(row) = missing.remove(&key) else { continue };
            row.values.splice(..values.len(), values);
        }
    }
    Ok(())
}

/// The number of rows for the page after one of this size.
fn next_limit(rows: usize, bytes: usize) -> usize {
    let fitting = PAGE_BYTES / (bytes / rows.max(1)).max(1);
    fitting.min(rows * 2).clamp(1, PAGE_ROWS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_double_up_to_their_number_of_rows_or_their_size() {
        for (rows, row_bytes, expected) in [
            (500, 400, 1000),
            (4000, 400, PAGE_ROWS_MAX),
            (500, 64 << 10, 64),
            (2, 10 << 20, 1),
            (1, 10, 2),
            (0, 0, 1),
        ] {
            assert_eq!(next_limit(rows, rows * row_bytes), expected, "{rows} of {row_bytes}");
        }
    }
}
