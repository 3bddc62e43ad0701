//! Runs a query: in the sink if it can serve all of it, and otherwise as a scan.
//!
//! A query of a type first assumes that all values fit their columns, and checks that together with
//! its first read. If they do not, `unfit` runs it, by the plan that `fallback` chooses.

mod fallback;

use super::fields::{self, Fields};
pub use super::route::Selection;
use super::route::{Method, Planning, Route, group_query};
use super::scan::{Budget, ScanPage};
use super::slots::Reads;
use super::unfit::{Merge, UnfitRows, dependence, is_merged};
use super::{period, states};
use crate::collection::dependence::Dependence;
use crate::definition::value::Value;
use crate::rows::merge::Document;
use crate::sink::query::{self, Field, Group, GroupQuery, Ordering, Query, Test};
use crate::sink::{Fetch, Probe, Sink, SinkError};
use quokka_platform::task::BoxFuture;
use std::sync::{Arc, OnceLock};

/// A query that is ready to run.
pub struct Select {
    fields: Fields,
    selection: Selection,
    /// The sink without the restrictions and branches of the route.
    sink: Arc<dyn Sink>,
    /// See [`Select::tests`].
    tests: Vec<(Field, Test)>,
    route: Route,
    dependence: Dependence,
}

/// Where a page begins.
#[derive(Clone)]
pub enum Start {
    /// After a cursor, or else with the first result.
    After(Option<Vec<Value>>),
    /// After this many results, which is at least one.
    Offset(usize),
}

/// How many groups are read at once to skip them.
const SKIPPED_GROUPS_MAX: usize = 5000;

/// A page that needed no scan.
fn unscanned<T>(items: Vec<T>, next: Option<Vec<Value>>) -> ScanPage<T> {
    ScanPage { items, next, scanned: None, warnings: Vec::new() }
}

/// The outcome of reads with a probe, or `None` if it may be wrong. That includes a refusal, which
/// may be about a row that matched only because a column lacks its value.
fn confirmed<T>(outcome: Result<T, SinkError>, probe: &Probe) -> Result<Option<T>, SinkError> {
    match (outcome, probe.is_unaffected.get().copied()) {
        (Ok(page), Some(true)) => Ok(Some(page)),
        (Ok(_), _) | (Err(SinkError::Refused(_) | SinkError::OverBudget(_)), Some(false)) => {
            Ok(None)
        }
        (Err(error), _) => Err(error),
    }
}

impl Select {
    /// Plans a query. The error says why it cannot run, and which index it needs.
    pub fn new(
        fields: Fields,
        sink: Arc<dyn Sink>,
        selection: Selection,
    ) -> Result<Select, String> {
        let planning = Planning::new(&fields, &sink, &selection);
        let route = planning.route()?;
        let mut tests = planning.visible_filter().tests;
        if matches!(route.method, Method::Scan(_)) {
            tests.retain(|(field, _)| *field == Field::Key);
        }
        let dependence = dependence::of_query(&fields, &selection, route.order());
        Ok(Select { fields, selection, sink, tests, route, dependence })
    }

    /// The fields that it names.
    pub fn fields(&self) -> &Fields {
        &self.fields
    }

    /// Its groups and aggregates, or `None` if it returns rows.
    pub fn grouping(&self) -> Option<&GroupQuery> {
        self.selection.groups.as_ref()
    }

    /// The total order of its rows.
    pub fn order(&self) -> &[Ordering] {
        self.route.order()
    }

    /// Tests that every row passes on which the result depends, as far as its values fit.
    pub fn tests(&self) -> &[(Field, Test)] {
        &self.tests
    }

    /// How much it may read.
    pub fn reads(&self) -> Reads {
        self.route.reads
    }

    /// If it scans more than a list of keys, says how to avoid that.
    pub fn scan_advice(&self) -> Option<&str> {
        match &self.route.method {
            Method::Scan(scan) if !scan.is_by_keys() => Some(scan.advice()),
            Method::Sink(..) | Method::Scan(..) => None,
        }
    }

    /// The sink of the route with a probe, if one is needed and likely to succeed.
    fn probing(&self, is_merged: bool) -> Option<(Arc<dyn Sink>, Arc<Probe>)> {
        if is_merged || self.dependence.columns() == 0 {
            return None;
        }
        let probe = Arc::new(Probe { dependence: self.dependence, is_unaffected: OnceLock::new() });
        Some((self.route.sink.probing(probe.clone())?, probe))
    }

