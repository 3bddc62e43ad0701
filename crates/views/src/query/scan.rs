//! Bounded scans, for queries that no index serves completely.
//!
//! A scan reads candidate rows in pages from the best index, and evaluates the rest of the query
//! here. The databases' JSON functions are not used, so all engines give the same results.
//!
//! If the index gives the order, a scan that reaches its budget returns a short page with a cursor.
//! Any other scan needs all candidates, and fails instead. A scan is not a snapshot.

mod compare;
mod groups;
mod plan;

use super::fields::Fields;
use super::states;
use crate::definition::value::Value;
use crate::offload::offload;
use crate::rows::merge::Document;
use crate::sink::query::{Field, Filter, Group, GroupQuery, Index, Ordering, Plan, Query, Test};
use crate::sink::{Sink, SinkError};
use compare::{Condition, SortKey};
use quokka_engine::partition::Partitions;
use std::collections::{BTreeMap, HashSet};
use tokio::time::{Instant, sleep};

/// The default of `views.scan_max`.
pub const ROWS_DEFAULT_MAX: usize = 50_000;
/// The most bytes that one scan examines.
const BYTES_MAX: usize = 32 << 20;
/// How many rows are read at once.
const PAGE: usize = 500;
/// A result ends with the row that reaches this size.
const RESULT_BYTES_MAX: usize = 8 << 20;
/// The work for one comparison or virtual column of one row, as a number of bytes.
const STEP_BYTES: usize = 16;
/// While commands are running, a scan pauses for this multiple of its working time.
const REST_FACTOR: u32 = 5;

/// How much of a node a scan may use.
#[derive(Clone)]
pub struct Budget {
    /// The most rows that it reads.
    pub rows_max: usize,
    /// The workers whose commands take precedence.
    pub partitions: Option<Partitions>,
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
        self.items.iter().map(|group| weight_of(&group.by) + weight_of(&group.figures)).sum()
    }
}

/// A planned scan.
pub(crate) struct Scan {
    /// The part of the query that the sink evaluates, and the order in which it returns candidates.
    source: (Filter, Plan),
    /// The other comparisons.
    conditions: Vec<Condition>,
    /// The order of the result, or `None` if it is that of the source.
    sorted: Option<Vec<Ordering>>,
    /// The fields by which the result is sorted or grouped.
    keys: Vec<Field>,
    advice: String,
}

/// The values of a row's sort keys.
pub(crate) fn position(row: &Document, order: &[Ordering]) -> Vec<Value> {
    let value = |ordering: &Ordering| match ordering.field {
        Field::Key => Value::Text(row.key.clone()),
        Field::Column(column) => row.values[column].clone(),
    };
    order.iter().map(value).collect()
}

fn weight(row: &Document) -> usize {
    row.key.len() + row.origin.weight() + weight_of(&row.values)
}

fn weight_of(values: &[Value]) -> usize {
    values.iter().map(compare::weight).sum()
}

impl Scan {
    /// Plans a scan. For groups, `order` has the grouping columns.
    pub(crate) fn new(
        fields: &Fields,
        filter: Filter,
        excluded: Vec<(Field, Value)>,
        visible: Vec<(Field, Test)>,
        order: &[Ordering],
        groups: Option<&GroupQuery>,
    ) -> Scan {
        let advice = plan::advice(fields, &filter.tests, &excluded, order, groups);
        let keys = order.iter().map(|ordering| ordering.field).collect();
        let order = if groups.is_some() { &[] } else { order };
        let plan::Source { filter, plan, rest, sorted } =
            plan::choose(fields, filter, visible, order);
        let tests = rest.into_iter().map(|(field, test)| Condition::passes(field, test));
        let excluded = excluded.into_iter().map(|(field, value)| Condition::differs(field, value));
        let conditions = tests.chain(excluded).collect();
        Scan { source: (filter, plan), conditions, sorted, keys, advice }
    }

    pub(crate) fn order(&self) -> &[Ordering] {
        self.sorted.as_ref().unwrap_or(&self.source.1.order)
    }

