//! The groups and aggregates of a scan. An aggregate skips `null`, and refuses any other value that
//! has no meaning in it.
//!
//! A row with an array belongs to the group of each distinct element. An aggregate of an array
//! takes its elements.
//!
//! If the groups outgrow their memory, the last ones are dropped, and their rows are ignored from
//! then on. So the others are complete, and another pass computes the rest.

use super::combinations::{Combinations, Path};
use super::compare::SortKey;
use crate::collection::documents;
use crate::collection::paths::Located;
use crate::definition::order::Comparable;
use crate::definition::sums::Sum;
use crate::definition::value::Value;
use crate::query::fields::{Fields, Source};
use crate::rows::merge::Document;
use crate::sink::SinkError;
use crate::sink::query::{
    Accumulator, Aggregate, Field, GroupField, GroupOrdering, GroupQuery, PartialGroup,
};
use quokka_core::json_text;
use std::collections::{BTreeMap, HashSet, btree_map};

/// The approximate size in bytes of a group, and of each of its values, excluding strings.
const OVERHEAD: usize = 64;
/// The size of the groups that are kept from one row to the next, and their size at any time.
const KEPT_BYTES_MAX: usize = 24 << 20;
pub(crate) const GROUPS_BYTES_MAX: usize = 40 << 20;
/// How often one row may be added to a further group, because of its arrays.
const REPEATS_MAX: usize = 1_000_000;
/// Each time counts once more for this many bytes of the group's values.
const LONG_BYTES: usize = 1024;

/// The groups that one pass computes, by their keys.
pub(super) struct GroupRange {
    start: Option<SortKey>,
    /// Exclusive.
    end: Option<SortKey>,
}

/// The groups of the rows so far.
pub(super) struct Totals<'q> {
    query: &'q GroupQuery,
    fields: &'q Fields,
    /// The result of [`key_order`].
    key_order: Vec<(usize, bool)>,
    range: GroupRange,
    /// The position of each group in `groups`.
    positions: BTreeMap<SortKey, usize>,
    groups: Vec<Entry>,
    /// The positions of dropped groups.
    free: Vec<usize>,
    rows: u64,
    bytes: usize,
    /// Those of the current row.
    repeats: usize,
}

struct Entry {
    /// Its `by` is empty, because its key has those values.
    group: PartialGroup,
    /// The number of the row that was added last.
    last_row: u64,
    bytes: usize,
}

/// Whether the groups are sorted by their grouping columns alone, as their keys are.
pub(super) fn is_sorted_by_columns(query: &GroupQuery) -> bool {
    let mut decisive = query.order.iter().take(query.by.len());
    let is_key = |(slot, is_descending): (usize, bool)| {
        decisive.next() == Some(&GroupOrdering { field: GroupField::Common(slot), is_descending })
    };
    key_order(query).into_iter().all(is_key)
}

/// The parts of a group's key: the positions in `by` as the query sorts them, each with whether it
/// is descending.
fn key_order(query: &GroupQuery) -> Vec<(usize, bool)> {
    let mut parts: Vec<(usize, bool)> = Vec::new();
    for ordering in query.order.iter().chain(&GroupOrdering::by_columns(query.by.len())) {
        if let GroupField::Common(slot) = ordering.field
            && parts.iter().all(|(known, _)| *known != slot)
        {
            parts.push((slot, ordering.is_descending));
        }
    }
    parts
}

impl GroupRange {
    /// All groups, or those from the cursor on if that is a key.
    pub(super) fn first(query: &GroupQuery) -> GroupRange {
        let directions = key_order(query).into_iter().map(|(_, is_descending)| is_descending);
        let after = query.after.clone().filter(|_| is_sorted_by_columns(query));
        let start = after.map(|after| SortKey::at(after, directions));
        GroupRange { start: start.filter(|start| !start.has_long_value()), end: None }
    }

    fn contains(&self, key: &SortKey) -> bool {
        self.start.as_ref().is_none_or(|start| start <= key)
            && self.end.as_ref().is_none_or(|end| key < end)
    }
}

/// The approximate memory of a group.
pub(crate) fn weight_of_partial(PartialGroup { by, accumulators, .. }: &PartialGroup) -> usize {
    let accumulated: usize = accumulators.iter().map(Accumulator::weight).sum();
    weight_when_empty(by, accumulators.len()) + accumulated
}

fn weight_when_empty(by: &[Value], aggregates: usize) -> usize {
    let values: usize = by.iter().map(Value::weight).sum();
    values + OVERHEAD * (1 + by.len() + aggregates) + aggregates * size_of::<Sum>()
}

/// Whether a value is an array or an object, or inside an array. Only the state has its content.
fn is_composite(value: &Value) -> bool {
    matches!(Comparable::of(value), Comparable::Composite(_))
}

