//! Takes a request through the policy checks to its endpoint, and adds the headers, metrics and
//! traces that all responses share.

#[cfg(test)]
mod access_tests;

use super::request_span::RequestSpan;
use super::routes::{self, Endpoint, Flag, Match};
use crate::admin::{
    archive, clock, cluster, deliveries, failures, handlers, jobs, monitoring, releases,
    statistics, tasks, views,
};
use crate::endpoints::{
    Target, bulk, bundle_events, bundles, commands, console, documents, erase, feed, find, hooks,
    openapi, problem_pages, read_type, read_view, reads, watch,
};
use crate::policy::{ClientAddress, ListenAddress, authorize};
use crate::protocol::{
    Body, Code, HttpResult, Media, Problem, REQUEST_ID, RequestBody, RequestId, command_response,
    request,
};
use crate::state::Shared;
use futures_util::FutureExt;
use hyper::header::{CONNECTION, CONTENT_LENGTH, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, Version};
use quokka_engine::cluster::peer::FORWARDED;
use quokka_maintenance::archive::status::Task;
use quokka_platform::access::{Access, Right};
use quokka_platform::traces::Tracer;
use quokka_views::Settle;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;
use tracing::Instrument;

/// Handles one request. This never fails: an error becomes a problem response.
pub(super) async fn respond(
    shared: &Arc<Shared>,
    address: &ListenAddress,
    request: Request<impl RequestBody>,
) -> Response<Body> {
    let (mut parts, body) = request.into_parts();
    let (began, found) = (Instant::now(), Match::find(&parts.method, parts.uri.path()));
    let route = found.as_ref().map(|found| found.route);
    let mut request_id = RequestId::of(&parts.headers);
    let request_span = Tracer::installed().and_then(|tracer| {
        let scheme = if shared.app.options.tls.is_some() { "https" } else { "http" };
        RequestSpan::begin(tracer, &parts, route, &mut request_id, scheme)
    });
    if let Some(request_span) = &request_span {
        parts.extensions.insert(request_span.clone());
    }
    let (id, trace_id) = (request_id.as_str(), request_id.trace_id());
    // A span costs time on every request, so there is one only if the request carries a trace or
    // the log level is debug.
    let span = match trace_id {
        Some(_) => tracing::error_span!("request", request_id = id, trace_id),
        None => tracing::debug_span!("request", request_id = id),
    };
    let (page, refused) = match address.browsers.check(&parts) {
        Ok(page) => (page, None),
        Err(problem) => (None, Some(problem)),
    };
    // Pinned here, or this future would reserve space for it twice.
    let dispatched = pin!(async {
        match (refused, page.as_ref().and_then(|page| page.preflight(&parts))) {
            (Some(problem), _) => Err(problem),
            (None, Some(response)) => Ok(response),
            (None, None) => dispatch(shared, address, found, &parts, body, &request_id).await,
        }
    });
    let dispatched =
        if span.is_disabled() { dispatched.await } else { dispatched.instrument(span).await };
    let mut response = dispatched.unwrap_or_else(|problem| problem.respond(&request_id));
    if parts.method == Method::HEAD {
        if let Some(length) = response.body().len() {
            response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(length));
        }
        *response.body_mut() = Body::empty();
    }
    tracing::debug!(method = %parts.method, path = parts.uri.path(), status = response.status().as_u16(), request_id = id, trace_id, "request");
    let label = route.map_or(routes::UNKNOWN, |route| route.label);
    shared.requests.count(label, response.status().as_u16(), began.elapsed());
    let headers = response.headers_mut();
    if shared.app.health.is_draining() && parts.version < Version::HTTP_2 {
        // So that the client's next request goes through the balancer again.
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
    }
    headers.entry(command_response::HANDLED_BY).or_insert_with(|| shared.node.clone());
    if let Some(by) =
        parts.headers.get(FORWARDED).filter(|_| shared.app.cluster.is_of_this_cluster(&parts))
    {
        headers.insert(FORWARDED, by.clone());
    }
    headers.insert(REQUEST_ID, request_id.header());
    if let Some(page) = &page {
        page.allow(headers);
    }
    if let Some(request_span) = &request_span {
        request_span.responded(&response);
    }
    response
}

