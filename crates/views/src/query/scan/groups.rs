//! The groups and aggregates of a scan. As in SQL, an aggregate ignores values that it cannot use.
//!
//! A row with an array belongs to the group of each distinct element.

use super::combinations::{Combinations, Path};
use super::compare::{self, Number, SortKey};
use crate::collection::documents;
use crate::definition::sums::FloatSum;
use crate::definition::value::Value;
use crate::query::fields::Fields;
use crate::rows::merge::Document;
use crate::sink::SinkError;
use crate::sink::query::{Aggregate, Field, Group, GroupQuery};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The approximate size in bytes of a group, and of each of its values, excluding strings.
const OVERHEAD: usize = 64;
/// How often one scan may add a row to a further group, because of its arrays.
const REPEATS_MAX: usize = 1_000_000;
/// Each time counts once more for this many bytes of the group's values.
const LONG_BYTES: usize = 1024;

/// The groups of the rows so far.
pub(super) struct Totals<'q> {
    query: &'q GroupQuery,
    fields: &'q Fields,
    groups: BTreeMap<SortKey, Sums>,
    rows: u64,
    bytes: usize,
    repeats: usize,
}

/// The number of rows and the aggregates of one group.
struct Sums {
    count: u64,
    /// The number of the row that was added last.
    last_row: u64,
    totals: Vec<Total>,
}

enum Total {
    /// Integers are summed exactly. `floats` is `None` if there were only integers.
    Sum { integers: i128, floats: Option<FloatSum>, count: u64 },
    /// The smallest or largest value.
    Extreme(Value, Ordering),
}

impl<'q> Totals<'q> {
    pub(super) fn new(fields: &'q Fields, query: &'q GroupQuery) -> Totals<'q> {
        let mut totals =
            Totals { query, fields, groups: BTreeMap::new(), rows: 0, bytes: 0, repeats: 0 };
        if query.by.is_empty() {
            // This group exists even without rows.
            totals.group(Vec::new());
        }
        totals
    }

    /// The approximate memory in use.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn group(&mut self, by: Vec<Value>) -> &mut Sums {
        let (aggregates, bytes) = (&self.query.figures, &mut self.bytes);
        let weight = by.iter().map(compare::weight).sum::<usize>();
        let weight = weight + OVERHEAD * (1 + by.len() + aggregates.len());
        self.groups.entry(SortKey::at(by, std::iter::repeat(false))).or_insert_with(|| {
            *bytes += weight;
            let totals = aggregates.iter().map(|(aggregate, _)| Total::new(*aggregate)).collect();
            Sums { count: 0, last_row: 0, totals }
        })
    }

    /// Adds a row to its groups. Returns false, and may have skipped some, if they reach a limit.
    pub(super) fn add(&mut self, row: &Document, bytes_max: usize) -> bool {
        let (fields, query) = (self.fields, self.query);
        self.rows += 1;
        let (mut by, mut arrays) = (Vec::new(), Vec::new());
        for (slot, column) in query.by.iter().enumerate() {
            let field = Field::Column(*column);
            by.push(match &row.values[*column] {
                Value::Json(json) if json.starts_with('[') => {
                    let steps = Vec::from_iter(documents::steps(fields.name(field)));
                    arrays.push((slot, fields.kind(field), steps));
                    Value::Null
                }
                value => value.clone(),
            });
        }
        let state = fields.definition.column(documents::STATE).map(|(at, _)| &row.values[at]);
        let Some(Value::Json(state)) = state.filter(|_| !arrays.is_empty()) else {
            return self.add_to(by, row, bytes_max);
        };
        let paths =
            arrays.iter().map(|(slot, kind, steps)| Path { slot: *slot, kind: *kind, steps });
        let mut is_further = false;
        Combinations::of(state, &Vec::from_iter(paths)).each(&mut by, &mut |by| {
            if std::mem::replace(&mut is_further, true) {
                self.repeats += 1 + by.iter().map(compare::weight).sum::<usize>() / LONG_BYTES;
            }
            self.repeats <= REPEATS_MAX && self.add_to(by.to_vec(), row, bytes_max)
        })
    }

    /// Adds the current row to one group, unless it is already there.
    fn add_to(&mut self, by: Vec<Value>, row: &Document, bytes_max: usize) -> bool {
        let (query, number) = (self.query, self.rows);
        let Sums { count, last_row, totals } = self.group(by);
        if std::mem::replace(last_row, number) != number {
            *count += 1;
            let totals = totals.iter_mut().zip(&query.figures);
            let grown: usize = totals.map(|(total, it)| total.add(&row.values[it.1])).sum();
            self.bytes += grown;
        }
        self.bytes < bytes_max
    }

    pub(super) fn finish(self) -> impl Iterator<Item = Result<Group, SinkError>> {
        self.groups.into_iter().map(|(by, Sums { count, totals, .. })| {
            let aggregates = totals.into_iter().zip(&self.query.figures);
            let aggregates = aggregates.map(|(total, (aggregate, _))| total.value(*aggregate));
            Ok(Group {
                by: by.into_values(),
                count,
                figures: aggregates.collect::<Result<_, _>>()?,
            })
        })
    }
}

impl Total {
    fn new(aggregate: Aggregate) -> Total {
        match aggregate {
            Aggregate::Sum | Aggregate::Average => {
                Total::Sum { integers: 0, floats: None, count: 0 }
            }
            Aggregate::Smallest => Total::Extreme(Value::Null, Ordering::Less),
            Aggregate::Largest => Total::Extreme(Value::Null, Ordering::Greater),
        }
    }

    /// Returns by how many bytes it has grown.
    fn add(&mut self, value: &Value) -> usize {
        match (self, Number::of(value)) {
            (Total::Sum { integers, floats, count }, Some(number)) => {
                *count += 1;
                match number {
                    Number::Integer(integer) => *integers += integer,
                    Number::Float(float) => floats.get_or_insert_default().add(float),
                }
                0
            }
            (Total::Extreme(known, side), _)
                if compare::is_scalar(value)
                    && (*known == Value::Null || compare::compare(value, known) == *side) =>
            {
                let before = std::mem::replace(known, value.clone());
                compare::weight(value).saturating_sub(compare::weight(&before))
            }
            _ => 0,
        }
    }

    fn value(self, aggregate: Aggregate) -> Result<Value, SinkError> {
        let (sum, count) = match self {
            Total::Extreme(value, _) => return Ok(value),
            Total::Sum { count: 0, .. } => return Ok(Value::Null),
            Total::Sum { integers, floats: None, .. } if aggregate == Aggregate::Sum => {
                return Ok(Value::Json(integers.to_string()));
            }
            Total::Sum { integers, floats, count } => {
                let sum = floats.map_or(integers as f64, |mut sum| {
                    sum.add_integer(integers);
                    sum.value()
                });
                (sum, count)
            }
        };
        if !sum.is_finite() {
            return Err(SinkError::Refused("a sum exceeds the range of 64-bit floats".into()));
        }
        Ok(Value::Number(if aggregate == Aggregate::Sum { sum } else { sum / count as f64 }))
    }
}
