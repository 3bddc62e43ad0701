//! Evaluates a filter on documents that come from the log instead of an index.

use super::RESULT_BYTES_MAX;
use super::condition::{Candidate, Condition, WORK_MAX};
use super::virtual_columns::VirtualColumns;
use crate::collection::columns::Columns;
use crate::query::fields::Fields;
use crate::query::predicate::Predicate;
use crate::rows::merge::Document;
use quokka_handler::job_filter::{JobFilter, Subject};

/// A filter that gives each document the row that the type's index would, and tests that.
pub fn filter(fields: Fields, predicate: Predicate, shape: u32) -> JobFilter {
    let (stored, condition) =
        (Columns::new(fields.definition.clone()), Condition::all(&[predicate]));
    Box::new(move |document: Subject<'_>| {
        let (values, _) = stored
            .row_of(document.state.as_str(), (document.version, shape, document.committed_at));
        let row = Document { key: document.id.to_string(), values, ..Document::default() };
        let columns = VirtualColumns::new(&fields, &[], &[]);
        let computed = columns.compute(&row, RESULT_BYTES_MAX)?;
        let candidate =
            Candidate { row: &row, columns: &columns, computed: &computed, work: 0.into() };
        Some(candidate.meets(&condition, None)).filter(|_| candidate.work.get() <= WORK_MAX)
    })
}
