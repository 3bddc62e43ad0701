//! Resolves the field names of a query.
//!
//! A query of a hand-written view can name only its columns. A query of a type can also name any
//! path in the state. Such a path becomes a virtual column after the stored ones, which only a scan
//! can compute.

use crate::collection::documents;
use crate::collection::paths::Paths;
use crate::collection::state_schema::{Allowed, StateSchema};
use crate::definition::value::{Kind, Value};
use crate::definition::{Definition, KEY};
use crate::rows::change::INDEXED_MAX;
use crate::rows::merge::Document;
use crate::sink::query::Field;
use quokka_core::Json;
use std::sync::{Arc, OnceLock};

/// The most virtual columns of a query.
const PATHS_MAX: usize = 32;

/// The fields that a query can name, and the paths that it has named so far.
pub struct Fields {
    /// The definition of the view.
    pub definition: Arc<Definition>,
    /// The state schema, if the view is generated. It is parsed only if a query needs it.
    schema: Option<(Option<Json>, OnceLock<StateSchema>)>,
    /// The virtual columns. [`Kind::Json`] means that values may have any type.
    paths: Vec<(String, Kind)>,
}

/// Why a query cannot use a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldError {
    /// The message for the caller.
    pub message: String,
    /// If there is no such field, the names that exist.
    pub available: Vec<String>,
}

impl From<String> for FieldError {
    fn from(message: String) -> FieldError {
        FieldError { message, available: Vec::new() }
    }
}

impl Fields {
    /// The fields of a hand-written view.
    pub fn of_view(definition: Arc<Definition>) -> Fields {
        Fields { definition, schema: None, paths: Vec::new() }
    }

    /// The fields of a queryable type with this state schema.
    pub fn of_type(definition: Arc<Definition>, schema: Option<Json>) -> Fields {
        Fields { definition, schema: Some((schema, OnceLock::new())), paths: Vec::new() }
    }

    /// Whether these are the fields of a queryable type.
    pub fn is_type(&self) -> bool {
        self.schema.is_some()
    }

    fn schema(&self) -> Option<&StateSchema> {
        let (text, parsed) = self.schema.as_ref()?;
        Some(parsed.get_or_init(|| StateSchema::new(text.as_ref())))
    }

    /// Whether this is a type whose schema or columns have a top-level field of this name.
    pub fn declares(&self, name: &str) -> bool {
        self.schema().is_some_and(|it| self.definition.column(name).is_some() || it.declares(name))
    }

    /// Finds a field that can be compared and sorted, and the type of its values.
    pub fn find(&mut self, name: &str) -> Result<(Field, Kind), FieldError> {
        let mut name = name;
        if self.is_type() {
            name = documents::canonical(name);
            // A copy of the id in the state makes no difference.
            if name == documents::ID {
                name = KEY;
            } else if documents::is_metadata(name)
                && self.schema().is_some_and(|it| it.declares(name))
            {
                let id = if name == KEY { ", or entity_id for the id" } else { "" };
                let message = format!("{name} is ambiguous: write $.{name} for the field{id}");
                return Err(message.into());
            }
        }
        match Field::find(name, &self.definition.columns) {
            Some((_, Kind::Json)) => {
                Err(format!("{name} is a JSON column, which cannot be sorted or compared").into())
            }
            Some(found) => Ok(found),
            None => self.path(name),
        }
    }

    /// Like [`Fields::find`], for a comparison with these values. If one is too long for the
    /// field's index, the comparison must read the state instead.
    pub fn find_for(&mut self, name: &str, values: &[String]) -> Result<(Field, Kind), FieldError> {
        let (field, kind) = self.find(name)?;
        let name = documents::canonical(name);
        let is_composite = |schema: &StateSchema| schema.field(name) == Allowed::Composite;
        if kind == Kind::Json && !values.is_empty() && self.schema().is_some_and(is_composite) {
            let message = "is an array or object, which cannot be compared: use SQL, or a view \
                           with a row for each element";
            return Err(format!("{name} {message}").into());
        }
        let is_unfit = kind == Kind::String
            && self.definition.is_indexed(name)
            && values.iter().any(|value| value.chars().count() > INDEXED_MAX);
        if is_unfit && self.is_type() { self.add(name, kind) } else { Ok((field, kind)) }
    }