    /// Whether its candidates are at most one page of rows with listed keys.
    pub(crate) fn is_by_keys(&self) -> bool {
        let (filter, plan) = &self.source;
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

    pub(crate) async fn rows(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        after: Option<Vec<Value>>,
        limit: usize,
        budget: &Budget,
    ) -> Result<ScanPage<Document>, SinkError> {
        let stored = |mut row: Document| {
            row.values.truncate(fields.definition.columns.len());
            row
        };
        let Some(order) = &self.sorted else {
            let (mut items, mut bytes) = (Vec::new(), 0);
            let keep = |row| {
                bytes += weight(&row);
                items.push(stored(row));
                items.len() < limit && bytes < RESULT_BYTES_MAX
            };
            let (scanned, next) = self.each(fields, sink, after, budget, keep).await?;
            return Ok(ScanPage { items, next, scanned: Some(scanned) });
        };
        let directions = || order.iter().map(|ordering| ordering.is_descending);
        let mut first = First::new(after.map(|after| SortKey::at(after, directions())), limit);
        // A row that changes during the scan may be read twice.
        let mut met = HashSet::new();
        let keep = |row: Document| {
            if met.insert(row.key.clone()) {
                first.offer(
                    SortKey::of(position(&row, order), directions()),
                    weight(&row),
                    stored(row),
                );
            }
            true
        };
        let scanned = self.all(fields, sink, budget, keep).await?;
        Ok(first.finish(scanned))
    }

    pub(crate) async fn groups(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        query: &GroupQuery,
        budget: &Budget,
    ) -> Result<ScanPage<Group>, SinkError> {
        let (mut totals, mut met) = (groups::Totals::new(query), HashSet::new());
        let add = |row: Document| {
            if met.insert(row.key.clone()) {
                totals.add(&row);
            }
            totals.bytes() < BYTES_MAX
        };
        let scanned = self.all(fields, sink, budget, add).await?;
        let directions = || query.order.iter().map(|ordering| ordering.is_descending);
        let after = query.after.clone().map(|after| SortKey::at(after, directions()));
        let mut first = First::new(after, query.limit);
        offload(totals.bytes(), || {
            for group in totals.finish() {
                let group = group?;
                let bytes = weight_of(&group.by) + weight_of(&group.figures);
                first.offer(SortKey::of(group.place(&query.order), directions()), bytes, group);
            }
            Ok(first.finish(scanned))
        })
        .await
    }

    /// Like [`Scan::each`], but fails unless it reaches the last candidate.
    async fn all(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        budget: &Budget,
        visit: impl FnMut(Document) -> bool,
    ) -> Result<usize, SinkError> {
        match self.each(fields, sink, None, budget, visit).await? {
            (scanned, None) => Ok(scanned),
            (_, Some(_)) => Err(SinkError::Refused(format!(
                "to sort or aggregate, this query would scan more than {} {} (views.scan_max) or \
                 {} MiB: {}",
                budget.rows_max,
                if fields.is_type() { "documents" } else { "rows" },
                BYTES_MAX >> 20,
                self.advice
            ))),
        }
    }

    /// Passes the matching rows, with their virtual columns, to `visit` until it returns false or
    /// the budget is spent. Returns the number of rows read and, if more remain, the position of
    /// the last.
    async fn each(
        &self,
        fields: &Fields,
        sink: &dyn Sink,
        after: Option<Vec<Value>>,
        budget: &Budget,
        mut visit: impl FnMut(Document) -> bool,
    ) -> Result<(usize, Option<Vec<Value>>), SinkError> {
        let (filter, plan) = self.source.clone();
        let mut query = Query { filter, plan, after, limit: 0 };
        let (mut scanned, mut bytes) = (0, 0);
        let virtual_columns = fields.virtual_columns(&self.keys);
        let steps = self.conditions.len() + fields.paths().len();
        let (definition, needs_states) = (&*fields.definition, !fields.paths().is_empty());
        loop {
            query.limit = PAGE.min(budget.rows_max - scanned);
            let began = Instant::now();
            let mut page = sink.find(&query).await?;
            if needs_states {
                let partitions = budget.partitions.as_ref();
                page.has_more |= states::load(definition, partitions, &mut page.documents).await?;
            }
            let has_more = page.has_more && !page.documents.is_empty();
            let work = page.documents.iter().map(|row| weight(row) + steps * STEP_BYTES).sum();
            let mut rows = page.documents.into_iter();
            let examine = || -> Result<bool, SinkError> {
                for mut row in rows.by_ref() {
                    query.after = Some(position(&row, &query.plan.order));
                    let stored = weight(&row);
                    let extracted = virtual_columns.append(&mut row, RESULT_BYTES_MAX);
                    let examined = stored.max(extracted.ok_or_else(keys_too_large)?);
                    (scanned, bytes) = (scanned + 1, bytes + examined);
                    let is_erased = needs_states && !states::has_state(definition, &row);
                    let matches = !is_erased && self.conditions.iter().all(|it| it.holds(&row));
                    let wants_more = !matches || visit(row);
                    if !wants_more || scanned >= budget.rows_max || bytes >= BYTES_MAX {
                        return Ok(true);
                    }
                }
                Ok(false)
            };
            let is_stopped = offload(work, examine).await?;
            if is_stopped {
                return Ok((scanned, query.after.filter(|_| has_more || rows.len() > 0)));
            }
            if !has_more {
                return Ok((scanned, None));
            }
            let is_busy = |it: &Partitions| it.queue_depth() > 0 || !it.oldest_append().is_zero();
            if budget.partitions.as_ref().is_some_and(is_busy) {
                sleep(began.elapsed() * REST_FACTOR).await;
            }
        }
    }
}

fn keys_too_large() -> SinkError {
    SinkError::Refused(format!(
        "the fields in order or by exceed {} MiB in one document: sort or group by smaller fields",
        RESULT_BYTES_MAX >> 20
    ))
}

/// Keeps the first page after a cursor, of items that arrive in any order.
struct First<T> {
    after: Option<SortKey>,
    limit: usize,
    kept: BTreeMap<SortKey, (usize, T)>,
    bytes: usize,
    /// The first item that did not fit.
    end: Option<SortKey>,
}

impl<T> First<T> {
    fn new(after: Option<SortKey>, limit: usize) -> First<T> {
        First { after, limit, kept: BTreeMap::new(), bytes: 0, end: None }
    }

    fn offer(&mut self, key: SortKey, bytes: usize, item: T) {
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

    fn finish(self, scanned: usize) -> ScanPage<T> {
        let next = self.end.and(self.kept.last_key_value()).map(|(key, _)| key.values());
        let items = self.kept.into_values().map(|(_, item)| item).collect();
        ScanPage { items, next, scanned: Some(scanned) }
    }
}
