//! Scans, for queries that no index serves completely.
//!
//! A scan reads `candidates` from the best index, and the `evaluation` of the rest of the query
//! runs here. The databases' JSON functions are not used, so all engines give the same results. Its
//! memory does not depend on the number of candidates, and its `budget` is time.
//!
//! If the index gives the order, a scan that has spent its budget returns a short page with a
//! cursor. Any other scan needs all candidates, and fails instead.

mod budget;
mod candidates;
mod combinations;
mod compare;
mod condition;
mod evaluation;
mod first;
mod groups;
pub(crate) mod plan;
pub mod single;
mod virtual_columns;
mod warnings;

pub use budget::{Budget, ScanLimits};
pub(crate) use compare::SortKey;
pub(crate) use first::First;
pub(crate) use groups::{GROUPS_BYTES_MAX, weight_of_partial};

use super::fields::Fields;
use super::predicate::Predicate;
use super::warning::Warning;
use crate::definition::value::Value;
use crate::offload::offload;
use crate::rows::merge::Document;
use crate::sink::query::{
    Field, Group, GroupQuery, Index, Ordering, PartialGroup, Query, Test, position,
};
use crate::sink::{Sink, SinkError};
use candidates::complete_rows;
use condition::Condition;
use evaluation::{Evaluation, Purpose};
use groups::{GroupRange, Totals};
use plan::Source;
use std::borrow::Cow;
use virtual_columns::VirtualColumns;

/// How many rows are read at first.
pub(crate) const PAGE: usize = 500;
/// The most entries of an index that are read in another order than its own. Each page sorts the
/// rest again, so the time grows with their square.
pub(crate) const SORTED_MAX: usize = 50_000;
/// A result ends with the row that reaches this size. All facets together may be as large.
pub const RESULT_BYTES_MAX: usize = 8 << 20;

/// A page of rows or groups.
#[derive(Debug, Clone, PartialEq)]
pub struct ScanPage<T> {
    /// In the order of the query.
    pub items: Vec<T>,
    /// The cursor of the next page, if there may be one.
    pub next: Option<Vec<Value>>,
    /// How many rows were examined, or `None` if the query was not a scan.
    pub scanned: Option<usize>,
    /// What could not be evaluated.
    pub warnings: Vec<Warning>,
}

/// What a pass over the candidates has done.
#[derive(Default)]
pub(crate) struct Pass {
    pub(crate) scanned: usize,
    /// The position of the last row, if more remain.
    pub(crate) next: Option<Vec<Value>>,
    pub(crate) warnings: Vec<Warning>,
    /// Whether some rows lacked columns: see [`Purpose::Sorting`].
    has_partial_rows: bool,
}

impl Pass {
    /// One that has examined no row, and continues at this position.
    pub(crate) fn until(next: Option<Vec<Value>>) -> Pass {
        Pass { next, ..Pass::default() }
    }
}

impl ScanPage<Document> {
    /// The approximate size of its values in bytes.
    pub fn weight(&self) -> usize {
        self.items.iter().map(|row| row.key.len() + weight_of(&row.values)).sum()
    }
}

impl ScanPage<Group> {
    /// The approximate size of its values in bytes.
    pub fn weight(&self) -> usize {
        self.items.iter().map(weight_of_group).sum()
    }
}

/// The approximate size of a group's values in bytes.
pub fn weight_of_group(group: &Group) -> usize {
    weight_of(&group.by) + weight_of(&group.figures)
}

/// A planned scan.
pub(crate) struct Scan {
    source: Source,
    /// The whole filter, except the search and the caller's restriction.
    condition: Condition,
    /// The search terms, if the sink does not test them.
    terms: Option<Vec<String>>,
    /// The fields by which the result is sorted or grouped, and those in which it tests the terms.
    keys: Vec<Field>,
    advice: String,
}

fn weight_of(values: &[Value]) -> usize {
    values.iter().map(Value::weight).sum()
}

impl Scan {
    /// Plans a scan. For groups, `order` has the grouping columns.
    pub(crate) fn new(
        source: Source,
        predicates: &[Predicate],
        order: &[Ordering],
        advice: String,
    ) -> Scan {
        let keys = order.iter().map(|ordering| ordering.field).collect();
        Scan { source, condition: Condition::all(predicates), terms: None, keys, advice }
    }

    /// Makes the scan test search terms itself.
    pub(crate) fn searching(mut self, fields: &Fields, terms: &[String]) -> Scan {
        self.keys.extend(fields.definition.search.iter().filter_map(|name| fields.searched(name)));
        Scan { terms: Some(terms.to_vec()), ..self }
    }

