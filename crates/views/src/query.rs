//! Questions about the documents of a view, and whether an index answers them.

use super::definition::{Definition, INDEX_COLUMNS_MAX, INDEXES_MAX, KEY};
use super::search;
use super::value::{Kind, Value};

/// What a document is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    /// Its key.
    Key,
    /// One of its columns, by its place.
    Column(usize),
}

/// What a field is compared with.
#[derive(Debug, Clone, PartialEq)]
pub enum Test {
    /// It is this.
    Equal(Value),
    /// It is one of these.
    OneOf(Vec<Value>),
    /// It is larger, or the same where `is_included`.
    Above {
        /// What it is compared with.
        bound: Value,
        /// Whether the bound itself is found.
        is_included: bool,
    },
    /// It is smaller, or the same where `is_included`.
    Below {
        /// What it is compared with.
        bound: Value,
        /// Whether the bound itself is found.
        is_included: bool,
    },
}

/// A field in an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ordering {
    /// What it orders by.
    pub field: Field,
    /// Whether the largest comes first. Nothing (`null`) counts as the smallest.
    pub is_descending: bool,
}

/// Which documents are meant.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Filter {
    /// What holds for all of them.
    pub tests: Vec<(Field, Test)>,
    /// The words that they all hold, as [`search::wanted`] gives them; none where nothing is
    /// searched for.
    pub words: Option<Vec<String>>,
}

/// What holds documents in an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Index {
    /// That of their keys.
    Key,
    /// One of the definition's, by its place.
    Declared(usize),
}

/// How a question is answered.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    /// In which order; the key is among its fields, so that no two documents are equal in it.
    pub order: Vec<Ordering>,
    /// What serves it; none where documents are looked at and sorted.
    pub index: Option<Index>,
}

/// A question for documents.
#[derive(Debug, Clone, PartialEq)]
pub struct Query {
    /// Which documents.
    pub filter: Filter,
    /// In which order, and by which index.
    pub plan: Plan,
    /// What the fields of the order held in the document before the first one that is wanted.
    pub after: Option<Vec<Value>>,
    /// The most documents that are returned.
    pub limit: usize,
}

/// A figure of several documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Figure {
    /// The sum of a column.
    Sum,
    /// Its average.
    Average,
    /// Its smallest value.
    Smallest,
    /// Its largest value.
    Largest,
}

/// A question for figures.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupQuery {
    /// Of which documents.
    pub filter: Filter,
    /// What finds them; none where documents are looked at.
    pub index: Option<Index>,
    /// Those that are equal in these columns form a group, in their order; none: all documents are
    /// one group.
    pub by: Vec<usize>,
    /// What is returned of each group, besides its size.
    pub figures: Vec<(Figure, usize)>,
    /// What comes first; all columns of `by` are in it, so that no two groups are equal in it.
    pub order: Vec<GroupOrdering>,
    /// What the group before the first one that is wanted held there.
    pub after: Option<Vec<Value>>,
    /// The most groups that are returned.
    pub limit: usize,
}

/// What groups are ordered by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupField {
    /// A column that their documents have in common, by its place in [`GroupQuery::by`].
    Common(usize),
    /// How many documents they have.
    Count,
    /// A figure, by its place in [`GroupQuery::figures`].
    Figure(usize),
}

/// A field in an order of groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupOrdering {
    /// What it orders by.
    pub field: GroupField,
    /// Whether the largest comes first. Nothing (`null`) counts as the smallest.
    pub is_descending: bool,
}

impl GroupOrdering {
    /// The order of groups where none is asked for: that of the columns that they have in common.
    pub fn by_columns(count: usize) -> Vec<GroupOrdering> {
        let ordering =
            |place| GroupOrdering { field: GroupField::Common(place), is_descending: false };
        (0..count).map(ordering).collect()
    }
}

/// An answer to [`GroupQuery`].
#[derive(Debug, Clone, PartialEq)]
pub struct Group {
    /// What its documents have in common, by the columns of the question.
    pub by: Vec<Value>,
    /// How many they are.
    pub count: u64,
    /// The figures that were asked for, in their order.
    pub figures: Vec<Value>,
}

