//! Generates the view of a queryable type from its `query` export.
//!
//! The view has one row for each document, which is replaced whole by each event. Its mapper
//! accepts every state: a value that does not fit its column is `null` there, and intact in the
//! state. The column [`UNFIT`] records it, so that queries read it from there.
//!
//! The view is named `_TYPE`. Generations, offsets, erasure and `verify` work as for any view, and
//! the write path does not know about it. Its definition is its code: columns are named by their
//! paths in the state, so any node can run any generation from the catalog.

use super::module::{Map, Mapped, Module};
use crate::collection::columns::{self, Columns};
use crate::collection::documents::{self, ELEMENTS, ID, METADATA, STATE, UNFIT};
use crate::collection::spare_fields::SpareFields;
use crate::collection::state_schema::{Allowed, StateSchema};
use crate::definition::Total;
use crate::definition::value::Kind;
use crate::definition::{COLUMN_MAX, DATABASE, Definition, KEY, search};
use crate::offload::offload;
use crate::rows::change::Change;
use async_trait::async_trait;
use quokka_core::ids::NAME_MAX;
use quokka_core::{CollectTree, EntityId, EntityType, Json, StoredEvent};
use quokka_handler::js::{self, Problem};
use quokka_handler::{HandlerSet, Handlers, HandlersUnavailable};
use quokka_platform::metrics::count_unfit_values;
use quokka_storage::log::Entry;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Part of the version of every generated view. Changing it rebuilds them all, except under a
/// release, which keeps the versions that it was deployed with.
const MAPPER_VERSION: &str = "1";

const EXAMPLE: &str = r#"{ columns: { price: "number" }, indexes: [["price"]] }"#;

/// The `query` export.
#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
struct Declaration {
    indexes: Vec<Vec<String>>,
    columns: BTreeMap<String, Kind>,
    search: Vec<String>,
    loose: bool,
    sync: bool,
    totals: Vec<Total>,
    copy: Option<bool>,
}

/// The views of all queryable types, or all errors in their `query` exports. The file of a Rust
/// type's error is its name.
pub fn modules(handlers: &HandlerSet) -> Result<Vec<Module>, Vec<Problem>> {
    let (mut modules, mut problems) = (Vec::new(), Vec::new());
    for (name, code) in handlers {
        match code.query().map(|query| define(&**code, query)) {
            None => {}
            Some(Ok(definition)) => {
                let schema = StateSchema::new(code.description().schemas.state.as_ref());
                let module = module(name.as_str(), Arc::new(definition));
                modules.push(Module { spare_fields: SpareFields::of(&schema), ..module });
            }
            Some(Err(errors)) => problems.extend(errors.into_iter().map(|it| problem(&**code, it))),
        }
    }
    if problems.is_empty() { Ok(modules) } else { Err(problems) }
}

/// The generated view of a type, with this definition.
pub fn module(entity_type: &str, definition: Arc<Definition>) -> Module {
    let name = documents::view_of(entity_type);
    let map = Arc::new(Extractor { view: name.clone(), columns: Columns::new(definition.clone()) });
    Module::compiled(name, MAPPER_VERSION, definition, map)
}

/// The columns that a filter sees in the documents of a type, even if that is not queryable.
pub fn for_filters(code: &dyn Handlers) -> Result<Definition, String> {
    let defined = define(code, code.query().unwrap_or(&Json::empty_object()));
    Ok(Definition { omits_states: false, ..defined.map_err(|errors| errors.join("; "))? })
}

/// What a value that does not fit its column costs.
const SCANNED: &str = "queries that name the field must scan each such document";

/// Whether a column is meant for values that have this type in the schema.
fn holds(column: Kind, kind: Kind) -> bool {
    column == kind
        || matches!(
            (column, kind),
            (Kind::Number | Kind::Time, Kind::Integer)
                | (Kind::Time, Kind::String)
                | (Kind::String, Kind::Time | Kind::Decimal)
                | (Kind::Decimal, Kind::String | Kind::Integer | Kind::Number)
        )
}

