//! Lets jobs use the indexes of queryable types.

use super::comparisons::Comparisons;
use super::where_syntax::read_filter;
use async_trait::async_trait;
use quokka_core::Json;
use quokka_engine::tasks::{CandidateRange, Indexes};
use quokka_handler::Handlers;
use quokka_storage::store::tasks::jobs::Candidates;
use quokka_views::Views;
use quokka_views::code::generated;
use quokka_views::collection::documents::view_of;
use quokka_views::query::fields::Fields;

/// Plans the `where` of a job as a query of its type.
pub struct JobIndexes(pub Views);

#[async_trait]
impl Indexes for JobIndexes {
    async fn candidates(
        &self,
        code: &dyn Handlers,
        filter: &Json,
        range: CandidateRange<'_>,
    ) -> Result<Option<Candidates>, String> {
        let view = self.0.live().get(&view_of(code.entity_type().as_str())).cloned();
        let Some(view) = view.filter(|_| code.query().is_some()) else { return Ok(None) };
        // During a rebuild, the rows may give a field another type than the job does.
        let (stored, declared) = (&view.definition, generated::for_filters(code)?);
        if (&stored.columns, &stored.elements) != (&declared.columns, &declared.elements) {
            return Ok(None);
        }
        let schema = code.description().schemas.state.clone();
        let mut all = Comparisons::new(Fields::of_type(stored.clone(), schema));
        let Ok(predicate) = read_filter(&mut all, filter.as_str(), None) else { return Ok(None) };
        let found = self.0.job_candidates(&view, (&all.fields, &predicate), range).await;
        found.map_err(|error| error.to_string())
    }
}
