//! Finds the documents that a job covers.

use crate::tasks::runner::Tasks;
use quokka_core::tasks::JobOptions;
use quokka_core::{EntityId, StoredEvent, SystemCommand, Version};
use quokka_handler::job_filter::{JobFilter, Subject};
use quokka_handler::{Handlers, Targets, system_commands};
use quokka_storage::store::{StoreError, scan};
use std::sync::Arc;

/// The maximum size of the states that are read at once.
const BYTES_MAX: usize = 4 << 20;

/// Whether a job covers a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It does at this version.
    Matches(Version),
    /// It does not match, or does not exist.
    Excluded,
    /// Its migration fails, or it is too large for the filter.
    Undecidable,
}

/// A job under the active code.
pub(super) struct Selection<'s> {
    pub tasks: &'s Tasks,
    pub options: &'s JobOptions,
    code: Arc<dyn Handlers>,
    filter: Option<Arc<JobFilter>>,
}

impl<'s> Selection<'s> {
    /// Fails if the active code cannot run the job.
    pub(super) fn new(tasks: &'s Tasks, options: &'s JobOptions) -> Result<Selection<'s>, String> {
        let (handlers, compile) =
            (tasks.partitions().handlers(), tasks.partitions().filter_compiler());
        Targets::new(&handlers).check_job(options)?;
        let code = handlers[&options.entity_type].clone();
        let filter = match &options.filter {
            Some(filter) => Some(compile.ok_or("this server has no filters")?(&*code, filter)?),
            None => None,
        };
        Ok(Selection { tasks, options, code, filter: filter.map(Arc::new) })
    }

    /// Some of the next ids up to `last`, and at least one if any is left.
    pub(super) async fn ids(
        &self,
        after: Option<&EntityId>,
        last: &EntityId,
        limit: usize,
    ) -> Result<Vec<EntityId>, StoreError> {
        let after = after.cloned().unwrap_or_else(|| EntityId::trusted(""));
        let mut ids =
            scan::ids_after(self.tasks.store(), &self.options.entity_type, &after, limit).await?;
        ids.retain(|id| id <= last);
        Ok(ids)
    }

    /// Tests the current state of each entity.
    pub(super) async fn test(&self, ids: &[EntityId]) -> Result<Vec<Verdict>, StoreError> {
        let (log, mut verdicts) = (self.tasks.partitions().log(), Vec::new());
        while verdicts.len() < ids.len() {
            let rest = &ids[verdicts.len()..];
            let mut found = log.entities(&self.options.entity_type, rest, BYTES_MAX).await?;
            self.migrate(&mut found).await?;
            let (filter, shape) = (self.filter.clone(), self.code.description().shape);
            let test = move |it: Option<StoredEvent>| {
                it.map_or(Verdict::Excluded, |it| verdict(filter.as_deref(), shape, &it))
            };
            let tested =
                tokio::task::spawn_blocking(|| Vec::from_iter(found.into_iter().map(test)));
            verdicts.extend(tested.await.map_err(|it| StoreError::Unavailable(it.to_string()))?);
        }
        Ok(verdicts)
    }

    /// Brings states to the schema version of the code, in memory.
    async fn migrate(&self, found: &mut [Option<StoredEvent>]) -> Result<(), StoreError> {
        let shape = self.code.description().shape;
        let events = found.iter_mut().flatten().map(|stored| &mut stored.event);
        let others = Vec::from_iter(events.filter(|it| it.state.is_some() && it.shape != shape));
        if others.iter().any(|event| event.shape > shape) {
            return Err(StoreError::Unavailable("it has documents of newer code".into()));
        }
        let behind = Vec::from_iter(others.iter().map(|event| &**event));
        let made = system_commands::run(&*self.code, SystemCommand::Show, shape, &behind).await;
        let made = made.map_err(|error| StoreError::Unavailable(error.to_string()))?;
        for (event, made) in others.into_iter().zip(made) {
            if let Ok(made) = made {
                (event.state, event.shape) = (Some(made.state), shape);
            }
        }
        Ok(())
    }
}

fn verdict(filter: Option<&JobFilter>, shape: u32, stored: &StoredEvent) -> Verdict {
    let (event, committed_at) = (&stored.event, stored.committed_at);
    let Some(state) = &event.state else { return Verdict::Excluded };
    let subject = Subject { id: &event.entity_id, version: event.version, committed_at, state };
    match filter.map_or(Some(true), |filter| filter(subject)).filter(|_| event.shape == shape) {
        Some(true) => Verdict::Matches(event.version),
        Some(false) => Verdict::Excluded,
        None => Verdict::Undecidable,
    }
}