/// Warnings for the columns whose type differs from that in the state schema, one for each type.
pub fn warnings(code: &dyn Handlers) -> Vec<String> {
    let Some(Ok(definition)) = code.query().map(|query| define(code, query)) else {
        return Vec::new();
    };
    let schema = StateSchema::new(code.description().schemas.state.as_ref());
    let mut found: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, column) in &definition.columns {
        let (column, allowed) = match definition.elements.get(name) {
            Some(kind) => (*kind, schema.elements(name.trim_end_matches(ELEMENTS))),
            None => (*column, schema.field(name)),
        };
        if let Allowed::Only { kind, .. } = allowed
            && !documents::is_metadata(name)
            && name != UNFIT
            && !holds(column, kind)
        {
            found.entry(column.expected()).or_default().push(name);
        }
    }
    let warning = |(expected, names): (&str, Vec<&str>)| {
        format!(
            "{}: the schema allows values that are not {expected} in {}; {SCANNED}",
            code.entity_type(),
            names.join(", ")
        )
    };
    found.into_iter().map(warning).collect()
}

/// A warning for each column that does not fit one of these states, which are given with their ids.
pub fn unfit_in(view: &Module, states: &[(EntityId, Json)]) -> Vec<String> {
    let columns = Columns::new(view.definition.clone());
    let unfit = Vec::from_iter(states.iter().map(|(id, it)| (id, columns.of(it.as_str()).1)));
    let warning = |(at, name): (usize, &String)| {
        let mut ids = unfit.iter().filter(|(_, unfit)| unfit >> at & 1 == 1);
        let (id, count) = (ids.next()?.0, ids.count() + 1);
        Some(format!(
            "{}: in {count} of the {} documents that changed last, such as {id}, {name} is not {}; \
             {SCANNED}",
            view.definition.from.concat(),
            states.len(),
            columns::expected(&view.definition, name)
        ))
    };
    view.definition.columns.keys().enumerate().filter_map(warning).collect()
}

fn problem(code: &dyn Handlers, message: String) -> Problem {
    let (name, message) = (code.entity_type().as_str(), format!("query: {message}"));
    let Some((file, source)) = code.module_source() else {
        return Problem { file: name.to_owned(), place: None, message };
    };
    Problem { file: file.to_owned(), place: js::locate(source, &["const query"]), message }
}

fn define(code: &dyn Handlers, query: &Json) -> Result<Definition, Vec<String>> {
    let mut query: serde_json::Value = query.parse().unwrap_or_default();
    let weights = search::take_weights(&mut query).map_err(|error| vec![error])?;
    let declared: Declaration = serde_path_to_error::deserialize(query)
        .map_err(|error| vec![format!("{error}; an example is {EXAMPLE}")])?;
    let schema = StateSchema::new(code.description().schemas.state.as_ref());
    let column = |name: &String| match name.contains(ELEMENTS) {
        true => documents::elements_column(name),
        false => documents::canonical(name).to_owned(),
    };
    let canonical = |names: &Vec<String>| Vec::from_iter(names.iter().map(column));
    let total = |it: &Total| Total { by: canonical(&it.by), sum: canonical(&it.sum) };
    let mut definition = Definition {
        from: vec![code.entity_type().to_string()],
        sink: DATABASE.into(),
        columns: METADATA.map(|(name, kind)| (name.to_owned(), kind)).into(),
        indexes: declared.indexes.iter().map(canonical).collect(),
        search: canonical(&declared.search),
        loose: declared.loose,
        ttl: None,
        sync: declared.sync,
        scans: false,
        totals: declared.totals.iter().map(total).collect(),
        retain: false,
        omits_states: declared.copy == Some(false),
        replace: false,
        partial: false,
        weights: weights.iter().map(|(name, weight)| (column(name), *weight)).collect_tree(),
        elements: BTreeMap::new(),
        token_format: search::TokenFormat::Current,
        added_indexes: 0,
        has_long_origins: false,
    };
    let typed = declared.columns.iter().map(|(name, kind)| (column(name), Some(*kind)));
    let mut named: BTreeMap<String, Option<Kind>> = typed.collect_tree();
    let of_totals = definition.totals.iter().flat_map(|total| total.by.iter().chain(&total.sum));
    for name in definition.indexes.iter().flatten().chain(&definition.search).chain(of_totals) {
        named.entry(name.clone()).or_default();
    }
    let mut errors = Vec::new();
    for (name, kind) in named {
        match kind_of(&name, kind, &schema, &definition) {
            Ok(kind) if name.ends_with(ELEMENTS) => {
                definition.columns.insert(name.clone(), Kind::Json);
                definition.elements.insert(name, kind);
            }
            Ok(kind) => _ = definition.columns.insert(name, kind),
            Err(error) => errors.push(error),
        }
    }
    if errors.is_empty() {
        errors.extend(definition.layout_faults().into_iter().map(|(_, message)| message));
        if definition.columns.len() > METADATA.len() {
            definition.columns.insert(UNFIT.into(), Kind::String);
            definition.indexes.push(vec![UNFIT.into()]);
        }
        errors.extend(name_errors(&definition));
    }
    if code.entity_type().as_str().len() >= NAME_MAX {
        let max = NAME_MAX - 1;
        errors.push(format!("the name of a queryable type can have at most {max} characters"));
    }
    if errors.is_empty() { Ok(definition) } else { Err(errors) }
}

