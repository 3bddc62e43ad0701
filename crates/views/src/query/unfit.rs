//! Runs a query that is affected by values that do not fit their columns.
//!
//! The rows with such values are scanned, with those columns read from their states. The planned
//! route serves all other rows, and the two results are merged. So the result is that of a type
//! without columns, and its additional cost follows the number of those rows.
//!
//! All reads must be in one snapshot, or a row that begins to fit meanwhile could be missed.

pub(crate) mod dependence;
mod groups;
mod page;
mod rows;

pub(super) use page::is_merged;

use super::fields::Fields;
use super::narrow;
use super::predicate::{Conjunction, Predicate};
use super::route::{Method, Route, Selection};
use super::scan::plan::Source;
use super::scan::{Budget, SORTED_MAX, Scan};
use crate::collection::columns::{unfit_of, unfit_value};
use crate::collection::dependence::Dependence;
use crate::collection::documents::{ELEMENTS, UNFIT};
use crate::definition::value::Value;
use crate::definition::{ColumnSet, Definition};
use crate::rows::merge::Document;
use crate::sink::query::{Field, Filter, Index, Ordering, Query, Test};
use crate::sink::{Fetch, Sink, SinkError};
use std::sync::Arc;

/// The column [`UNFIT`] and its index, if the view has them.
pub(crate) fn unfit_index(definition: &Definition) -> Option<(Field, Index)> {
    let index = definition.indexes.iter().position(|index| index == &[UNFIT])?;
    Some((Field::Column(definition.column(UNFIT)?.0), Index::Declared(index)))
}

/// The rows that a query must evaluate from their documents, by their sets of unfit columns.
pub(super) struct UnfitRows {
    column: Field,
    index: Index,
    /// In ascending order.
    sets: Vec<ColumnSet>,
    /// The sets of all other rows.
    other_sets: Vec<ColumnSet>,
}

impl UnfitRows {
    /// Finds those that the caller may see. Returns `None` if the view cannot have any.
    pub(super) async fn find(
        definition: &Definition,
        sink: &dyn Sink,
        visible: &[(Field, Test)],
        dependence: Dependence,
    ) -> Result<Option<UnfitRows>, SinkError> {
        let Some((column, index)) = unfit_index(definition) else { return Ok(None) };
        let all = sink.unfit_sets().await?;
        let (sets, other_sets) = all.into_iter().partition(|set| dependence.is_affected_by(*set));
        let mut rows = UnfitRows { column, index, sets, other_sets };
        if !visible.is_empty() {
            rows.sets = rows.visible_sets(definition, sink, visible).await?;
        }
        Ok(Some(rows))
    }

    /// Those of its sets that a visible row has. Each statement finds one.
    async fn visible_sets(
        &self,
        definition: &Definition,
        sink: &dyn Sink,
        visible: &[(Field, Test)],
    ) -> Result<Vec<ColumnSet>, SinkError> {
        let fetch = Fetch::Only(definition.column(UNFIT).map_or(0, |(column, _)| 1 << column));
        let mut found = Vec::new();
        let mut left = self.sets.clone();
        while !left.is_empty() {
            let source = Source::of_list(self.index, self.has_one_of(&left), visible, &[]);
            let query = Query { filter: source.filter, plan: source.plan, after: None, limit: 1 };
            let page = sink.find(&query, fetch).await?;
            let set = page.documents.first().map(|row| unfit_of(definition, &row.values));
            let Some(at) = left.iter().position(|it| Some(*it) == set) else { break };
            found.push(left.remove(at));
        }
        found.sort_unstable();
        Ok(found)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    fn has_one_of(&self, sets: &[ColumnSet]) -> (Field, Test) {
        let test = match sets {
            [only] => Test::Equal(unfit_value(*only)),
            sets => Test::OneOf(sets.iter().copied().map(unfit_value).collect()),
        };
        (self.column, test)
    }

    /// The test that selects these rows.
    fn test(&self) -> (Field, Test) {
        self.has_one_of(&self.sets)
    }

    /// Restricts a sink to the other rows.
    fn excluded_from(&self, sink: &Arc<dyn Sink>) -> Result<Arc<dyn Sink>, SinkError> {
        if self.is_empty() {
            return Ok(sink.clone());
        }
        let mut alternatives = vec![vec![(self.column, Test::Equal(Value::Null))]];
        if !self.other_sets.is_empty() {
            alternatives.push(vec![self.has_one_of(&self.other_sets)]);
        }
        restricted(sink, alternatives)
    }
}

fn restricted(
    sink: &Arc<dyn Sink>,
    alternatives: Vec<Vec<(Field, Test)>>,
) -> Result<Arc<dyn Sink>, SinkError> {
    let unsupported = || SinkError::new("the sink of this view cannot restrict its rows");
    sink.restricted(alternatives).ok_or_else(unsupported)
}

/// A planned query, and the rows that its route must leave to a scan.
pub(super) struct Merge<'q> {
    pub(super) fields: &'q Fields,
    pub(super) selection: &'q Selection,
    /// The sink without the restrictions and branches of the route.
    pub(super) sink: &'q Arc<dyn Sink>,
    pub(super) route: &'q Route,
    pub(super) dependence: Dependence,
    pub(super) unfit: UnfitRows,
    pub(super) budget: &'q Budget,
}