/// Applies the policy to a request, and calls its endpoint if the request passes.
async fn dispatch(
    shared: &Arc<Shared>,
    address: &ListenAddress,
    found: Option<Match<'_>>,
    parts: &Parts,
    body: impl RequestBody,
    request_id: &RequestId,
) -> HttpResult {
    let path = parts.uri.path();
    let found = found.ok_or_else(|| Problem::not_found(path, &routes::resources()))?;
    let needs = found.needs();
    let is_here = address.audience.serves(&needs);
    let is_audited = needs.is_audited(&parts.method);
    let is_counted = needs.needs_caller();
    let admitted = authorize(&shared.app.callers, parts, needs).await;
    if is_counted {
        let by = admitted.as_ref().unwrap_or(&Access::Nobody);
        shared.rates.take(by, ClientAddress::of(parts), 1)?;
    }
    let access = admitted?;
    if is_counted {
        address
            .browsers
            .check_caller(parts, &access, || shared.app.cluster.is_of_this_cluster(parts))?;
    }
    if !is_here {
        let detail = "this endpoint is served at a different address (see admin.listen)";
        return Err(Problem::new(Code::NotFound, detail));
    }
    if is_audited {
        // Logged first, because the action completes even if the client disconnects.
        tracing::info!(target: "quokka::audit", caller = access.name(), method = %parts.method, path, request_id = request_id.as_str(), "audit");
    }
    if found.endpoint != Endpoint::MethodNotAllowed && found.route.has(Flag::Json) {
        request::check_accept(&parts.headers, Media::Json)?;
    }
    let (mut body, mut is_confirmed) = (Some(body), false);
    let since = tokio::time::Instant::now();
    loop {
        match call(shared, address, &access, &found, parts, (&mut body, since), request_id).await {
            // An endpoint that has taken the body must confirm such a problem itself.
            Err(problem)
                if Shared::depends_on_code(&problem) && body.is_some() && !is_confirmed => {}
            response => return response,
        }
        shared.confirm_code(since).boxed().await?;
        is_confirmed = true;
    }
}