impl Group {
    /// What it holds in an order of groups.
    pub fn place(&self, order: &[GroupOrdering]) -> Vec<Value> {
        let value = |ordering: &GroupOrdering| match ordering.field {
            GroupField::Common(place) => self.by[place].clone(),
            GroupField::Count => Value::Integer(i64::try_from(self.count).unwrap_or(i64::MAX)),
            GroupField::Figure(place) => self.figures[place].clone(),
        };
        order.iter().map(value).collect()
    }
}

impl Field {
    /// Finds a field by its name.
    pub fn find(name: &str, definition: &Definition) -> Option<(Field, Kind)> {
        if name == KEY {
            return Some((Field::Key, Kind::String));
        }
        definition.column(name).map(|(column, kind)| (Field::Column(column), kind))
    }

    /// The name by which queries and documents know it.
    pub fn name(self, definition: &Definition) -> &str {
        match self {
            Field::Key => KEY,
            Field::Column(column) => {
                definition.columns.keys().nth(column).map_or("", String::as_str)
            }
        }
    }
}

/// The text after all those that start with `prefix`; none where there is no such text.
pub fn after_prefix(prefix: &str) -> Option<String> {
    let mut characters: Vec<char> = prefix.chars().collect();
    while let Some(last) = characters.pop() {
        // Between the two lie numbers that stand for no character.
        let next =
            if last == '\u{d7ff}' { Some('\u{e000}') } else { char::from_u32(last as u32 + 1) };
        if let Some(next) = next {
            characters.push(next);
            return Some(characters.into_iter().collect());
        }
    }
    None
}

/// Which index answers a question, and the order in which it holds the documents: `wanted` first,
/// where that is given, then what makes it total.
///
/// An index answers it where the fields that are compared for equality are its first ones, and the
/// others that are compared, and those of the order, follow. Else the error names the index that
/// would.
pub fn plan(definition: &Definition, filter: &Filter, wanted: &[Ordering]) -> Result<Plan, String> {
    let compared = ComparedFields::of(filter);
    let mut wanted: Vec<Ordering> = wanted
        .iter()
        .copied()
        .filter(|ordering| !compared.equal.contains(&ordering.field))
        .collect();
    // No two documents have the same key, so nothing is ordered by what comes after it.
    if let Some(at) = wanted.iter().position(|ordering| ordering.field == Field::Key) {
        wanted.truncate(at + 1);
    }
    let has_words = filter.words.is_some();
    if !has_words && let Some(plan) = by_index(definition, &compared, &wanted) {
        return Ok(plan);
    }
    // What words were found for is few; it is sorted.
    if has_words || definition.scans {
        return check_order(definition, &wanted).map(|()| sorted(wanted));
    }
    Err(missing_index(definition, compared, &wanted))
}

/// The fields that a question compares, each once.
struct ComparedFields {
    equal: Vec<Field>,
    /// Those that are compared in any other way only.
    ranges: Vec<Field>,
}

impl ComparedFields {
    fn of(filter: &Filter) -> ComparedFields {
        let (mut equal, mut ranges) = (Vec::new(), Vec::new());
        for (field, test) in &filter.tests {
            let fields = if matches!(test, Test::Equal(_)) { &mut equal } else { &mut ranges };
            if !fields.contains(field) {
                fields.push(*field);
            }
        }
        ranges.retain(|field| !equal.contains(field));
        ComparedFields { equal, ranges }
    }
}

/// Fails where documents cannot be put into an order.
fn check_order(definition: &Definition, wanted: &[Ordering]) -> Result<(), String> {
    for ordering in wanted {
        let name = ordering.field.name(definition);
        if definition.columns.get(name) == Some(&Kind::String) && !definition.is_indexed(name) {
            return Err(format!(
                "documents cannot be ordered or grouped by {name}: it stands in no index, and may hold long texts"
            ));
        }
    }
    Ok(())
}

/// Looks at documents and sorts them.
fn sorted(mut order: Vec<Ordering>) -> Plan {
    let is_descending = order.first().is_some_and(|first| first.is_descending);
    if order.iter().all(|ordering| ordering.field != Field::Key) {
        order.push(Ordering { field: Field::Key, is_descending });
    }
    Plan { order, index: None }
}

fn is_one_way(wanted: &[Ordering]) -> bool {
    wanted.iter().all(|ordering| ordering.is_descending == wanted[0].is_descending)
}

