//! Bounded scans, for queries that no index serves completely.
//!
//! A scan reads candidate rows in pages from the best index, and evaluates the rest of the query
//! here. The databases' JSON functions are not used, so all engines give the same results.
//!
//! If the index gives the order, a scan that reaches its budget returns a short page with a cursor.
//! Any other scan needs all candidates, and fails instead.

mod combinations;
mod compare;
mod condition;
mod first;
mod groups;
pub(crate) mod plan;
pub mod single;
mod virtual_columns;
mod warnings;

pub(crate) use compare::SortKey;
pub(crate) use first::First;

use super::fields::Fields;
use super::predicate::{Check, Predicate};
use super::states;
use super::warning::Warning;
use crate::collection::documents::STATE;
use crate::collection::paths::elements;
use crate::definition::search;
use crate::definition::value::Value;
use crate::offload::offload;
use crate::rows::merge::Document;
use crate::sink::query::{
    Field, Group, GroupQuery, Index, Ordering, PartialGroup, Query, Test, position,
};
use crate::sink::{Fetch, Sink, SinkError};
use condition::{Candidate, Condition, WORK_MAX};
use plan::Source;
use quokka_engine::partition::Partitions;
use quokka_platform::pacing::Background;
use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::task::yield_now;
use virtual_columns::VirtualColumns;
use warnings::Observed;

/// The default of `views.scan_max`.
pub const ROWS_DEFAULT_MAX: usize = 50_000;
/// The most bytes that one scan examines.
const BYTES_MAX: usize = 32 << 20;
/// How many rows are read at once.
pub(crate) const PAGE: usize = 500;
/// A scan gives way after this many bytes, which also ends it if its client has left.
const SLICE_BYTES: usize = 1 << 20;
/// A result ends with the row that reaches this size. All facets together may be as large.
pub const RESULT_BYTES_MAX: usize = 8 << 20;
/// The work for one comparison or virtual column of one row, as a number of bytes.
const STEP_BYTES: usize = 16;

/// How much of a node one query may use, together with its facets.
pub struct Budget {
    /// The most rows that each of its scans reads.
    rows_max: usize,
    /// The workers whose commands take precedence.
    pub(crate) partitions: Option<Partitions>,
    /// What its filters have used of [`BYTES_MAX`], beyond reading the rows.
    filtered: AtomicUsize,
}

impl Budget {
    /// The budget of a query that has not begun.
    pub fn new(rows_max: usize, partitions: Option<Partitions>) -> Budget {
        Budget { rows_max, partitions, filtered: AtomicUsize::new(0) }
    }

    pub(crate) fn rows_max(&self) -> usize {
        self.rows_max
    }

    /// What its filters have used so far.
    pub(crate) fn spent(&self) -> usize {
        self.filtered.load(Relaxed)
    }

    /// Returns to an earlier result of [`Budget::spent`], to try another plan.
    pub(crate) fn rewind(&self, spent: usize) {
        self.filtered.store(spent, Relaxed);
    }

