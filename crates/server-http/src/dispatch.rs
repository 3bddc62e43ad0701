//! Takes a request through the policy checks to its endpoint, and adds the headers, metrics and
//! traces that all responses share.

#[cfg(test)]
mod access_tests;

use super::conditions;
use super::context::Context;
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
    let latency = began.elapsed();
    shared.requests.count(label, response.status().as_u16(), latency);
    if route.is_some_and(|it| it.has(Flag::Foreground)) && !response.status().is_server_error() {
        shared.app.partitions.log().pacer().note_request(latency);
    }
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
    if found.endpoint != Endpoint::MethodNotAllowed {
        if found.route.has(Flag::Json) {
            request::check_accept(&parts.headers, Media::Json)?;
        }
        conditions::check(found.route, &parts.method, &parts.headers)?;
    }
    let context = Context { app: &shared.app, shared, access: &access, parts, request_id };
    let (mut body, mut is_confirmed) = (Some(body), false);
    let since = tokio::time::Instant::now();
    loop {
        match call(context, address, &found, &mut body, since).await {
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
    context: Context<'_>,
    address: &ListenAddress,
    found: &Match<'_>,
    body: &mut Option<impl RequestBody>,
    since: tokio::time::Instant,
) -> HttpResult {
    use Endpoint::*;
    let mut body = || body.take().ok_or_else(|| Problem::internal("the body was read twice"));
    let Context { app, shared, access, parts, .. } = context;
    let parameters @ [entity_type, id, _] = found.parameters();
    let entity = |right: fn(_) -> _| {
        let right: Right<'_> = right(entity_type);
        shared.resolve(access, since, move |types| types.entity(entity_type, id, right)).boxed()
    };
    let response = match (found.endpoint, parameters) {
        (Command | InternalCommand, [.., command]) => {
            let is_operator = found.endpoint == InternalCommand;
            let target = Target { entity_type, entity_id: Some(id), command };
            return commands::run(context, target, is_operator, body()?).await;
        }
        (CreateEntity, [_, command, _]) => {
            let target = Target { entity_type, entity_id: None, command };
            return commands::run(context, target, false, body()?).await;
        }
        (CommandResult, [.., command_id]) => {
            let entity = entity(Right::SomeCommand).await?;
            commands::look_up(context, entity, command_id).boxed()
        }
        (ListEntities, _) => read_type(context, entity_type).boxed(),
        (ReadEntity, _) => documents::one(context, entity(Right::Read).await?).boxed(),
        (EraseEntity, _) => {
            let entity = entity(Right::Erase).await?;
            let body = body()?;
            let erase = async move {
                let erased = erase::run(context, entity.clone(), body).await;
                if erased.as_ref().is_err_and(|it| it.code() == Code::EntityNotFound) {
                    failures::forget(app, entity).await;
                }
                erased
            };
            erase.boxed()
        }
        (EraseCaller, [name, ..]) => erase::caller(context, name).boxed(),
        (EntityEvents, _) => reads::events(context, entity(Right::History).await?).boxed(),
        (BundleEvents, [.., version]) => {
            bundle_events::list(context, entity(Right::History).await?, version).boxed()
        }
        (EntityTasks, _) => tasks::of_entity(context, entity(Right::History).await?).boxed(),
        (BulkCommands, _) => bulk::run(context, body()?).boxed(),
        (Bundle, _) => bundles::run(context, body()?).boxed(),
        (Hook, [name, ..]) => hooks::receive(context, name, body()?).boxed(),
        (ReadEntities, _) => documents::many(context, body()?).boxed(),
        (Feed, _) => feed::run(context, body()?).boxed(),
        (Find, _) => find(context, body()?).boxed(),
        (Watch, _) => watch(context, body()?).boxed(),
        (QueryView, [view, ..]) => read_view(context, view, None).boxed(),
        (ViewRow, [view, key, _]) => read_view(context, view, Some(key)).boxed(),
        (ListViews, _) => views::list(context).boxed(),
        (DeadLetters, [view, ..]) => views::dead_letters(context, view).boxed(),
        (RetryDeadLetters, [view, ..]) => views::settle(context, view, Settle::Retry).boxed(),
        (SkipDeadLetters, [view, ..]) => views::settle(context, view, Settle::Skip).boxed(),
        (RebuildView, [view, ..]) => views::rebuild(context, view).boxed(),
        (DropView, [view, ..]) => views::drop(context, view).boxed(),
        (ListTasks, _) => tasks::list(context).boxed(),
        (CancelTask, task) => tasks::cancel(context, task).boxed(),
        (RunTask, task) => tasks::run(context, task).boxed(),
        (ReleaseCalls, _) => tasks::release(context).boxed(),
        (ListJobs, _) => jobs::list(context).boxed(),
        (ReadJob | CancelJob, [name, ..]) => jobs::one(context, name).boxed(),
        (StartJob, [name, ..]) => jobs::start(context, name, body()?).boxed(),
        (ListFailures, _) => failures::list(context).boxed(),
        (Statistics, _) => statistics::show(context).boxed(),
        (ListDeliveries, _) => deliveries::list(context).boxed(),
        (ResetDelivery, [name, ..]) => deliveries::reset(context, name).boxed(),
        (DropDelivery, [name, ..]) => deliveries::drop(context, name).boxed(),
        (ClusterStatus, _) => cluster::status(context).boxed(),
        (ArchiveStatus, _) => archive::status(context).boxed(),
        (ArchiveFiles, _) => archive::files(context).boxed(),
        (RunArchive, _) => archive::act(context, Task::Run).boxed(),
        (VerifyArchive, _) => archive::act(context, Task::Verify).boxed(),
        (RestoreArchive, _) => archive::act(context, Task::Restore).boxed(),
        (Reload, _) => handlers::reload(context).boxed(),
        (ListReleases, _) => releases::list(context).boxed(),
        (Deploy, _) => releases::deploy(context, address, body()?).boxed(),
        (EndReleases, _) => releases::turn_off(context, address).boxed(),
        (MigrationStatus | RetryMigration, _) => handlers::migrate(context).boxed(),
        (ReadClock, _) => return clock::show(context),
        (MoveClock, _) => clock::change(context, body()?).boxed(),
        (Index, _) => return Ok(monitoring::index(access)),
        (OpenApi, _) => openapi::openapi(context, address.audience).boxed(),
        (Schemas, _) => return openapi::schemas(context),
        (ProblemPage, [code, ..]) => return problem_pages::page(app, access, code, &parts.headers),
        (Console, _) => return console::file(app, None, parts),
        (ConsoleFile, [name, ..]) => return console::file(app, Some(name), parts),
        (Live, _) => return Ok(monitoring::live()),
        (Ready, _) => monitoring::ready(shared, access).boxed(),
        (Metrics, _) => monitoring::metrics(shared).map(Ok).boxed(),
        (Heartbeat, _) => cluster::heartbeat(context, body()?).boxed(),
        (NodeView, _) => cluster::confirm_view(context, body()?).boxed(),
        (NodeChanges, _) => cluster::report_changes(context, body()?).boxed(),
        (NodeFailures, _) => failures::report(context, body()?).boxed(),
        (NodeStatistics, _) => statistics::report(context, body()?).boxed(),
        (NodeImpact, _) => cluster::report_impact(context, body()?).boxed(),
        (NodeGather, _) => cluster::gather(context, body()?).boxed(),
        (NodeArchive, _) => cluster::confirm_archive(context, body()?).boxed(),
        (NodeCode, _) => cluster::report_code(context, body()?).boxed(),
        (Link, _) => cluster::link(context, body()?).boxed(),
        (MethodNotAllowed, _) => {
            return Err(Problem::method_not_allowed(&routes::allow(parts.uri.path())));
        }
    };
    response.await
}