    fn path(&mut self, name: &str) -> Result<(Field, Kind), FieldError> {
        let Some(schema) = self.schema() else {
            let columns = self.definition.columns.keys().cloned();
            let available = std::iter::once(KEY.to_owned()).chain(columns).collect();
            return Err(FieldError {
                message: format!("the view has no column {name:?}"),
                available,
            });
        };
        documents::check_path(name)?;
        match schema.field(name) {
            Allowed::Nothing(available) => Err(FieldError {
                message: format!("the state schema has no field {name:?}"),
                available: available.into_iter().collect(),
            }),
            Allowed::Only { kind, .. } => self.add(name, kind),
            Allowed::Null | Allowed::Composite | Allowed::Anything => self.add(name, Kind::Json),
        }
    }

    fn add(&mut self, name: &str, kind: Kind) -> Result<(Field, Kind), FieldError> {
        let at = self.paths.iter().position(|(known, _)| known == name).unwrap_or(self.paths.len());
        if at == PATHS_MAX {
            return Err(
                format!("a query may name at most {PATHS_MAX} fields without a column").into()
            );
        }
        if at == self.paths.len() {
            self.paths.push((name.to_owned(), kind));
        }
        Ok((Field::Column(self.definition.columns.len() + at), kind))
    }

    /// The name and type of a virtual column, or `None` for any other field.
    pub fn path_of(&self, field: Field) -> Option<&(String, Kind)> {
        let Field::Column(column) = field else { return None };
        self.paths.get(column.checked_sub(self.definition.columns.len())?)
    }

    /// The name of a field.
    pub fn name(&self, field: Field) -> &str {
        self.path_of(field).map_or_else(|| field.name(&self.definition.columns), |(name, _)| name)
    }

    /// The names and types of the virtual columns.
    pub fn paths(&self) -> &[(String, Kind)] {
        &self.paths
    }

    /// Prepares to compute the virtual columns. Only those in `compared` need to tell one object or
    /// array from another.
    pub(crate) fn virtual_columns(&self, compared: &[Field]) -> VirtualColumns {
        let first = self.definition.columns.len();
        let column = |(at, (_, kind)): (usize, &(String, Kind))| {
            (*kind, compared.contains(&Field::Column(first + at)))
        };
        VirtualColumns {
            state: self.definition.column(documents::STATE).map(|(column, _)| column),
            paths: Paths::new(self.paths.iter().map(|(name, _)| documents::steps(name))),
            columns: self.paths.iter().enumerate().map(column).collect(),
        }
    }
}

/// Computes the virtual columns of rows.
pub(crate) struct VirtualColumns {
    /// The column of the state.
    state: Option<usize>,
    paths: Paths,
    /// The type of each, and whether it needs the contents of an object or array.
    columns: Vec<(Kind, bool)>,
}

impl VirtualColumns {
    /// Appends them to a row, and returns the size of their JSON. Nested fields overlap, so that
    /// can be many times the size of the state. Returns `None` if it would exceed `bytes_max`.
    pub(crate) fn append(&self, row: &mut Document, bytes_max: usize) -> Option<usize> {
        let state = self.state.map(|column| &row.values[column]);
        let state = if let Some(Value::Json(state)) = state { state } else { "null" };
        let mut fields = self.paths.extract(state);
        for (json, (_, needs_contents)) in fields.iter_mut().zip(&self.columns) {
            if !needs_contents && json.starts_with(['{', '[']) {
                *json = "{}";
            }
        }
        let bytes =
            Some(fields.iter().map(|json| json.len()).sum()).filter(|it| *it <= bytes_max)?;
        let value = |(json, (kind, _)): (&str, &(Kind, bool))| match kind {
            Kind::Time => documents::typed(*kind, json).unwrap_or(Value::Null),
            // Convert as a column would, so that an index changes no result.
            Kind::Integer | Kind::Number => {
                documents::typed(*kind, json).unwrap_or_else(|| documents::untyped(json))
            }
            _ => documents::untyped(json),
        };
        let values: Vec<Value> = fields.into_iter().zip(&self.columns).map(value).collect();
        row.values.extend(values);
        Some(bytes)
    }
}