    pub(crate) fn source(&self) -> &Source {
        &self.source
    }

    /// Whether it must read all candidates, because its index does not give the order.
    pub(crate) fn is_sorted(&self) -> bool {
        self.source.sorted.is_some()
    }

    pub(crate) fn order(&self) -> &[Ordering] {
        self.source.sorted.as_ref().unwrap_or(&self.source.plan.order)
    }

    /// Whether its candidates are at most one page of rows with listed keys.
    pub(crate) fn is_by_keys(&self) -> bool {
        let Source { filter, plan, .. } = &self.source;
        let lists = |test: &_| match test {
            (Field::Key, Test::OneOf(keys)) => keys.len() <= PAGE,
            test => matches!(test, (Field::Key, Test::Equal(_))),
        };
        plan.index == Some(Index::Key) && filter.tests.iter().any(lists)
    }

    /// What would make the scan unnecessary, or smaller.
    pub(crate) fn advice(&self) -> &str {
        &self.advice
    }

    /// The cursor after a row of [`Scan::rows`].
    pub(crate) fn cursor(&self, row: &Document) -> Vec<Value> {
        let values = position(row, self.order());
        match self.source.sorted {
            Some(_) => SortKey::at(values, std::iter::repeat(false)).into_cursor(),
            None => values,
        }
    }

    /// Rows that still lack their states keep their virtual columns, for [`Scan::cursor`].
    pub(crate) async fn rows(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        after: Option<Vec<Value>>,
        limit: usize,
        budget: &Budget,
    ) -> Result<ScanPage<Document>, SinkError> {
        let stored = |mut row: Document| {
            if fields.needs_states() {
                row.values.truncate(fields.definition.columns.len());
            }
            row
        };
        let Some(order) = &self.source.sorted else {
            let (mut items, mut bytes) = (Vec::new(), 0);
            let keep = |row: Document| {
                bytes += row.weight();
                items.push(stored(row));
                items.len() < limit && bytes < RESULT_BYTES_MAX
            };
            let Pass { scanned, next, warnings, .. } =
                self.page(fields, sink, after, budget, keep).await?;
            return Ok(ScanPage { items, next, scanned: Some(scanned), warnings });
        };
        let after = after.map(|after| SortKey::at(after, directions(order)));
        let keep = |row: Document| (row.weight(), stored(row));
        let mut first = First::new(after, limit);
        let pass = self.sort(fields, sink, &mut first, budget, keep).await?;
        let has_partial_rows = pass.has_partial_rows;
        let mut page = first.finish(pass)?;
        if has_partial_rows {
            Box::pin(complete_rows(sink, &mut page.items)).await?;
        }
        Ok(page)
    }

    /// Returns a page without items, whose cursor is after the first rows.
    pub(crate) async fn skip(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        count: usize,
        budget: &Budget,
    ) -> Result<ScanPage<Document>, SinkError> {
        let (next, scanned, warnings) = if self.source.sorted.is_some() {
            let mut first = First::new(None, count);
            let pass = self.sort(fields, sink, &mut first, budget, |_| (0, ())).await?;
            let page = first.finish(pass)?;
            (page.next, page.scanned, page.warnings)
        } else {
            let mut left = count;
            let skip = |_| {
                left -= 1;
                left > 0
            };
            let pass = self.page(fields, sink, None, budget, skip).await?;
            if left > 0 && pass.next.is_some() {
                return Err(budget.short_of_offset(fields, &self.advice));
            }
            (pass.next, Some(pass.scanned), pass.warnings)
        };
        Ok(ScanPage { items: Vec::new(), next, scanned, warnings })
    }

    /// Offers all matching rows to `first`. `keep` returns the size and the item of a row.
    async fn sort<T: Send>(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        first: &mut First<T>,
        budget: &Budget,
        keep: impl Fn(Document) -> (usize, T) + Sync,
    ) -> Result<Pass, SinkError> {
        let order = self.order();
        let offer = |row: Document| {
            let key = SortKey::at(position(&row, order), directions(order));
            let (bytes, item) = keep(row);
            first.offer(key, bytes, item);
            true
        };
        self.all(fields, Purpose::Sorting, sink, budget, offer).await
    }

    /// Passes the matching rows, with their virtual columns, to `visit`. It may return false to
    /// stop a scan that is not sorted.
    pub(crate) async fn visit(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        budget: &Budget,
        visit: impl FnMut(Document) -> bool + Send,
    ) -> Result<Pass, SinkError> {
        if self.is_sorted() {
            return self.all(fields, Purpose::Rows, sink, budget, visit).await;
        }
        self.page(fields, sink, None, budget, visit).await
    }

