//! `/v1/admin/archive`: the status of the archive, and the jobs that write, verify and restore it.

use crate::protocol::{Code, HttpResult, Problem, json, request};
use crate::state::{App, Shared};
use quokka_maintenance::archive::status::{ArchiveStatus, Files, Sizes, Task};
use quokka_maintenance::archive::{Archiver, Stopped};
use std::sync::Arc;

/// `GET /v1/admin/archive`.
pub(crate) async fn status(app: &App, query: Option<&str>) -> HttpResult {
    let [sizes] = request::parameters(query, ["sizes"])?;
    let known = app.archive.refresh().await.map_err(Problem::store)?;
    let job = app.archiver.as_ref().map(|archiver| archiver.job()).unwrap_or_default();
    match sizes.as_deref() {
        None | Some("false") => json::respond(&ArchiveStatus::new(&known, job)),
        Some("true") => json::respond(
            &Sizes::read(&*app.migrator.store, &known, job).await.map_err(Problem::store)?,
        ),
        Some(_) => Err(Problem::new(Code::InvalidQuery, "sizes must be true or false")),
    }
}

/// `GET /v1/admin/archive/files`.
pub(crate) async fn files(app: &App, query: Option<&str>) -> HttpResult {
    request::parameters(query, [])?;
    json::respond(&Files::new(&*app.archive.refresh().await.map_err(Problem::store)?))
}

/// `POST /v1/admin/archive/run`, `/verify` and `/restore`. The job has no timeout and continues if
/// the caller disconnects. Requests that arrive before it starts share one run.
pub(crate) async fn act(shared: &Shared, task: Task, query: Option<&str>) -> HttpResult {
    request::parameters(query, [])?;
    let lacking = || Problem::new(Code::NotFound, "this server has no archive; set archive.url");
    let archiver: Arc<Archiver> =
        shared.app.archiver.clone().filter(|it| it.is_needed()).ok_or_else(lacking)?;
    let work = async move {
        match task {
            Task::Run => archiver.run_all().await,
            Task::Verify => archiver.verify().await,
            Task::Restore => archiver.restore().await,
        }
    };
    match shared.archive_tasks[task as usize]
        .run(work)
        .await
        .ok_or_else(|| Problem::internal("an archive job ended unexpectedly"))?
    {
        Ok(job) => json::respond(&job),
        Err(Stopped::Store(error)) => Err(Problem::store(error)),
        Err(refused @ Stopped::ArchivedAgain) => {
            Err(Problem::new(Code::Forbidden, refused.to_string()))
        }
        Err(stopped) => Err(Problem::new(
            Code::StorageUnavailable,
            "the archive job stopped; check the server log for the cause",
        )
        .with_cause(stopped.to_string())),
    }
}
