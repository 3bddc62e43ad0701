//! Routes a read of a view or a type, by its parameters and its `Accept` header.

use super::page::{self, Page, QueryText, how_to_query};
use super::query_syntax::TOKEN;
use super::wait::unknown_view;
use super::{csv, document, subscribe};
use crate::endpoints::{documents, listing, unique};
use crate::protocol::{Code, HttpResult, Media, Problem, RequestBody, body, request, uncached};
use crate::state::Shared;
use crate::transport::Outgoing;
use hyper::Method;
use hyper::http::request::Parts;
use quokka_core::Json;
use quokka_platform::access::{Access, Right};
use quokka_views::collection::documents::{type_of, view_of};
use quokka_views::offload::offload;
use std::sync::Arc;
use tokio::time::Instant;

/// `GET /v1/views/{view}` and `GET /v1/views/{view}/{key}`.
pub(crate) async fn read_view(
    shared: &Arc<Shared>,
    access: &Access,
    name: &str,
    key: Option<&str>,
    parts: &Parts,
) -> HttpResult {
    // The view of a type is read with the permissions of the type, at its own route.
    if type_of(name).is_some() {
        return Err(unknown_view(&shared.app, access, name));
    }
    let text = QueryText::of_url(parts.uri.query());
    match (key, preferred(parts)) {
        (None, media) => query(shared, access, (name, &text), media, parts).await,
        (key, Media::Events) => subscribe::follow(shared, access, (name, key), &text, parts).await,
        (Some(key), _) => {
            request::check_accept(&parts.headers, Media::Json)?;
            document::document(&shared.app, access, name, key, parts.uri.query()).await
        }
    }
}

/// `GET /v1/entities/{type}`: the listing, a lookup by a unique value, or a query.
pub(crate) async fn read_type(
    shared: &Arc<Shared>,
    access: &Access,
    name: &str,
    parts: &Parts,
) -> HttpResult {
    let app = &shared.app;
    // An unknown type is reported before an invalid query.
    let (entity_type, constraints) = {
        let types = app.types(access);
        let (entity_type, code) = types.find(name, Right::Read(name))?;
        (entity_type.clone(), code.description().functions.unique.clone())
    };
    let pairs = request::pairs(parts.uri.query())?;
    if pairs.iter().any(|(name, _)| name.starts_with(unique::PREFIX)) {
        request::check_accept(&parts.headers, Media::Json)?;
        return unique::look_up(app, access, &entity_type, &constraints, &pairs).await;
    }
    let (view, media) = (view_of(name), preferred(parts));
    let unlisted = pairs.iter().find(|(name, _)| !listing::PARAMETERS.contains(&name.as_str()));
    let is_minimum = |(name, value): &(String, String)| {
        name == "min" && value != "any" && !value.starts_with(TOKEN)
    };
    let is_query = unlisted.is_some() || media != Media::Json || pairs.iter().any(is_minimum);
    if is_query && app.views.has_code(view.as_str()) {
        let text = QueryText::of_url(parts.uri.query());
        return query(shared, access, (view.as_str(), &text), media, parts).await;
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
    documents::list(shared, access, name, parts).await
}

/// `POST /v1/find`.
pub(crate) async fn find(
    shared: &Arc<Shared>,
    access: &Access,
    parts: &Parts,
    body: impl RequestBody,
) -> HttpResult {
    let since = Instant::now();
    request::parameters(parts.uri.query(), [])?;
    request::check_content(&parts.headers, Media::Json)?;
    let body = shared.read_body(body, shared.app.options.body_max).await?;
    let json = offload(body.len(), || Json::canonical(&body)).await;
    let json = json.map_err(|error| Problem::malformed_json(&error))?;
    let run = || async {
        let view = offload(json.len(), || page::view_in(&shared.app, access, &json)).await?;
        query(shared, access, (&view, &QueryText::Body(json.clone())), preferred(parts), parts)
            .await
    };
    shared.with_active_code(since, run).await
}

fn preferred(parts: &Parts) -> Media {
    if request::prefers_csv(&parts.headers) {
        Media::Csv
    } else if parts.method != Method::HEAD && request::prefers_events(&parts.headers) {
        Media::Events
    } else {
        Media::Json
    }
}

async fn query(
    shared: &Arc<Shared>,
    access: &Access,
    (view, text): (&str, &QueryText),
    media: Media,
    parts: &Parts,
) -> HttpResult {
    if media == Media::Events {
        return subscribe::follow(shared, access, (view, None), text, parts).await;
    }
    request::check_accept(&parts.headers, media)?;
    let (view, parameters) = page::prepare(&shared.app, access, view, text).await?;
    let page = Page::new(view, access, parameters)?;
    if media == Media::Csv {
        return csv::export(shared, access, page, parts).await;
    }
    // Wait for the connection's turn first, so that a client that is not reading holds no query
    // slot.
    let turn = Outgoing::page_turn(parts, &shared.stop).await?;
    Ok(turn.with(uncached(body::response(page.read(&shared.app).await?))))
}
