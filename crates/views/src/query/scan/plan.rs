//! Chooses the index that a scan reads, and names the index that would serve its query.

use crate::collection::documents::ELEMENTS;
use crate::definition::INDEX_COLUMNS_MAX;
use crate::definition::value::Kind;
use crate::query::branches::{Branches, Fit};
use crate::query::fields::{self, Fields};
use crate::query::predicate::Conjunction;
use crate::sink::query::{self, Field, Filter, GroupQuery, Index, Ordering, Plan, Query, Test};
use crate::sink::{Sink, SinkError};

/// Where a scan gets its candidates.
#[derive(Clone)]
pub(crate) struct Source {
    /// The comparisons that the index serves, the caller's restriction and the search terms.
    pub(crate) filter: Filter,
    pub(crate) plan: Plan,
    /// The total order of the result, unless the index gives it.
    pub(crate) sorted: Option<Vec<Ordering>>,
    pub(crate) fit: Fit,
    /// Whether it has branches whose entries the sink must sort by key.
    pub(crate) is_unordered: bool,
}

impl Source {
    /// Picks the index that narrows the candidates most. Only comparisons that it serves go to the
    /// sink, so that no statement reads more rows than it returns.
    pub(crate) fn of_index(
        fields: &Fields,
        filter: Filter,
        visible: &[(Field, Test)],
        wanted: &[Ordering],
    ) -> Source {
        let tests: Vec<&(Field, Test)> = filter.tests.iter().chain(visible).collect();
        // A search has its own index.
        let indexes = query::indexes(&fields.definition).filter(|_| filter.words.is_none());
        let fits = indexes
            .map(|(index, columns)| (Fit::of(&columns, &tests, wanted), Some(index), columns));
        let best = fits.reduce(|best, other| if other.0 > best.0 { other } else { best });
        let (fit, index, columns): (Fit, Option<Index>, _) =
            best.unwrap_or_else(|| (Fit::of(&[Field::Key], &[], wanted), None, vec![Field::Key]));
        let Filter { mut tests, words } = filter;
        tests.retain(|(field, _)| fit.served(&columns).contains(field));
        tests.extend_from_slice(visible);
        let plan = Plan { order: fit.order(&columns[fit.equal..], wanted), index };
        Source::new(Filter { tests, words }, plan, fit, wanted)
    }

    /// The entries of an index of one column that pass a test of that column.
    pub(crate) fn of_list(
        index: Index,
        listed: (Field, Test),
        visible: &[(Field, Test)],
        wanted: &[Ordering],
    ) -> Source {
        let columns = [listed.0, Field::Key];
        let fit = Fit::of(&columns, &[&listed], wanted);
        let plan = Plan { order: fit.order(&columns[fit.equal..], wanted), index: Some(index) };
        let mut tests = visible.to_vec();
        tests.push(listed);
        Source::new(Filter { tests, words: None }, plan, fit, wanted)
    }

    /// The source for a sink that is restricted to these branches.
    pub(crate) fn of_branches(
        branches: &Branches,
        visible: &[(Field, Test)],
        wanted: &[Ordering],
    ) -> Source {
        let filter = Filter { tests: visible.to_vec(), words: None };
        let plan = Plan { order: branches.order.clone(), index: None };
        let source = Source::new(filter, plan, branches.fit, wanted);
        Source { is_unordered: !branches.is_ordered, ..source }
    }

    /// Whether it has more candidates than `limit`.
    pub(crate) async fn exceeds(&self, sink: &dyn Sink, limit: usize) -> Result<bool, SinkError> {
        let plan = Plan { order: Vec::new(), index: self.plan.index };
        let query = Query { filter: self.filter.clone(), plan, after: None, limit };
        Ok(sink.cursor_after(&query).await?.is_some())
    }

    fn new(filter: Filter, plan: Plan, fit: Fit, wanted: &[Ordering]) -> Source {
        let sorted = (!fit.gives_order).then(|| query::sorted(wanted.to_vec()).order);
        Source { filter, plan, sorted, fit, is_unordered: false }
    }
}