/// Calls the endpoint of an authorized request.
///
/// Only commands are awaited in place. The other futures are boxed, because every command would
/// otherwise pay for the size of the largest.
async fn call(
    shared: &Arc<Shared>,
    address: &ListenAddress,
    access: &Access,
    found: &Match<'_>,
    parts: &Parts,
    (body, since): (&mut Option<impl RequestBody>, tokio::time::Instant),
    request_id: &RequestId,
) -> HttpResult {
    use Endpoint::*;
    let mut body = || body.take().ok_or_else(|| Problem::internal("the body was read twice"));
    let (app, query) = (&shared.app, parts.uri.query());
    let parameters @ [entity_type, id, _] = found.parameters();
    let entity = |right: fn(_) -> _| {
        let right: Right<'_> = right(entity_type);
        shared.resolve(access, since, move |types| types.entity(entity_type, id, right)).boxed()
    };
    let response = match (found.endpoint, parameters) {
        (Command | InternalCommand, [.., command]) => {
            let is_operator = found.endpoint == InternalCommand;
            let target = Target { entity_type, entity_id: Some(id), command };
            return commands::run(shared, access, target, is_operator, parts, body()?, request_id)
                .await;
        }
        (CreateEntity, [_, command, _]) => {
            let target = Target { entity_type, entity_id: None, command };
            return commands::run(shared, access, target, false, parts, body()?, request_id).await;
        }
        (CommandResult, [.., command_id]) => {
            let entity = entity(Right::SomeCommand).await?;
            commands::look_up(app, access, entity, command_id, parts, request_id).boxed()
        }
        (ListEntities, _) => read_type(shared, access, entity_type, parts).boxed(),
        (ReadEntity, _) => documents::one(app, entity(Right::Read).await?, parts).boxed(),
        (EraseEntity, _) => {
            let entity = entity(Right::Erase).await?;
            let erase = async move {
                let erased = erase::run(shared, access, entity.clone(), query, request_id).await;
                if erased.as_ref().is_err_and(|it| it.code() == Code::EntityNotFound) {
                    failures::forget(app, entity).await;
                }
                erased
            };
            erase.boxed()
        }
        (EraseCaller, [name, ..]) => erase::caller(shared, access, name, query, request_id).boxed(),
        (EntityEvents, _) => reads::events(shared, entity(Right::History).await?, parts).boxed(),
        (BundleEvents, [.., version]) => {
            bundle_events::list(shared, access, entity(Right::History).await?, version, query)
                .boxed()
        }
        (EntityTasks, _) => {
            tasks::of_entity(shared, access, entity(Right::History).await?, parts).boxed()
        }
        (BulkCommands, _) => {
            bulk::run(shared.clone(), access.clone(), body()?, request_id.clone(), parts).boxed()
        }
        (Bundle, _) => bundles::run(shared, access, parts, body()?, request_id).boxed(),
        (Hook, [name, ..]) => hooks::receive(shared, name, parts, body()?, request_id).boxed(),
        (ReadEntities, _) => documents::many(shared, access, parts, body()?).boxed(),
        (Feed, _) => feed::run(shared, access, parts, body()?, request_id).boxed(),
        (Find, _) => find(shared, access, parts, body()?).boxed(),
        (Watch, _) => watch(shared, access, parts, body()?, request_id).boxed(),
        (QueryView, [view, ..]) => read_view(shared, access, view, None, parts).boxed(),
        (ViewRow, [view, key, _]) => read_view(shared, access, view, Some(key), parts).boxed(),
        (ListViews, _) => views::list(app, query).boxed(),
        (DeadLetters, [view, ..]) => views::dead_letters(app, access, view, query).boxed(),
        (RetryDeadLetters, [view, ..]) => {
            views::settle(app, access, view, Settle::Retry, query).boxed()
        }
        (SkipDeadLetters, [view, ..]) => {
            views::settle(app, access, view, Settle::Skip, query).boxed()
        }
        (RebuildView, [view, ..]) => views::rebuild(app, access, view, query).boxed(),
        (DropView, [view, ..]) => views::drop(app, view, query).boxed(),
        (ListTasks, _) => tasks::list(app, access, query).boxed(),
        (CancelTask, task) => tasks::cancel(app, access, task, query, request_id).boxed(),
        (RunTask, task) => tasks::run(app, access, task, query).boxed(),
        (ReleaseCalls, _) => tasks::release(app, query).boxed(),
        (ListJobs, _) => jobs::list(app, access, query).boxed(),
        (ReadJob | CancelJob, [name, ..]) => jobs::one(app, access, name, parts).boxed(),
        (StartJob, [name, ..]) => jobs::start(shared, access, name, parts, body()?).boxed(),
        (ListFailures, _) => failures::list(app, access, query).boxed(),
        (Statistics, _) => statistics::show(shared, query).boxed(),
        (ListDeliveries, _) => deliveries::list(shared, query).boxed(),
        (ResetDelivery, [name, ..]) => deliveries::reset(shared, name, query).boxed(),
        (DropDelivery, [name, ..]) => deliveries::drop(shared, name, query).boxed(),
        (ClusterStatus, _) => cluster::status(shared, query).boxed(),
        (ArchiveStatus, _) => archive::status(app, query).boxed(),
        (ArchiveFiles, _) => archive::files(app, query).boxed(),
        (RunArchive, _) => archive::act(shared, Task::Run, query).boxed(),
        (VerifyArchive, _) => archive::act(shared, Task::Verify, query).boxed(),
        (RestoreArchive, _) => archive::act(shared, Task::Restore, query).boxed(),
        (Reload, _) => handlers::reload(shared, query).boxed(),
        (ListReleases, _) => releases::list(shared, query).boxed(),
        (Deploy, _) => releases::deploy(shared, address, access, parts, body()?).boxed(),
        (EndReleases, _) => releases::turn_off(shared, address, access, parts).boxed(),
        (MigrationStatus | RetryMigration, _) => handlers::migrate(app, parts).boxed(),
        (ReadClock, _) => return clock::show(query),
        (MoveClock, _) => clock::change(shared, parts, body()?).boxed(),
        (Index, _) => return Ok(monitoring::index(access)),
        (OpenApi, _) => openapi::openapi(app, address.audience, access, parts).boxed(),
        (Schemas, _) => return openapi::schemas(app, access, parts),
        (ProblemPage, [code, ..]) => return problem_pages::page(app, access, code, &parts.headers),
        (Console, _) => return console::file(app, None, parts),
        (ConsoleFile, [name, ..]) => return console::file(app, Some(name), parts),
        (Live, _) => return Ok(monitoring::live()),
        (Ready, _) => monitoring::ready(shared, access).boxed(),
        (Metrics, _) => monitoring::metrics(shared).map(Ok).boxed(),
        (Heartbeat, _) => cluster::heartbeat(shared, parts, body()?).boxed(),
        (NodeView, _) => cluster::confirm_view(shared, parts, body()?).boxed(),
        (NodeChanges, _) => cluster::report_changes(shared, parts, body()?).boxed(),
        (NodeFailures, _) => failures::report(shared, parts, body()?).boxed(),
        (NodeStatistics, _) => statistics::report(shared, parts, body()?).boxed(),
        (NodeClients, _) => cluster::report_clients(shared, parts, body()?).boxed(),
        (NodeGather, _) => cluster::gather(shared, parts, body()?).boxed(),
        (NodeArchive, _) => cluster::confirm_archive(shared, parts, body()?).boxed(),
        (NodeCode, _) => cluster::report_code(shared, parts, body()?).boxed(),
        (Link, _) => cluster::link(app, parts, body()?).boxed(),
        (MethodNotAllowed, _) => {
            return Err(Problem::method_not_allowed(&routes::allow(parts.uri.path())));
        }
    };
    response.await
}
