//! Places in an order, after which a page begins.

use super::sql;
use crate::value::Value;
use sea_query::{Condition, Expr, ExprTrait};

/// One of the things that rows are ordered by, with what the last row of the page before held there.
pub struct Passed {
    /// What is compared.
    pub of: Expr,
    /// Whether the largest comes first.
    pub is_descending: bool,
    /// None for NULL, which counts as the smallest value.
    pub value: Option<Expr>,
}

/// A value as [`Passed`] has it.
pub fn value(value: &Value) -> Option<Expr> {
    (*value != Value::Null).then(|| Expr::val(sql(value)))
}

/// What comes after a place: what is larger in the first thing that differs, or smaller where the
/// largest comes first.
pub fn beyond(order: &[Passed]) -> Condition {
    let mut any = Condition::any();
    for (at, Passed { of, is_descending, value }) in order.iter().enumerate() {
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
