//! Texts that are too long for a server to compare: to it, their column holds nothing.
//!
//! Such a text leaves a mark among the words of its document: the column's name, the text's
//! beginning, and a hash of all of it. Marks of one column are in the order of the beginnings, so
//! each comparison with the column has its like among the marks.

use crate::query::Test;
use crate::value::Value;
use sha2::{Digest, Sha256};

/// The longest text that servers compare.
pub const COMPARED_MAX: usize = 8000;
/// How many characters of a text its mark holds. Servers count some characters as two.
const BEGINNING_MAX: usize = 3000;

/// The mark of a text; none where it is short, however a server counts.
pub fn mark(column: &str, text: &str) -> Option<String> {
    (text.len() > COMPARED_MAX).then(|| {
        let beginning: String = text.chars().take(BEGINNING_MAX).collect();
        let hash = data_encoding::HEXLOWER.encode(&Sha256::digest(text));
        format!("~{column}={beginning}\0{hash}")
    })
}

/// A word beside every mark of a column. Servers may be set to refuse ranges of words.
pub fn flag(column: &str) -> String {
    format!("~{column}")
}

/// What holds for the marks of those long texts that pass a test.
pub fn marks_that_pass(column: &str, test: &Test) -> Vec<Test> {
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
