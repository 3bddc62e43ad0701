//! Runs a query: in the sink if it can serve all of it, and otherwise as a bounded scan.

use super::fields::Fields;
use super::scan::{self, Budget, Scan, ScanPage};
use super::slots::Reads;
use super::states;
use crate::definition::value::{Kind, Value};
use crate::rows::merge::Document;
use crate::sink::query::{
    self, Field, Filter, Group, GroupField, GroupOrdering, GroupQuery, Ordering, Plan, Query, Test,
};
use crate::sink::{Sink, SinkError};
use std::sync::Arc;

/// What a query selects, and how its result is arranged.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// The comparisons and search terms.
    pub filter: Filter,
    /// The values that fields must not have.
    pub excluded: Vec<(Field, Value)>,
    /// The comparisons that limit the caller to its own rows. The sink always evaluates them, so
    /// that nothing depends on other rows.
    pub visible: Vec<(Field, Test)>,
    /// The sort order of rows.
    pub order: Vec<Ordering>,
    /// The groups and aggregates, or `None` for rows. Its filter and index are ignored.
    pub groups: Option<GroupQuery>,
}

/// A query that is ready to run.
pub struct Select {
    fields: Fields,
    sink: Arc<dyn Sink>,
    groups: Option<GroupQuery>,
    method: Method,
    reads: Reads,
}

enum Method {
    Sink(Filter, Plan),
    /// With its tests of the key.
    Scan(Scan, Vec<(Field, Test)>),
}

impl Select {
    /// Plans a query. The error says why it cannot run, and which index it needs.
    pub fn new(
        fields: Fields,
        sink: Arc<dyn Sink>,
        selection: Selection,
    ) -> Result<Select, String> {
        let Selection { mut filter, excluded, visible, order, groups } = selection;
        if let Some(groups) = groups.as_ref().filter(|_| fields.paths().is_empty()) {
            let mut query = GroupQuery { filter: filter.clone(), ..groups.clone() };
            query.filter.tests.extend_from_slice(&visible);
            let sink = without(sink.clone(), excluded.clone());
            if let Some(sink) = sink.ok().filter(|sink| sink.has_total_for(&query)) {
                let method = Method::Sink(query.filter, Plan { order: Vec::new(), index: None });
                // Only sorting by an aggregate needs all groups of a total.
                let is_by_column = |it: &GroupOrdering| matches!(it.field, GroupField::Common(_));
                let is_page = query.by.is_empty() || query.order.iter().all(is_by_column);
                let reads = if is_page { Reads::Page } else { Reads::Many };
                return Ok(Select { fields, sink, groups: Some(groups.clone()), method, reads });
            }
        }
        let ascending = |by: &usize| Ordering { field: Field::Column(*by), is_descending: false };
        let order = groups.as_ref().map_or(order, |it| it.by.iter().map(ascending).collect());
        let plan = check_aggregates(&fields, groups.as_ref())
            .and_then(|()| plan(&fields, &filter, &excluded, &visible, &order));
        let (sink, method, is_small) = match plan {
            Ok((plan, skips_rows)) => {
                let has_equal = filter.tests.iter().any(|(_, it)| matches!(it, Test::Equal(_)));
                let walks_index = !has_equal && (skips_rows || !excluded.is_empty());
                let is_small = groups.is_none() && plan.index.is_some() && !walks_index;
                filter.tests.extend(visible);
                (without(sink, excluded)?, Method::Sink(filter, plan), is_small)
            }
            Err(_) if fields.is_type() || fields.definition.scans => {
                let tests = filter.tests.iter().chain(&visible);
                let of_key = tests.filter(|(field, _)| *field == Field::Key).cloned().collect();
                let scan = Scan::new(&fields, filter, excluded, visible, &order, groups.as_ref());
                let is_small = scan.is_by_keys();
                (sink, Method::Scan(scan, of_key), is_small)
            }
            Err(reason) => return Err(reason),
        };
        let reads = if is_small { Reads::Page } else { Reads::Many };
        Ok(Select { fields, sink, groups, method, reads })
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
        match &self.method {
            Method::Sink(_, plan) => &plan.order,
            Method::Scan(scan, _) => scan.order(),
        }
    }

    /// Tests that every row passes on which the result depends.
    pub fn tests(&self) -> &[(Field, Test)] {
        match &self.method {
            Method::Sink(Filter { tests, .. }, _) | Method::Scan(_, tests) => tests,
        }
    }

    /// How much it may read.
    pub fn reads(&self) -> Reads {
        self.reads
    }

    /// If it scans more than a list of keys, says how to avoid that.
    pub fn scan_advice(&self) -> Option<&str> {
        match &self.method {
            Method::Scan(scan, _) if !scan.is_by_keys() => Some(scan.advice()),
            Method::Sink(..) | Method::Scan(..) => None,
        }
    }