    /// Returns `None` if the route alone gives the result. `is_merged` is about the cursor.
    async fn merge<'a>(
        &'a self,
        is_merged: bool,
        budget: &'a Budget,
    ) -> Result<Option<Merge<'a>>, SinkError> {
        let Select { fields, selection, sink, route, .. } = self;
        let dependence = self.dependence;
        if !is_merged && dependence.columns() == 0 {
            return Ok(None);
        }
        let unfit =
            UnfitRows::find(&fields.definition, &**sink, &selection.visible, dependence).await?;
        let unfit = unfit.filter(|unfit| is_merged || !unfit.is_empty());
        Ok(unfit.map(|unfit| Merge { fields, selection, sink, route, dependence, unfit, budget }))
    }

    /// Applies the budget to a read that leaves many rows to the sink. A scan checks it by itself.
    fn limited<'a, T: Send + 'a>(
        &'a self,
        read: BoxFuture<'a, Result<T, SinkError>>,
        budget: &'a Budget,
    ) -> BoxFuture<'a, Result<T, SinkError>> {
        if matches!(self.route.method, Method::Scan(_)) || self.route.reads == Reads::Page {
            return read;
        }
        let advice = match self.selection.groups {
            Some(_) => "narrow its filter, or declare a total for it",
            None => "narrow its filter, or add an index that also has its order",
        };
        Box::pin(budget.limit(read, move || budget.incomplete(&self.fields, advice)))
    }

    /// Returns a page of rows.
    pub fn rows<'a>(
        &'a self,
        start: Start,
        limit: usize,
        budget: &'a Budget,
    ) -> BoxFuture<'a, Result<ScanPage<Document>, SinkError>> {
        self.limited(self.read_rows(start, limit, budget), budget)
    }

    fn read_rows<'a>(
        &'a self,
        start: Start,
        limit: usize,
        budget: &'a Budget,
    ) -> BoxFuture<'a, Result<ScanPage<Document>, SinkError>> {
        Box::pin(async move {
            let cursor = match &start {
                Start::After(after) => after.as_deref(),
                Start::Offset(_) => None,
            };
            if let Some((position, plan)) = cursor.and_then(fallback::split_cursor) {
                return Box::pin(self.resume_fallback(position, plan, limit, budget)).await;
            }
            let has_cursor = cursor.is_some();
            let is_merged = cursor.is_some_and(|it| is_merged(it, self.order().len()));
            if let Some((sink, probe)) = self.probing(is_merged) {
                let outcome = self.rows_of_route(&*sink, start.clone(), limit, budget).await;
                if let Some(page) = confirmed(outcome, &probe)? {
                    return Ok(page);
                }
            }
            let Some(merge) = self.merge(is_merged, budget).await? else {
                return self.rows_of_route(&*self.route.sink, start, limit, budget).await;
            };
            // A cursor has no position in the order of another plan.
            if has_cursor {
                return fallback::rows(&merge, start, limit).await;
            }
            Box::pin(self.by_best_plan::<Start, Document>(&merge, fallback::rows, start, limit))
                .await
        })
    }

    async fn rows_of_route(
        &self,
        sink: &dyn Sink,
        start: Start,
        limit: usize,
        budget: &Budget,
    ) -> Result<ScanPage<Document>, SinkError> {
        let after = match start {
            Start::After(after) => after,
            Start::Offset(count) => match self.skip_rows(sink, count, budget).await? {
                ScanPage { next: next @ Some(_), .. } => next,
                nothing_left => return Ok(nothing_left),
            },
        };
        let mut page = self.find(sink, after, limit, budget).await?;
        let definition = &self.fields.definition;
        // A scan that computes virtual columns has already loaded the states.
        if !(self.fields.needs_states() && matches!(self.route.method, Method::Scan(_))) {
            if states::load(definition, budget.partitions.as_ref(), &mut page.items).await? {
                page.next = page.items.last().map(|last| match &self.route.method {
                    Method::Sink(..) => query::position(last, self.order()),
                    Method::Scan(scan) => scan.cursor(last),
                });
            }
            page.items.iter_mut().for_each(|row| row.values.truncate(definition.columns.len()));
            page.items.retain(|row| states::has_state(definition, row));
        }
        Ok(page)
    }

    /// Returns a page without items, whose cursor is after the first rows.
    async fn skip_rows(
        &self,
        sink: &dyn Sink,
        limit: usize,
        budget: &Budget,
    ) -> Result<ScanPage<Document>, SinkError> {
        let (filter, plan) = match &self.route.method {
            Method::Sink(filter, plan) => (filter.clone(), plan.clone()),
            Method::Scan(scan) => return scan.skip(&self.fields, sink, limit, budget).await,
        };
        let next = sink.cursor_after(&Query { filter, plan, after: None, limit }).await?;
        Ok(unscanned(Vec::new(), next))
    }

    async fn find(
        &self,
        sink: &dyn Sink,
        after: Option<Vec<Value>>,
        limit: usize,
        budget: &Budget,
    ) -> Result<ScanPage<Document>, SinkError> {
        let (filter, plan) = match &self.route.method {
            Method::Sink(filter, plan) => (filter.clone(), plan.clone()),
            Method::Scan(scan) => return scan.rows(&self.fields, sink, after, limit, budget).await,
        };
        let page = sink.find(&Query { filter, plan, after, limit }, Fetch::Values).await?;
        let last = page.documents.last().filter(|_| page.has_more);
        let next = last.map(|last| query::position(last, self.order()));
        Ok(unscanned(page.documents, next))
    }

    /// Returns a page of groups. There are none if the query returns rows.
    pub fn groups<'a>(
        &'a self,
        start: Start,
        limit: usize,
        budget: &'a Budget,
    ) -> BoxFuture<'a, Result<ScanPage<Group>, SinkError>> {
        let read = Box::pin(async move {
            let (mut after, mut to_skip) = match start {
                Start::After(after) => (after, 0),
                Start::Offset(count) => (None, count),
            };
            while to_skip > 0 {
                let skipped =
                    self.find_groups(after, to_skip.min(SKIPPED_GROUPS_MAX), budget).await?;
                if skipped.next.is_none() {
                    return Ok(ScanPage { items: Vec::new(), ..skipped });
                }
                (after, to_skip) = (skipped.next, to_skip - skipped.items.len());
            }
            self.find_groups(after, limit, budget).await
        });
        self.limited(read, budget)
    }

    async fn find_groups(
        &self,
        after: Option<Vec<Value>>,
        limit: usize,
        budget: &Budget,
    ) -> Result<ScanPage<Group>, SinkError> {
        let Some(groups) = self.selection.groups.clone() else {
            return Ok(unscanned(Vec::new(), None));
        };
        let query = GroupQuery { after, limit, ..groups };
        let mut page = self.read_groups(&query, budget).await?;
        page.items.iter_mut().for_each(|group| self.show_periods(&query, group));
        Ok(page)
    }

    async fn read_groups(
        &self,
        query: &GroupQuery,
        budget: &Budget,
    ) -> Result<ScanPage<Group>, SinkError> {
        let is_merged = query.after.as_ref().is_some_and(|it| is_merged(it, query.order.len()));
        if let Some((sink, probe)) = self.probing(is_merged) {
            let outcome = self.groups_of_route(&*sink, query, budget).await;
            if let Some(page) = confirmed(outcome, &probe)? {
                return Ok(page);
            }
        }
        let Some(merge) = self.merge(is_merged, budget).await? else {
            return self.groups_of_route(&*self.route.sink, query, budget).await;
        };
        let after = query.after.clone();
        Box::pin(self.by_best_plan::<_, Group>(&merge, fallback::groups, after, query.limit)).await
    }

    async fn groups_of_route(
        &self,
        sink: &dyn Sink,
        query: &GroupQuery,
        budget: &Budget,
    ) -> Result<ScanPage<Group>, SinkError> {
        let query = match &self.route.method {
            Method::Sink(filter, plan) => group_query(&self.fields, filter, plan, query),
            Method::Scan(scan) => return scan.groups(&self.fields, sink, query, budget).await,
        };
        let page = sink.group(&query).await?;
        let last = page.groups.last().filter(|_| page.has_more);
        let next = last.map(|last| last.place(&query.order));
        Ok(unscanned(page.groups, next))
    }

    /// Shows the start of each period on the clocks of its zone.
    fn show_periods(&self, query: &GroupQuery, group: &mut Group) {
        for (by, value) in query.by.iter().zip(&mut group.by) {
            let source = self.fields.path_of(Field::Column(*by)).map(|it| &it.source);
            if let (Some(fields::Source::Period(.., zone)), Value::Time(time)) = (source, &value) {
                *value = period::in_zone(*time, zone).map_or(Value::Null, Value::Text);
            }
        }
    }
}
