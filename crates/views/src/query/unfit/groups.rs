//! Merges groups. Only those of the unfit rows are held in memory.

use super::Merge;
use super::page::Page;
use crate::definition::value::Value;
use crate::query::route::{Method, group_query};
use crate::query::scan::{
    GROUPS_BYTES_MAX, Pass, ScanPage, SortKey, weight_of_group, weight_of_partial,
};
use crate::sink::query::{
    Field, Group, GroupField, GroupOrdering, GroupQuery, Ordering, PartialGroup,
};
use crate::sink::{Sink, SinkError};
use std::collections::BTreeMap;

/// How many groups are read at once if all are needed.
const GROUPS_MAX: usize = 5000;

/// Groups by the values of their grouping columns.
type ByKey = BTreeMap<SortKey, PartialGroup>;

fn key_of(group: &PartialGroup) -> SortKey {
    SortKey::at(group.by.clone(), std::iter::repeat(false))
}

fn by_key(groups: Vec<PartialGroup>) -> ByKey {
    let mut all = BTreeMap::new();
    for group in groups {
        all.insert(key_of(&group), group);
    }
    all
}

/// The position of a group in an order by grouping columns.
fn position(group: &PartialGroup, order: &[GroupOrdering]) -> Vec<Value> {
    let value = |ordering: &GroupOrdering| match ordering.field {
        GroupField::Common(index) => group.by.get(index).cloned(),
        GroupField::Count | GroupField::Figure(_) => None,
    };
    order.iter().filter_map(value).collect()
}

/// The order of a query as one of columns, unless it depends on an aggregate.
fn column_order(query: &GroupQuery) -> Option<Vec<Ordering>> {
    let convert = |&GroupOrdering { field, is_descending }: &GroupOrdering| match field {
        GroupField::Common(index) => {
            Some(Ordering { field: Field::Column(query.by[index]), is_descending })
        }
        GroupField::Count | GroupField::Figure(_) => None,
    };
    query.order.iter().map(convert).collect()
}

/// Reads a page of groups, and advances the query. Afterwards it has a cursor only if more follow.
async fn next_page(
    sink: &dyn Sink,
    query: &mut GroupQuery,
) -> Result<Vec<PartialGroup>, SinkError> {
    let (groups, has_more) = sink.partial_groups(query).await?;
    query.after = groups.last().filter(|_| has_more).map(|last| position(last, &query.order));
    Ok(groups)
}

/// A page that is being filled.
struct Collector<'q> {
    query: &'q GroupQuery,
    page: Page<Group>,
    /// The groups of the unfit rows that no group of the route has met yet.
    unfit: ByKey,
    /// How many groups were offered.
    count: usize,
}

impl Collector<'_> {
    /// Adds the unfit rows to a group, and offers it unless it is empty.
    fn offer(&mut self, mut group: PartialGroup) -> Result<(), SinkError> {
        if let Some(unfit) = self.unfit.remove(&key_of(&group)) {
            group.add(unfit);
        }
        if group.count > 0 || self.query.by.is_empty() {
            let group = group.finish(self.query)?;
            self.page.offer(group.place(&self.query.order), weight_of_group(&group), group);
            self.count += 1;
        }
        Ok(())
    }
}

