//! Computes the virtual columns of the rows of a scan.

use crate::collection::documents;
use crate::collection::paths::{Located, Paths};
use crate::definition::spare::marked;
use crate::definition::value::{Kind, Value};
use crate::definition::{ColumnSet, search};
use crate::query::fields::{Fields, Source, VirtualColumn};
use crate::rows::merge::Document;
use crate::sink::query::Field;

/// In microseconds.
const DAY: i64 = 86_400_000_000;

/// How to compute the virtual columns of one query.
pub(super) struct VirtualColumns<'q> {
    pub(crate) fields: &'q Fields,
    /// The column of the state.
    state: Option<usize>,
    /// One for each virtual column. That of a column without a path finds nothing.
    paths: Paths,
    /// The keys of each path.
    pub(crate) steps: Vec<Vec<&'q str>>,
    /// The spare column of each virtual column, if all have one.
    spare: Option<Vec<usize>>,
    /// The fields that need to tell one object or array from another.
    keys: &'q [Field],
    words: &'q [String],
}

/// The virtual columns of one row.
pub(super) struct Computed<'r> {
    /// All are missing if the row has spare columns in place of its state.
    pub(crate) located: Vec<Located<'r>>,
    /// A path that leads through arrays has an array of all that it reaches.
    pub(crate) values: Vec<Value>,
}

fn is_in_state(fields: &Fields, field: Field) -> bool {
    fields.is_type() && !documents::is_metadata(fields.name(field))
}

/// The spare column that has the values of a virtual one. The column of a time does not show
/// whether the time was a number, which may deserve a warning.
fn spare_column(fields: &Fields, column: &VirtualColumn) -> Option<usize> {
    let (at, kind) = fields.definition.column(&marked(&column.name))?;
    let is_path = matches!(column.source, Source::State { .. });
    (is_path && kind == column.kind && kind != Kind::Time).then_some(at)
}

/// The time that a value stands for.
fn time_of(value: &Value) -> Option<i64> {
    if let Value::Time(time) = value {
        return Some(*time);
    }
    let mut json = String::new();
    value.write(&mut json);
    if let Value::Time(time) = documents::typed(Kind::Time, &json)? { Some(time) } else { None }
}

impl<'q> VirtualColumns<'q> {
    pub(super) fn new(fields: &'q Fields, keys: &'q [Field], words: &'q [String]) -> Self {
        let steps = Vec::from_iter(fields.paths().iter().map(|column| match column.source {
            Source::State { .. } => documents::steps(&column.name).collect(),
            Source::Period(field, ..) if is_in_state(fields, field) => {
                documents::steps(fields.name(field)).collect()
            }
            Source::Period(..) | Source::Score => Vec::new(),
        }));
        let state = fields.definition.column(documents::STATE).map(|(column, _)| column);
        let paths = Paths::new(steps.iter().map(|keys| keys.iter().copied()));
        let spare = fields.paths().iter().map(|column| spare_column(fields, column)).collect();
        VirtualColumns { fields, state, paths, steps, spare, keys, words }
    }

    /// The spare columns from which all virtual ones can be computed, or else the empty set.
    pub(super) fn spare_columns(&self) -> ColumnSet {
        self.spare.iter().flatten().fold(0, |all, at| all | 1 << at)
    }

    /// Returns `None` if their size would exceed `bytes_max`. Nested fields overlap, so that can be
    /// many times that of the state.
    pub(super) fn compute<'r>(&self, row: &'r Document, bytes_max: usize) -> Option<Computed<'r>> {
        let state = self.state.map(|column| &row.values[column]);
        if let (Some(Value::Null), Some(spare)) = (state, &self.spare) {
            let values = Vec::from_iter(spare.iter().map(|at| row.values[*at].clone()));
            return Some(Computed { located: vec![Located::Missing; values.len()], values });
        }
        let state = if let Some(Value::Json(state)) = state { state } else { "null" };
        let (located, mut values, mut bytes) = (self.paths.locate(state), Vec::new(), 0);
        for (at, column) in self.fields.paths().iter().enumerate() {
            let value = match &column.source {
                Source::State { .. } => {
                    let is_key = self.keys.contains(&Field::Column(row.values.len() + at));
                    let reached;
                    let json = match located[at] {
                        Located::At(json, _) if !is_key && json.starts_with(['{', '[']) => "{}",
                        Located::At(_, 1..) => {
                            reached =
                                format!("[{}]", located[at].flatten(&self.steps[at]).join(","));
                            &reached
                        }
                        field => field.json(),
                    };
                    bytes = Some(bytes + json.len()).filter(|bytes| *bytes <= bytes_max)?;
                    documents::read(column.kind, json)
                }
                Source::Period(field, period, zone) => {
                    let value = self.value_of(*field, row, &values);
                    let text = match value {
                        Value::Text(text) => Some(text.as_str()),
                        _ => located[at].json().strip_prefix('"'),
                    };
                    let start = |time| match text.is_some_and(|it| !it.contains(['T', 't', ' '])) {
                        true => period.start_of_date(time, zone),
                        false => period.start(time, zone),
                    };
                    // Any other value stays, so that it cannot be grouped as if it were missing.
                    time_of(value).and_then(start).map_or_else(|| value.clone(), Value::Time)
                }
                Source::Score => Value::Number(self.score(row, &values)),
            };
            values.push(value);
        }
        Some(Computed { located, values })
    }

    /// Whether the period of a row depends on whether its time is a plain date, which only its
    /// state shows.
    pub(super) fn may_be_date(&self, row: &Document) -> bool {
        self.fields.paths().iter().any(|column| match &column.source {
            Source::Period(field @ Field::Column(at), period, zone) => {
                matches!(row.values.get(*at), Some(&Value::Time(time)) if time % DAY == 0
                    && is_in_state(self.fields, *field)
                    && period.start(time, zone) != period.start_of_date(time, zone))
            }
            _ => false,
        })
    }

    /// The value of a stored column, or of a virtual one among `computed`.
    pub(super) fn value_of<'v>(
        &self,
        field: Field,
        row: &'v Document,
        computed: &'v [Value],
    ) -> &'v Value {
        match (self.fields.virtual_position(field), field) {
            (Some(at), _) => &computed[at],
            (None, Field::Column(column)) => &row.values[column],
            (None, Field::Key) => &Value::Null,
        }
    }

    fn score(&self, row: &Document, computed: &[Value]) -> f64 {
        let definition = &self.fields.definition;
        let of_column = |name: &String| {
            let value = self.value_of(self.fields.searched(name)?, row, computed);
            let Value::Text(text) = value else { return None };
            let weight = f64::from(definition.weights.get(name).copied().unwrap_or(1));
            Some(weight * search::score(text, self.words, definition.loose))
        };
        definition.search.iter().filter_map(of_column).sum()
    }
}
