//! Evaluates the filter of a scan on its candidates, while the sink reads the next ones.

use super::candidates::{CandidatePage, Candidates};
use super::condition::{Candidate, WORK_MAX};
use super::plan::Source;
use super::virtual_columns::VirtualColumns;
use super::warnings::Observed;
use super::{Budget, Pass, RESULT_BYTES_MAX, Scan};
use crate::collection::documents::STATE;
use crate::collection::paths::elements;
use crate::definition::value::Value;
use crate::definition::{ColumnSet, search};
use crate::offload::offload;
use crate::query::fields::{self, Fields};
use crate::query::predicate::Check;
use crate::query::states;
use crate::rows::merge::Document;
use crate::sink::query::{Field, GroupQuery, position};
use crate::sink::{Fetch, Sink, SinkError};
use futures_util::future::join;
use quokka_platform::pacing::Background;
use std::time::{Duration, Instant};
use tokio::task::yield_now;

/// After this time, a scan checks its budget and yields. That lets it receive rows of the next
/// page, and ends it if its client has left.
const SLICE: Duration = Duration::from_millis(4);
/// The work for one comparison or virtual column of one row, as a number of bytes.
const STEP_BYTES: usize = 16;

/// One pass of a scan over its candidates.
pub(super) struct Evaluation<'s> {
    scan: &'s Scan,
    source: &'s Source,
    purpose: Purpose<'s>,
    columns: &'s VirtualColumns<'s>,
    budget: &'s Budget,
    observed: Observed,
    scanned: usize,
    /// The position of the row that was examined last.
    last: Option<Vec<Value>>,
    /// Whether a slice has taken all its time, so that the size of rows underestimates their work.
    is_slow: bool,
}

/// What the matching rows are needed for.
#[derive(Clone, Copy)]
pub(super) enum Purpose<'s> {
    /// They are the result.
    Rows,
    /// Few of them are the result. After the first page, they may have only their states and the
    /// columns that the query names.
    Sorting,
    Groups(&'s GroupQuery),
}

/// How the evaluation of some rows has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Continues,
    Stopped,
}

