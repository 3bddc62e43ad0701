//! Finds the candidates of a job in the indexes of its type.
//!
//! A job tests the real state of each candidate, so there may be too many, but none may be missing.
//! A row misrepresents its document only if the view is behind, if a value does not fit its column,
//! or if an event is a dead letter. The view is awaited, and the other documents are candidates.

use crate::collection::columns::unfit_value;
use crate::collection::dependence::Dependence;
use crate::collection::documents;
use crate::definition::value::Value;
use crate::query::branches::Planner;
use crate::query::fields::Fields;
use crate::query::predicate::{Conjunction, Predicate};
use crate::query::scan::SORTED_MAX;
use crate::query::unfit::{dependence, unfit_index};
use crate::sink::database::{Statements, in_snapshot};
use crate::sink::query::{Branch, Field, Query, Test};
use crate::sink::{Documents, Fetch, Sink, SinkError};
use crate::views::{LiveView, Views};
use quokka_core::EntityId;
use quokka_engine::tasks::CandidateRange;
use quokka_platform::task::BoxFuture;
use quokka_storage::store::tasks::jobs::Candidates;
use std::collections::BTreeSet;

/// The most branches of one statement. With more, a job examines all documents.
const BRANCHES_MAX: usize = 200;

/// A predicate that holds for the row of every document that matches the given one, if its values
/// fit.
fn widen(fields: &Fields, predicate: &Predicate) -> Predicate {
    let each = |all: &[Predicate]| all.iter().map(|it| widen(fields, it)).collect();
    // A rejected command changes the metadata of a document, but not its row.
    let is_metadata = |field| field != Field::Key && documents::is_metadata(fields.name(field));
    match predicate {
        Predicate::All(all) => Predicate::All(each(all)),
        Predicate::Any(any) => Predicate::Any(each(any)),
        Predicate::Of(field, _) if !is_metadata(*field) => predicate.clone(),
        // No index serves a negation, and it would invert what is widened.
        Predicate::Of(..) | Predicate::Not(_) => Predicate::All(Vec::new()),
    }
}

/// Reads a page of the rows in the branches, and of those whose unfit values may match. The rows of
/// each set of unfit columns are in the order of their ids, so a page reads only its own.
async fn read_page(
    view: &LiveView,
    branches: &[Branch],
    dependence: Dependence,
    query: &Query,
) -> Result<Option<Documents>, SinkError> {
    let mut branches = branches.to_vec();
    let unfit = unfit_index(&view.definition).filter(|_| dependence.columns() != 0);
    if let Some((column, index)) = unfit {
        for set in view.sink.unfit_sets().await? {
            if dependence.is_affected_by(set) {
                let tests = vec![(column, Test::Equal(unfit_value(set)))];
                branches.push(Branch { index, tests });
            }
        }
    }
    if branches.len() > BRANCHES_MAX {
        return Ok(None);
    }
    let Some(sink) = view.sink.among(branches) else { return Ok(None) };
    sink.find(query, Fetch::Only(0)).await.map(Some)
}

impl Views {
    /// Implements [`quokka_engine::tasks::Indexes`] for a filter on the view of a type.
    pub(crate) fn job_candidates<'a>(
        &'a self,
        view: &'a LiveView,
        (fields, filter): (&'a Fields, &'a Predicate),
        range: CandidateRange<'a>,
    ) -> BoxFuture<'a, Result<Option<Candidates>, SinkError>> {
        Box::pin(async move {
            let widened = [widen(fields, filter)];
            let planner = Planner { fields, visible: &[], wanted: &[] };
            let Some(plan) = planner.choose(&Conjunction::of(fields, &widened)) else {
                return Ok(None);
            };
            let entity_type = documents::type_of(view.name.as_str()).unwrap_or_default();
            if view.reason.is_some() || !view.has_shape(entity_type, range.shape) {
                return Ok(None);
            }
            self.catch_up(view, &range).await?;
            // A dead letter is removed after its row is written, so the rows are read after them.
            let catalog = &self.0.catalog;
            let mut ids = BTreeSet::new();
            ids.extend(catalog.unapplied_ids(&view.name, view.generation, &range).await?);
            let Some(sink) = view.sink.among(plan.branches.clone()) else { return Ok(None) };
            let needs_sort = !plan.is_ordered || plan.order.iter().any(|it| it.field != Field::Key);
            if needs_sort && range.after.is_empty() && self.has_too_many_to_sort(&*sink).await? {
                return Ok(None);
            }
            let dependence = dependence::of_filter(fields, &widened);
            let query = query(&range);
            let read = || read_page(view, &plan.branches, dependence, &query);
            let Some(page) = in_snapshot(Statements::Several, read).await? else { return Ok(None) };
            let keys = Vec::from_iter(page.documents.iter().map(|it| EntityId::trusted(&it.key)));
            let end = keys.last().filter(|_| page.has_more).cloned();
            let are_last = !page.has_more && ids.len() < range.limit;
            ids.extend(keys);
            let mut ids = Vec::from_iter(ids);
            ids.retain(|id| end.as_ref().is_none_or(|end| id <= end));
            let are_last = are_last && ids.len() <= range.limit;
            ids.truncate(range.limit);
            Ok(Some(Candidates { ids, are_last }))
        })
    }

    async fn has_too_many_to_sort(&self, sink: &dyn Sink) -> Result<bool, SinkError> {
        let mut query = Query::all_by_key(self.0.parts.scan_limits.rows_max.min(SORTED_MAX));
        query.plan.order.clear();
        Ok(sink.cursor_after(&query).await?.is_some())
    }

    /// Waits until this generation has applied all events so far.
    async fn catch_up(&self, view: &LiveView, range: &CandidateRange<'_>) -> Result<(), SinkError> {
        let heads = self.heads_of(view, range.until).await?.into_iter();
        let heads = Vec::from_iter(heads.map(|head| (head.partition, head.event_id)));
        match self.wait(&view.name, &heads, range.until).await {
            Ok(Some(current)) if current.is_same_generation(view) => Ok(()),
            Ok(_) => Err(SinkError::new("it was replaced")),
            Err(behind) => Err(SinkError::new(format!("it is {} events behind", behind.events))),
        }
    }
}

/// The first rows of a range, in the order of their ids.
fn query(CandidateRange { after, last, limit, .. }: &CandidateRange<'_>) -> Query {
    let text = |id: &str| Value::Text(id.to_owned());
    let mut query = Query::all_by_key(*limit);
    query.filter.tests = vec![
        (Field::Key, Test::Above { bound: text(after), is_included: false }),
        (Field::Key, Test::Below { bound: text(last), is_included: true }),
    ];
    query
}