    pub(crate) async fn groups(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        query: &GroupQuery,
        budget: &Budget,
    ) -> Result<ScanPage<Group>, SinkError> {
        let directions = || query.order.iter().map(|ordering| ordering.is_descending);
        let after = query.after.clone().map(|after| SortKey::at(after, directions()));
        let mut first = First::new(after, query.limit);
        let are_in_order = groups::is_sorted_by_columns(query);
        let offer = |group: PartialGroup| {
            let group = group.finish(query)?;
            let bytes = weight_of_group(&group);
            first.offer(SortKey::at(group.place(&query.order), directions()), bytes, group);
            Ok(!(are_in_order && first.is_full()))
        };
        let pass = self.visit_groups(fields, sink, query, budget, offer).await?;
        first.finish(pass)
    }

    /// Passes groups to `visit`, and may omit those before the cursor. If they do not fit in
    /// memory together, it reads the candidates again for each range of them, until `visit` has
    /// returned false.
    pub(crate) async fn visit_groups(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        query: &GroupQuery,
        budget: &Budget,
        mut visit: impl FnMut(PartialGroup) -> Result<bool, SinkError>,
    ) -> Result<Pass, SinkError> {
        let mut range = GroupRange::first(query);
        loop {
            let mut totals = Totals::new(fields, query, range);
            let pass = self.add_rows(&mut totals, (fields, query), sink, budget).await?;
            let rest = totals.rest();
            let bytes = totals.bytes();
            let visit_all = || {
                let mut groups = totals.into_partial();
                groups.try_fold(true, |wants_more, group| {
                    Ok::<_, SinkError>(visit(group)? && wants_more)
                })
            };
            match (offload(bytes, visit_all).await?, rest) {
                (true, Some(_)) if budget.is_spent() => {
                    return Err(budget.incomplete(fields, &self.advice));
                }
                (true, Some(rest)) => range = rest,
                (false, _) | (_, None) => return Ok(pass),
            }
        }
    }

    async fn add_rows(
        &self,
        totals: &mut Totals<'_>,
        (fields, query): (&Fields, &GroupQuery),
        sink: &dyn Sink,
        budget: &Budget,
    ) -> Result<Pass, SinkError> {
        let mut is_within_limits = Ok(true);
        let add = |row: Document| {
            is_within_limits = totals.add(&row);
            matches!(is_within_limits, Ok(true))
        };
        let pass = self.all(fields, Purpose::Groups(query), sink, budget, add).await;
        if !is_within_limits? {
            return Err(SinkError::Refused(format!(
                "one document has too many groups, or too large ones: {}",
                self.advice
            )));
        }
        pass
    }

    /// Visits the matching rows in any order, and fails unless it reaches the last candidate.
    async fn all(
        &self,
        fields: &Fields,
        purpose: Purpose<'_>,
        sink: &dyn Sink,
        budget: &Budget,
        mut visit: impl FnMut(Document) -> bool + Send,
    ) -> Result<Pass, SinkError> {
        let mut source = Cow::Borrowed(&self.source);
        if sink.transactional().is_none() {
            // Without a snapshot, a row that changes meanwhile keeps its place only in this order.
            source.to_mut().plan = Query::all_by_key(0).plan;
        }
        let columns = self.virtual_columns(fields);
        let evaluation = Evaluation::new(self, &source, purpose, &columns, budget);
        match evaluation.run(sink, None, &mut visit).await? {
            pass @ Pass { next: None, .. } => Ok(pass),
            Pass { .. } => Err(budget.incomplete(fields, &self.advice)),
        }
    }

    /// Visits the matching rows in the order of the source, until `visit` returns false or the
    /// budget is spent.
    async fn page(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        after: Option<Vec<Value>>,
        budget: &Budget,
        mut visit: impl FnMut(Document) -> bool + Send,
    ) -> Result<Pass, SinkError> {
        let columns = self.virtual_columns(fields);
        let evaluation = Evaluation::new(self, &self.source, Purpose::Rows, &columns, budget);
        evaluation.run(sink, after, &mut visit).await
    }

    fn virtual_columns<'s>(&'s self, fields: &'s Fields) -> VirtualColumns<'s> {
        let terms = self.terms.as_deref().or(self.source.filter.words.as_deref());
        VirtualColumns::new(fields, &self.keys, terms.unwrap_or_default())
    }
}

fn directions(order: &[Ordering]) -> impl Iterator<Item = bool> {
    order.iter().map(|ordering| ordering.is_descending)
}
