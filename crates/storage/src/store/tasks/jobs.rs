//! The table `quokka_jobs`, which the first job creates. A job runs while it has a task.

use super::row::{Row, clock, exists, select_all};
use super::transfer::put;
use crate::store::table::{self, IfExists, number, text};
use crate::store::{Reader, Sql, SqlStore, Store, StoreError};
use quokka_core::tasks::{First, JOBS, JobId, JobOptions, JobReport, JobWarning, NewTask};
use quokka_core::{EntityId, EntityKey, EntityType, Json, Version};
use sea_query::Value;
use serde::{Deserialize, Serialize};

const TABLE: &str = "quokka_jobs";
const ON_SERVERS: &str = include_str!("../../../assets/schema/mysql/quokka_jobs.sql");
const ON_SQLITE: &str = include_str!("../../../assets/schema/sqlite/quokka_jobs.sql");
const COLUMNS: [&str; 6] =
    ["options", "progress", "revision", "is_cancelled", "started_at", "ended_at"];
/// The most rows of one read.
const ROWS_MAX: usize = 100;

/// A row. Times are in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// Its key.
    pub id: JobId,
    /// The options with which it was first started.
    pub options: Json,
    /// What it has done.
    pub progress: Progress,
    /// Changes with the progress.
    pub revision: u64,
    /// Whether an operator has asked it to end.
    pub is_cancelled: bool,
    /// When it was first started.
    pub started_at: i64,
    /// When it ended.
    pub ended_at: Option<i64>,
}

/// The position of a job in the ids of its type, and its counts up to there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The last id that it has passed.
    pub after: Option<EntityId>,
    /// The highest id when it began. Without this bound, new documents could keep it running.
    pub last: Option<EntityId>,
    /// Whether it has passed that id.
    pub is_complete: bool,
    /// How many ids it has passed.
    pub examined: u64,
    /// Its commands.
    pub report: JobReport,
    /// How many documents it takes at once.
    pub window: usize,
    /// The [servers](crate::store::deliveries::servers) that have its events, if there are several.
    pub servers: String,
    /// The version and the first time of the task that last worked on it. A version alone can recur
    /// after retention.
    pub task: (Version, i64),
    /// The schema version of the type that its options are meant for.
    pub shape: Option<u32>,
    /// What its filter has noted about the documents, and the warnings that follow from that.
    pub observed: Vec<u8>,
    /// See `observed`.
    pub warnings: Vec<JobWarning>,
    /// What it has taken from an index and not passed yet, or `None` once it passes over all ids.
    /// It has sent no command beyond them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub candidates: Option<Candidates>,
}

/// The next documents that may match the filter of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidates {
    /// In ascending order.
    pub ids: Vec<EntityId>,
    /// Whether no others follow.
    pub are_last: bool,
}

impl Job {
    /// A job that has done nothing yet.
    pub fn new(id: JobId, options: Json, started_at: i64) -> Job {
        let progress = Progress { candidates: Some(Candidates::default()), ..Progress::default() };
        Job { id, options, progress, revision: 0, is_cancelled: false, started_at, ended_at: None }
    }

    /// Ends the job. That of an entity has no retry, and so no more use for its filter and request.
    pub fn end(&mut self, now: i64) {
        (self.ended_at, self.progress.candidates) = (Some(now), None);
        if let (Some(_), Ok(options)) = (self.id.owner(), JobOptions::parse(&self.options)) {
            self.options = options.summary();
        }
    }

    fn read(mut cells: Reader) -> Result<Job, StoreError> {
        Ok(Job {
            id: JobId::parse(&cells.text("id")?).ok_or_else(|| StoreError::unreadable("id"))?,
            options: Json::trusted(cells.text("options")?),
            progress: serde_json::from_str(&cells.text("progress")?)
                .map_err(|_| StoreError::unreadable("progress"))?,
            revision: cells.number("revision")?,
            is_cancelled: cells.number::<u8>("is_cancelled")? == 1,
            started_at: cells.number("started_at")?,
            ended_at: cells.optional("ended_at")?,
        })
    }

    fn documents(&self) -> Vec<Value> {
        vec![text(self.options.as_str()), text(&serde_json::json!(self.progress).to_string())]
    }
}

async fn select(
    store: &dyn SqlStore,
    condition: &str,
    values: Vec<Value>,
) -> Result<Vec<Job>, StoreError> {
    let columns = COLUMNS.join(", ");
    let text = format!("SELECT id, {columns} FROM {TABLE} WHERE {condition} LIMIT {ROWS_MAX}");
    table::select_if_exists(store, TABLE, Sql { text, values }, Job::read).await
}

/// The job with this id.
pub async fn of(store: &dyn SqlStore, id: &JobId) -> Result<Option<Job>, StoreError> {
    Ok(select(store, "id = ?", vec![text(&id.to_string())]).await?.pop())
}

/// The next jobs in the order of their ids.
pub async fn after(store: &dyn SqlStore, id: &str) -> Result<Vec<Job>, StoreError> {
    select(store, "id > ? ORDER BY id", vec![text(id)]).await
}

/// The newest jobs that have not ended, followed by those that ended last.
pub async fn newest(store: &dyn SqlStore) -> Result<Vec<Job>, StoreError> {
    let mut open = select(store, "ended_at IS NULL ORDER BY started_at DESC", Vec::new()).await?;
    let ended = select(store, "ended_at >= 0 ORDER BY ended_at DESC", Vec::new()).await?;
    open.retain(|job| ended.iter().all(|it| it.id != job.id));
    Ok([open, ended].concat())
}