/// The type of a column: as declared, or else from the schema.
fn kind_of(
    name: &str,
    declared: Option<Kind>,
    schema: &StateSchema,
    definition: &Definition,
) -> Result<Kind, String> {
    if documents::is_metadata(name) {
        let is_ambiguous = declared.is_some() || schema.declares(name);
        return definition.columns.get(name).copied().filter(|_| !is_ambiguous).ok_or_else(|| {
            let ends = if name == KEY || name == ID { ", which ends every index" } else { "" };
            format!(
                "{name} is the name of metadata{ends}; for a field of the state, write $.{name}"
            )
        });
    }
    let array = name.strip_suffix(ELEMENTS);
    documents::check_path(array.unwrap_or(name))?;
    let is_searched = definition.search.iter().any(|searched| searched == name);
    match (declared, array.map_or_else(|| schema.field(name), |path| schema.elements(path))) {
        _ if array.is_some_and(documents::is_metadata) => {
            Err(format!("{name} is the name of metadata; for a field of the state, write $.{name}"))
        }
        _ if array.is_some() && !definition.is_indexed(name) => {
            Err(format!("{name} is an array, which can only be a part of an index"))
        }
        _ if name.starts_with('-') => {
            Err(format!("remove the minus sign from {name}: an index serves both directions"))
        }
        (_, Allowed::Composite | Allowed::Nothing(_))
            if matches!(schema.elements(name), Allowed::Only { .. } | Allowed::Anything)
                && array.is_none() =>
        {
            Err(format!("{name} is an array, or inside one: to index its elements, write {name}[]"))
        }
        (_, Allowed::Composite) => {
            Err(format!("{name} holds objects, which cannot be indexed: name one of their fields"))
        }
        (_, Allowed::Nothing(_)) => Err(format!("the state schema has no field {name}")),
        (Some(Kind::Json), _) => {
            Err(format!("{name} cannot be a json column: read it from {STATE}"))
        }
        (None, Allowed::Only { kind: Kind::Decimal, .. }) if is_searched => Ok(Kind::String),
        (Some(kind), _) | (None, Allowed::Only { kind, .. }) => Ok(kind),
        (None, _) if is_searched => Ok(Kind::String),
        (None, _) => Err(format!(
            "the type of {name} is unknown: give it one in the state schema, or add columns: \
             {{ {name:?}: TYPE }} with \"string\", \"number\", \"integer\", \"decimal\", \
             \"boolean\" or \"time\""
        )),
    }
}

fn name_errors(definition: &Definition) -> Vec<String> {
    let (mut taken, mut errors) = (BTreeMap::from([(KEY.to_owned(), KEY)]), Vec::new());
    for column in definition.columns.keys() {
        let name = documents::sql_name(column);
        if !(1..=COLUMN_MAX).contains(&name.chars().count()) {
            errors.push(format!("the SQL name of {column} must have 1 to {COLUMN_MAX} characters"));
        } else if let Some(other) = taken.insert(name.clone(), column) {
            errors.push(format!("{other} and {column} would both be named {name} in SQL"));
        }
    }
    errors
}

/// Computes rows from states.
struct Extractor {
    view: EntityType,
    columns: Columns,
}

impl Extractor {
    fn change(&self, stored: &StoredEvent) -> Change {
        let set = stored.event.state.as_ref().map(|state| {
            let metadata = (stored.event.version, stored.event.shape, stored.committed_at);
            let values = self.columns.row(state.as_str(), metadata);
            (0..self.columns.count_unfit(&values)).for_each(|_| count_unfit_values(&self.view));
            values.into_iter().enumerate().collect()
        });
        Change { key: stored.event.entity_id.to_string(), set }
    }
}

#[async_trait]
impl Map for Extractor {
    async fn map(&self, entries: &[Arc<Entry>]) -> Result<Mapped, HandlersUnavailable> {
        let bytes = entries.iter().map(|entry| entry.event().weight()).sum();
        let changes = entries.iter().map(|entry| Ok(vec![self.change(&entry.stored)]));
        Ok(offload(bytes, || changes.collect()).await)
    }
}
