//! Merges rows.

use super::page::{self, Page, Positioned, is_merged};
use super::{Merge, restricted};
use crate::definition::value::Value;
use crate::query::predicate::Conjunction;
use crate::query::route::Method;
use crate::query::scan::{PAGE, Pass, RESULT_BYTES_MAX, ScanPage};
use crate::query::states;
use crate::rows::merge::Document;
use crate::sink::query::{Field, Ordering, Query, Test, position};
use crate::sink::{Fetch, Sink, SinkError};
use std::sync::Arc;

/// The total order of the result. A route omits the sort keys that an equality fixes, but an array
/// can match an equality and still sort elsewhere.
#[derive(Default)]
struct Order {
    keys: Vec<Ordering>,
    /// For each key that the route omits, its value in the rows that fit.
    fixed: Vec<Option<Value>>,
}

impl Order {
    fn push(&mut self, key: Ordering, fixed: Option<Value>) {
        self.keys.push(key);
        self.fixed.push(fixed);
    }

    /// Converts a position in the order of the route.
    fn expand(&self, position: Vec<Value>) -> Vec<Value> {
        let mut values = position.into_iter();
        self.fixed.iter().filter_map(|fixed| fixed.clone().or_else(|| values.next())).collect()
    }
}

/// A page that is being filled.
struct Collector<T> {
    page: Page<T>,
    /// Returns the size and the item of a row.
    keep: fn(Document) -> (usize, T),
    /// The number of stored columns.
    columns: usize,
    limit: usize,
    /// The number and the size of the items of the current source.
    count: usize,
    bytes: usize,
}

impl<T> Collector<T> {
    fn offer(&mut self, mut row: Document, order: &[Ordering]) {
        let position = position(&row, order);
        row.values.truncate(self.columns);
        let (bytes, item) = (self.keep)(row);
        self.page.offer(position, bytes, item);
        self.count += 1;
        self.bytes += bytes;
    }

    /// Whether the current source can stop, provided that its rows are in order.
    fn is_full(&self) -> bool {
        self.count >= self.limit || self.bytes >= RESULT_BYTES_MAX
    }

    /// Ends the current source. `next` is its last position, if it has more rows.
    fn end_source(&mut self, next: Option<Vec<Value>>) {
        self.count = 0;
        self.bytes = 0;
        if let Some(next) = next {
            self.page.end_at(next);
        }
    }
}

