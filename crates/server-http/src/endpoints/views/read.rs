//! Routes a read of a view or a type, by its parameters and its `Accept` header.

use super::page::{self, Page, QueryText, how_to_query};
use super::wait::unknown_view;
use super::{csv, document, subscribe};
use crate::context::Context;
use crate::endpoints::{documents, listing, unique};
use crate::protocol::{Code, HttpResult, Media, Problem, RequestBody, body, request, uncached};
use crate::transport::Client;
use hyper::Method;
use hyper::http::request::Parts;
use quokka_core::Json;
use quokka_platform::access::Right;
use quokka_views::Reads;
use quokka_views::collection::documents::{type_of, view_of};
use quokka_views::offload::offload;
use quokka_views::query::compile::min_syntax;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A client that half-closes its connection still gets the result of a query that ends this soon.
const WATCHED_AFTER: Duration = Duration::from_secs(1);

/// `GET /v1/views/{view}` and `GET /v1/views/{view}/{key}`.
pub(crate) async fn read_view(context: Context<'_>, name: &str, key: Option<&str>) -> HttpResult {
    let Context { app, access, parts, .. } = context;
    // The view of a type is read with the permissions of the type, at its own route.
    if type_of(name).is_some() {
        return Err(unknown_view(app, access, name));
    }
    let text = QueryText::of_url(context.query());
    match (key, preferred(parts)) {
        (None, media) => query(context, name, &text, media).await,
        (key, Media::Events) => subscribe::follow(context, (name, key), &text).await,
        (Some(key), _) => {
            request::check_accept(&parts.headers, Media::Json)?;
            document::document(context, name, key).await
        }
    }
}

/// `GET /v1/entities/{type}`: the listing, a lookup by a unique value, or a query.
pub(crate) async fn read_type(context: Context<'_>, name: &str) -> HttpResult {
    let Context { app, parts, .. } = context;
    // An unknown type is reported before an invalid query.
    let (entity_type, constraints) = {
        let types = context.types();
        let (entity_type, code) = types.find(name, Right::Read(name))?;
        (entity_type.clone(), code.description().functions.unique.clone())
    };
    let pairs = request::pairs(context.query())?;
    if pairs.iter().any(|(name, _)| name.starts_with(unique::PREFIX)) {
        request::check_accept(&parts.headers, Media::Json)?;
        return unique::look_up(context, &entity_type, &constraints, &pairs).await;
    }
    let (view, media) = (view_of(name), preferred(parts));
    let unlisted = pairs.iter().find(|(name, _)| !listing::PARAMETERS.contains(&name.as_str()));
    let is_minimum = |(name, value): &(String, String)| {
        name == "min"
            && value != "any"
            && !value.split(',').next().is_some_and(min_syntax::is_position)
    };
    let is_query = unlisted.is_some() || media != Media::Json || pairs.iter().any(is_minimum);
    if is_query && app.views.has_code(view.as_str()) {
        let text = QueryText::of_url(context.query());
        return query(context, view.as_str(), &text, media).await;
    }
    let advice = how_to_query(name);
    if let Some((parameter, _)) = unlisted {
        let advice = match constraints.contains(parameter) {
            true => format!("to look up a unique value, write {}{parameter}=…", unique::PREFIX),
            false => advice,
        };
        let known = listing::PARAMETERS.join(", ");
        let detail = format!("unknown parameter; expected one of {known}; {advice}");
        return Err(Problem::invalid_query(parameter, detail));
    }
    request::check_accept(&parts.headers, Media::Json).map_err(|problem| match media {
        Media::Json => problem,
        _ => Problem::new(Code::NotAcceptable, format!("{}; {advice}", problem.detail())),
    })?;
    documents::list(context, name).await
}

/// `POST /v1/find`.
pub(crate) async fn find(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    let Context { app, shared, access, parts, .. } = context;
    let since = Instant::now();
    context.parameters([])?;
    let body = context.read_body(body, Media::Json).await?;
    let json = offload(body.len(), || Json::canonical(&body)).await;
    let json = json.map_err(|error| Problem::malformed_json(&error))?;
    let run = || async {
        let view = offload(json.len(), || page::view_in(app, access, &json)).await?;
        query(context, &view, &QueryText::Body(json.clone()), preferred(parts)).await
    };
    shared.with_active_code(since, run).await
}

fn preferred(parts: &Parts) -> Media {
    if request::prefers_csv(&parts.headers) {
        Media::Csv
    } else if parts.method != Method::HEAD && request::wants_events(&parts.headers) {
        Media::Events
    } else {
        Media::Json
    }
}

async fn query(context: Context<'_>, view: &str, text: &QueryText, media: Media) -> HttpResult {
    let Context { app, access, parts, .. } = context;
    if media == Media::Events {
        return subscribe::follow(context, (view, None), text).await;
    }
    request::check_accept(&parts.headers, media)?;
    loop {
        let epoch = app.views.epoch();
        let (generation, parameters) = page::prepare(app, access, view, text).await?;
        let page = Page::new(generation.clone(), access, parameters)?;
        let may_take_long = page.reads() == Reads::Many;
        let response = tokio::select! {
            biased;
            response = respond(context, page, media) => response,
            problem = client_left(parts), if may_take_long => return Err(problem),
        };
        // The rows of a replaced generation may have been removed before they were read.
        if page::is_replaced(app, &generation) {
            continue;
        }
        let response = response?;
        if app.views.has_lasted(epoch, &generation).await.map_err(Problem::store)? {
            return Ok(response);
        }
    }
}

async fn respond(context: Context<'_>, page: Page, media: Media) -> HttpResult {
    if media == Media::Csv {
        return csv::export(context, page).await;
    }
    // Wait for the connection's turn first, so that a client that is not reading holds no query
    // slot.
    let turn = context.page_turn().await?;
    Ok(turn.with(uncached(body::response(page.read(context.app).await?))))
}

/// Returns once the client of a long query has closed its end of the connection.
async fn client_left(parts: &Parts) -> Problem {
    sleep(WATCHED_AFTER).await;
    Client::of(parts).watch().left().await;
    Problem::invalid_request("the connection was closed during the query")
}
