//! The `totals` of a view definition: aggregates that are stored with the rows.

use super::value::Kind;
use super::{DATABASE, Definition, Fault, INDEX_COLUMNS_MAX, Total, UNFIT};
use std::collections::BTreeSet;

/// The most totals of a view, and the most sums of a total.
const TOTALS_MAX: usize = 4;
const SUMS_MAX: usize = 8;

impl Definition {
    /// Whether a total groups by this column.
    pub(super) fn is_grouped(&self, column: &str) -> bool {
        self.totals.iter().flat_map(|total| &total.by).any(|by| by == column)
    }

    /// The definition whose text is hashed into a version. That text has an index of each string
    /// that a total groups by, and a change of it would rebuild the view.
    pub(super) fn as_hashed(&self) -> Definition {
        let mut hashed = self.clone();
        let last = hashed.indexes.pop_if(|index| index == &[UNFIT]);
        for name in self.totals.iter().flat_map(|total| &total.by) {
            if self.columns.get(name) == Some(&Kind::String) && !hashed.is_indexed(name) {
                hashed.indexes.push(vec![name.clone()]);
            }
        }
        hashed.indexes.extend(last);
        hashed
    }

    /// Whether a total sums this column.
    pub(crate) fn is_summed(&self, column: &str) -> bool {
        self.totals.iter().flat_map(|total| &total.sum).any(|summed| summed == column)
    }

    /// Validates the totals, and returns all errors.
    pub(super) fn total_faults(&self) -> Vec<Fault<'_>> {
        let mut faults = Vec::new();
        let mut fail =
            |message: String| faults.push((vec!["totals"], format!("totals: {message}")));
        if self.totals.len() > TOTALS_MAX {
            fail(format!("a view can have at most {TOTALS_MAX}"));
        }
        if !self.totals.is_empty() && self.sink != DATABASE {
            fail(format!("only views in the sink {DATABASE:?} can have them"));
        }
        let groupable = [Kind::String, Kind::Integer, Kind::Boolean, Kind::Time, Kind::Decimal];
        let summable = [Kind::Integer, Kind::Number, Kind::Decimal];
        for Total { by, sum } in &self.totals {
            for (option, names, max, kinds, expected) in [
                (
                    "by",
                    by,
                    INDEX_COLUMNS_MAX,
                    &groupable[..],
                    "a string, integer, boolean, time or decimal",
                ),
                ("sum", sum, SUMS_MAX, &summable[..], "an integer, a number or a decimal"),
            ] {
                if names.len() > max || BTreeSet::from_iter(names).len() < names.len() {
                    fail(format!("{option} can name at most {max} columns, each once"));
                }
                for name in names {
                    match self.columns.get(name) {
                        None => fail(self.no_column(name)),
                        Some(kind) if kinds.contains(kind) => {}
                        Some(_) => {
                            fail(format!("the column {name:?} in {option} must be {expected}"))
                        }
                    }
                }
            }
        }
        faults
    }
}