impl Merge<'_> {
    fn is_unfit(&self, row: &Document) -> bool {
        self.unfit.sets.binary_search(&unfit_of(&self.fields.definition, &row.values)).is_ok()
    }

    /// The columns of the query that some of the rows do not fit.
    pub(super) fn unfit_columns(&self) -> ColumnSet {
        self.unfit.sets.iter().fold(0, |all, set| all | set) & self.dependence.columns()
    }

    /// The fields of the scan.
    fn in_states(&self) -> Fields {
        self.fields.substituting(self.unfit_columns())
    }

    /// Restricts a sink to the rows after a position, or returns `None` if there can be none.
    fn beyond(
        &self,
        sink: &Arc<dyn Sink>,
        order: &[Ordering],
        position: &[Value],
    ) -> Result<Option<Arc<dyn Sink>>, SinkError> {
        let alternatives = narrow::beyond(&self.fields.definition, order, position);
        (!alternatives.is_empty()).then(|| restricted(sink, alternatives)).transpose()
    }

    /// Plans the scan. `fields` are [`Merge::in_states`], and `keys` its sort or grouping fields.
    async fn scan(&self, fields: &Fields, keys: &[Ordering]) -> Result<Scan, SinkError> {
        let Selection { predicates, words, visible, groups, .. } = self.selection;
        let predicates: Vec<Predicate> = predicates.iter().map(|it| it.moved_to(fields)).collect();
        let mut tests = Conjunction::of(fields, &predicates).flat();
        tests.retain(|(field, _)| fields.is_stored(*field));
        let wanted: &[Ordering] = if groups.is_some() { &[] } else { keys };
        let indexed_words = words.clone().filter(|_| fields.searches_only_columns());
        let filter = Filter { tests: tests.clone(), words: indexed_words.clone() };
        let by_filter = Source::of_index(fields, filter, visible, wanted);
        let mut source = match indexed_words {
            Some(_) => by_filter,
            None => self.better_source(by_filter, wanted).await?,
        };
        tests.extend_from_slice(visible);
        tests.push(self.unfit.test());
        source.filter.tests = tests;
        let scan = Scan::new(source, &predicates, keys, self.advice());
        Ok(match words {
            Some(words) if !fields.searches_only_columns() => scan.searching(fields, words),
            _ => scan,
        })
    }

    /// Chooses between the index of the unfit rows, and the best one for the columns that they do
    /// fit. It counts the entries of both in steps, so that it reads about as many as the smaller
    /// one has.
    async fn better_source(&self, other: Source, wanted: &[Ordering]) -> Result<Source, SinkError> {
        let own = self.unfit_source(wanted);
        for limit in self.count_limits() {
            if !own.exceeds(&**self.sink, limit).await? {
                return Ok(own);
            }
            if other.fit.narrows() && !other.exceeds(&**self.sink, limit).await? {
                return Ok(other);
            }
        }
        // A source that gives the order needs to read only a page.
        let is_paged = |source: &Source| !wanted.is_empty() && source.sorted.is_none();
        let is_other_better = !is_paged(&own) && (is_paged(&other) || other.fit.narrows());
        Ok(if is_other_better { other } else { own })
    }

    fn unfit_source(&self, wanted: &[Ordering]) -> Source {
        Source::of_list(self.unfit.index, self.unfit.test(), &self.selection.visible, wanted)
    }

    /// The steps in which the candidates of two sources are counted.
    pub(super) fn count_limits(&self) -> [usize; 2] {
        let rows_max = self.budget.rows_max().min(SORTED_MAX);
        [(rows_max / 100).max(1), (rows_max / 10).max(1)]
    }

    /// Whether it has more unfit rows than `limit`.
    pub(super) async fn has_more_unfit(&self, limit: usize) -> Result<bool, SinkError> {
        if self.unfit.is_empty() {
            return Ok(false);
        }
        let source = self.unfit_source(&[]);
        source.exceeds(&**self.sink, limit).await
    }

    /// Whether its route is a scan, and neither that nor the unfit rows exceed `limit`.
    pub(super) async fn is_within(&self, limit: usize) -> Result<bool, SinkError> {
        let Method::Scan(scan) = &self.route.method else { return Ok(false) };
        if scan.source().exceeds(&*self.route.sink, limit).await? {
            return Ok(false);
        }
        Ok(!self.has_more_unfit(limit).await?)
    }

    fn advice(&self) -> String {
        let unfit = self.unfit_columns();
        let columns = self.fields.definition.columns.keys().enumerate();
        let columns = columns.filter(|(at, _)| unfit >> at & 1 == 1);
        let names = Vec::from_iter(columns.map(|(_, name)| name.trim_end_matches(ELEMENTS)));
        format!(
            "too many values of {} do not fit their column. Correct the documents, or the type in \
             query.columns, where an array needs []",
            names.join(", ")
        )
    }
}
