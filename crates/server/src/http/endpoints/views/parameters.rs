//! Parses the query string of a view query.

use crate::http::protocol::{Problem, request};
use quokka_views::definition::{Definition, KEY};
use quokka_views::query::{self, Field, Figure, Filter, GroupField, GroupOrdering, Ordering, Test};
use quokka_views::value::{Kind, Value};
use std::borrow::Cow;

/// The prefix of log tokens.
const TOKEN: &str = "s_";
/// The fields of a group other than its grouping columns.
const FIGURES: [&str; 5] = ["count", "sum", "avg", "min", "max"];
/// Limits on the sort or grouping columns, aggregates, comparisons, values and search words of a
/// query. Each of them costs the database time and memory.
const ORDER_MAX: usize = 8;
const FIGURES_MAX: usize = 16;
const TESTS_MAX: usize = 500;
const VALUES_MAX: usize = 10_000;
const WORDS_MAX: usize = 100;

/// A parsed view query.
#[derive(Debug, Default)]
pub(super) struct Parameters {
    pub(super) filter: Filter,
    /// The sort order of rows.
    pub(super) order: Vec<Ordering>,
    /// The sort order of groups, including all columns of `by`.
    pub(super) group_order: Vec<GroupOrdering>,
    pub(super) by: Vec<usize>,
    pub(super) figures: Vec<(Figure, usize)>,
    pub(super) shows_count: bool,
    pub(super) limit: Option<String>,
    pub(super) cursor: Option<String>,
    pub(super) token: Option<String>,
    pub(super) wait: Option<String>,
}

impl Parameters {
    /// Whether the query returns aggregates rather than rows.
    pub(super) fn is_grouped(&self) -> bool {
        self.shows_count || !self.by.is_empty() || !self.figures.is_empty()
    }

    /// Parses a query. A reserved name refers to a column if it has a comparison: `limit[eq]=5`.
    pub(super) fn read(
        definition: &Definition,
        query: Option<&str>,
    ) -> Result<Parameters, Problem> {
        let mut found = Parameters::default();
        let (mut searched, mut orders) = (None, Vec::new());
        for (name, value) in request::pairs(query)? {
            match name.as_str() {
                "limit" => set_once(&mut found.limit, &name, value)?,
                "cursor" => set_once(&mut found.cursor, &name, value)?,
                "wait" => set_once(&mut found.wait, &name, value)?,
                "q" => set_once(&mut searched, &name, value)?,
                "min" if value.starts_with(TOKEN) && definition.column(&value).is_none() => {
                    set_once(&mut found.token, &name, value)?
                }
                "count" => found.read_count(&value)?,
                "order" => orders.push(value),
                "by" => found.read_by(&value, definition)?,
                _ => match figure_named(&name) {
                    Some(figure) => found.read_figures(figure, &name, &value, definition)?,
                    None => found.read_comparison(&name, &value, definition)?,
                },
            }
        }
        // The valid sort fields depend on whether the query is grouped.
        for order in orders {
            if found.is_grouped() {
                found.read_group_order(&order, definition)?;
            } else {
                found.read_order(&order, definition)?;
            }
        }
        // The grouping columns come last, which makes the order total.
        for ordering in GroupOrdering::by_columns(found.by.len()) {
            add_once(&mut found.group_order, ordering);
        }
        found.filter.words = searched.map(|text| searched_words(&text, definition)).transpose()?;
        Ok(found)
    }

    fn read_count(&mut self, value: &str) -> Result<(), Problem> {
        if !["", "true"].contains(&value) {
            return Err(Problem::invalid_query(
                "count",
                "count takes no value; to compare a column of that name, write count[eq]=…",
            ));
        }
        self.shows_count = true;
        Ok(())
    }

    fn read_order(&mut self, value: &str, definition: &Definition) -> Result<(), Problem> {
        for (name, is_descending) in value.split(',').map(direction) {
            let (field, _) = comparable("order", name, definition)?;
            // A repeated column does not affect the order.
            if !self.order.iter().any(|known| known.field == field) {
                self.order.push(Ordering { field, is_descending });
            }
        }
        at_most("order", self.order.len(), ORDER_MAX, "columns")
    }