impl Merge<'_> {
    /// Returns a page of groups. The filter and the index of the query are ignored.
    pub(in crate::query) async fn groups(
        &self,
        query: &GroupQuery,
    ) -> Result<ScanPage<Group>, SinkError> {
        let (unfit, scanned) = self.unfit_groups(query).await?;
        let directions = query.order.iter().map(|ordering| ordering.is_descending).collect();
        let page = Page::new(directions, query.after.clone(), query.limit);
        let mut collector = Collector { query, page, unfit: by_key(unfit), count: 0 };
        let mut pass = match &self.route.method {
            Method::Sink(filter, plan) => {
                let stored = group_query(self.fields, filter, plan, query);
                self.offer_stored(stored, &mut collector).await?;
                Pass::default()
            }
            Method::Scan(scan) => {
                let sink = self.unfit.excluded_from(&self.route.sink)?;
                let offer = |group| collector.offer(group).map(|()| true);
                scan.visit_groups(self.fields, &*sink, query, self.budget, offer).await?
            }
        };
        pass.scanned += scanned;
        // Those that the route has skipped lack its rows, but they are outside the page too.
        for group in std::mem::take(&mut collector.unfit).into_values() {
            collector.offer(group)?;
        }
        let ScanPage { items, next, scanned, warnings } = collector.page.finish(pass)?;
        let items = items.into_iter().map(|(_, group)| group).collect();
        Ok(ScanPage { items, next, scanned, warnings })
    }

    /// Returns the groups of the unfit rows, and the number of those rows.
    async fn unfit_groups(
        &self,
        query: &GroupQuery,
    ) -> Result<(Vec<PartialGroup>, usize), SinkError> {
        if self.unfit.is_empty() {
            return Ok((Vec::new(), 0));
        }
        let fields = self.in_states();
        let query = fields.moved_groups(query);
        let mut keys = Vec::new();
        for column in &query.by {
            keys.push(Ordering { field: Field::Column(*column), is_descending: false });
        }
        let scan = self.scan(&fields, &keys).await?;
        let mut groups = Vec::new();
        let mut bytes = 0;
        let keep = |group: PartialGroup| {
            bytes += weight_of_partial(&group);
            if bytes > GROUPS_BYTES_MAX {
                let reason = format!("this query has too many groups: {}", self.advice());
                return Err(SinkError::OverBudget(reason));
            }
            groups.push(group);
            Ok(true)
        };
        let pass = scan.visit_groups(&fields, &**self.sink, &query, self.budget, keep).await?;
        Ok((groups, pass.scanned))
    }

    /// Offers the groups that the sink computes: a page in the order of the grouping columns, and
    /// otherwise all, because an unfit row can move its group anywhere.
    async fn offer_stored(
        &self,
        mut query: GroupQuery,
        collector: &mut Collector<'_>,
    ) -> Result<(), SinkError> {
        let mut sink = self.route.sink.clone();
        let order = column_order(&query);
        match (&order, query.after.take()) {
            (Some(order), Some(after)) => match self.beyond(&sink, order, &after)? {
                Some(rest) => sink = rest,
                None => return Ok(()),
            },
            (Some(_), None) => {}
            (None, _) => {
                query.order = GroupOrdering::by_columns(query.by.len());
                query.limit = GROUPS_MAX;
            }
        }
        let mut miscounted = ByKey::new();
        if sink.has_total_for(&query) {
            miscounted = self.in_total(&*sink, &query).await?;
        } else {
            sink = self.unfit.excluded_from(&sink)?;
        }
        loop {
            for mut group in next_page(&*sink, &mut query).await? {
                if let Some(unfit) = miscounted.remove(&key_of(&group)) {
                    group.subtract(&unfit);
                }
                collector.offer(group)?;
            }
            let Some(end) = &query.after else { return Ok(()) };
            if order.is_some() && collector.count >= collector.query.limit {
                collector.page.end_at(end.clone());
                return Ok(());
            }
        }
    }

    /// What a stored total has counted for the unfit rows, from their columns.
    async fn in_total(&self, sink: &dyn Sink, query: &GroupQuery) -> Result<ByKey, SinkError> {
        if self.unfit.is_empty() {
            return Ok(ByKey::new());
        }
        let mut query = query.clone();
        query.filter.tests.push(self.unfit.test());
        query.index = Some(self.unfit.index);
        query.limit = GROUPS_MAX;
        let mut groups = next_page(sink, &mut query).await?;
        while query.after.is_some() {
            groups.extend(next_page(sink, &mut query).await?);
        }
        Ok(by_key(groups))
    }
}
