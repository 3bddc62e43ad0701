//! Answers one request: leads it to what its path and method ask for, and adds what every answer
//! carries.

use super::body::Body;
use super::commands::{self, Target};
use super::door::Door;
use super::incoming::ClientCertificate;
use super::problem::{Code, Problem};
use super::rates::Origin;
use super::read_body::RequestBody;
use super::request::{self, Media};
use super::request_id::{REQUEST_ID, RequestId};
use super::rights::Needs;
use super::routes::{RESOURCES, Route};
use super::traced::RequestSpan;
use super::unread::Outgoing;
use super::{
    App, Shared, answers, archive, bulk, bundles, clock, cluster, console, counted, description,
    documents, explanations, feed, listing, minimum, operations, reads, tasks, views,
};
use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_LENGTH, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, Version};
use quokka_engine::cluster::peer::FORWARDED;
use quokka_platform::access::{Access, Credentials, Right};
use quokka_platform::traces::Tracer;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;
use tracing::Instrument;

/// Answers one request.
pub(super) async fn answer(
    shared: &Arc<Shared>,
    door: &Door,
    request: Request<impl RequestBody>,
) -> Response<Body> {
    let (mut parts, body) = request.into_parts();
    let (began, route) = (Instant::now(), Route::find(parts.uri.path()));
    let label = counted::label(route.as_ref(), &parts.method);
    let mut request_id = RequestId::of(&parts.headers);
    let traced = Tracer::installed().and_then(|tracer| {
        let scheme = if shared.app.options.tls.is_some() { "https" } else { "http" };
        RequestSpan::begin(tracer, &parts, route.as_ref(), &mut request_id, scheme)
    });
    if let Some(traced) = &traced {
        parts.extensions.insert(traced.clone());
    }
    let (id, trace_id) = (request_id.as_str(), request_id.trace_id());
    // A span costs time at every request, so there is one only where the request carries a trace or
    // the log is at debug.
    let span = match trace_id {
        Some(_) => tracing::error_span!("request", request_id = id, trace_id),
        None => tracing::debug_span!("request", request_id = id),
    };
    let (page, refused) = match door.browsers.check(&parts) {
        Ok(page) => (page, None),
        Err(problem) => (None, Some(problem)),
    };
    // Pinned here, or this future would have room for it twice.
    let dispatched = pin!(async {
        match (refused, page.as_ref().and_then(|page| page.preflight(&parts))) {
            (Some(problem), _) => Err(problem),
            (None, Some(response)) => Ok(response),
            (None, None) => dispatch(shared, door, route, &parts, body, &request_id).await,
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
    shared.requests.count(label, response.status().as_u16(), began.elapsed());
    let headers = response.headers_mut();
    if shared.app.health.is_draining() && parts.version < Version::HTTP_2 {
        // So that the client's next request goes through the balancer again.
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
    }
    headers.entry(answers::HANDLED_BY).or_insert_with(|| shared.node.clone());
    if let Some(by) =
        parts.headers.get(FORWARDED).filter(|_| shared.app.cluster.is_of_this_cluster(&parts))
    {
        headers.insert(FORWARDED, by.clone());
    }
    headers.insert(REQUEST_ID, request_id.header());
    if let Some(page) = &page {
        page.allow(headers);
    }
    if let Some(traced) = &traced {
        traced.answered(&response);
    }
    response
}

async fn dispatch(
    shared: &Arc<Shared>,
    door: &Door,
    route: Option<Route<'_>>,
    parts: &Parts,
    body: impl RequestBody,
    request_id: &RequestId,
) -> Result<Response<Body>, Problem> {
    let path = parts.uri.path();
    let route = route.ok_or_else(|| Problem::not_found(path, RESOURCES))?;
    let needs = route.needs(&parts.method);
    let is_here = door.answers.leads_to(&needs);
    let is_audited = needs.is_audited(&parts.method);
    let is_counted = !matches!(needs, Needs::Nothing | Needs::Node);
    let admitted = admit(&shared.app, parts, needs).await;
    if is_counted {
        let by = admitted.as_ref().unwrap_or(&Access::Nobody);
        shared.rates.take(by, Origin::of(parts), 1)?;
    }
    let access = admitted?;
    if is_counted {
        door.browsers
            .check_caller(parts, &access, || shared.app.cluster.is_of_this_cluster(parts))?;
    }
    if !is_here {
        let detail = "this server answers that at another of its addresses (admin.listen)";
        return Err(Problem::new(Code::NotFound, detail));
    }
    if is_audited {
        // Before it is done: whoever goes away meanwhile has done it all the same.
        tracing::info!(target: "quokka::audit", caller = access.name(), method = %parts.method, path, request_id = request_id.as_str(), "audit");
    }
    lead(shared, door, &access, &route, parts, body, request_id).await
}

/// Leads a request to what answers it. Large futures are boxed: every command would pay for the
/// largest.
async fn lead(
    shared: &Arc<Shared>,
    door: &Door,
    access: &Access,
    route: &Route<'_>,
    parts: &Parts,
    body: impl RequestBody,
    request_id: &RequestId,
) -> Result<Response<Body>, Problem> {
    let (app, headers, query) = (&shared.app, &parts.headers, parts.uri.query());
    match (route, &parts.method) {
        (Route::Entity(entity_type, command), &Method::POST) => {
            let target = Target { entity_type, entity_id: None, command };
            commands::run(shared, access, target, parts, body, request_id).await
        }
        (Route::Command(entity_type, entity_id, command), &Method::POST) => {
            let target = Target { entity_type, entity_id: Some(entity_id), command };
            commands::run(shared, access, target, parts, body, request_id).await
        }
        (Route::Commands, &Method::POST) => {
            request::check_accept(headers, Media::Lines)?;
            if !body.is_end_stream() {
                request::check_content(headers, Media::Lines)?;
            }
            request::parameters(query, [])?;
            Ok(bulk::run(shared.clone(), access.clone(), body, request_id.clone(), parts).await)
        }
        (Route::Bundles, &Method::POST) => {
            Box::pin(bundles::run(shared, access, parts, body, request_id)).await
        }
        (Route::Reads, &Method::POST) => {
            Box::pin(documents::many(shared, access, parts, body)).await
        }
        (Route::Reshape, &Method::POST) => Box::pin(operations::reshape(app, parts)).await,
        (Route::Clock, &Method::POST) => Box::pin(clock::change(shared, parts, body)).await,
        (Route::Reload, &Method::POST) => operations::reload(shared, query).await,
        (Route::SettleDeadLetters(view, how), &Method::POST) => {
            views::settle(app, access, view, *how, query).await
        }
        (Route::Rebuild(view), &Method::POST) => views::rebuild(app, access, view, query).await,
        (Route::Entity(entity_type, entity_id), &Method::DELETE) => {
            let entity =
                app.types(access).entity(entity_type, entity_id, Right::Erase(entity_type))?;
            archive::erase(shared, access, entity, query, request_id).await
        }
        (Route::ActOnArchive(task), &Method::POST) => {
            Box::pin(archive::act(shared, *task, query)).await
        }
        (Route::Task(entity_type, entity_id, name), &Method::DELETE) => {
            let task = tasks::named(app, access, [entity_type, entity_id, name], parts)?;
            Box::pin(tasks::cancel(app, access, task, request_id)).await
        }
        (Route::RunTask(entity_type, entity_id, name), &Method::POST) => {
            let task = tasks::named(app, access, [entity_type, entity_id, name], parts)?;
            Box::pin(tasks::run(app, access, task)).await
        }
        (Route::ReleaseCalls, &Method::POST) => Box::pin(tasks::release(app, parts)).await,
        (Route::Heartbeat, &Method::POST) => cluster::heartbeat(shared, parts, body).await,
        (Route::ViewQuestion, &Method::POST) => {
            cluster::answer_view_question(shared, parts, body).await
        }
        (Route::ArchiveQuestion, &Method::POST) => {
            cluster::answer_archive_question(shared, parts, body).await
        }
        (Route::Link, &Method::POST) => Box::pin(cluster::link(app, parts, body)).await,
        (Route::Feed, &Method::GET | &Method::HEAD) => {
            Box::pin(feed::run(shared, access, parts, request_id)).await
        }
        (Route::View(view), &Method::GET) if request::prefers_events(headers) => {
            Box::pin(views::follow(shared, access, view, None, parts)).await
        }
        (Route::Document(view, key), &Method::GET) if request::prefers_events(headers) => {
            Box::pin(views::follow(shared, access, view, Some(key), parts)).await
        }
        (_, &Method::GET | &Method::HEAD) => {
            Box::pin(read(shared, door, access, route, parts, request_id)).await
        }
        _ => Err(Problem::method_not_allowed(route.allow())),
    }
}

/// Finds out who asks, and refuses who may not.
async fn admit(app: &App, parts: &Parts, needs: Needs<'_>) -> Result<Access, Problem> {
    let mut shown = parts.headers.get_all(AUTHORIZATION).iter().map(HeaderValue::as_bytes);
    let authorization = match (shown.next(), shown.next()) {
        (one, None) => one,
        // Nobody knows which of them is meant.
        (_, Some(_)) => Some(&[][..]),
    };
    let certificate = parts.extensions.get::<ClientCertificate>();
    let certificate = certificate.map_or(&[][..], |shown| &shown.names);
    let shown = Credentials { authorization, certificate };
    // Nodes prove themselves where they are answered.
    if matches!(needs, Needs::Nothing | Needs::Node) {
        return Ok(app.callers.recognise(shown).unwrap_or_default());
    }
    let access = app.callers.authenticate(shown).await.map_err(Problem::unauthenticated)?;
    let is_allowed = match needs {
        Needs::Nothing | Needs::Node | Needs::Caller | Needs::Reader => true,
        Needs::Right(right) => access.allows(right),
        Needs::On(right, id) => access.allows_on(right, id),
    };
    if is_allowed { Ok(access) } else { Err(Problem::forbidden()) }
}

async fn read(
    shared: &Shared,
    door: &Door,
    access: &Access,
    route: &Route<'_>,
    parts: &Parts,
    request_id: &RequestId,
) -> Result<Response<Body>, Problem> {
    let (app, query) = (&shared.app, parts.uri.query());
    // Monitors and people get what there is, whatever they accept.
    let is_for_any = matches!(
        route,
        Route::Index
            | Route::Live
            | Route::Ready
            | Route::Metrics
            | Route::Explanation(_)
            | Route::Console(_)
    );
    if !is_for_any && route.allow().starts_with("GET") {
        request::check_accept(&parts.headers, Media::Json)?;
    }
    match route {
        Route::Index => Ok(operations::index(access)),
        Route::Live => Ok(operations::live()),
        Route::Ready => operations::ready(shared, access).await,
        Route::Metrics => Ok(operations::metrics(app).await),
        Route::OpenApi => description::openapi(app, door.answers, access, parts).await,
        Route::Schemas => description::schemas(app, access, parts),
        Route::Explanation(code) => explanations::page(app, access, code, &parts.headers),
        Route::Console(name) if app.options.has_console => console::file(*name, parts),
        Route::Console(_) => Err(console::is_off()),
        Route::Clock => clock::show(query),
        Route::Reshape => operations::reshape(app, parts).await,
        Route::Cluster => cluster::status(app, query).await,
        Route::Archive => archive::status(app, query).await,
        Route::ArchivedFiles => archive::files(app, query).await,
        Route::Views => views::list(app, query).await,
        Route::View(view) => views::query(shared, access, view, parts).await,
        Route::Document(view, key) => views::document(app, access, view, key, query).await,
        Route::DeadLetters(view) => views::dead_letters(app, access, view, query).await,
        Route::Entities(entity_type) => {
            let types = app.types(access);
            types.find(entity_type, Right::Read(entity_type))?;
            let source = minimum::source(app, query, listing::PARAMETERS)?;
            let (entity_type, listing, shows_states) =
                listing::find(&source, access, &types, entity_type, query).await?;
            match shows_states {
                true => documents::listed(shared, &source, &entity_type, listing, parts).await,
                false => listing::respond(&listing),
            }
        }
        Route::Entity(entity_type, entity_id) => {
            let right = Right::Read(entity_type);
            let entity = app.types(access).entity(entity_type, entity_id, right)?;
            documents::one(app, &entity, parts).await
        }
        Route::Command(entity_type, entity_id, name) if name == "events" => {
            let right = Right::History(entity_type);
            let entity = app.types(access).entity(entity_type, entity_id, right)?;
            let source = minimum::source(app, query, reads::OF_HISTORY)?;
            let turn = Outgoing::page_turn(parts, &shared.stop).await?;
            reads::history(&source, &entity, query).await.map(|response| turn.with(response))
        }
        Route::Command(entity_type, entity_id, name) if name == "tasks" => {
            let right = Right::History(entity_type);
            let entity = app.types(access).entity(entity_type, entity_id, right)?;
            let turn = Outgoing::page_turn(parts, &shared.stop).await?;
            tasks::of_entity(app, access, entity, query).await.map(|response| turn.with(response))
        }
        Route::Tasks => tasks::list(app, access, query).await,
        Route::Answer(entity_type, entity_id, command_id) => {
            let right = Right::SomeCommand(entity_type);
            let entity = app.types(access).entity(entity_type, entity_id, right)?;
            commands::look_up(app, access, &entity, command_id, parts, request_id).await
        }
        Route::Command(..)
        | Route::SettleDeadLetters(..)
        | Route::Rebuild(_)
        | Route::ActOnArchive(_)
        | Route::Task(..)
        | Route::RunTask(..)
        | Route::ReleaseCalls
        | Route::Reload
        | Route::Commands
        | Route::Reads
        | Route::Bundles
        | Route::Feed
        | Route::Heartbeat
        | Route::ViewQuestion
        | Route::ArchiveQuestion
        | Route::Link => Err(Problem::method_not_allowed(route.allow())),
    }
}