/// Has the first index answer that can.
fn by_index(
    definition: &Definition,
    compared: &ComparedFields,
    wanted: &[Ordering],
) -> Option<Plan> {
    // There is one such document at most, whatever else is asked of it.
    if compared.equal.contains(&Field::Key) {
        return Some(Plan { order: Vec::new(), index: Some(Index::Key) });
    }
    if !is_one_way(wanted) {
        return None;
    }
    let is_descending = wanted.first().is_some_and(|first| first.is_descending);
    let column = |name: &String| definition.column(name).map(|(column, _)| Field::Column(column));
    let declared = definition.indexes.iter().enumerate().map(|(at, index)| {
        (Index::Declared(at), index.iter().filter_map(column).chain([Field::Key]).collect())
    });
    for (index, fields) in std::iter::once((Index::Key, vec![Field::Key])).chain(declared) {
        let (first, rest) = fields.split_at(compared.equal.len().min(fields.len()));
        let serves_equal = compared.equal.len() == first.len()
            && first.iter().all(|field| compared.equal.contains(field));
        let serves_ranges = compared.ranges.iter().all(|field| rest.first() == Some(field));
        let serves_order = wanted.len() <= rest.len()
            && wanted.iter().zip(rest).all(|(ordering, field)| ordering.field == *field);
        if serves_equal && serves_ranges && serves_order {
            let order =
                rest.iter().map(|field| Ordering { field: *field, is_descending }).collect();
            return Some(Plan { order, index: Some(index) });
        }
    }
    None
}

/// Says which index would answer a question, or that none could.
fn missing_index(definition: &Definition, compared: ComparedFields, wanted: &[Ordering]) -> String {
    let ComparedFields { equal: mut needed, ranges } = compared;
    let is_sortable = check_order(definition, wanted);
    let begins_elsewhere =
        ranges.iter().any(|range| wanted.first().is_some_and(|first| first.field != *range));
    if !is_one_way(wanted) || ranges.len() > 1 || begins_elsewhere {
        let reason = "no index serves this query: it compares several columns with ranges, orders them in different directions, or compares one with a range and \
                      orders or groups by another one first. Ask for less, or allow the view to look at all of its documents (scans: true)";
        return is_sortable.err().unwrap_or_else(|| reason.into());
    }
    for field in ranges.into_iter().chain(wanted.iter().map(|ordering| ordering.field)) {
        if !needed.contains(&field) && field != Field::Key {
            needed.push(field);
        }
    }
    let names: Vec<&str> = needed.into_iter().map(|field| field.name(definition)).collect();
    let listed = serde_json::to_string(&names).unwrap_or_default();
    if names.len() > INDEX_COLUMNS_MAX {
        let reason = format!(
            "no index serves this query: it would have to hold {listed}, and an index has at most {INDEX_COLUMNS_MAX} columns. Ask for less, have map set one column \
             to what several of them hold, or allow the view to look at all of its documents (scans: true)"
        );
        return is_sortable.err().unwrap_or(reason);
    }
    let place =
        if definition.indexes.len() < INDEXES_MAX { "" } else { ", in place of another one" };
    let scans = if is_sortable.is_ok() { ", or scans: true" } else { "" };
    format!(
        "no index serves this query: it needs {listed} in the indexes of the view{place}{scans}"
    )
}

