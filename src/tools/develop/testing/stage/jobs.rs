//! Runs the jobs of a test, each all at once.

use super::World;
use crate::tools::terminal::say;
use quokka_core::tasks::{JobId, JobOptions, JobReport, TaskKey};
use quokka_core::{Invocation, Json, State};
use quokka_handler::job_filter::Subject;
use quokka_server_http::job_filter;

impl World {
    /// Returns the request for `then`.
    pub(super) async fn run_job(
        &mut self,
        task: &TaskKey,
        options: &Json,
        now: i64,
    ) -> anyhow::Result<Json> {
        let (id, mut report) = (JobId(task.clone()), JobReport::default());
        if let Some(original) = self.test.jobs.get(task) {
            say(format!("warning: the job {id} has already run: give each run its own name"));
            return Ok(original.request(false, true));
        }
        let JobOptions { entity_type, filter, run, request, .. } =
            JobOptions::parse(options).map_err(anyhow::Error::msg)?;
        let filter = filter.map(|filter| job_filter(&*self.handlers[&entity_type], &filter));
        let filter = filter.transpose().map_err(anyhow::Error::msg)?;
        for key in self.test.entities.of_type(&entity_type) {
            let entity = self.test.entities.get(&key);
            let Some(state) = entity.state.as_ref().and_then(State::text) else { continue };
            let (version, committed_at) =
                (entity.version, self.test.entities.changed_at(&key) * 1000);
            let subject = Subject { id: &entity.id, version, committed_at, state };
            match filter.as_ref().map_or(Some(true), |filter| filter.matches(subject)) {
                Some(true) => self.commands += 1,
                Some(false) => continue,
                None => anyhow::bail!("{key} is too large for the filter of the job {id}"),
            }
            let command = Invocation::new(id.command_id(), run.clone(), request.clone());
            let reply = self.run(&key, entity, Invocation { now, ..command }).await?;
            let outcome = self.test.entities.recorded(&key, &id.command_id()).map(|it| it.outcome);
            if let (None, Some((code, message))) = (outcome, reply.refusal) {
                say(format!("warning: the job {id} fails on {key} with {code}: {message}"));
            }
            report.count(&key.entity_id, outcome);
            self.commit(None);
            self.settle_if_over_limit().await?;
        }
        for warning in filter.iter().flat_map(|filter| filter.warnings(&mut Vec::new())) {
            say(format!("warning: the filter of the job {id}: {}", warning.message));
        }
        Ok(self.test.jobs.entry(task.clone()).or_insert(report).request(false, false))
    }
}
