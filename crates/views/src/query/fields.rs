//! Resolves the field names of a query.
//!
//! A query of a hand-written view can name only its columns. A query of a type can also name any
//! path in the state. Such a path becomes a virtual column after the stored ones, which only a scan
//! can compute. So do the period of a time and the score of a search.

use super::period::Period;
use crate::collection::documents::{self, UNFIT};
use crate::collection::state_schema::{Allowed, StateSchema};
use crate::definition::spare::is_spare;
use crate::definition::value::Kind;
use crate::definition::{ColumnSet, Definition, KEY};
use crate::sink::query::{Field, GroupQuery};
use jiff::tz::TimeZone;
use quokka_core::Json;
use std::sync::{Arc, OnceLock};

/// The most virtual columns of a query.
const PATHS_MAX: usize = 32;
/// The name of the relevance of a row to a search.
pub const SCORE: &str = "$score";

/// The fields that a query can name, and those that it has named so far.
#[derive(Clone)]
pub struct Fields {
    /// The definition of the view.
    pub definition: Arc<Definition>,
    /// The state schema, if the view is generated. It is parsed only if a query needs it.
    schema: Option<(Option<Json>, Arc<OnceLock<StateSchema>>)>,
    paths: Vec<VirtualColumn>,
    /// The stored columns for which the first virtual columns stand, in their order.
    substituted: ColumnSet,
    /// See [`Fields::ignoring`].
    ignored: ColumnSet,
    is_of_states: bool,
}

/// A column that a scan computes.
#[derive(Debug, Clone, PartialEq)]
pub struct VirtualColumn {
    /// Its name in the query.
    pub(crate) name: String,
    /// The type of its values, or of their elements. [`Kind::Json`] means any type.
    pub kind: Kind,
    pub(crate) source: Source,
}

