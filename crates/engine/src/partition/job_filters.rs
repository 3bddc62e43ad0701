//! Evaluates the filter of a job just before its command runs.
//!
//! A job normally tests a document itself, and sends the command for the version that it has read.
//! That never succeeds on a hot entity, so it then sends [`Precondition::JobFilter`] instead.

use super::cause::AttemptError;
use super::handlers::ActiveHandlers;
use super::shared::{JobFilters, Shared};
use quokka_core::tasks::{JobId, JobOptions};
use quokka_core::{Invocation, LoadedEntity, Precondition, State, Work};
use quokka_handler::job_filter::{CompileFilter, Subject};
use quokka_handler::{Handlers, Ran};
use quokka_platform::clock::now_micros;
use quokka_storage::store::tasks::jobs;

pub(super) fn is_filtered(invocation: &Invocation) -> bool {
    invocation.precondition == Some(Precondition::JobFilter)
}

impl Shared {
    pub(super) fn filter_compiler(&self) -> Option<CompileFilter> {
        self.job_filters.as_ref().map(|filters| filters.compile)
    }

    /// Replaces the job's filter with the entity's version, if that matches.
    pub(super) async fn apply_filter(
        &self,
        code: &dyn Handlers,
        entity: &LoadedEntity,
        invocation: &mut Invocation,
    ) {
        let matches = async {
            let JobFilters { store, compile } = self.job_filters.as_ref()?;
            let job = jobs::of(&**store, &JobId::of(&invocation.command_id)?).await.ok()??;
            job.progress.shape.is_none_or(|it| it == code.description().shape).then_some(())?;
            let filter = compile(code, &JobOptions::parse(&job.options).ok()?.filter?).ok()?;
            let LoadedEntity { id, version, shape, seen, .. } = entity;
            let state =
                entity.state.as_ref()?.text().filter(|_| *shape == code.description().shape)?;
            let committed_at = seen.unwrap_or_else(now_micros);
            filter.matches(Subject { id, version: *version, committed_at, state })
        };
        if Box::pin(matches).await == Some(true) {
            invocation.precondition = Some(Precondition::Version(entity.version));
        }
    }

    /// Runs a batch. It is split before each filtered command, to learn the state that this gets.
    pub(super) async fn run_filtered(
        &self,
        handlers: &ActiveHandlers,
        mut work: Work,
    ) -> Result<Ran, AttemptError> {
        let (mut outcomes, mut resolved) = (Vec::new(), 0);
        while let Some(at) = work.tasks[resolved..].iter().position(is_filtered) {
            let rest = work.tasks.split_off(resolved + at);
            if !work.tasks.is_empty() {
                let ran = Box::pin(handlers.run(work.clone())).await?;
                ran.outcomes.iter().for_each(|outcome| drop(work.record(outcome.clone())));
                outcomes.extend(ran.outcomes);
                for (entity, state) in work.entities.iter_mut().zip(ran.states) {
                    (entity.state, entity.seen) = (state.map(State::Whole), None);
                }
            }
            (work.tasks, work.done, resolved) = (rest, 0, 1);
            let first = &mut work.tasks[0];
            self.apply_filter(&*handlers.handlers, &work.entities[first.entity], first).await;
        }
        let mut ran = handlers.run(work).await?;
        ran.outcomes.splice(..0, outcomes);
        Ok(ran)
    }
}
