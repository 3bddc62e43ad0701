//! The body of `POST /v1/find`. Its fields are the parameters of a query string, with `where` in
//! place of the filters, and with `fields` and `facets`.

use super::comparisons::{at_most, no_field};
use super::query_syntax::{Facet, Parameters, grouping_column, read_zone};
use super::where_syntax::read_filter;
use crate::protocol::Problem;
use quokka_core::Json;
use quokka_views::collection::documents;
use quokka_views::collection::paths::{elements, members};
use quokka_views::definition::KEY;
use quokka_views::query::fields::{FieldError, Fields};

const PARAMETERS: [&str; 12] =
    ["q", "order", "limit", "cursor", "min", "wait", "by", "zone", "count", "sum", "avg", "max"];
const OTHERS: [&str; 5] = ["type", "view", "where", "fields", "facets"];
/// The most facets, each of which is a query of its own, and the most fields to return.
const FACETS_MAX: usize = 8;
const FIELDS_MAX: usize = 100;
/// The most characters of a name that an error repeats, and the most entries of any list.
const NAME_MAX: usize = 1000;
const ENTRIES_MAX: usize = 1000;

/// What a query reads.
pub(super) enum Target {
    Type(String),
    View(String),
}

/// Checks the names of the fields of a body, and returns what it reads.
pub(super) fn target(body: &Json) -> Result<Target, Problem> {
    let mut targets = Vec::new();
    for (name, json) in members(body.as_str()) {
        if !PARAMETERS.contains(&&*name) && !OTHERS.contains(&&*name) {
            let known = [&OTHERS[..], &PARAMETERS].concat().join(", ");
            let name: String = name.chars().take(NAME_MAX).collect();
            return Err(Problem::invalid_query(
                &name,
                format!("unknown field; expected one of {known}"),
            ));
        }
        match (&*name, serde_json::from_str(json)) {
            ("type", Ok(name)) => targets.push(Target::Type(name)),
            ("view", Ok(name)) => targets.push(Target::View(name)),
            _ => {}
        }
    }
    targets.pop().filter(|_| targets.is_empty()).ok_or_else(|| {
        let form = r#"{"type":"product","where":{"price":{"$lt":100}}}"#;
        Problem::invalid_request(format!("the body needs either type or view, as in {form}"))
    })
}

/// The values of a parameter. `null` has none, and an array repeats the parameter.
fn texts(name: &str, json: &str) -> Result<Vec<String>, Problem> {
    let text = |json: &str| match json.as_bytes().first() {
        Some(b'"') => serde_json::from_str(json).ok(),
        _ => ["limit", "count"].contains(&name).then(|| json.to_owned()),
    };
    let all = match json {
        "null" => Some(Vec::new()),
        "false" if name == "count" => Some(Vec::new()),
        _ if json.starts_with('[') => elements(json).take(ENTRIES_MAX + 1).map(text).collect(),
        _ => text(json).map(|text| vec![text]),
    };
    let detail = || format!("{name} must be a string, or an array of strings");
    let all: Vec<String> = all.ok_or_else(|| Problem::invalid_query(name, detail()))?;
    at_most(name, all.len(), ENTRIES_MAX, "entries in a list").map(|()| all)
}

/// Like [`texts`], for names, which may also be separated by commas.
fn names(name: &str, json: &str) -> Result<Vec<String>, Problem> {
    let texts = texts(name, json)?;
    Ok(texts.iter().flat_map(|text| text.split(',')).take(ENTRIES_MAX).map(str::to_owned).collect())
}

/// Parses a body that has passed [`target`].
pub(super) fn read(fields: Fields, body: &Json) -> Result<Parameters, Problem> {
    let (mut found, mut pairs, mut facets) = (Parameters::new(fields), Vec::new(), Vec::new());
    for (name, json) in members(body.as_str()).filter(|(_, json)| *json != "null") {
        match &*name {
            "type" | "view" => {}
            "where" => {
                found.selection.predicates.push(read_filter(&mut found.comparisons, json, None)?)
            }
            "fields" => found.projection = Some(projection(found.fields(), names(&name, json)?)?),
            "facets" => facets = names(&name, json)?,
            name => pairs.extend(texts(name, json)?.into_iter().map(|it| (name.to_owned(), it))),
        }
    }
    let zone = read_zone(pairs.iter().find(|it| it.0 == "zone").map(|it| it.1.as_str()))?;
    if !found.has_period(&pairs) {
        pairs.retain(|(name, _)| name != "zone");
    }
    at_most("facets", facets.len(), FACETS_MAX, "facets")?;
    for name in facets {
        let mut fields = found.fields().clone();
        let column = grouping_column(&mut fields, ("facets", &name), &zone)?;
        if found.facets.iter().all(|facet| facet.name != name) {
            found.facets.push(Facet { name, fields, column });
        }
    }
    let found = found.with(pairs)?;
    if found.projection.is_some() && found.selection.groups.is_some() {
        return Err(Problem::invalid_query("fields", "groups have no fields: name them in by"));
    }
    Ok(found)
}

/// Checks that the fields can exist.
fn projection(fields: &Fields, names: Vec<String>) -> Result<Vec<String>, Problem> {
    at_most("fields", names.len(), FIELDS_MAX, "fields")?;
    for name in &names {
        let checked: Result<(), FieldError> = match fields.is_type() {
            // Every result has the metadata.
            true if documents::is_metadata(name) && !fields.declares(name) => Ok(()),
            true => fields.check_in_state(name),
            false if name == KEY || fields.definition.column(name).is_some() => Ok(()),
            false => Err(fields.definition.no_column(name).into()),
        };
        checked.map_err(|error| no_field("fields", name, error))?;
    }
    Ok(names)
}
