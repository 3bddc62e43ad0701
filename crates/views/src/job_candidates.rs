//! Finds the candidates of a job in the indexes of its type.
//!
//! A job tests the real state of each candidate, so there may be too many, but none may be missing.
//! A row misrepresents its document only if the view is behind, if a value does not fit its column,
//! if an event is a dead letter, or during a migration. The view is awaited, the documents of the
//! next two kinds are always candidates, and a migration rules out the index.

use crate::collection::columns::unfit_in;
use crate::collection::documents::{self, STATE};
use crate::definition::value::Value;
use crate::query::branches::Planner;
use crate::query::fields::Fields;
use crate::query::predicate::{Conjunction, Predicate};
use crate::query::warnings_of_view::{unfit_index, unfit_sets};
use crate::sink::query::{Branch, Field, Query, Test};
use crate::sink::{Sink, SinkError};
use crate::views::{LiveView, Views};
use quokka_core::EntityId;
use quokka_engine::tasks::CandidateRange;
use quokka_platform::task::BoxFuture;
use quokka_storage::store::code::rules;
use quokka_storage::store::tasks::jobs::Candidates;
use std::collections::BTreeSet;

/// The most sets of unfit columns that are skipped because the filter names none of them.
const SKIPPED_SETS_MAX: usize = 20;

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
        // A column is `null` also for an empty array, which does not equal `null`.
        Predicate::Of(..) | Predicate::Not(_) => Predicate::All(Vec::new()),
    }
}

/// The index ranges of the rows with unfit values in the named columns. They exclude only `sets`
/// that are irrelevant, so they also have the rows that get a new set.
fn unfit_branches(fields: &Fields, sets: Vec<Value>) -> Vec<Branch> {
    let Some((column, index)) = unfit_index(&fields.definition) else { return Vec::new() };
    let others = sets.into_iter().filter(|set| unfit_in(set) & fields.named() == 0);
    let others = others.take(SKIPPED_SETS_MAX);
    let bounds = Vec::from_iter([Value::Text(String::new())].into_iter().chain(others));
    let range = |(at, bound): (usize, &Value)| {
        let above = Test::Above { bound: bound.clone(), is_included: false };
        let below =
            bounds.get(at + 1).map(|it| Test::Below { bound: it.clone(), is_included: false });
        let tests = [above].into_iter().chain(below).map(|test| (Field::Column(column), test));
        Branch { index, tests: tests.collect() }
    };
    bounds.iter().enumerate().map(range).collect()
}

impl Views {
    /// Implements [`quokka_engine::tasks::Indexes`] for a filter on the view of a type.
    pub fn job_candidates<'a>(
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
            if view.reason.is_some() || !self.has_one_shape(view, range.shape).await? {
                return Ok(None);
            }
            self.catch_up(view, &range).await?;
            // A dead letter is removed after its row is written, so the rows are read after them.
            let catalog = &self.0.catalog;
            let mut ids = BTreeSet::new();
            ids.extend(catalog.unapplied_ids(&view.name, view.generation, &range).await?);
            let mut branches = plan.branches;
            if fields.named() != 0 {
                let sets = unfit_sets(&view.definition, &*view.sink, &[]).await?;
                branches.extend(unfit_branches(fields, sets));
            }
            let Some(sink) = view.sink.among(branches) else { return Ok(None) };
            // Each page would sort the rest again, so the time would grow with their square.
            let needs_sort = !plan.is_ordered || plan.order.iter().any(|it| it.field != Field::Key);
            if needs_sort && range.after.is_empty() && self.exceeds_scan_max(&*sink).await? {
                return Ok(None);
            }
            let state = view.definition.column(STATE).map(|(column, _)| column);
            let page = sink.find_values(&query(&range), state).await?;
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

    async fn exceeds_scan_max(&self, sink: &dyn Sink) -> Result<bool, SinkError> {
        let mut query = Query::all_by_key(self.0.parts.scan_max.max(1));
        query.plan.order.clear();
        Ok(sink.cursor_after(&query).await?.is_some())
    }

    /// Whether all documents of the view's type are stored in this schema version.
    async fn has_one_shape(&self, view: &LiveView, shape: u32) -> Result<bool, SinkError> {
        if shape == 0 {
            return Ok(true);
        }
        let all = rules::read(&*self.0.parts.store).await?;
        let own = documents::type_of(view.name.as_str()).and_then(|name| all.get(name));
        Ok(own.is_some_and(|it| {
            it.shape == shape && it.progress.reshaped_to.is_none() && it.progress.misfits == 0
        }))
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
