//! Chooses the index that a scan reads, and names the index that would serve its query.

use crate::definition::INDEX_COLUMNS_MAX;
use crate::definition::value::{Kind, Value};
use crate::query::fields::Fields;
use crate::sink::query::{self, Field, Filter, GroupQuery, Index, Ordering, Plan, Test};

/// Where a scan gets its candidates.
pub(super) struct Source {
    /// The comparisons that the index serves, the caller's restriction and the search terms.
    pub filter: Filter,
    pub plan: Plan,
    /// The other comparisons.
    pub rest: Vec<(Field, Test)>,
    /// The total order of the result, unless the index gives it.
    pub sorted: Option<Vec<Ordering>>,
}

/// How well an index serves a query. Greater is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Fit {
    has_listed_keys: bool,
    /// How many of its first fields are compared for equality.
    equal: usize,
    /// This counts more than a range, because such a scan returns pages instead of failing.
    gives_order: bool,
    /// Whether the next field has another comparison.
    has_range: bool,
}

fn fit(index: &[Field], tests: &[&(Field, Test)], wanted: &[Ordering]) -> Fit {
    let has = |field: &Field, is_wanted: fn(&Test) -> bool| {
        tests.iter().any(|(compared, test)| compared == field && is_wanted(test))
    };
    let equal =
        index.iter().take_while(|it| has(it, |test| matches!(test, Test::Equal(_)))).count();
    let rest = &index[equal..];
    Fit {
        has_listed_keys: index == [Field::Key]
            && has(&Field::Key, |test| matches!(test, Test::Equal(_) | Test::OneOf(_))),
        equal,
        has_range: rest.first().is_some_and(|field| has(field, |_| true)),
        gives_order: query::has_one_direction(wanted)
            && wanted.len() <= rest.len()
            && wanted.iter().zip(rest).all(|(ordering, field)| ordering.field == *field),
    }
}

/// Picks the index that narrows the candidates most. Only comparisons that it serves go to the
/// sink, so that the sink reads no more rows than the scan counts.
pub(super) fn choose(
    fields: &Fields,
    filter: Filter,
    visible: Vec<(Field, Test)>,
    wanted: &[Ordering],
) -> Source {
    let wanted = query::effective_order(&filter, wanted);
    let tests: Vec<&(Field, Test)> = filter.tests.iter().chain(&visible).collect();
    // A search has its own index.
    let indexes = query::indexes(&fields.definition).filter(|_| filter.words.is_none());
    let fits =
        indexes.map(|(index, columns)| (fit(&columns, &tests, &wanted), Some(index), columns));
    let best = fits.reduce(|best, other| if other.0 > best.0 { other } else { best });
    let (fit, index, columns): (Fit, Option<Index>, _) =
        best.unwrap_or_else(|| (fit(&[Field::Key], &[], &wanted), None, vec![Field::Key]));
    let served = &columns[..columns.len().min(fit.equal + 1)];
    let (mut tests, rest): (Vec<_>, _) =
        filter.tests.into_iter().partition(|(field, _)| served.contains(field));
    tests.extend(visible);
    let is_descending = fit.gives_order && wanted.first().is_some_and(|first| first.is_descending);
    let order = columns[fit.equal..].iter().map(|field| Ordering { field: *field, is_descending });
    Source {
        filter: Filter { tests, words: filter.words },
        plan: Plan { order: order.collect(), index },
        rest,
        sorted: (!fit.gives_order).then(|| query::sorted(wanted).order),
    }
}

/// Says which index and columns to add. For groups, `order` has the grouping columns.
pub(super) fn advice(
    fields: &Fields,
    tests: &[(Field, Test)],
    excluded: &[(Field, Value)],
    order: &[Ordering],
    groups: Option<&GroupQuery>,
) -> String {
    let (equal, ranges): (Vec<_>, Vec<_>) =
        tests.iter().partition(|(_, test)| matches!(test, Test::Equal(_)));
    let range = ranges.iter().map(|it| it.0).chain(excluded.iter().map(|it| it.0)).next();
    // An index that gives the order lets a scan return pages, whatever its other comparisons are.
    // Groups need all candidates, so there it matters more to have few.
    let is_first = |field: &Field| order.first().is_some_and(|first| first.field == *field);
    let range = range.filter(|field| !is_first(field) && (order.is_empty() || groups.is_some()));
    let last = range.map_or_else(|| order.iter().map(|it| it.field).collect(), |range| vec![range]);
    let mut index: Vec<Field> = Vec::new();
    for field in equal.iter().map(|it| it.0).chain(last) {
        if field != Field::Key && !index.contains(&field) && index.len() < INDEX_COLUMNS_MAX {
            index.push(field);
        }
    }
    let aggregates = groups.iter().flat_map(|it| &it.figures).map(|it| Field::Column(it.1));
    // The database can aggregate only columns. Those of an index are declared by naming them there.
    let indexed = index.iter().filter_map(|field| fields.path_of(*field));
    let mut columns: Vec<&str> = indexed
        .filter(|(_, kind)| *kind == Kind::Json)
        .chain(aggregates.filter(|it| !index.contains(it)).filter_map(|it| fields.path_of(it)))
        .map(|(name, _)| name.as_str())
        .collect();
    columns.sort_unstable();
    columns.dedup();
    let option = if fields.is_type() { "query.indexes" } else { "the indexes of the view" };
    let exists = query::indexes(&fields.definition).any(|(_, known)| known.starts_with(&index));
    let names: Vec<&str> = index.iter().map(|field| fields.name(*field)).collect();
    let steps = [
        (!exists).then(|| format!("add {} to {option}", serde_json::Value::from(names))),
        (!columns.is_empty())
            .then(|| format!("declare the type of {} in query.columns", columns.join(", "))),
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
