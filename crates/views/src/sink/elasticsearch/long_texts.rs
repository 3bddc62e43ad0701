//! Comparisons of strings that are too long for the server to index, which it treats as missing.
//!
//! Such a string adds a marker to the search terms of its row: the column name, a prefix of the
//! string, and a hash of the whole string. The markers of a column sort by prefix, so every
//! comparison on the column has an equivalent on the markers.

use crate::definition::value::Value;
use crate::sink::query::Test;
use sha2::{Digest, Sha256};

/// The longest string that the server indexes.
pub(super) const COMPARED_MAX: usize = 8000;
/// The length of the prefix in a marker, in characters. Servers count some characters as two.
const BEGINNING_MAX: usize = 3000;

/// The marker of a string, or `None` if it is short by any way of counting.
pub(super) fn mark(column: &str, text: &str) -> Option<String> {
    (text.len() > COMPARED_MAX).then(|| {
        let beginning: String = text.chars().take(BEGINNING_MAX).collect();
        let hash = data_encoding::HEXLOWER.encode(&Sha256::digest(text));
        format!("~{column}={beginning}\0{hash}")
    })
}

/// A term that accompanies every marker of a column, because servers may forbid range queries on
/// terms.
pub(super) fn flag(column: &str) -> String {
    format!("~{column}")
}

/// Translates a test on long strings into tests on their markers.
pub(super) fn marks_that_pass(column: &str, test: &Test) -> Vec<Test> {
    let one_of = |values: &[Value]| {
        let marks = values.iter().filter_map(|value| mark(column, &value.text()?));
        vec![Test::OneOf(marks.map(Value::Text).collect())]
    };
    let marked =
        |bound: &Value| Value::Text(format!("~{column}={}", bound.text().unwrap_or_default()));
    let first = Test::Above { bound: Value::Text(format!("~{column}=")), is_included: true };
    let last = Test::Below { bound: Value::Text(format!("~{column}>")), is_included: false };
    match test {
        Test::Equal(value) => one_of(std::slice::from_ref(value)),
        Test::OneOf(values) => one_of(values),
        Test::Above { bound, .. } => {
            vec![Test::Above { bound: marked(bound), is_included: true }, last]
        }
        Test::Below { bound, .. } => {
            vec![first, Test::Below { bound: marked(bound), is_included: false }]
        }
    }
}
