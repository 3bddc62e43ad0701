//! Counts the documents of a job, and runs its command on a few without committing.

use super::operate::JobError;
use super::selection::{Selection, Verdict};
use crate::partition::describe;
use crate::tasks::runner::Tasks;
use async_trait::async_trait;
use parking_lot::Mutex;
use quokka_core::tasks::{JobId, JobOptions, JobWarning};
use quokka_core::transaction::{Fetched, Revisions, Root, Setup, Wanted};
use quokka_core::{
    CollectTree, EntityId, EntityKey, Invocation, Json, LoadedEntity, Outcome, State,
};
use quokka_handler::transactions::{self, Sequence, Source};
use quokka_handler::uses_graph;
use quokka_platform::clock::now_micros;
use quokka_platform::pacing::Background;
use quokka_platform::task::BoxFuture;
use quokka_storage::log::Log;
use quokka_storage::store::{StoreError, scan};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How many documents are read at once, how many are tested between two checks of the time, and for
/// how long one request continues.
const PAGE: usize = 500;
const PART: usize = 50;
const TIME_MAX: Duration = Duration::from_secs(1);
/// The most samples of one request, and the size of the documents that each may show.
const SAMPLES_MAX: usize = 3;
const SAMPLE_BYTES_MAX: usize = 512 << 10;

/// What a job would do with a range of its documents.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DryRun {
    /// The number of ids in the range, or of its candidates from an index.
    pub examined: u64,
    /// How many documents match.
    pub matching: u64,
    /// The results for the first of them.
    pub samples: Vec<Sample>,
    /// The warnings of the filter for these documents.
    #[serde(default)]
    pub warnings: Vec<JobWarning>,
    /// The id after which to continue, unless this is the last range.
    pub next: Option<EntityId>,
}

/// The result of the command on one document.
#[derive(Debug, Serialize, Deserialize)]
pub struct Sample {
    /// The document.
    pub entity_id: EntityId,
    /// `accepted`, `rejected`, or the cause of a failure.
    pub outcome: String,
    /// The rejection, or the message of the failure.
    pub message: Option<String>,
    /// The events that it would write.
    pub changes: Vec<SampleChange>,
}

/// An event that a sample would write. Its documents are omitted if they are too large.
#[derive(Debug, Serialize, Deserialize)]
pub struct SampleChange {
    /// As `type/id`.
    pub entity: String,
    /// The states before and after it.
    pub states: Option<[Box<RawValue>; 2]>,
    /// The tasks that it would set and cancel.
    pub tasks: Option<Box<RawValue>>,
}

/// Reads entities from the log, each once.
struct Reader {
    log: Log,
    read: Mutex<HashMap<EntityKey, Revisions>>,
}

impl Reader {
    async fn load(&self, key: &EntityKey) -> Result<LoadedEntity, StoreError> {
        let (ids, mut entity) = ([key.entity_id.clone()], LoadedEntity::new(key.entity_id.clone()));
        let found = self.log.entities(&key.entity_type, &ids, usize::MAX).await?.pop().flatten();
        if let Some(event) = found.map(|stored| stored.event) {
            (entity.version, entity.shape) = (event.version, event.shape);
            (entity.is_erased, entity.state) = (event.is_erased(), event.state.map(State::Whole));
        }
        Ok(self.read.lock().entry(key.clone()).or_insert(Revisions::new(entity)).loaded().clone())
    }

    /// Applies an outcome, and returns the states before and after it.
    fn apply(&self, key: &EntityKey, outcome: &Outcome) -> Option<[Json; 2]> {
        let state = |entity: &mut Revisions| {
            let state = entity.full().ok()?.state;
            Some(state.as_ref().and_then(State::text).cloned().unwrap_or_else(Json::null))
        };
        let mut read = self.read.lock();
        let entity = read.get_mut(key)?;
        let before = state(entity)?;
        entity.push(outcome, 0);
        Some([before, state(entity)?])
    }
}

#[async_trait]
impl Source for Reader {
    async fn fetch(&self, wanted: Wanted) -> Option<Fetched> {
        self.load(&wanted.key).await.ok().map(Fetched::Entity)
    }
}