    /// Groups are sorted by `count`, by aggregates such as `sum.total`, and by the columns of `by`.
    /// Sorting by an aggregate also selects it.
    fn read_group_order(&mut self, value: &str, definition: &Definition) -> Result<(), Problem> {
        for (name, is_descending) in value.split(',').map(direction) {
            let aggregate = name.split_once('.');
            let field = if name == "count" {
                self.shows_count = true;
                GroupField::Count
            } else if let Some((figure, column)) =
                aggregate.and_then(|(name, column)| Some((figure_named(name)?, column)))
            {
                GroupField::Figure(self.add_ordered_figure(figure, column, definition)?)
            } else {
                let of_column = definition.column(name).map(|(column, _)| column);
                let place = self.by.iter().position(|column| Some(*column) == of_column);
                GroupField::Common(place.ok_or_else(|| {
                    Problem::invalid_query(
                        "order",
                        "groups can be sorted by the columns in by, by count, and by aggregates \
                         such as sum.price",
                    )
                })?)
            };
            add_once(&mut self.group_order, GroupOrdering { field, is_descending });
        }
        at_most("order", self.group_order.len(), ORDER_MAX, "sort columns and aggregates")
    }

    fn add_ordered_figure(
        &mut self,
        figure: Figure,
        name: &str,
        definition: &Definition,
    ) -> Result<usize, Problem> {
        // Database engines sort long strings by a prefix only.
        if definition.column(name).is_some_and(|(_, kind)| kind == Kind::String)
            && !definition.is_indexed(name)
        {
            let detail = format!(
                "groups cannot be sorted by an aggregate of {name}: the column is not indexed, so \
                 it may hold long strings"
            );
            return Err(Problem::invalid_query("order", detail));
        }
        self.add_figure("order", figure, name, definition)
    }

    fn read_by(&mut self, value: &str, definition: &Definition) -> Result<(), Problem> {
        for name in value.split(',') {
            if FIGURES.contains(&name) {
                return Err(Problem::invalid_query(
                    "by",
                    format!(
                        "{name} is a reserved field of groups: rename the column to group by it"
                    ),
                ));
            }
            let (column, _) = column("by", name, definition)?;
            if !self.by.contains(&column) {
                self.by.push(column);
            }
        }
        at_most("by", self.by.len(), ORDER_MAX, "columns")
    }

    fn read_figures(
        &mut self,
        figure: Figure,
        parameter: &str,
        value: &str,
        definition: &Definition,
    ) -> Result<(), Problem> {
        let first = value.split(',').next().unwrap_or_default();
        if figure == Figure::Smallest && definition.column(first).is_none() {
            return Err(Problem::invalid_query(
                "min",
                "min must be a token, which starts with s_, or a column",
            ));
        }
        for name in value.split(',') {
            self.add_figure(parameter, figure, name, definition)?;
        }
        Ok(())
    }

    /// Selects an aggregate unless it is already selected, and returns its index.
    fn add_figure(
        &mut self,
        parameter: &str,
        figure: Figure,
        name: &str,
        definition: &Definition,
    ) -> Result<usize, Problem> {
        let (column, kind) = column(parameter, name, definition)?;
        if matches!(figure, Figure::Sum | Figure::Average)
            && !matches!(kind, Kind::Integer | Kind::Number)
        {
            let detail = format!("{name} is not a numeric column");
            return Err(Problem::invalid_query(parameter, detail));
        }
        let known = self.figures.iter().position(|known| *known == (figure, column));
        if known.is_none() {
            self.figures.push((figure, column));
            at_most(parameter, self.figures.len(), FIGURES_MAX, "aggregates")?;
        }
        Ok(known.unwrap_or(self.figures.len() - 1))
    }

    fn read_comparison(
        &mut self,
        name: &str,
        value: &str,
        definition: &Definition,
    ) -> Result<(), Problem> {
        let tests = &mut self.filter.tests;
        add_tests(tests, name, value, definition)?;
        at_most(name, tests.len(), TESTS_MAX, "comparisons")?;
        let values = |test: &Test| if let Test::OneOf(values) = test { values.len() } else { 1 };
        let count = tests.iter().map(|(_, test)| values(test)).sum();
        at_most(name, count, VALUES_MAX, "values to compare with")
    }
}

fn figure_named(name: &str) -> Option<Figure> {
    Some(match name {
        "sum" => Figure::Sum,
        "avg" => Figure::Average,
        "min" => Figure::Smallest,
        "max" => Figure::Largest,
        _ => return None,
    })
}

