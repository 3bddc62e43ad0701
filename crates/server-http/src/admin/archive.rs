//! `/v1/admin/archive`: the status of the archive, and the jobs that write, verify and restore it.

use crate::context::Context;
use crate::protocol::{Code, HttpResult, Problem, json};
use quokka_maintenance::archive::status::{ArchiveStatus, Files, Sizes, Task};
use quokka_maintenance::archive::{Archiver, Stopped};
use std::sync::Arc;

/// `GET /v1/admin/archive`.
pub(crate) async fn status(context: Context<'_>) -> HttpResult {
    let app = context.app;
    let [sizes] = context.parameters(["sizes"])?;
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
pub(crate) async fn files(context: Context<'_>) -> HttpResult {
    context.parameters([])?;
    json::respond(&Files::new(&*context.app.archive.refresh().await.map_err(Problem::store)?))
}

/// `POST /v1/admin/archive/run`, `/verify` and `/restore`. The job has no timeout and continues if
/// the caller disconnects. Requests that arrive before it starts share one run.
pub(crate) async fn act(context: Context<'_>, task: Task) -> HttpResult {
    context.parameters([])?;
    let lacking = || Problem::new(Code::NotFound, "this server has no archive; set archive.url");
    let archiver: Arc<Archiver> =
        context.app.archiver.clone().filter(|it| it.is_needed()).ok_or_else(lacking)?;
    let work = async move {
        match task {
            Task::Run => archiver.run_all().await,
            Task::Verify => archiver.verify().await,
            Task::Restore => archiver.restore().await,
        }
    };
    let ended = context.shared.archive_tasks[task as usize].run(work).await;
    match ended.ok_or_else(|| Problem::internal("an archive job ended unexpectedly"))? {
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