impl<'q> Totals<'q> {
    pub(super) fn new(fields: &'q Fields, query: &'q GroupQuery, range: GroupRange) -> Totals<'q> {
        let mut totals = Totals {
            query,
            fields,
            key_order: key_order(query),
            range,
            positions: BTreeMap::new(),
            groups: Vec::new(),
            free: Vec::new(),
            rows: 0,
            bytes: 0,
            repeats: 0,
        };
        if query.by.is_empty() {
            // This group exists even without rows.
            totals.position_of(&[]);
        }
        totals
    }

    /// The approximate memory in use.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The groups after these, if any were dropped.
    pub(super) fn rest(&self) -> Option<GroupRange> {
        Some(GroupRange { start: Some(self.range.end.clone()?), end: None })
    }

    /// Finds or creates a group. Returns `None` if it is outside the range.
    fn position_of(&mut self, by: &[Value]) -> Option<usize> {
        let part = |&(slot, is_descending): &(usize, bool)| (by[slot].clone(), is_descending);
        let key = SortKey::from_iter(self.key_order.iter().map(part));
        if !self.range.contains(&key) {
            return None;
        }
        let vacant = match self.positions.entry(key) {
            btree_map::Entry::Occupied(known) => return Some(*known.get()),
            btree_map::Entry::Vacant(vacant) => vacant,
        };
        let bytes = weight_when_empty(by, self.query.figures.len());
        let group = PartialGroup::new(Vec::new(), self.query);
        let position = self.free.pop().unwrap_or(self.groups.len());
        let entry = Entry { group, last_row: 0, bytes };
        match self.groups.get_mut(position) {
            Some(dropped) => *dropped = entry,
            None => self.groups.push(entry),
        }
        self.bytes += bytes;
        Some(*vacant.insert(position))
    }

    /// Adds a row to its groups. Returns false, and may have skipped some, if it has too many.
    pub(super) fn add(&mut self, row: &Document) -> Result<bool, SinkError> {
        let Totals { fields, query, .. } = *self;
        self.rows += 1;
        self.repeats = 0;
        let mut by = Vec::new();
        let mut arrays = Vec::new();
        for (slot, column) in query.by.iter().enumerate() {
            let field = Field::Column(*column);
            let value = &row.values[*column];
            self.check_period(row, field, value)?;
            if matches!(value, Value::Json(json) if json.starts_with('[')) {
                arrays.push((slot, field, Vec::from_iter(documents::steps(fields.name(field)))));
                by.push(Value::Null);
            } else {
                by.push(value.clone());
            }
        }
        let mut paths = Vec::new();
        for (slot, field, steps) in &arrays {
            paths.push(Path { slot: *slot, kind: Some(fields.kind(*field)), steps });
        }
        let mut is_within_limits = self.each_combination(row, &paths, &mut by, |totals, by| {
            totals.join(by, row)?;
            Ok(totals.bytes < GROUPS_BYTES_MAX)
        })?;
        for (figure, (_, column)) in query.figures.iter().enumerate() {
            if is_within_limits && is_composite(&row.values[*column]) {
                is_within_limits = self.add_elements(row, figure, &paths, &by)?;
            }
        }
        self.drop_last_groups();
        Ok(is_within_limits)
    }

    /// Ends the range so early that its groups fit. It keeps at least one.
    fn drop_last_groups(&mut self) {
        while self.bytes > KEPT_BYTES_MAX
            && self.positions.len() > 1
            && let Some((key, position)) = self.positions.pop_last()
        {
            let entry = &mut self.groups[position];
            entry.group.accumulators = Vec::new();
            self.bytes -= entry.bytes;
            self.free.push(position);
            self.range.end = Some(key);
        }
    }

    /// Visits `values` with each combination of the arrays at these paths, until `visit` returns
    /// false or there are too many. Returns whether it has visited all.
    fn each_combination(
        &mut self,
        row: &Document,
        paths: &[Path<'_>],
        values: &mut [Value],
        mut visit: impl FnMut(&mut Self, &[Value]) -> Result<bool, SinkError>,
    ) -> Result<bool, SinkError> {
        if paths.is_empty() {
            return visit(self, values);
        }
        let mut outcome = Ok(true);
        let mut is_further = false;
        Combinations::of(self.state_of(row), paths).each(values, &mut |values| {
            if std::mem::replace(&mut is_further, true) {
                self.repeats += 1 + values.iter().map(Value::weight).sum::<usize>() / LONG_BYTES;
            }
            outcome = if self.repeats <= REPEATS_MAX { visit(self, values) } else { Ok(false) };
            matches!(outcome, Ok(true))
        });
        outcome
    }

    /// Adds the current row to one group, unless it is already there, but not the elements of its
    /// arrays. Returns the position of the group, if it is in the range.
    fn join(&mut self, by: &[Value], row: &Document) -> Result<Option<usize>, SinkError> {
        let query = self.query;
        let Some(position) = self.position_of(by) else { return Ok(None) };
        let entry = &mut self.groups[position];
        if std::mem::replace(&mut entry.last_row, self.rows) == self.rows {
            return Ok(Some(position));
        }
        entry.group.count += 1;
        for (figure, (_, column)) in query.figures.iter().enumerate() {
            if !is_composite(&row.values[*column]) {
                self.accumulate(position, figure, row, &row.values[*column])?;
            }
        }
        Ok(Some(position))
    }

    /// Adds the elements of the array that an aggregate names. If `by` has a field of the same
    /// array, each element goes only to its own groups.
    fn add_elements(
        &mut self,
        row: &Document,
        figure: usize,
        arrays: &[Path<'_>],
        by: &[Value],
    ) -> Result<bool, SinkError> {
        let fields = self.fields;
        let field = Field::Column(self.query.figures[figure].1);
        let steps = Vec::from_iter(documents::steps(fields.name(field)));
        let state = self.state_of(row);
        if arrays.is_empty() {
            let Some(position) = self.join(by, row)? else { return Ok(true) };
            for json in Located::At(state, steps.len()).flatten(&steps) {
                self.accumulate(position, figure, row, &documents::read(fields.kind(field), json))?;
            }
            return Ok(self.bytes < GROUPS_BYTES_MAX);
        }
        let mut paths = arrays.to_vec();
        paths.push(Path { slot: by.len(), kind: None, steps: &steps });
        let mut values = by.to_vec();
        values.push(Value::Null);
        let mut added = HashSet::new();
        self.each_combination(row, &paths, &mut values, |totals, values| {
            let Some((Value::Integer(start), by)) = values.split_last() else { return Ok(true) };
            let start = *start as usize;
            let Some(position) = totals.join(by, row)? else { return Ok(true) };
            if added.insert((position, start)) {
                let end = json_text::value_end(state, start).unwrap_or(state.len());
                let element = documents::read(fields.kind(field), &state[start..end]);
                totals.accumulate(position, figure, row, &element)?;
            }
            Ok(totals.bytes < GROUPS_BYTES_MAX)
        })
    }

    fn accumulate(
        &mut self,
        position: usize,
        figure: usize,
        row: &Document,
        value: &Value,
    ) -> Result<(), SinkError> {
        let entry = &mut self.groups[position];
        let accumulator = &mut entry.group.accumulators[figure];
        let before = accumulator.weight();
        if accumulator.add(value) {
            let growth = accumulator.weight().saturating_sub(before);
            entry.bytes += growth;
            self.bytes += growth;
            return Ok(());
        }
        let (aggregate, column) = self.query.figures[figure];
        let reason = match aggregate {
            Aggregate::Sum | Aggregate::Average => "cannot be summed",
            Aggregate::Smallest | Aggregate::Largest => "has no place in min or max",
        };
        Err(self.refusal(row, Field::Column(column), value, reason))
    }

    /// Fails if a field is the period of a value that is not a time.
    fn check_period(&self, row: &Document, field: Field, value: &Value) -> Result<(), SinkError> {
        match self.fields.path_of(field).map(|column| &column.source) {
            Some(Source::Period(of, ..)) if !matches!(value, Value::Null | Value::Time(_)) => {
                Err(self.refusal(row, *of, value, "is not a time"))
            }
            _ => Ok(()),
        }
    }

    /// The message does not quote the value, which may be large or personal.
    fn refusal(&self, row: &Document, field: Field, value: &Value, reason: &str) -> SinkError {
        let subject = if self.fields.is_type() { "document" } else { "row" };
        let found = match Comparable::of(value) {
            Comparable::Null => "null",
            Comparable::Boolean(_) => "a boolean",
            Comparable::Number(_) => "a number",
            Comparable::Time(_) => "a time",
            Comparable::Text(_) => "a string",
            Comparable::Composite(_) => "an object or an array",
        };
        SinkError::Refused(format!(
            "the {subject} {:?} has {found} in {}, which {reason}: correct the {subject}, or \
             exclude it with a filter",
            row.key,
            self.fields.name(field)
        ))
    }

    fn state_of<'r>(&self, row: &'r Document) -> &'r str {
        match self.fields.definition.column(documents::STATE).map(|(at, _)| &row.values[at]) {
            Some(Value::Json(state)) => state,
            _ => "null",
        }
    }

    /// The groups, in the order of their keys.
    pub(super) fn into_partial(self) -> impl Iterator<Item = PartialGroup> + use<> {
        let Totals { key_order, positions, mut groups, .. } = self;
        positions.into_iter().map(move |(key, position)| {
            let mut by = vec![Value::Null; key_order.len()];
            for ((slot, _), value) in key_order.iter().zip(key.into_values()) {
                by[*slot] = value;
            }
            let group = &mut groups[position].group;
            let accumulators = std::mem::take(&mut group.accumulators);
            PartialGroup { by, count: group.count, accumulators }
        })
    }
}