    /// Returns the rows after a cursor.
    pub async fn rows(
        &self,
        after: Option<Vec<Value>>,
        limit: usize,
        budget: &Budget,
    ) -> Result<ScanPage<Document>, SinkError> {
        let (mut page, definition) =
            (self.find(after, limit, budget).await?, &self.fields.definition);
        // A scan that computes virtual columns has already loaded the states.
        if self.fields.paths().is_empty() {
            if states::load(definition, budget.partitions.as_ref(), &mut page.items).await? {
                page.next = page.items.last().map(|last| scan::position(last, self.order()));
            }
            page.items.retain(|row| states::has_state(definition, row));
        }
        Ok(page)
    }

    async fn find(
        &self,
        after: Option<Vec<Value>>,
        limit: usize,
        budget: &Budget,
    ) -> Result<ScanPage<Document>, SinkError> {
        let (filter, plan) = match &self.method {
            Method::Sink(filter, plan) => (filter.clone(), plan.clone()),
            Method::Scan(scan, _) => {
                return scan.rows(&self.fields, &*self.sink, after, limit, budget).await;
            }
        };
        let page = self.sink.find(&Query { filter, plan, after, limit }).await?;
        let last = page.documents.last().filter(|_| page.has_more);
        let next = last.map(|last| scan::position(last, self.order()));
        Ok(ScanPage { items: page.documents, next, scanned: None })
    }

    /// Returns the groups after a cursor. There are none if the query returns rows.
    pub async fn groups(
        &self,
        after: Option<Vec<Value>>,
        limit: usize,
        budget: &Budget,
    ) -> Result<ScanPage<Group>, SinkError> {
        let Some(groups) = self.groups.clone() else {
            return Ok(ScanPage { items: Vec::new(), next: None, scanned: None });
        };
        let mut query = GroupQuery { after, limit, ..groups };
        (query.filter, query.index) = match &self.method {
            Method::Sink(filter, plan) => (filter.clone(), plan.index),
            Method::Scan(scan, _) => {
                return scan.groups(&self.fields, &*self.sink, &query, budget).await;
            }
        };
        let page = self.sink.group(&query).await?;
        let last = page.groups.last().filter(|_| page.has_more);
        let next = last.map(|last| last.place(&query.order));
        Ok(ScanPage { items: page.groups, next, scanned: None })
    }
}

/// The plan by which the sink serves the whole query, and whether it has to skip the index entries
/// of rows that the caller may not see.
fn plan(
    fields: &Fields,
    filter: &Filter,
    excluded: &[(Field, Value)],
    visible: &[(Field, Test)],
    order: &[Ordering],
) -> Result<(Plan, bool), String> {
    if !fields.paths().is_empty() {
        return Err("the sink has no column for a field of the query".into());
    }
    // To an index, "not equal" is a range.
    let ranges = excluded.iter().map(|(field, value)| (*field, above(value.clone())));
    let mut planned = filter.clone();
    planned.tests.extend(ranges);
    let own_tests = planned.tests.len();
    planned.tests.extend_from_slice(visible);
    query::plan(&fields.definition, &planned, order).map(|plan| (plan, false)).or_else(|reason| {
        // Every index contains the key, so the sink can skip the ids outside a prefix.
        let is_list = |(_, test): &(_, Test)| matches!(test, Test::Equal(_) | Test::OneOf(_));
        if !fields.is_type() || visible.iter().any(is_list) {
            return Err(reason);
        }
        planned.tests.truncate(own_tests);
        query::plan(&fields.definition, &planned, order).map(|plan| (plan, true))
    })
}

/// Fails if groups are sorted by strings that may be long, which databases sort by a prefix only.
fn check_aggregates(fields: &Fields, groups: Option<&GroupQuery>) -> Result<(), String> {
    let Some(groups) = groups else { return Ok(()) };
    for ordering in &groups.order {
        let GroupField::Figure(aggregate) = ordering.field else { continue };
        let (name, definition) =
            (fields.name(Field::Column(groups.figures[aggregate].1)), &fields.definition);
        if definition.columns.get(name) == Some(&Kind::String) && !definition.is_indexed(name) {
            return Err(format!(
                "groups cannot be sorted by an aggregate of {name}: it is not indexed, so it may \
                 hold long strings. Index it, or allow scans (scans: true)"
            ));
        }
    }
    Ok(())
}

fn above(bound: Value) -> Test {
    Test::Above { bound, is_included: false }
}

/// Restricts a sink to the rows that have none of these values.
fn without(sink: Arc<dyn Sink>, excluded: Vec<(Field, Value)>) -> Result<Arc<dyn Sink>, String> {
    excluded.into_iter().try_fold(sink, |sink, (field, value)| {
        let below = Test::Below { bound: value.clone(), is_included: false };
        let alternatives = [Test::Equal(Value::Null), below, above(value)];
        let restricted = sink.restricted(alternatives.map(|test| vec![(field, test)]).into());
        restricted.ok_or_else(|| "the sink of this view does not support [ne]".to_owned())
    })
}