/// Splits a sort term into its name and whether it is descending.
fn direction(part: &str) -> (&str, bool) {
    part.strip_prefix('-').map_or((part, false), |name| (name, true))
}

/// Appends to a sort order, unless the field is already in it.
fn add_once(order: &mut Vec<GroupOrdering>, ordering: GroupOrdering) {
    if order.iter().all(|known| known.field != ordering.field) {
        order.push(ordering);
    }
}

fn set_once(place: &mut Option<String>, name: &str, value: String) -> Result<(), Problem> {
    match place.replace(value) {
        None => Ok(()),
        Some(_) => Err(Problem::invalid_query(name, format!("{name} is given more than once"))),
    }
}

/// The words of `q`.
fn searched_words(text: &str, definition: &Definition) -> Result<Vec<String>, Problem> {
    if definition.search.is_empty() {
        return Err(Problem::invalid_query(
            "q",
            "the view declares no searchable columns (search: [\"column\"])",
        ));
    }
    let words = query::words(text, definition)
        .ok_or_else(|| Problem::invalid_query("q", "q contains no words"))?;
    at_most("q", words.len(), WORDS_MAX, "words")?;
    Ok(words)
}

/// Reads `column=value` and `column[comparison]=value`.
fn add_tests(
    tests: &mut Vec<(Field, Test)>,
    parameter: &str,
    text: &str,
    definition: &Definition,
) -> Result<(), Problem> {
    let (name, comparison) = match parameter.split_once('[') {
        Some((name, rest)) => (name, rest.strip_suffix(']').unwrap_or("")),
        None => (parameter, "eq"),
    };
    let (field, kind) = comparable(parameter, name, definition)?;
    let value = |text: &str| {
        kind.from_text(&with_plus_signs(kind, text)).ok_or_else(|| {
            Problem::invalid_query(parameter, format!("{name} must be {}", kind.expected()))
        })
    };
    let test = match comparison {
        "eq" => Test::Equal(value(text)?),
        "in" => Test::OneOf(listed(text).iter().map(|text| value(text)).collect::<Result<_, _>>()?),
        "is" if text == "null" => Test::Equal(Value::Null),
        "gt" | "gte" => Test::Above { bound: value(text)?, is_included: comparison == "gte" },
        "lt" | "lte" => Test::Below { bound: value(text)?, is_included: comparison == "lte" },
        "prefix" if kind == Kind::String => {
            if let Some(end) = query::after_prefix(text) {
                tests.push((field, Test::Below { bound: Value::Text(end), is_included: false }));
            }
            Test::Above { bound: Value::Text(text.to_owned()), is_included: true }
        }
        _ => {
            return Err(Problem::invalid_query(
                parameter,
                "the comparisons are eq, gt, gte, lt, lte, in, is (with null) and prefix (for \
                 strings), as in balance[gte]=10",
            ));
        }
    };
    tests.push((field, test));
    Ok(())
}

/// Splits a list at commas. A quoted value may contain commas, and doubles its own quotes. A quote
/// that does not enclose a whole value is literal.
fn listed(list: &str) -> Vec<String> {
    let (mut values, mut rest) = (Vec::new(), Some(list));
    while let Some(text) = rest {
        let (value, after) = quoted(text).unwrap_or_else(|| match text.split_once(',') {
            Some((value, after)) => (value.to_owned(), Some(after)),
            None => (text.to_owned(), None),
        });
        values.push(value);
        rest = after;
    }
    values
}

/// Parses a quoted value at the start of a list, and returns the rest after its comma.
fn quoted(list: &str) -> Option<(String, Option<&str>)> {
    let text = list.strip_prefix('"')?;
    let mut from = 0;
    loop {
        let end = from + text[from..].find('"')?;
        let rest = &text[end + 1..];
        if rest.starts_with('"') {
            from = end + 2;
            continue;
        }
        let value = text[..end].replace("\"\"", "\"");
        return match rest.strip_prefix(',') {
            None if !rest.is_empty() => None,
            after => Some((value, after)),
        };
    }
}

