//! Compiles the filters of jobs, and lets them use the indexes of queryable types.

use crate::code::generated;
use crate::collection::documents::view_of;
use crate::query::compile::comparisons::Comparisons;
use crate::query::compile::where_syntax::{PARAMETER, read_filter};
use crate::query::fields::Fields;
use crate::query::scan::single;
use crate::views::Views;
use async_trait::async_trait;
use quokka_core::Json;
use quokka_engine::tasks::{CandidateRange, Indexes};
use quokka_handler::Handlers;
use quokka_handler::job_filter::JobFilter;
use quokka_storage::store::tasks::jobs::Candidates;

/// Compiles the `where` of a job.
pub fn job_filter(code: &dyn Handlers, filter: &Json) -> Result<Box<dyn JobFilter>, String> {
    let (definition, description) = (generated::for_filters(code)?, code.description());
    let fields = Fields::of_states(definition.into(), description.schemas.state.clone());
    let mut all = Comparisons::new(fields);
    let predicate = read_filter(&mut all, filter.as_str(), None)
        .map_err(|error| format!("{PARAMETER}: {error}"))?;
    // Nobody would see the warning before the documents have changed.
    if let Some(warning) = all.warnings.first() {
        return Err(format!("{PARAMETER}: {}", warning.message));
    }
    Ok(single::filter(all.fields, predicate, description.shape))
}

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
        let stored = &view.definition;
        if !stored.has_same_columns(&generated::for_filters(code)?) {
            return Ok(None);
        }
        let schema = code.description().schemas.state.clone();
        let mut all = Comparisons::new(Fields::of_type(stored.clone(), schema));
        let Ok(predicate) = read_filter(&mut all, filter.as_str(), None) else { return Ok(None) };
        let found = self.0.job_candidates(&view, (&all.fields, &predicate), range).await;
        found.map_err(|error| error.to_string())
    }
}