    /// Why a query that needs more is refused.
    pub(crate) fn refusal(&self, purpose: &str, fields: &Fields, advice: &str) -> String {
        format!(
            "{purpose}, this query would scan more than {} {} (views.scan_max) or {} MiB: {advice}",
            self.rows_max,
            if fields.is_type() { "documents" } else { "rows" },
            BYTES_MAX >> 20,
        )
    }
}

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
            let Pass { scanned, next, warnings } =
                self.each((fields, None), sink, after, budget, keep).await?;
            return Ok(ScanPage { items, next, scanned: Some(scanned), warnings });
        };
        let after = after.map(|after| SortKey::at(after, directions(order)));
        let keep = |row: Document| (row.weight(), stored(row));
        self.sort(fields, sink, First::new(after, limit), budget, keep).await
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
            let page =
                self.sort(fields, sink, First::new(None, count), budget, |_| (0, ())).await?;
            (page.next, page.scanned, page.warnings)
        } else {
            let mut left = count;
            let skip = |_| {
                left -= 1;
                left > 0
            };
            let pass = self.each((fields, None), sink, None, budget, skip).await?;
            if left > 0 && pass.next.is_some() {
                let reason = budget.refusal("to reach its offset", fields, &self.advice);
                return Err(SinkError::Refused(reason));
            }
            (pass.next, Some(pass.scanned), pass.warnings)
        };
        Ok(ScanPage { items: Vec::new(), next, scanned, warnings })
    }

    /// Offers all matching rows to `first`. `keep` returns the size and the item of a row.
    async fn sort<T>(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        mut first: First<T>,
        budget: &Budget,
        keep: impl Fn(Document) -> (usize, T),
    ) -> Result<ScanPage<T>, SinkError> {
        // A row that changes during the scan may be read twice.
        let (mut met, order) = (HashSet::new(), self.order());
        let offer = |row: Document| {
            if met.insert(row.key.clone()) {
                let key = SortKey::at(position(&row, order), directions(order));
                let (bytes, item) = keep(row);
                first.offer(key, bytes, item);
            }
            true
        };
        let pass = self.all((fields, None), sink, budget, offer).await?;
        first.finish(pass)
    }

    /// Passes the matching rows, with their virtual columns, to `visit`. It may return false to
    /// stop a scan that is not sorted.
    pub(crate) async fn visit(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        budget: &Budget,
        visit: impl FnMut(Document) -> bool,
    ) -> Result<Pass, SinkError> {
        if self.is_sorted() {
            return self.all((fields, None), sink, budget, visit).await;
        }
        self.each((fields, None), sink, None, budget, visit).await
    }

    pub(crate) async fn groups(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        query: &GroupQuery,
        budget: &Budget,
    ) -> Result<ScanPage<Group>, SinkError> {
        let (totals, pass) = self.totals(fields, sink, query, budget).await?;
        let directions = || query.order.iter().map(|ordering| ordering.is_descending);
        let after = query.after.clone().map(|after| SortKey::at(after, directions()));
        let mut first = First::new(after, query.limit);
        offload(totals.bytes(), || {
            for group in totals.finish() {
                let group = group?;
                let bytes = weight_of_group(&group);
                first.offer(SortKey::at(group.place(&query.order), directions()), bytes, group);
            }
            first.finish(pass)
        })
        .await
    }

    /// Returns all groups, to be merged with those of other rows.
    pub(crate) async fn partial_groups(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        query: &GroupQuery,
        budget: &Budget,
    ) -> Result<(Vec<PartialGroup>, Pass), SinkError> {
        let (totals, pass) = self.totals(fields, sink, query, budget).await?;
        Ok((totals.into_partial().collect(), pass))
    }

    async fn totals<'q>(
        &self,
        fields: &'q Fields,
        sink: &dyn Sink,
        query: &'q GroupQuery,
        budget: &Budget,
    ) -> Result<(groups::Totals<'q>, Pass), SinkError> {
        let mut totals = groups::Totals::new(fields, query);
        let mut met = HashSet::new();
        let mut is_within_limits = Ok(true);
        let add = |row: Document| {
            if met.insert(row.key.clone()) {
                is_within_limits = totals.add(&row, BYTES_MAX);
            }
            matches!(is_within_limits, Ok(true))
        };
        let pass = self.all((fields, Some(query)), sink, budget, add).await;
        if !is_within_limits? {
            return Err(SinkError::Refused(format!(
                "the groups of this query exceed {} MiB, or their arrays have too many elements: {}",
                BYTES_MAX >> 20,
                self.advice
            )));
        }
        Ok((totals, pass?))
    }

    /// Like [`Scan::each`], but fails unless it reaches the last candidate.
    async fn all(
        &self,
        (fields, groups): (&Fields, Option<&GroupQuery>),
        sink: &dyn Sink,
        budget: &Budget,
        visit: impl FnMut(Document) -> bool,
    ) -> Result<Pass, SinkError> {
        match self.each((fields, groups), sink, None, budget, visit).await? {
            pass @ Pass { next: None, .. } => Ok(pass),
            Pass { .. } => {
                let reason = budget.refusal("to count, sort or aggregate", fields, &self.advice);
                Err(SinkError::OverBudget(reason))
            }
        }
    }

    /// Passes the matching rows, with their virtual columns, to `visit` until it returns false or
    /// the budget is spent.
    async fn each(
        &self,
        (fields, groups): (&Fields, Option<&GroupQuery>),
        sink: &dyn Sink,
        after: Option<Vec<Value>>,
        budget: &Budget,
        mut visit: impl FnMut(Document) -> bool,
    ) -> Result<Pass, SinkError> {
        let Source { filter, plan, .. } = &self.source;
        let mut query = Query { filter: filter.clone(), plan: plan.clone(), after, limit: 0 };
        let (mut scanned, mut observed) = (0, Observed::new(fields));
        let mut bytes = budget.spent();
        let terms = self.terms.as_deref().or(filter.words.as_deref());
        let columns = VirtualColumns::new(fields, &self.keys, terms.unwrap_or_default());
        let (mut steps, mut pattern_passes) = (fields.paths().len(), 0);
        self.condition.for_each_check(&mut |_, check| {
            steps += 1;
            if let Check::Matches(pattern) = check {
                pattern_passes += pattern.work_per_byte();
            }
        });
        let (definition, needs_states) = (&*fields.definition, fields.needs_states());
        let shows_states = groups.is_none() || needs_states || !fields.is_type();
        let unused = definition.column(STATE).filter(|_| !shows_states);
        let fetch = unused.map_or(Fetch::Values, |(column, _)| Fetch::ValuesExcept(column));
        loop {
            query.limit = PAGE.min(budget.rows_max - scanned);
            let throttle =
                budget.partitions.as_ref().map(|it| it.log().throttle(Background::QueryScan));
            let mut page = sink.find(&query, fetch).await?;
            let has_dates =
                !needs_states && page.documents.iter().any(|it| columns.may_be_date(it));
            if has_dates {
                page = sink.find(&query, Fetch::Values).await?;
            }
            let needs_states = needs_states || has_dates;
            if needs_states {
                let partitions = budget.partitions.as_ref();
                page.has_more |= states::load(definition, partitions, &mut page.documents).await?;
            }
            let has_more = page.has_more && !page.documents.is_empty();
            // Each step may pass over all arrays of a state.
            let passes = pattern_passes + if needs_states { steps } else { 1 };
            let work = |row: &Document| row.weight() * passes + steps * STEP_BYTES;
            let work = page.documents.iter().map(work).sum();
            let (mut rows, mut is_stopped) = (page.documents.into_iter(), false);
            while !is_stopped && rows.len() > 0 {
                let slice_end = bytes + SLICE_BYTES;
                let examine = || -> Result<bool, SinkError> {
                    while bytes < slice_end
                        && let Some(mut row) = rows.next()
                    {
                        query.after = Some(position(&row, &query.plan.order));
                        let is_erased = needs_states && !states::has_state(definition, &row);
                        let (matches, examined) =
                            self.examine(&mut row, &columns, &mut observed, budget)?;
                        (scanned, bytes) = (scanned + 1, bytes + examined);
                        let wants_more = is_erased || !matches || visit(row);
                        if !wants_more || scanned >= budget.rows_max || bytes >= BYTES_MAX {
                            return Ok(true);
                        }
                    }
                    Ok(false)
                };
                is_stopped = offload(work, examine).await?;
                if bytes >= slice_end {
                    yield_now().await;
                }
            }
            if is_stopped || !has_more {
                let next = query.after.filter(|_| has_more || rows.len() > 0);
                let warnings = match scanned {
                    0 => Vec::new(),
                    _ => observed.warnings(fields, &self.condition, (&self.keys, groups)),
                };
                return Ok(Pass { scanned, next, warnings });
            }
            if let Some(throttle) = throttle {
                throttle.pause().await;
            }
        }
    }

    /// Appends the virtual columns to a row. Returns whether it matches, and with how many bytes it
    /// counts against the limit.
    fn examine(
        &self,
        row: &mut Document,
        columns: &VirtualColumns<'_>,
        observed: &mut Observed,
        budget: &Budget,
    ) -> Result<(bool, usize), SinkError> {
        let computed = columns.compute(row, RESULT_BYTES_MAX).ok_or_else(keys_too_large)?;
        let work = observed.add(columns, row, &computed).into();
        let candidate = Candidate { row, columns, computed: &computed, work };
        let (matches, work) = (candidate.meets(&self.condition, None), candidate.work.get());
        if work > WORK_MAX {
            return Err(SinkError::Refused(format!(
                "the filters examine more than {} MiB of arrays and strings in one document: use \
                 fewer, or simpler patterns",
                WORK_MAX >> 20
            )));
        }
        let read = row.weight().max(computed.bytes);
        let examined = read.max(work / 2);
        budget.filtered.fetch_add(examined - read, Relaxed);
        let values = computed.values;
        row.values.extend(values);
        let is_found = |terms: &[String]| has_terms(columns.fields, row, terms);
        Ok((matches && self.terms.as_deref().is_none_or(is_found), examined))
    }
}

fn directions(order: &[Ordering]) -> impl Iterator<Item = bool> {
    order.iter().map(|ordering| ordering.is_descending)
}

/// Whether the searched fields of a row have all terms, in strings or in arrays of strings.
fn has_terms(fields: &Fields, row: &Document, terms: &[String]) -> bool {
    let definition = &fields.definition;
    let mut texts: Vec<String> = Vec::new();
    for name in &definition.search {
        let Some(Field::Column(at)) = fields.searched(name) else { continue };
        match &row.values[at] {
            Value::Text(text) => texts.push(text.clone()),
            Value::Json(json) => {
                texts.extend(
                    elements(json).filter_map(|it| serde_json::from_str::<String>(it).ok()),
                );
            }
            _ => {}
        }
    }
    search::matches(&search::kept(texts.iter().map(String::as_str), definition.loose), terms)
}

fn keys_too_large() -> SinkError {
    SinkError::Refused(format!(
        "the fields in order or by exceed {} MiB in one document: sort or group by smaller fields",
        RESULT_BYTES_MAX >> 20
    ))
}
