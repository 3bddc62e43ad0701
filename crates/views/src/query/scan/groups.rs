//! The groups and aggregates of a scan. As in SQL, an aggregate ignores values that it cannot use.

use super::compare::{self, Number, SortKey};
use crate::definition::value::Value;
use crate::rows::merge::Document;
use crate::sink::SinkError;
use crate::sink::query::{Aggregate, Group, GroupQuery};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The approximate size in bytes of a group, and of each of its values, excluding strings.
const OVERHEAD: usize = 64;

/// The groups of the rows so far.
pub(super) struct Totals<'q> {
    query: &'q GroupQuery,
    /// The number of rows and the aggregates of each group.
    groups: BTreeMap<SortKey, (u64, Vec<Total>)>,
    bytes: usize,
}

enum Total {
    /// Integers are summed exactly. `floats` is `None` if there were only integers.
    Sum { integers: i128, floats: Option<f64>, count: u64 },
    /// The smallest or largest value.
    Extreme(Value, Ordering),
}

impl<'q> Totals<'q> {
    pub(super) fn new(query: &'q GroupQuery) -> Totals<'q> {
        let mut totals = Totals { query, groups: BTreeMap::new(), bytes: 0 };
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

    fn group(&mut self, by: Vec<Value>) -> &mut (u64, Vec<Total>) {
        let (aggregates, bytes) = (&self.query.figures, &mut self.bytes);
        let weight = by.iter().map(compare::weight).sum::<usize>();
        let weight = weight + OVERHEAD * (1 + by.len() + aggregates.len());
        self.groups.entry(SortKey::at(by, std::iter::repeat(false))).or_insert_with(|| {
            *bytes += weight;
            (0, aggregates.iter().map(|(aggregate, _)| Total::new(*aggregate)).collect())
        })
    }

    pub(super) fn add(&mut self, row: &Document) {
        let (query, mut grown) = (self.query, 0);
        let (count, totals) =
            self.group(query.by.iter().map(|by| row.values[*by].clone()).collect());
        *count += 1;
        for (total, (_, column)) in totals.iter_mut().zip(&query.figures) {
            grown += total.add(&row.values[*column]);
        }
        self.bytes += grown;
    }

    pub(super) fn finish(self) -> impl Iterator<Item = Result<Group, SinkError>> {
        self.groups.into_iter().map(|(by, (count, totals))| {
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
                    Number::Float(float) => *floats.get_or_insert(0.0) += float,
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
                (integers as f64 + floats.unwrap_or(0.0), count)
            }
        };
        if !sum.is_finite() {
            return Err(SinkError::Refused("a sum exceeds the range of 64-bit floats".into()));
        }
        Ok(Value::Number(if aggregate == Aggregate::Sum { sum } else { sum / count as f64 }))
    }
}
