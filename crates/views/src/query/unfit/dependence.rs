//! Finds the columns on which a query or a filter depends.

use crate::collection::dependence::Dependence;
use crate::collection::documents::{self, UNFIT};
use crate::definition::ColumnSet;
use crate::definition::value::{Kind, Value};
use crate::query::fields::{Fields, Source};
use crate::query::narrow::Column;
use crate::query::predicate::{Check, Predicate};
use crate::query::route::Selection;
use crate::sink::query::{Field, Ordering, Test};

/// The dependence of predicates that must all hold.
pub(crate) fn of_filter(fields: &Fields, predicates: &[Predicate]) -> Dependence {
    let mut dependence = Dependence::default();
    if fields.definition.column(UNFIT).is_some() {
        predicates.iter().for_each(|predicate| add(&mut dependence, fields, predicate, true));
    }
    dependence
}

/// The dependence of a query whose rows are read in the `planned` order.
pub(in crate::query) fn of_query(
    fields: &Fields,
    selection: &Selection,
    planned: &[Ordering],
) -> Dependence {
    let definition = &fields.definition;
    let mut dependence = of_filter(fields, &selection.predicates);
    if definition.column(UNFIT).is_none() {
        return dependence;
    }
    match &selection.groups {
        Some(groups) => {
            for by in groups.by.iter().copied().map(Field::Column) {
                dependence.exact |= column_of(fields, by) | elements_of(fields, by);
            }
            for (_, column) in &groups.figures {
                dependence.exact |= column_of(fields, Field::Column(*column));
            }
        }
        None => {
            for ordering in &selection.order {
                dependence.exact |= column_of(fields, ordering.field);
            }
            // A row must keep its position, whichever other rows there are.
            for ordering in planned {
                dependence.exact |= column_of(fields, ordering.field) & dependence.listed;
            }
        }
    }
    for name in definition.search.iter().filter(|_| selection.words.is_some()) {
        let column = fields.searched(name).map_or(0, |field| column_of(fields, field));
        // An unbounded column holds every string, so it lacks only the words of arrays.
        if definition.is_bounded(name) {
            dependence.exact |= column;
        } else {
            dependence.listed |= column;
        }
    }
    dependence
}

/// `is_required` says whether the predicate holds for every matching row.
fn add(dependence: &mut Dependence, fields: &Fields, predicate: &Predicate, is_required: bool) {
    match predicate {
        Predicate::All(all) => all.iter().for_each(|it| add(dependence, fields, it, is_required)),
        Predicate::Any(any) => any.iter().for_each(|it| add(dependence, fields, it, false)),
        Predicate::Not(negated) => add(dependence, fields, negated, false),
        Predicate::Of(field, Check::Passes(tests)) => {
            let scalar = column_of(fields, *field);
            let column = scalar | elements_of(fields, *field);
            let Some(operands) = fitting_operands(fields, *field, tests) else {
                dependence.exact |= column;
                return;
            };
            dependence.listed |= column;
            dependence.required |= if is_required { scalar } else { 0 };
            let kind = fields.kind(*field);
            dependence.has_text |= operands.iter().any(|it| matches_other_types(kind, it));
        }
        Predicate::Of(field, _) => dependence.exact |= column_of(fields, *field),
    }
}

/// The operands of an equality or a list, if they all fit the column of the field.
fn fitting_operands<'t>(fields: &Fields, field: Field, tests: &'t [Test]) -> Option<&'t [Value]> {
    let operands = match tests {
        [Test::Equal(operand)] => std::slice::from_ref(operand),
        [Test::OneOf(operands)] => operands.as_slice(),
        _ => return None,
    };
    let column = Column::of(fields, field)?;
    operands.iter().all(|operand| column.fits(operand)).then_some(operands)
}

/// Whether an operand is a string of unknown type that can match a value of another type.
fn matches_other_types(kind: Kind, operand: &Value) -> bool {
    let Value::Json(text) = operand else { return false };
    kind != Kind::String
        || text.parse::<bool>().is_ok()
        || text.replace(' ', "+").parse::<f64>().is_ok()
}

/// The column of the state from which a field is read, as a set of at most one.
fn column_of(fields: &Fields, field: Field) -> ColumnSet {
    match (field, fields.path_of(field).map(|it| &it.source)) {
        (_, Some(Source::Period(time, ..))) => column_of(fields, *time),
        (Field::Column(at), None) if !documents::is_metadata(fields.name(field)) => 1 << at,
        _ => 0,
    }
}

/// Likewise for the column with its indexed elements.
fn elements_of(fields: &Fields, field: Field) -> ColumnSet {
    fields.elements_of(field).map_or(0, |at| 1 << at)
}