/// Stores a job.
pub async fn write(store: &dyn SqlStore, job: &Job, if_exists: IfExists) -> Result<(), StoreError> {
    table::create(store, TABLE, ON_SERVERS, &[ON_SQLITE]).await?;
    let mut row = [vec![text(&job.id.to_string())], job.documents()].concat();
    row.extend([job.revision, job.is_cancelled.into()].map(number));
    row.extend([Some(job.started_at), job.ended_at].map(Value::BigInt));
    table::insert(store, TABLE, &["id"], &COLUMNS, vec![row], if_exists).await
}

/// Returns the job with the id of `new`, after storing that if there is none.
pub async fn ensure(store: &dyn SqlStore, new: &Job) -> Result<Job, StoreError> {
    loop {
        match of(store, &new.id).await? {
            Some(job) => return Ok(job),
            None => write(store, new, IfExists::Keep).await?,
        }
    }
}

/// Records this schema version for the pending jobs on a type that have none yet.
pub async fn ensure_pending(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    shape: u32,
) -> Result<(), StoreError> {
    if !exists(store).await? {
        return Ok(());
    }
    let select = format!("{} WHERE address = ?", Row::select(store.dialect()));
    for cells in select_all(store, select, vec![text(JOBS)]).await? {
        let Row { task, options, now, .. } = Row::read(cells)?;
        if JobOptions::parse(&options).is_ok_and(|job| job.entity_type == *entity_type) {
            let mut new = Job::new(JobId(task), options, now);
            new.progress.shape = Some(shape);
            ensure_shape(store, &new, shape).await?;
        }
    }
    Ok(())
}

/// Like [`ensure`]. A job that a version before 0.28.0 has stored also gets this schema version.
pub async fn ensure_shape(store: &dyn SqlStore, new: &Job, shape: u32) -> Result<Job, StoreError> {
    loop {
        let mut job = ensure(store, new).await?;
        if job.progress.shape.is_some() {
            return Ok(job);
        }
        job.progress.shape = Some(shape);
        save(store, &job).await?;
    }
}

/// Stores the progress and the end of a job, if its row still has its revision.
pub async fn save(store: &dyn SqlStore, job: &Job) -> Result<bool, StoreError> {
    let more = vec![Value::BigInt(job.ended_at), text(&job.id.to_string()), number(job.revision)];
    let text = format!(
        "UPDATE {TABLE} SET options = ?, progress = ?, ended_at = ?, revision = revision + 1 \
         WHERE id = ? AND revision = ?"
    );
    Ok(store.execute(vec![Sql { text, values: [job.documents(), more].concat() }]).await? > 0)
}

async fn change(store: &dyn SqlStore, id: &JobId, statement: &str) -> Result<(), StoreError> {
    let (values, text) = (vec![text(&id.to_string())], format!("{statement} AND id = ?"));
    store.execute(vec![Sql { text, values }]).await.map(drop)
}

/// Asks a job to end.
pub async fn cancel(store: &dyn SqlStore, id: &JobId) -> Result<(), StoreError> {
    change(store, id, "UPDATE quokka_jobs SET is_cancelled = 1 WHERE ended_at IS NULL").await
}

/// Makes a job that has ended, or is about to, begin at the first id again. It then passes over all
/// ids, to count the documents that no longer match.
pub async fn reopen(store: &dyn SqlStore, job: &Job) -> Result<(), StoreError> {
    let progress = serde_json::json!({"shape": job.progress.shape});
    let update = format!(
        "UPDATE quokka_jobs SET progress = '{progress}', is_cancelled = 0, ended_at = NULL, \
         revision = revision + 1 WHERE (ended_at IS NOT NULL OR is_cancelled = 1)"
    );
    change(store, &job.id, &update).await
}

/// Removes a job that has made no progress.
pub async fn discard(store: &dyn SqlStore, id: &JobId) -> Result<(), StoreError> {
    change(store, id, "DELETE FROM quokka_jobs WHERE revision = 0").await
}

/// Removes the jobs that an entity has started.
pub async fn erase(store: &dyn SqlStore, entity: &EntityKey) -> Result<(), StoreError> {
    if !table::exists(store, TABLE).await? {
        return Ok(());
    }
    // In ASCII, `0` follows `/`.
    let values = vec![text(&format!("{entity}/")), text(&format!("{entity}0"))];
    let text = format!("DELETE FROM {TABLE} WHERE id > ? AND id < ?");
    store.execute(vec![Sql { text, values }]).await.map(drop)
}

/// Sets the task of an operator's job, for which there is no event.
pub async fn schedule(store: &dyn Store, job: &Job) -> Result<Row, StoreError> {
    let new = NewTask {
        shard: store.shards().shard_of(&job.id.0.entity.entity_id),
        // A node that has seen the job end cannot remove the task of a later revision.
        version: job.revision,
        address: JOBS.into(),
        first: First::In(0),
        pause: 0,
        origin: 0,
        webhook_id: None,
        options: job.options.clone(),
    };
    let row = Row::new(job.id.0.clone(), new, clock(store).await?);
    put(store, std::slice::from_ref(&row)).await.map(|()| row)
}