/// How a virtual column is computed.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Source {
    /// From the path that is its name. `is_scalar` if its declaration excludes arrays.
    State {
        is_scalar: bool,
    },
    /// As the start of the period that has the time in an earlier field.
    Period(Field, Period, TimeZone),
    Score,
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
        Fields {
            definition,
            schema: None,
            paths: Vec::new(),
            substituted: 0,
            ignored: 0,
            is_of_states: false,
        }
    }

    /// The fields of a queryable type with this state schema.
    pub fn of_type(definition: Arc<Definition>, schema: Option<Json>) -> Fields {
        Fields { schema: Some((schema, Arc::default())), ..Fields::of_view(definition) }
    }

    /// Like [`Fields::of_type`], for the filter of a job, which reads no field from a column.
    pub fn of_states(definition: Arc<Definition>, schema: Option<Json>) -> Fields {
        Fields { is_of_states: true, ..Fields::of_type(definition, schema) }
    }

    /// Whether these are [`Fields::of_states`].
    pub fn is_of_states(&self) -> bool {
        self.is_of_states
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

    /// The type that the state schema gives a field, if it allows only one.
    pub fn kind_in_schema(&self, path: &str) -> Option<Kind> {
        let Allowed::Only { kind, .. } = self.schema()?.field(path) else { return None };
        Some(kind)
    }

    /// Whether a field has a column, for its values or for its elements.
    fn has_column(&self, name: &str) -> bool {
        let Definition { columns, elements, .. } = &*self.definition;
        columns.contains_key(name)
            || elements.keys().any(|array| array.strip_suffix(documents::ELEMENTS) == Some(name))
    }

    /// Whether a field has one of the types of JSON because of its column, so that a document may
    /// still have another one.
    pub fn may_have_other_types(&self, field: Field) -> bool {
        let name = self.name(field);
        let is_json_type =
            matches!(self.kind(field), Kind::String | Kind::Integer | Kind::Number | Kind::Boolean);
        self.is_type() && is_json_type && !documents::is_metadata(name) && self.has_column(name)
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
        let is_hidden = name == UNFIT || is_spare(name);
        match Field::find(name, &self.definition.columns).filter(|_| !is_hidden) {
            Some(_) if self.definition.elements.contains_key(name) => {
                Err(format!("a query names the array {name} without []").into())
            }
            Some((_, Kind::Json)) => {
                Err(format!("{name} is a JSON column, which cannot be sorted or compared").into())
            }
            Some(found) => Ok(found),
            None => self.path(name),
        }
    }

    /// Like [`Fields::find`], but reads the field from the state even if it has a column. Rows of a
    /// hand-written view have no state, and metadata is not in it.
    pub fn find_in_state(&mut self, name: &str) -> Result<(Field, Kind), FieldError> {
        let (field, kind) = self.find(name)?;
        let name = documents::canonical(name);
        if !self.is_type() || !self.is_stored(field) || documents::is_metadata(name) {
            return Ok((field, kind));
        }
        self.add(name, kind, Source::State { is_scalar: true })
    }

    /// Fails if a state cannot have a field with this path.
    pub fn check_in_state(&self, name: &str) -> Result<(), FieldError> {
        documents::check_path(name)?;
        let Some(Allowed::Nothing(available)) = self.schema().map(|it| it.elements(name)) else {
            return Ok(());
        };
        let message = format!("the state schema has no field {name:?}");
        Err(FieldError { message, available: available.into_iter().collect() })
    }

    /// Fails if the schema allows only objects in a field, which no scalar can equal.
    pub fn check_comparable(&self, field: Field) -> Result<(), FieldError> {
        let name = self.name(field);
        let is_composite = |schema: &StateSchema| schema.elements(name) == Allowed::Composite;
        if self.kind(field) == Kind::Json && self.schema().is_some_and(is_composite) {
            let message = "holds objects, which cannot be compared: name one of their fields";
            return Err(format!("{name} {message}").into());
        }
        Ok(())
    }

    /// Finds a grouping column such as `created:day`.
    pub fn find_period(&mut self, name: &str, zone: &TimeZone) -> Result<Field, FieldError> {
        let (of, period) = Period::split(name).ok_or_else(|| format!("{name} is not a period"))?;
        let (field, kind) = self.find(of)?;
        if matches!(kind, Kind::Boolean | Kind::Number) || field == Field::Key {
            return Err(format!("{of} is not a time").into());
        }
        let name = documents::canonical(name);
        let is_other = |source: &Source| matches!(source, Source::Period(of, ..) if *of != field);
        if self.paths.iter().any(|known| known.name == name && is_other(&known.source)) {
            return Err(format!("two periods would have the key {name}: remove one").into());
        }
        Ok(self.add(name, Kind::Time, Source::Period(field, period, zone.clone()))?.0)
    }

    /// Returns the field [`SCORE`] if the search of the query is ranked.
    pub fn search(&mut self, is_ranked: bool) -> Result<Option<Field>, FieldError> {
        let score = is_ranked.then(|| self.add(SCORE, Kind::Number, Source::Score)).transpose()?;
        Ok(score.map(|(field, _)| field))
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
        let array = format!("{name}{}", documents::ELEMENTS);
        if let Some(kind) = self.definition.elements.get(&array).copied() {
            return self.add(name, kind, Source::State { is_scalar: false });
        }
        let (kind, is_scalar) = match (schema.field(name), schema.elements(name)) {
            (Allowed::Only { kind, .. }, _) => (kind, true),
            (_, Allowed::Only { kind, .. }) => (kind, false),
            _ => self.check_in_state(name).map(|()| (Kind::Json, false))?,
        };
        self.add(name, kind, Source::State { is_scalar })
    }

    fn add(&mut self, name: &str, kind: Kind, source: Source) -> Result<(Field, Kind), FieldError> {
        let column = VirtualColumn { name: name.to_owned(), kind, source };
        let at = self.paths.iter().position(|known| *known == column).unwrap_or(self.paths.len());
        // The filter of a job reads even the columns from the state, so those do not count.
        let counts = |path: &VirtualColumn| !self.is_of_states || !self.has_column(&path.name);
        let is_full = self.paths.iter().filter(|path| counts(path)).count() >= PATHS_MAX;
        if at == self.paths.len() && is_full && counts(&column) {
            return Err(
                format!("a query may name at most {PATHS_MAX} fields without a column").into()
            );
        }
        if at == self.paths.len() {
            self.paths.push(column);
        }
        Ok((Field::Column(self.definition.columns.len() + at), kind))
    }

    /// The position of a field among the virtual columns, if it is one.
    pub(crate) fn virtual_position(&self, field: Field) -> Option<usize> {
        let Field::Column(column) = field else { return None };
        column.checked_sub(self.definition.columns.len())
    }

    /// A virtual column, or `None` for any other field.
    pub fn path_of(&self, field: Field) -> Option<&VirtualColumn> {
        self.paths.get(self.virtual_position(field)?)
    }

    /// Whether a field is the key or a column of the sink.
    pub fn is_stored(&self, field: Field) -> bool {
        self.path_of(field).is_none()
    }

    /// Whether a field is declared to have at most one value.
    pub fn is_scalar(&self, field: Field) -> bool {
        self.path_of(field).is_none_or(|it| it.source != Source::State { is_scalar: false })
    }

    /// The stored column with the elements of a field, if it is an array with an index.
    pub fn elements_of(&self, field: Field) -> Option<usize> {
        let path = self.path_of(field).filter(|_| !self.is_scalar(field))?;
        let array = format!("{}{}", path.name, documents::ELEMENTS);
        let (at, _) = self.definition.column(&array)?;
        (self.definition.is_indexed(&array) && self.ignored >> at & 1 == 0).then_some(at)
    }

    /// The name of a field.
    pub fn name(&self, field: Field) -> &str {
        self.path_of(field).map_or_else(|| field.name(&self.definition.columns), |it| &it.name)
    }

    /// The type of a field's values.
    pub fn kind(&self, field: Field) -> Kind {
        let stored = || self.definition.columns.get(self.name(field)).copied();
        self.path_of(field).map(|it| it.kind).or_else(stored).unwrap_or(Kind::String)
    }

    /// The virtual columns.
    pub fn paths(&self) -> &[VirtualColumn] {
        &self.paths
    }

    /// Whether a virtual column is computed from the state.
    pub(crate) fn needs_states(&self) -> bool {
        self.paths.iter().any(|it| matches!(it.source, Source::State { .. }))
    }

    /// The same fields, except that these stored columns are read from the state. An array already
    /// is. [`Fields::moved`] gives the new position of each field.
    pub(crate) fn substituting(&self, columns: ColumnSet) -> Fields {
        let mut fields = Fields { paths: Vec::new(), ..self.clone() };
        for (at, (name, kind)) in self.definition.columns.iter().enumerate() {
            if columns >> at & 1 == 1 && *kind != Kind::Json {
                let source = Source::State { is_scalar: false };
                fields.paths.push(VirtualColumn { name: name.clone(), kind: *kind, source });
                fields.substituted |= 1 << at;
            }
        }
        for mut path in self.paths.iter().cloned() {
            if let Source::Period(time, ..) = &mut path.source {
                *time = fields.moved(*time);
            }
            fields.paths.push(path);
        }
        fields
    }

    /// Turns the result of [`Fields::substituting`] into the fields of a query of its own, which is
    /// planned as if these columns did not exist. Only a search still uses them.
    pub(crate) fn ignoring(self, columns: ColumnSet) -> Fields {
        Fields { substituted: 0, ignored: columns, ..self }
    }

    /// The columns of [`Fields::ignoring`].
    pub(crate) fn ignored(&self) -> ColumnSet {
        self.ignored
    }

    /// What a field has become by [`Fields::substituting`].
    pub(crate) fn moved(&self, field: Field) -> Field {
        match field {
            Field::Key => Field::Key,
            Field::Column(column) => Field::Column(self.moved_column(column)),
        }
    }

    /// Like [`Fields::moved`], for the position of a column.
    pub(crate) fn moved_column(&self, column: usize) -> usize {
        let stored = self.definition.columns.len();
        if column >= stored {
            return column + self.substituted.count_ones() as usize;
        }
        let own: ColumnSet = 1 << column;
        if self.substituted & own == 0 {
            return column;
        }
        stored + (self.substituted & (own - 1)).count_ones() as usize
    }

    /// Like [`Fields::moved`], for the grouping columns and the aggregates of a query.
    pub(crate) fn moved_groups(&self, query: &GroupQuery) -> GroupQuery {
        let mut query = query.clone();
        for column in &mut query.by {
            *column = self.moved_column(*column);
        }
        for (_, column) in &mut query.figures {
            *column = self.moved_column(*column);
        }
        query
    }

    /// The field that has the text of a search column.
    pub(crate) fn searched(&self, name: &str) -> Option<Field> {
        Some(self.moved(Field::Column(self.definition.column(name)?.0)))
    }

    /// Whether all those fields are stored, so that the sink has their words.
    pub(crate) fn searches_only_columns(&self) -> bool {
        let mut searched = self.definition.search.iter().filter_map(|name| self.searched(name));
        searched.all(|field| self.is_stored(field))
    }
}
