//! Evaluates the filter of a job on documents that come from the log instead of an index.
//!
//! It reads every field from the state. A column only gives a field its type, so a value that does
//! not fit is compared as it is, and never as `null`.

use super::RESULT_BYTES_MAX;
use super::condition::{Candidate, Condition, WORK_MAX};
use super::virtual_columns::VirtualColumns;
use super::warnings::Observed;
use crate::collection::columns::{self, Columns};
use crate::collection::documents::ELEMENTS;
use crate::definition::ColumnSet;
use crate::query::fields::Fields;
use crate::query::predicate::Predicate;
use crate::query::warning::{Cause, Warning};
use crate::rows::merge::Document;
use parking_lot::Mutex;
use quokka_core::tasks::JobWarning;
use quokka_handler::job_filter::{JobFilter, Subject};

/// The most warnings of one filter.
const WARNINGS_MAX: usize = 20;

struct Filter {
    fields: Fields,
    columns: Columns,
    condition: Condition,
    shape: u32,
    /// What the documents so far have had, and their columns with values that do not fit.
    seen: Mutex<Option<(Observed, ColumnSet)>>,
}

/// Compiles a filter whose fields are [`Fields::of_states`].
pub fn filter(fields: Fields, predicate: Predicate, shape: u32) -> Box<dyn JobFilter> {
    let (columns, condition) =
        (Columns::new(fields.definition.clone()), Condition::all(&[predicate]));
    Box::new(Filter { fields, columns, condition, shape, seen: Mutex::default() })
}

impl Filter {
    fn note(&self, types: &[u8], unfit: ColumnSet) {
        let mut seen = self.seen.lock();
        let seen = seen.get_or_insert_with(|| (Observed::new(&self.fields), 0));
        seen.0.merge(types);
        seen.1 |= unfit;
    }

    fn has_column(&self, name: &str) -> bool {
        let names = [name.to_owned(), format!("{name}{ELEMENTS}")];
        names.iter().any(|name| self.fields.definition.column(name).is_some())
    }
}

impl JobFilter for Filter {
    fn matches(&self, document: Subject<'_>) -> Option<bool> {
        let metadata = (document.version, self.shape, document.committed_at);
        let (values, unfit) = self.columns.row(document.state.as_str(), metadata);
        let row = Document { key: document.id.to_string(), values, ..Document::default() };
        let columns = VirtualColumns::new(&self.fields, &[], &[]);
        let (computed, mut observed) =
            (columns.compute(&row, RESULT_BYTES_MAX)?, Observed::new(&self.fields));
        let work = observed.add(&columns, &row, &computed).into();
        self.note(observed.types(), unfit & self.fields.named());
        let candidate = Candidate { row: &row, columns: &columns, computed: &computed, work };
        Some(candidate.meets(&self.condition, None)).filter(|_| candidate.work.get() <= WORK_MAX)
    }

    fn warnings(&self, earlier: &mut Vec<u8>) -> Vec<JobWarning> {
        let definition = &self.fields.definition;
        if let Some((unfit, types)) = earlier.split_first_chunk() {
            self.note(types, ColumnSet::from_le_bytes(*unfit) & self.fields.named());
        }
        let seen = self.seen.lock();
        let Some((observed, unfit)) = &*seen else { return Vec::new() };
        *earlier = [&unfit.to_le_bytes()[..], observed.types()].concat();
        let of_column = |name: &String| {
            let expected = columns::expected(definition, name);
            Warning::new(Cause::UnfitValues, name.trim_end_matches(ELEMENTS), |name| {
                format!(
                    "in some documents, {name} is not {expected}: the job tests their real values, \
                     so it may cover other documents than the same query"
                )
            })
        };
        let names = definition.columns.keys().enumerate().filter(|(at, _)| unfit >> at & 1 == 1);
        let mut all = Vec::from_iter(names.map(|(_, name)| of_column(name)));
        all.extend(observed.warnings(&self.fields, &self.condition, (&[], None)));
        all.retain(|it| {
            it.code != Cause::UnknownField || !it.field.iter().any(|name| self.has_column(name))
        });
        all.sort_by(|one, other| (&one.field, one.code).cmp(&(&other.field, other.code)));
        all.dedup_by(|one, other| (&one.field, one.code) == (&other.field, other.code));
        let convert = |it| serde_json::from_value(serde_json::json!(it)).ok();
        all.into_iter().take(WARNINGS_MAX).filter_map(convert).collect()
    }
}
