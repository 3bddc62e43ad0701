//! `/v1/admin/releases`: lists releases, deploys or rolls back, and returns nodes to their files.

use crate::context::Context;
use crate::policy::ListenAddress;
use crate::protocol::{Code, HttpResult, Media, Problem, RequestBody, json, request};
use crate::state::releases::{Deployed, ReleaseRequest, ReleaseService};
use crate::state::{ReloadError, Shared};
use crate::transport::Client;
use quokka_platform::task::{self, Task};
use quokka_views::offload::offload;
use std::sync::Arc;
use tokio::time::Instant;

/// The maximum size of an upload: two directories of 8 MiB each, escaped as JSON.
const BODY_BYTES_MAX: usize = 20 << 20;
/// A body of up to this size, such as that of a rollback, does not wait for other uploads.
const SMALL_BYTES_MAX: u64 = 16 << 10;
/// The maximum length of a note, in characters.
const NOTE_MAX: usize = 500;

/// `GET /v1/admin/releases`.
pub(crate) async fn list(context: Context<'_>) -> HttpResult {
    let [limit] = context.parameters(["limit"])?;
    let limit = request::limit(limit.as_deref())?;
    json::respond(&release_service(context.shared)?.list(limit).await.map_err(Problem::store)?)
}

/// `POST /v1/admin/releases`.
pub(crate) async fn deploy(
    context: Context<'_>,
    address: &ListenAddress,
    body: impl RequestBody,
) -> HttpResult {
    let Context { shared, access, parts, .. } = context;
    context.parameters([])?;
    let service = enabled(context, address)?;
    request::check_content(&parts.headers, Media::Json)?;
    let is_small = body.size_hint().upper().is_some_and(|bytes| bytes <= SMALL_BYTES_MAX);
    let upload = if is_small { None } else { Some(shared.deploys.upload.lock().await) };
    let text = shared.read_body(body, BODY_BYTES_MAX).await?;
    let bytes = text.len();
    let request = offload(bytes, || parse(&text)).await?;
    drop(text);
    let caller = access.name().map(str::to_owned);
    if request.dry_run {
        drop(upload);
        return run_dry(context, bytes, service.publish(request, caller.as_deref())).await;
    }
    let turn = shared.deploys.change.clone().lock_owned().await;
    drop(upload);
    respond(task::run(async move {
        let _turn = turn;
        service.publish(request, caller.as_deref()).await
    }))
    .await
}

/// `DELETE /v1/admin/releases`.
pub(crate) async fn turn_off(context: Context<'_>, address: &ListenAddress) -> HttpResult {
    let [dry_run] = context.parameters(["dry_run"])?;
    let dry_run = request::flag("dry_run", dry_run.as_deref())?;
    let service = enabled(context, address)?;
    if dry_run {
        return run_dry(context, 0, service.turn_off(true)).await;
    }
    let turn = context.shared.deploys.change.clone().lock_owned().await;
    respond(task::run(async move {
        let _turn = turn;
        service.turn_off(false).await
    }))
    .await
}

pub(super) fn release_service(shared: &Shared) -> Result<Arc<dyn ReleaseService>, Problem> {
    shared
        .app
        .releases
        .clone()
        .ok_or_else(|| Problem::new(Code::NotFound, "this server has no releases"))
}

/// Fails unless the active release may be changed through this node and address.
fn enabled(
    context: Context<'_>,
    address: &ListenAddress,
) -> Result<Arc<dyn ReleaseService>, Problem> {
    let service = release_service(context.shared)?;
    let detail = if !service.is_enabled() {
        "deploys are disabled on this node: set handlers.deploy = true, and restart it"
    } else if context.access.name().is_none() && !address.is_local {
        "without [auth], only a loopback address accepts deploys: create a token with \
         `quokka token new`, or set admin.listen to an address such as 127.0.0.1:9866"
    } else {
        return Ok(service);
    };
    Err(Problem::new(Code::Forbidden, detail))
}

fn parse(body: &[u8]) -> Result<ReleaseRequest, Problem> {
    let request: ReleaseRequest = serde_json::from_slice(body)
        .map_err(|error| Problem::wrong_fields("the body is not a release", &error))?;
    let ReleaseRequest { entities, views, rollback, note, .. } = &request;
    let is_line =
        |note: &String| note.chars().count() <= NOTE_MAX && !note.contains(char::is_control);
    if rollback.is_some() != entities.is_empty() || (rollback.is_some() && !views.is_empty()) {
        Err(Problem::invalid_request("the body must have either files in entities, or rollback"))
    } else if !note.as_ref().is_none_or(is_line) {
        Err(Problem::invalid_request(format!(
            "note must be one line of at most {NOTE_MAX} characters"
        )))
    } else {
        Ok(request)
    }
}

/// Runs the checks for an upload of this size, after earlier dry runs, until the client leaves.
async fn run_dry(
    context: Context<'_>,
    bytes: usize,
    checks: impl Future<Output = Result<Deployed, ReloadError>>,
) -> HttpResult {
    let Context { shared, parts, .. } = context;
    let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
    let _share = shared.deploys.dry_run_bytes.try_acquire_many(permits).map_err(|_| {
        Problem::new(Code::Overloaded, "too many large dry runs are waiting; retry later")
    })?;
    let client = Client::of(parts).watch();
    let checked = async {
        let _turn = shared.deploys.dry_run.lock().await;
        // Code can be checked even if this node cannot load the active release.
        let _ = shared.confirm_code(Instant::now()).await;
        checks.await
    };
    tokio::select! {
        result = checked => render(result),
        () = client.left() => {
            tracing::info!("a dry run was cancelled, because its client has left");
            Err(Problem::invalid_request("the connection was closed during the dry run"))
        }
    }
}

/// The work is a task of its own, so that it continues if the client disconnects.
async fn respond(work: Task<Result<Deployed, ReloadError>>) -> HttpResult {
    render(work.await.map_err(|_| Problem::internal("the deploy ended unexpectedly"))?)
}

fn render(result: Result<Deployed, ReloadError>) -> HttpResult {
    match result {
        Ok(deployed) => json::respond(&deployed),
        Err(ReloadError::Unavailable(cause)) => Err(Problem::unavailable(cause)),
        Err(ReloadError::Invalid(errors)) => {
            let detail = "the code was not activated; the previous code remains active";
            Err(Problem::new(Code::InvalidHandlers, detail).with_document("errors", &errors))
        }
    }
}