/// Restores an unescaped `+` in a time or number, which was decoded as a space:
/// `2025-10-26T01:00:00+02:00`. A space between the date and the time of day is kept.
fn with_plus_signs(kind: Kind, text: &str) -> Cow<'_, str> {
    match (kind, text.rsplit_once(' ')) {
        (Kind::Time, Some((moment, offset))) if moment.contains(['T', 't', ' ']) => {
            Cow::Owned(format!("{moment}+{offset}"))
        }
        (Kind::Integer | Kind::Number, Some((before, after))) => {
            Cow::Owned(format!("{before}+{after}"))
        }
        _ => Cow::Borrowed(text),
    }
}

/// Looks up a column whose values can be compared.
fn comparable(
    parameter: &str,
    name: &str,
    definition: &Definition,
) -> Result<(Field, Kind), Problem> {
    match Field::find(name, definition) {
        Some((_, Kind::Json)) => Err(Problem::invalid_query(
            parameter,
            format!("{name} is a JSON column, which cannot be sorted or compared"),
        )),
        Some(found) => Ok(found),
        None => Err(no_column(parameter, name, definition)),
    }
}

fn column(parameter: &str, name: &str, definition: &Definition) -> Result<(usize, Kind), Problem> {
    match comparable(parameter, name, definition)? {
        (Field::Column(column), kind) => Ok((column, kind)),
        (Field::Key, _) => Err(Problem::invalid_query(
            parameter,
            "the key is unique, so it cannot be grouped or aggregated",
        )),
    }
}

fn no_column(parameter: &str, name: &str, definition: &Definition) -> Problem {
    let columns = std::iter::once(KEY).chain(definition.columns.keys().map(String::as_str));
    Problem::invalid_query(parameter, format!("the view has no column {name:?}"))
        .with_available(name, columns)
}

