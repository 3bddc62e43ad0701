//! Finds the documents that a job covers.
//!
//! The filter takes a patched state from the cache only if the walk has found that very event to be
//! the newest. Otherwise it reads the state, and hands it off to the command's batch
//! (`partition::state::handoff`).

use crate::partition::Handoff;
use crate::tasks::runner::Tasks;
use quokka_core::tasks::{JobOptions, JobWarning};
use quokka_core::{EntityId, EventPosition, Head, Json, LoadedEntity, StoredEvent, Version};
use quokka_handler::job_filter::{JobFilter, Subject};
use quokka_handler::{Handlers, Targets, system_commands};
use quokka_platform::task;
use quokka_storage::log::{DocumentScan, NewestState};
use quokka_storage::store::StoreError;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum size of the states that are read at once.
const BYTES_MAX: usize = 4 << 20;
/// How long the documents of a page are tested. The others are left to smaller windows.
const PAGE_TIME_MAX: Duration = Duration::from_millis(500);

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

/// An id, with its verdict if it has been tested.
pub(super) type Candidate = (EntityId, Option<Verdict>);

/// A job under the active code.
pub(super) struct Selection<'s> {
    pub(crate) tasks: &'s Tasks,
    pub(crate) options: &'s JobOptions,
    pub(crate) code: Arc<dyn Handlers>,
    filter: Option<Arc<dyn JobFilter>>,
    handoff: Option<Handoff<'s>>,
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
        Ok(Selection { tasks, options, code, filter: filter.map(Arc::from), handoff: None })
    }

    /// The schema version in which it sees the documents.
    pub(super) fn shape(&self) -> u32 {
        self.code.description().shape
    }

    /// As [`JobFilter::warnings`].
    pub(super) fn warnings(&self, earlier: &mut Vec<u8>) -> Vec<JobWarning> {
        self.filter.as_ref().map(|filter| filter.warnings(earlier)).unwrap_or_default()
    }

    /// As [`JobFilter::is_harmless`].
    pub(super) fn is_harmless(&self, warning: &JobWarning, has_commands: bool) -> bool {
        self.filter.as_ref().is_some_and(|filter| filter.is_harmless(warning, has_commands))
    }

    /// Passes the matching states that it reads by id on to the commands that follow.
    pub(super) fn with_handoff(self) -> Selection<'s> {
        Selection { handoff: Some(self.tasks.partitions().handoff()), ..self }
    }

    /// Some of the next ids up to `last`, and at least one if any is left. Only documents that are
    /// cached or cheap to read come with a verdict.
    pub(super) async fn page(
        &self,
        after: Option<&EntityId>,
        last: &EntityId,
        limit: usize,
    ) -> Result<Vec<Candidate>, StoreError> {
        let after = after.cloned().unwrap_or_else(|| EntityId::trusted(""));
        let (store, entity_type) = (self.tasks.store(), &self.options.entity_type);
        let Some(filter) = self.filter.clone() else {
            let ids = DocumentScan::after(entity_type, after.as_str()).ids(store, limit).await?;
            return Ok(ids.into_iter().filter(|id| id <= last).map(|id| (id, None)).collect());
        };
        let (log, shape) = (self.tasks.partitions().log(), self.code.description().shape);
        let cache =
            |event: &Head, time| self.tasks.partitions().cached_state(entity_type, event, time);
        let mut found = log.states_after(store, entity_type, &after, limit, &cache).await?;
        found.retain(|(id, _)| id <= last);
        let began = Instant::now();
        let test = move |(id, newest): (EntityId, Option<NewestState>)| {
            let current = newest.filter(|it| it.shape == shape && began.elapsed() < PAGE_TIME_MAX);
            let verdict = current.map(|it| verdict(Some(&*filter), &id, it.position, &it.state));
            (id, verdict)
        };
        map_blocking(found, test).await
    }

    /// Tests the current state of each candidate that has no verdict.
    pub(super) async fn decide(&self, candidates: &mut [Candidate]) -> Result<(), StoreError> {
        let untested = candidates.iter_mut().filter(|(_, verdict)| verdict.is_none());
        let (ids, slots): (Vec<_>, Vec<_>) = untested.map(|(id, slot)| (id.clone(), slot)).unzip();
        for (verdict, slot) in self.test(&ids).await?.into_iter().zip(slots) {
            *slot = Some(verdict);
        }
        Ok(())
    }

    async fn test(&self, ids: &[EntityId]) -> Result<Vec<Verdict>, StoreError> {
        let (log, mut verdicts) = (self.tasks.partitions().log(), Vec::new());
        let entity_type = &self.options.entity_type;
        while verdicts.len() < ids.len() {
            let rest = &ids[verdicts.len()..];
            let stored = log.entities_with_rows(entity_type, rest, BYTES_MAX).await?;
            let mut found = Vec::from_iter(stored.iter().map(|it| Some(it.as_ref()?.0.clone())));
            self.migrate(&mut found).await?;
            let (filter, shape) = (self.filter.clone(), self.code.description().shape);
            let test = move |stored: Option<StoredEvent>| {
                let Some(it) = stored else { return Verdict::Excluded };
                match &it.event.state {
                    None => Verdict::Excluded,
                    Some(_) if it.event.shape != shape => Verdict::Undecidable,
                    Some(state) => {
                        verdict(filter.as_deref(), &it.event.entity_id, it.place(), state)
                    }
                }
            };
            let tested = map_blocking(found, test).await?;
            for ((id, newest), verdict) in rest.iter().zip(stored).zip(&tested) {
                if let (Some(handoff), Verdict::Matches(_)) = (&self.handoff, verdict) {
                    handoff.offer(entity_type, &LoadedEntity::read(id.clone(), newest));
                }
            }
            verdicts.extend(tested);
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
        let migrated = system_commands::migrate(&*self.code, shape, others).await;
        migrated.map_err(|error| StoreError::Unavailable(error.to_string()))
    }
}

/// The work ends early if the future is dropped.
async fn map_blocking<T: Send + 'static, U: Send + 'static>(
    items: Vec<T>,
    map: impl Fn(T) -> U + Send + 'static,
) -> Result<Vec<U>, StoreError> {
    let waiting = Arc::new(());
    let waiter = Arc::downgrade(&waiting);
    let items = items.into_iter().take_while(move |_| waiter.strong_count() > 0);
    let mapped = task::run_blocking(|| items.map(map).collect());
    mapped.await.map_err(|it| StoreError::Unavailable(it.to_string()))
}

fn verdict(
    filter: Option<&dyn JobFilter>,
    id: &EntityId,
    at: EventPosition,
    state: &Json,
) -> Verdict {
    let subject = Subject { id, version: at.version, committed_at: at.committed_at, state };
    match filter.map_or(Some(true), |filter| filter.matches(subject)) {
        Some(true) => Verdict::Matches(at.version),
        Some(false) => Verdict::Excluded,
        None => Verdict::Undecidable,
    }
}