impl Tasks {
    /// Tries a job on the documents after an id, for about a second.
    pub fn try_job<'a>(
        &'a self,
        id: &'a JobId,
        options: &'a JobOptions,
        after: Option<EntityId>,
    ) -> BoxFuture<'a, Result<DryRun, JobError>> {
        Box::pin(async move {
            let selection = Selection::new(self, options).map_err(JobError::Invalid)?;
            let last = scan::last_id(self.store(), &options.entity_type).await?;
            let (mut run, end) =
                (DryRun { next: after, ..DryRun::default() }, Instant::now() + TIME_MAX);
            let mut has_index = true;
            loop {
                let throttle = self.partitions().log().throttle(Background::Job);
                let indexed = match has_index {
                    true => {
                        selection.candidates(run.next.as_ref(), &last).await.unwrap_or_default()
                    }
                    false => None,
                };
                has_index = indexed.is_some();
                let mut page = match indexed {
                    Some(found) => found.ids.into_iter().map(|id| (id, None)).collect(),
                    None => selection.page(run.next.as_ref(), &last, PAGE).await?,
                };
                run.next = None;
                for part in page.chunks_mut(PART) {
                    selection.decide(part).await?;
                    for (document, verdict) in &*part {
                        run.matching += u64::from(matches!(verdict, Some(Verdict::Matches(_))));
                        if *verdict != Some(Verdict::Excluded) && run.samples.len() < SAMPLES_MAX {
                            run.samples.push(self.sample(id, options, document.clone()).await?);
                        }
                    }
                    run.next = part.last().map(|it| it.0.clone());
                    run.examined += part.len() as u64;
                    if Instant::now() >= end {
                        break;
                    }
                }
                if run.next.is_none() || Instant::now() >= end {
                    return Ok(DryRun { warnings: selection.warnings(&mut Vec::new()), ..run });
                }
                throttle.pause().await;
            }
        })
    }

    async fn sample(
        &self,
        id: &JobId,
        JobOptions { entity_type, run, request, .. }: &JobOptions,
        entity_id: EntityId,
    ) -> Result<Sample, StoreError> {
        let (partitions, handlers) = (self.partitions(), self.partitions().handlers());
        let reader = Arc::new(Reader { log: partitions.log().clone(), read: Mutex::default() });
        let entity = EntityKey { entity_type: entity_type.clone(), entity_id: entity_id.clone() };
        let entities = vec![(entity_type.clone(), reader.load(&entity).await?)];
        let interfaces = handlers
            .iter()
            .map(|(name, it)| (name.clone(), uses_graph::interface(&**it)))
            .collect_tree();
        let invocation = Invocation {
            now: now_micros() / 1000,
            ..Invocation::new(id.command_id(), run.clone(), request.clone())
        };
        let sequence = Sequence {
            setup: Setup { interfaces, entities, holders: [].into(), limits: partitions.limits() },
            roots: vec![Root { entity, invocation, keeps_writes: false }],
            bytes_max: 0,
            slow: Some(partitions.timeout() / 2),
        };
        let ran = transactions::run(&handlers, sequence, reader.clone()).await;
        let mut ran = ran.map_err(|error| StoreError::Unavailable(error.to_string()))?;
        let (finished, _) = ran.finished.pop().unwrap_or_default();
        let (outcome, message) = match finished.outcome() {
            Some(Outcome::Accepted { .. }) => ("accepted", String::new()),
            Some(Outcome::Rejected { rejection }) => ("rejected", rejection.to_string()),
            Some(Outcome::Failed(failure)) => describe(failure),
            _ => return Err(StoreError::Unavailable("the command did not run".into())),
        };
        let (mut changes, mut bytes_left) = (Vec::new(), SAMPLE_BYTES_MAX);
        let mut shown = |json: &Json| {
            bytes_left = bytes_left.checked_sub(json.len())?;
            json.parse().ok()
        };
        for write in finished.writes.iter().filter(|it| it.outcome.response().is_some()) {
            let key = &finished.used[write.entity];
            let states = reader.apply(key, &write.outcome);
            changes.push(SampleChange {
                entity: key.to_string(),
                states: states.and_then(|[before, after]| Some([shown(&before)?, shown(&after)?])),
                tasks: (write.outcome.tasks())
                    .and_then(|tasks| shown(&quokka_core::tasks::redact_tasks(tasks))),
            });
        }
        let message = Some(message).filter(|it| (1..SAMPLE_BYTES_MAX).contains(&it.len()));
        Ok(Sample { entity_id, outcome: outcome.into(), message, changes })
    }
}