fn at_most(parameter: &str, count: usize, max: usize, what: &str) -> Result<(), Problem> {
    if count <= max {
        Ok(())
    } else {
        Err(Problem::invalid_query(parameter, format!("a query may have at most {max} {what}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Parameters, Problem> {
        let definition = r#"{"from":["a"],"columns":{"owner":"string","limit":"integer","opened":"time","extra":"json"},"search":["owner"]}"#;
        Parameters::read(&serde_json::from_str(definition).unwrap(), Some(text))
    }

    #[test]
    fn queries_are_read() {
        let found = read(
            "owner=b%20ob&limit[gte]=10&limit=5&order=-limit,key&q=hello+there&min=s_x&wait=1s",
        )
        .unwrap();
        let tests = [
            (Field::Column(3), Test::Equal(Value::Text("b ob".into()))),
            (Field::Column(1), Test::Above { bound: Value::Integer(10), is_included: true }),
        ];
        assert_eq!(found.filter.tests, tests);
        assert_eq!(found.filter.words.map(|words| words.len()), Some(2));
        assert_eq!(
            found.order,
            [(Field::Column(1), true), (Field::Key, false)]
                .map(|(field, is_descending)| Ordering { field, is_descending })
        );
        assert_eq!(
            (found.limit.as_deref(), found.token.as_deref(), found.wait.as_deref()),
            (Some("5"), Some("s_x"), Some("1s"))
        );
        let groups = read("by=owner&sum=limit&min=limit,opened&count").unwrap();
        assert!(groups.is_grouped() && groups.shows_count && groups.by == [3]);
        assert_eq!(
            groups.figures,
            [(Figure::Sum, 1), (Figure::Smallest, 1), (Figure::Smallest, 2)]
        );
        // Sorting by an aggregate selects it, wherever `order` appears in the query.
        let ordered = read("order=-sum.limit,count&by=owner,limit&order=-limit&avg=limit").unwrap();
        let ordering = |field, is_descending| GroupOrdering { field, is_descending };
        assert_eq!(
            ordered.group_order,
            [
                ordering(GroupField::Figure(1), true),
                ordering(GroupField::Count, false),
                ordering(GroupField::Common(1), true),
                ordering(GroupField::Common(0), false),
            ]
        );
        assert_eq!(ordered.figures, [(Figure::Average, 1), (Figure::Sum, 1)]);
        assert!(ordered.shows_count && ordered.order.is_empty());
        // Repeated parameters have no further effect.
        let again = read(&format!("by=owner,owner&{}", ["min=limit"; 100].join("&"))).unwrap();
        assert_eq!((again.by.len(), again.figures.len()), (1, 1));
        let order = ["limit", "-limit"].repeat(500).join(",");
        let again = read(&format!("order={order}")).unwrap();
        assert_eq!(again.order, [Ordering { field: Field::Column(1), is_descending: false }]);
        let again = read(&format!("by=limit&order={order}")).unwrap();
        assert_eq!(again.group_order, GroupOrdering::by_columns(1));
    }

    #[test]
    fn a_plus_sign_is_a_space_except_in_times_and_numbers() {
        let columns = r#"{"from":["a"],"columns":{"n":"number","s":"string","t":"time"}}"#;
        let definition = serde_json::from_str(columns).unwrap();
        // 2025-10-26T01:00:00+02:00
        let moment = Value::Time(1_761_433_200_000_000);
        let in_utc = Value::Time(1_761_440_400_000_000);
        for (query, expected) in [
            ("s=Anna+Maria", Value::Text("Anna Maria".into())),
            ("s=Anna%20Maria", Value::Text("Anna Maria".into())),
            ("s=C%2B%2B+now", Value::Text("C++ now".into())),
            ("t=2025-10-26T01:00:00+02:00", moment.clone()),
            ("t=2025-10-26T01%3A00%3A00%2B02%3A00", moment.clone()),
            ("t=2025-10-26+01:00:00+02:00", moment),
            ("t=2025-10-26+01:00:00", in_utc.clone()),
            ("t=2025-10-26T01:00:00Z", in_utc),
            ("n=1e+3", Value::Number(1000.0)),
            ("n=%2B5", Value::Number(5.0)),
        ] {
            let found = Parameters::read(&definition, Some(query)).unwrap();
            assert_eq!(found.filter.tests[0].1, Test::Equal(expected), "{query}");
        }
    }

    #[test]
    fn values_in_quotes_may_hold_commas() {
        for (list, expected) in [
            ("a,b", &["a", "b"][..]),
            ("", &[""]),
            ("a,,", &["a", "", ""]),
            (r#""a,b",c"#, &["a,b", "c"]),
            (r#"c,"a, ""b"", c""#, &["c", r#"a, "b", c"#]),
            (r#""","""""#, &["", "\""]),
            // These values are not quoted, so their quotes are literal.
            (r#"5",6""#, &["5\"", "6\""]),
            (r#""a,b"#, &["\"a", "b"]),
            (r#""a"b,c"#, &["\"a\"b", "c"]),
        ] {
            assert_eq!(listed(list), expected, "{list}");
        }
        let found = read("owner[in]=%22Maria,+Anna%22,bob").unwrap();
        let names = ["Maria, Anna", "bob"].map(|name| Value::Text(name.into()));
        assert_eq!(found.filter.tests, [(Field::Column(3), Test::OneOf(names.into()))]);
    }

    #[test]
    fn invalid_queries_are_explained() {
        for (text, expected) in [
            ("ownr=bob", "no column \"ownr\""),
            ("limit[eq]=x", "limit must be a"),
            ("opened[gt]=tomorrow", "opened must be a"),
            ("owner[like]=x", "comparisons are"),
            ("limit[prefix]=1", "comparisons are"),
            ("extra=1", "cannot be sorted or compared"),
            ("sum=owner", "not a numeric column"),
            ("by=key", "the key is unique"),
            ("order=x", "no column \"x\""),
            ("order=sum.limit", "no column \"sum.limit\""),
            ("by=owner&order=limit", "sorted by the columns in by, by count, and by aggregates"),
            ("by=owner&order=sum.opened", "not a numeric column"),
            ("by=owner&order=-max.owner", "is not indexed"),
            ("q=%20", "q contains no words"),
            ("q=a&q=b", "more than once"),
            ("count=1", "count[eq]"),
            ("min=abc", "must be a token"),
            ("owner[is]=bob", "comparisons are"),
            (&["owner[gt]=a"; 501].join("&"), "at most 500 comparisons"),
            (&format!("limit[in]={}", ["1"; 10_001].join(",")), "at most 10000 values"),
            (
                &format!(
                    "q={}",
                    (0..200).map(|word| format!("w{word}")).collect::<Vec<_>>().join("+")
                ),
                "at most 100 words",
            ),
        ] {
            let problem = read(text).unwrap_err();
            assert!(problem.detail().contains(expected), "{text}: {}", problem.detail());
        }
    }
}