impl Merge<'_> {
    /// Returns a page of rows, with their states.
    pub(in crate::query) async fn rows(
        &self,
        after: Option<Vec<Value>>,
        limit: usize,
    ) -> Result<ScanPage<Document>, SinkError> {
        let page = self.collect::<Document>(after, limit, |row| (row.weight(), row)).await?;
        let ScanPage { items, mut next, scanned, warnings } = page;
        let (mut positions, mut items): (Vec<Vec<Value>>, Vec<Document>) =
            items.into_iter().unzip();
        let definition = &*self.fields.definition;
        if states::load(definition, self.budget.partitions.as_ref(), &mut items).await? {
            positions.truncate(items.len());
            next = positions.pop().map(page::cursor);
        }
        items.retain(|row| states::has_state(definition, row));
        Ok(ScanPage { items, next, scanned, warnings })
    }

    /// Returns a page without items, whose cursor is after the first rows.
    pub(in crate::query) async fn skip(
        &self,
        count: usize,
    ) -> Result<ScanPage<Document>, SinkError> {
        let page = self.collect::<()>(None, count, |_| (0, ())).await?;
        let ScanPage { items, next, scanned, warnings } = page;
        if items.len() < count && next.is_some() {
            let advice = "use cursor, or narrow the filter";
            return Err(self.budget.short_of_offset(self.fields, advice));
        }
        Ok(ScanPage { items: Vec::new(), next, scanned, warnings })
    }

    async fn collect<T: Send>(
        &self,
        cursor: Option<Vec<Value>>,
        limit: usize,
        keep: fn(Document) -> (usize, T),
    ) -> Result<ScanPage<Positioned<T>>, SinkError> {
        let order = self.order();
        let after = match cursor {
            Some(cursor) if !is_merged(&cursor, self.route.order().len()) => {
                Some(order.expand(cursor))
            }
            cursor => cursor,
        };
        let directions = order.keys.iter().map(|key| key.is_descending).collect();
        let page = Page::new(directions, after.clone(), limit);
        let columns = self.fields.definition.columns.len();
        let mut collector = Collector { page, keep, columns, limit, count: 0, bytes: 0 };
        let mut pass = self.offer_fit(&order, after.as_deref(), &mut collector).await?;
        collector.end_source(pass.next.take().map(|next| order.expand(next)));
        if !self.unfit.is_empty() {
            // Its warnings would hold only for these rows.
            let of_unfit = self.offer_unfit(&order, after.as_deref(), &mut collector).await?;
            pass.scanned += of_unfit.scanned;
            collector.end_source(of_unfit.next);
        }
        collector.page.finish(pass)
    }

    fn order(&self) -> Order {
        let tests = Conjunction::of(self.fields, &self.selection.predicates).flat();
        let fixed = |field: Field| {
            tests.iter().find_map(|(compared, test)| match test {
                Test::Equal(value) if *compared == field && self.fields.is_stored(field) => {
                    Some(value.clone())
                }
                _ => None,
            })
        };
        let mut order = Order::default();
        let mut planned = self.route.order().iter().copied().peekable();
        for wanted in &self.selection.order {
            if planned.next_if_eq(wanted).is_some() {
                order.push(*wanted, None);
            } else if let Some(value) = fixed(wanted.field) {
                order.push(*wanted, Some(value));
            }
            if wanted.field == Field::Key {
                break;
            }
        }
        planned.for_each(|key| order.push(key, None));
        order
    }

    /// Restricts a sink that reads rows in order to those after a position, or returns `None` if
    /// there can be none.
    fn resumed(
        &self,
        sink: &Arc<dyn Sink>,
        order: &Order,
        after: Option<&[Value]>,
    ) -> Result<Option<Arc<dyn Sink>>, SinkError> {
        let Some(after) = after else { return Ok(Some(sink.clone())) };
        let mut tests = Vec::new();
        for (key, fixed) in order.keys.iter().zip(&order.fixed) {
            tests.extend(fixed.clone().map(|value| (key.field, Test::Equal(value))));
        }
        // A candidate with another value could make a scan stop before the position.
        let sink = if tests.is_empty() { sink.clone() } else { restricted(sink, vec![tests])? };
        self.beyond(&sink, &order.keys, after)
    }

    /// Offers the rows of the route. The position in the result is in the order of the route.
    async fn offer_fit<T: Send>(
        &self,
        order: &Order,
        after: Option<&[Value]>,
        collector: &mut Collector<T>,
    ) -> Result<Pass, SinkError> {
        let is_sorted = matches!(&self.route.method, Method::Scan(scan) if scan.is_sorted());
        let after = if is_sorted { None } else { after };
        let Some(sink) = self.resumed(&self.route.sink, order, after)? else {
            return Ok(Pass::default());
        };
        let limit = collector.limit;
        let mut visit = |row: Document| {
            if !self.is_unfit(&row) {
                collector.offer(row, &order.keys);
            }
            is_sorted || !collector.is_full()
        };
        let mut query = match &self.route.method {
            Method::Sink(filter, plan) => {
                Query { filter: filter.clone(), plan: plan.clone(), after: None, limit }
            }
            Method::Scan(scan) => return scan.visit(self.fields, &*sink, self.budget, visit).await,
        };
        // The unfit rows are dropped here, because an index of elements cannot exclude them. They
        // count against the budget, beyond which the page ends early.
        let mut left = limit.saturating_add(self.budget.rows_max());
        loop {
            let page = sink.find(&query, Fetch::Values).await?;
            left = left.saturating_sub(page.documents.len());
            let last = page.documents.last().filter(|_| page.has_more);
            query.after = last.map(|last| position(last, &query.plan.order));
            let mut wants_more = true;
            for row in page.documents {
                wants_more = visit(row);
            }
            if !wants_more || left == 0 || query.after.is_none() || self.budget.is_spent() {
                return Ok(Pass::until(query.after));
            }
            query.limit = limit.max(PAGE).min(left);
        }
    }

    async fn offer_unfit<T: Send>(
        &self,
        order: &Order,
        after: Option<&[Value]>,
        collector: &mut Collector<T>,
    ) -> Result<Pass, SinkError> {
        let fields = self.in_states();
        let mut keys = order.keys.clone();
        keys.iter_mut().for_each(|key| key.field = fields.moved(key.field));
        let scan = self.scan(&fields, &keys).await?;
        let is_sorted = scan.is_sorted();
        let after = if is_sorted { None } else { after };
        let Some(sink) = self.resumed(self.sink, order, after)? else {
            return Ok(Pass::default());
        };
        let visit = |row: Document| {
            collector.offer(row, &keys);
            is_sorted || !collector.is_full()
        };
        scan.visit(&fields, &*sink, self.budget, visit).await
    }
}