/// The words that a text is searched for.
pub fn words(text: &str, definition: &Definition) -> Option<Vec<String>> {
    let words = search::wanted(text, definition.matching());
    (!words.is_empty()).then_some(words)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::KnownNames;

    fn definition() -> Definition {
        let text = r#"{"from":["a"],"columns":{"a":"integer","b":"integer","c":"integer","d":"integer","s":"string"},"indexes":[["a","b"],["c"]]}"#;
        serde_json::from_str(text).unwrap()
    }

    fn ask(equal: &[&str], range: &[&str], order: &[&str]) -> Result<String, String> {
        ask_of(&definition(), equal, range, order)
    }

    fn ask_of(
        definition: &Definition,
        equal: &[&str],
        range: &[&str],
        order: &[&str],
    ) -> Result<String, String> {
        let field = |name: &str| Field::find(name, definition).unwrap().0;
        let fixed = equal.iter().map(|name| (field(name), Test::Equal(Value::Integer(1))));
        let ranges = range
            .iter()
            .map(|name| (field(name), Test::Above { bound: Value::Integer(1), is_included: true }));
        let filter = Filter { tests: fixed.chain(ranges).collect(), words: None };
        let ordering = |name: &&str| Ordering {
            field: field(name.trim_start_matches('-')),
            is_descending: name.starts_with('-'),
        };
        let plan = plan(definition, &filter, &order.iter().map(ordering).collect::<Vec<_>>())?;
        let shown = plan.order.iter().map(|ordering| {
            format!(
                "{}{}",
                if ordering.is_descending { "-" } else { "" },
                ordering.field.name(definition)
            )
        });
        Ok(shown.collect::<Vec<_>>().join(","))
    }

    #[test]
    fn queries_are_answered_by_an_index_or_refused() {
        for (equal, range, order, expected) in [
            (&[][..], &[][..], &[][..], Ok("key")),
            (&["a"], &[], &[], Ok("b,key")),
            (&["b", "a"], &[], &[], Ok("key")),
            (&["a"], &["b"], &["-b"], Ok("-b,-key")),
            (&["a"], &[], &["a", "-b"], Ok("-b,-key")),
            (&[], &["c"], &[], Ok("c,key")),
            (&[], &[], &["-key"], Ok("-key")),
            (&["key"], &[], &[], Ok("")),
            (&["key", "b"], &["c"], &["d"], Ok("")),
            (&[], &[], &["key", "b"], Ok("key")),
            (&["b"], &[], &[], Err(r#"["b"]"#)),
            (&["c"], &["a"], &[], Err(r#"["c","a"]"#)),
            (&["c"], &[], &["b"], Err(r#"["c","b"]"#)),
            (&["a", "b"], &[], &["c", "d"], Err("at most 3 columns")),
            (&[], &["c"], &["d"], Err("another one first")),
            (&[], &["a", "c"], &[], Err("several columns")),
            (&[], &[], &["a", "-b"], Err("different directions")),
        ] {
            match (ask(equal, range, order), expected) {
                (Ok(found), Ok(expected)) => {
                    assert_eq!(found, expected, "{equal:?} {range:?} {order:?}")
                }
                (Err(found), Err(part)) => {
                    assert!(found.contains(part), "{equal:?} {range:?} {order:?}: {found}")
                }
                (found, _) => panic!("{equal:?} {range:?} {order:?}: {found:?}"),
            }
        }
    }

    /// Whatever is asked for: where an index is named, a view with that index answers.
    #[test]
    fn advice_about_a_missing_index_can_be_followed() {
        let columns = ["key", "a", "b", "c", "d", "s"];
        let some = |bits: usize| -> Vec<&str> {
            let chosen = columns.iter().enumerate().filter(|(at, _)| (bits >> at) & 1 == 1);
            chosen.map(|(_, column)| *column).collect()
        };
        let mut named = 0;
        let few = |most: u32| (0..64_usize).filter(move |bits| bits.count_ones() <= most);
        let questions = few(6).flat_map(|equal| {
            few(1).flat_map(move |range| few(3).map(move |order| (equal, range, order)))
        });
        for (equal, range, order) in questions {
            let (equal, range, order) = (some(equal), some(range), some(order));
            let Err(advice) = ask(&equal, &range, &order) else { continue };
            let mut definition = definition();
            if let Some((_, text)) = advice.split_once("it needs ") {
                let (index, _) = text.split_once(" in the indexes").unwrap();
                definition.indexes.push(serde_json::from_str(index).unwrap());
                named += 1;
            } else if advice.contains("scans: true") {
                definition.scans = true;
            } else {
                assert!(advice.contains("s: it stands in no index"), "{advice}");
                continue;
            }
            let known = ["a"].map(quokka_core::EntityType::trusted).into();
            let known = KnownNames { types: known, ..KnownNames::default() };
            assert!(definition.faults(&known).is_empty(), "{advice}");
            let followed = ask_of(&definition, &equal, &range, &order);
            assert!(followed.is_ok(), "{equal:?} {range:?} {order:?}: {advice}, then {followed:?}");
        }
        assert!(named > 100, "{named}");
    }

    #[test]
    fn what_starts_with_a_text_ends_before_another() {
        for (prefix, expected) in [
            ("bo", Some("bp")),
            ("b\u{10ffff}", Some("c")),
            ("\u{10ffff}", None),
            ("", None),
            ("\u{d7ff}", Some("\u{e000}")),
        ] {
            assert_eq!(after_prefix(prefix).as_deref(), expected, "{prefix:?}");
        }
    }
}