impl<'s> Evaluation<'s> {
    pub(super) fn new(
        scan: &'s Scan,
        source: &'s Source,
        purpose: Purpose<'s>,
        columns: &'s VirtualColumns<'s>,
        budget: &'s Budget,
    ) -> Evaluation<'s> {
        Evaluation {
            scan,
            source,
            purpose,
            columns,
            budget,
            observed: Observed::new(columns.fields),
            scanned: 0,
            last: None,
            is_slow: false,
        }
    }

    /// Passes the matching rows, with their virtual columns, to `visit` until it returns false or
    /// the budget is spent.
    pub(super) async fn run(
        mut self,
        sink: &dyn Sink,
        after: Option<Vec<Value>>,
        visit: &mut (dyn FnMut(Document) -> bool + Send),
    ) -> Result<Pass, SinkError> {
        let Evaluation { source, columns, budget, .. } = self;
        let begin_step =
            || budget.partitions.as_ref().map(|it| it.log().throttle(Background::QueryScan));
        let fetch = self.fetch();
        let first = if matches!(self.purpose, Purpose::Sorting) { Fetch::Values } else { fetch };
        let mut candidates = Candidates::new(sink, source, after, columns, budget);
        let mut step = begin_step();
        let mut next = candidates.next_page(first).await?;
        let mut has_more = false;
        while let Some(page) = next.take() {
            // The first page may be enough.
            let reads_ahead = self.scanned > 0;
            let ahead =
                async { if reads_ahead { candidates.next_page(fetch).await } else { Ok(None) } };
            let end = self.scanned + page.rows.len();
            has_more = page.has_more;
            // Abandoning the statement would end the snapshot, which the query may still need.
            let (ahead, progress) = join(ahead, self.examine_page(page, visit)).await;
            has_more |= self.scanned < end;
            if progress? == Progress::Stopped || !has_more {
                break;
            }
            next = if reads_ahead { ahead? } else { candidates.next_page(fetch).await? };
            if let Some(step) = step.take() {
                step.pause().await;
            }
            step = begin_step();
        }
        let has_partial_rows = first != fetch && candidates.pages() > 1;
        Ok(Pass { has_partial_rows, ..self.into_pass(has_more) })
    }

    fn into_pass(self, has_more: bool) -> Pass {
        let Evaluation { scan, purpose, columns, observed, scanned, last, .. } = self;
        let groups = if let Purpose::Groups(groups) = purpose { Some(groups) } else { None };
        let warnings = match scanned {
            0 => Vec::new(),
            _ => observed.warnings(columns.fields, &scan.condition, (&scan.keys, groups)),
        };
        Pass { scanned, next: last.filter(|_| has_more), warnings, has_partial_rows: false }
    }

    /// The columns that it needs of each candidate.
    fn fetch(&self) -> Fetch {
        let fields = self.columns.fields;
        let definition = &fields.definition;
        // The log is searched for a state by the other metadata of its row.
        let loads_states = definition.omits_states && fields.needs_states();
        let column = |name: &str| definition.column(name).map(|(at, _)| Field::Column(at));
        let mut used = self.scan.keys.clone();
        match self.purpose {
            Purpose::Groups(groups) if !loads_states => {
                used.extend(groups.by.iter().copied().map(Field::Column));
                used.extend(groups.figures.iter().map(|(_, column)| Field::Column(*column)));
            }
            // The size of the state decides where the page ends.
            Purpose::Sorting if fields.is_type() && !definition.omits_states => {
                used.extend(column(STATE));
                used.extend(self.scan.order().iter().map(|ordering| ordering.field));
            }
            Purpose::Rows | Purpose::Sorting | Purpose::Groups(_) => return Fetch::Values,
        }
        self.scan.condition.for_each_check(&mut |field, _| used.push(field));
        for computed in fields.paths() {
            match computed.source {
                fields::Source::State { .. } => used.extend(column(STATE)),
                fields::Source::Period(field, ..) => used.push(field),
                fields::Source::Score => {
                    used.extend(definition.search.iter().filter_map(|name| column(name)));
                }
            }
        }
        let stored = |field: Field| -> ColumnSet {
            match field {
                Field::Column(at) if at < definition.columns.len() => 1 << at,
                Field::Column(_) | Field::Key => 0,
            }
        };
        let used = used.into_iter().fold(0, |all, field| all | stored(field));
        match self.columns.spare_columns() {
            spare @ 1.. if self.needs_only_values() => Fetch::SpareOrState { used, spare },
            _ => Fetch::Only(used),
        }
    }

    /// Whether it uses nothing of a state but the values of the virtual columns.
    fn needs_only_values(&self) -> bool {
        let mut only_compares = true;
        let mut note = |_, check: &Check<_>| only_compares &= matches!(check, Check::Passes(_));
        self.scan.condition.for_each_check(&mut note);
        only_compares && matches!(self.purpose, Purpose::Groups(_))
    }

    async fn examine_page(
        &mut self,
        page: CandidatePage,
        visit: &mut (dyn FnMut(Document) -> bool + Send),
    ) -> Result<Progress, SinkError> {
        let work = self.work_of(&page);
        let CandidatePage { rows, has_states, has_more } = page;
        let mut rows = rows.into_iter();
        while rows.len() > 0 {
            let work = if self.is_slow { usize::MAX } else { work };
            let slice = || self.examine_slice(&mut rows, has_states, visit);
            if offload(work, slice).await? == Progress::Stopped {
                return Ok(Progress::Stopped);
            }
            if has_more || rows.len() > 0 {
                if self.budget.is_spent() {
                    return Ok(Progress::Stopped);
                }
                yield_now().await;
            }
        }
        Ok(Progress::Continues)
    }

    /// Estimates the work for a page, as a number of bytes.
    fn work_of(&self, page: &CandidatePage) -> usize {
        let mut steps = self.columns.fields.paths().len();
        let mut pattern_passes = 0;
        self.scan.condition.for_each_check(&mut |_, check| {
            steps += 1;
            if let Check::Matches(pattern) = check {
                pattern_passes += pattern.work_per_byte();
            }
        });
        // Each step may pass over all arrays of a state.
        let passes = pattern_passes + if page.has_states { steps } else { 1 };
        page.rows.iter().map(|row| row.weight() * passes + steps * STEP_BYTES).sum()
    }

    fn examine_slice(
        &mut self,
        rows: &mut impl Iterator<Item = Document>,
        has_states: bool,
        visit: &mut dyn FnMut(Document) -> bool,
    ) -> Result<Progress, SinkError> {
        let definition = &self.columns.fields.definition;
        let end = Instant::now() + SLICE;
        for mut row in rows {
            self.scanned += 1;
            self.last = Some(position(&row, &self.source.plan.order));
            let is_erased = has_states && !states::has_state(definition, &row);
            if self.examine(&mut row)? && !is_erased && !visit(row) {
                return Ok(Progress::Stopped);
            }
            if Instant::now() >= end {
                self.is_slow = true;
                break;
            }
        }
        Ok(Progress::Continues)
    }

    /// Appends the virtual columns to a row, and returns whether it matches.
    fn examine(&mut self, row: &mut Document) -> Result<bool, SinkError> {
        let Evaluation { scan, columns, .. } = *self;
        let computed = columns.compute(row, RESULT_BYTES_MAX).ok_or_else(keys_too_large)?;
        let work = self.observed.add(columns, row, &computed).into();
        let candidate = Candidate { row, columns, computed: &computed, work };
        let matches = candidate.meets(&scan.condition, None);
        if candidate.work.get() > WORK_MAX {
            return Err(filters_too_costly());
        }
        if !matches {
            return Ok(false);
        }
        let values = computed.values;
        row.values.extend(values);
        Ok(scan.terms.as_deref().is_none_or(|terms| has_terms(columns.fields, row, terms)))
    }
}

fn filters_too_costly() -> SinkError {
    SinkError::Refused(format!(
        "the filters examine more than {} MiB of arrays and strings in one document: use fewer, or \
         simpler patterns",
        WORK_MAX >> 20
    ))
}

/// Whether the searched fields of a row have all terms, in strings or in arrays of strings.
fn has_terms(fields: &Fields, row: &Document, terms: &[String]) -> bool {
    let definition = &fields.definition;
    let mut texts: Vec<String> = Vec::new();
    for name in &definition.search {
        let Some(Field::Column(at)) = fields.searched(name) else { continue };
        match &row.values[at] {
            Value::Text(text) => texts.push(text.clone()),
            Value::Json(json) => {
                texts.extend(
                    elements(json).filter_map(|it| serde_json::from_str::<String>(it).ok()),
                );
            }
            _ => {}
        }
    }
    search::matches(&search::kept(texts.iter().map(String::as_str), definition.loose), terms)
}

fn keys_too_large() -> SinkError {
    SinkError::Refused(format!(
        "the fields in order or by exceed {} MiB in one document: sort or group by smaller fields",
        RESULT_BYTES_MAX >> 20
    ))
}
