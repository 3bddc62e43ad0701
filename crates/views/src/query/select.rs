//! Runs a query: in the sink if it can serve all of it, and otherwise as a bounded scan.

use super::fields::{self, Fields};
pub use super::route::Selection;
use super::route::{Method, Planning, Route};
use super::scan::{Budget, ScanPage};
use super::slots::Reads;
use super::{period, states};
use crate::definition::value::Value;
use crate::rows::merge::Document;
use crate::sink::query::{self, Field, Group, GroupQuery, Ordering, Query, Test};
use crate::sink::{Sink, SinkError};
use quokka_platform::task::BoxFuture;
use std::sync::Arc;

/// A query that is ready to run.
pub struct Select {
    fields: Fields,
    groups: Option<GroupQuery>,
    /// The sink and the tests that limit the caller to its own rows.
    visible: (Arc<dyn Sink>, Vec<(Field, Test)>),
    /// See [`Select::tests`].
    tests: Vec<(Field, Test)>,
    route: Route,
}

/// Where a page begins.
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

impl Select {
    /// Plans a query. The error says why it cannot run, and which index it needs.
    pub fn new(
        fields: Fields,
        sink: Arc<dyn Sink>,
        selection: Selection,
    ) -> Result<Select, String> {
        let planning = Planning::new(&fields, &sink, &selection);
        let (route, mut tests) = (planning.route()?, planning.visible_filter().tests);
        if matches!(route.method, Method::Scan(_)) {
            tests.retain(|(field, _)| *field == Field::Key);
        }
        let Selection { visible, groups, .. } = selection;
        Ok(Select { fields, groups, visible: (sink, visible), tests, route })
    }

    /// The sink and the tests that select the rows which the caller may see.
    pub(crate) fn visible(&self) -> (&dyn Sink, &[(Field, Test)]) {
        (&*self.visible.0, &self.visible.1)
    }

    /// The fields that it names.
    pub fn fields(&self) -> &Fields {
        &self.fields
    }

    /// Its groups and aggregates, or `None` if it returns rows.
    pub fn grouping(&self) -> Option<&GroupQuery> {
        self.groups.as_ref()
    }

    /// The total order of its rows.
    pub fn order(&self) -> &[Ordering] {
        match &self.route.method {
            Method::Sink(_, plan) => &plan.order,
            Method::Scan(scan) => scan.order(),
        }
    }

    /// Tests that every row passes on which the result depends.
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

    /// Returns a page of rows.
    pub fn rows<'a>(
        &'a self,
        start: Start,
        limit: usize,
        budget: &'a Budget,
    ) -> BoxFuture<'a, Result<ScanPage<Document>, SinkError>> {
        Box::pin(async move {
            let after = match start {
                Start::After(after) => after,
                Start::Offset(count) => match self.skip_rows(count, budget).await? {
                    ScanPage { next: next @ Some(_), .. } => next,
                    nothing_left => return Ok(nothing_left),
                },
            };
            let (mut page, definition) =
                (self.find(after, limit, budget).await?, &self.fields.definition);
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
        })
    }

    /// Returns a page without items, whose cursor is after the first rows.
    async fn skip_rows(
        &self,
        limit: usize,
        budget: &Budget,
    ) -> Result<ScanPage<Document>, SinkError> {
        let (filter, plan) = match &self.route.method {
            Method::Sink(filter, plan) => (filter.clone(), plan.clone()),
            Method::Scan(scan) => {
                return scan.skip(&self.fields, &*self.route.sink, limit, budget).await;
            }
        };
        let next =
            self.route.sink.cursor_after(&Query { filter, plan, after: None, limit }).await?;
        Ok(unscanned(Vec::new(), next))
    }

    async fn find(
        &self,
        after: Option<Vec<Value>>,
        limit: usize,
        budget: &Budget,
    ) -> Result<ScanPage<Document>, SinkError> {
        let (filter, plan) = match &self.route.method {
            Method::Sink(filter, plan) => (filter.clone(), plan.clone()),
            Method::Scan(scan) => {
                return scan.rows(&self.fields, &*self.route.sink, after, limit, budget).await;
            }
        };
        let page = self.route.sink.find_values(&Query { filter, plan, after, limit }, None).await?;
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
        Box::pin(async move {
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
        })
    }

    async fn find_groups(
        &self,
        after: Option<Vec<Value>>,
        limit: usize,
        budget: &Budget,
    ) -> Result<ScanPage<Group>, SinkError> {
        let Some(groups) = self.groups.clone() else {
            return Ok(unscanned(Vec::new(), None));
        };
        let mut query = GroupQuery { after, limit, ..groups };
        (query.filter, query.index) = match &self.route.method {
            Method::Sink(filter, plan) => (filter.clone(), plan.index),
            Method::Scan(scan) => {
                let mut page = scan.groups(&self.fields, &*self.route.sink, &query, budget).await?;
                page.items.iter_mut().for_each(|group| self.show_periods(&query, group));
                return Ok(page);
            }
        };
        for by in &mut query.by {
            *by = self.fields.elements_of(Field::Column(*by)).unwrap_or(*by);
        }
        let page = self.route.sink.group(&query).await?;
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