/// Says which index and columns to add. For groups, `order` has the grouping columns.
pub(crate) fn advice(
    fields: &Fields,
    conjunction: &Conjunction<'_>,
    order: &[Ordering],
    groups: Option<&GroupQuery>,
) -> String {
    let is_computed =
        |it: &fields::VirtualColumn| !matches!(it.source, fields::Source::State { .. });
    if let Some(computed) = fields.paths().iter().find(|it| is_computed(it)) {
        let name = &computed.name;
        return format!("no index can have {name}, and indexed filters only narrow the scan");
    }
    let aggregates = groups.iter().flat_map(|it| &it.figures).map(|it| Field::Column(it.1));
    if !conjunction.alternatives.is_empty() {
        let used = order.iter().map(|it| it.field).chain(aggregates);
        let mut virtual_columns =
            used.filter(|it| fields.elements_of(*it).is_none()).filter_map(|it| fields.path_of(it));
        let more =
            virtual_columns.next().map(|it| format!(", and add {} to query.columns", it.name));
        let each = "give each alternative an index that serves it together with the other filters";
        return format!("{each}{}", more.unwrap_or_default());
    }
    let (tests, excluded) = (conjunction.flat(), &conjunction.excluded);
    let (equal, ranges): (Vec<_>, Vec<_>) =
        tests.iter().partition(|(_, test)| matches!(test, Test::Equal(_)));
    let range = ranges.iter().map(|it| it.0).chain(excluded.iter().map(|it| it.0)).next();
    // An index that gives the order lets a scan return pages, whatever its other comparisons are.
    // Groups need all candidates, so there it matters more to have few.
    let is_first = |field: &Field| order.first().is_some_and(|first| first.field == *field);
    let range = range.filter(|field| !is_first(field) && (order.is_empty() || groups.is_some()));
    let last = range.map_or_else(|| order.iter().map(|it| it.field).collect(), |range| vec![range]);
    let mut index: Vec<Field> = Vec::new();
    let is_array = |field: &Field| !fields.is_scalar(*field) && fields.kind(*field) != Kind::Json;
    for field in equal.iter().map(|it| it.0).chain(last) {
        let is_second_array = is_array(&field) && index.iter().any(is_array);
        let is_new = field != Field::Key && !index.contains(&field) && !is_second_array;
        if is_new && index.len() < INDEX_COLUMNS_MAX {
            index.push(field);
        }
    }
    // The database can aggregate only columns. Those of an index are declared by naming them there.
    let indexed = index.iter().filter_map(|field| fields.path_of(*field));
    let mut columns: Vec<&str> = indexed
        .filter(|it| it.kind == Kind::Json)
        .chain(aggregates.filter(|it| !index.contains(it)).filter_map(|it| fields.path_of(it)))
        .map(|it| it.name.as_str())
        .collect();
    columns.sort_unstable();
    columns.dedup();
    let option = if fields.is_type() { "query.indexes" } else { "the indexes of the view" };
    let name = |it: &Field| [fields.name(*it), if is_array(it) { ELEMENTS } else { "" }].concat();
    let names = Vec::from_iter(index.iter().map(name));
    let exists =
        names.is_empty() || fields.definition.indexes.iter().any(|it| it.starts_with(&names));
    let steps = [
        (!exists).then(|| format!("add {} to {option}", serde_json::Value::from(names))),
        (!columns.is_empty()).then(|| {
            let (columns, array) = (columns.join(", "), "in both, add [] to the name of an array");
            let hint = if exists { String::new() } else { format!(" ({array})") };
            format!("declare the type of {columns} in query.columns{hint}")
        }),
    ];
    match steps.into_iter().flatten().collect::<Vec<_>>().join(", and ") {
        steps if steps.is_empty() => {
            "no index would serve all of it, so narrow or simplify it. An \
            index serves equality filters, followed by either a range or a sort order in one \
            direction"
                .into()
        }
        steps => steps,
    }
}
