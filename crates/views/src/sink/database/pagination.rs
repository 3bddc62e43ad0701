//! Keyset pagination: the SQL condition for the rows after a cursor.

use super::sql;
use crate::definition::value::Value;
use sea_query::{Condition, Expr, ExprTrait};

/// One sort key, with its value in the last row of the previous page.
pub(super) struct CursorKey {
    /// The expression to sort by.
    pub of: Expr,
    /// Whether the largest comes first.
    pub is_descending: bool,
    /// `None` for NULL, which sorts as the smallest value.
    pub value: Option<Expr>,
}

/// Converts a value for [`CursorKey`].
pub(super) fn value(value: &Value) -> Option<Expr> {
    (*value != Value::Null).then(|| Expr::val(sql(value)))
}

/// The condition for the rows after a cursor: those that are greater in the first sort key that
/// differs, or less if it is descending.
pub(super) fn beyond(order: &[CursorKey]) -> Condition {
    let mut any = Condition::any();
    for (at, CursorKey { of, is_descending, value }) in order.iter().enumerate() {
        let mut all = Condition::all();
        for same in &order[..at] {
            all = all.add(match &same.value {
                None => same.of.clone().is_null(),
                Some(value) => same.of.clone().eq(value.clone()),
            });
        }
        let of = || of.clone();
        all = match (is_descending, value) {
            (false, None) => all.add(of().is_not_null()),
            (false, Some(value)) => all.add(of().gt(value.clone())),
            (true, None) => continue,
            (true, Some(value)) => all.add(of().lt(value.clone()).or(of().is_null())),
        };
        any = any.add(all);
    }
    any
}
