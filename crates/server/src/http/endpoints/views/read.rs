//! Content negotiation for reads of a view: one JSON response, or a subscription.

use super::{document, page, subscribe};
use crate::http::protocol::{HttpResult, Media, request};
use crate::http::state::Shared;
use hyper::Method;
use hyper::http::request::Parts;
use quokka_platform::access::Access;
use std::sync::Arc;

/// `GET /v1/views/{view}` and `GET /v1/views/{view}/{key}`.
pub async fn read_view(
    shared: &Arc<Shared>,
    access: &Access,
    name: &str,
    key: Option<&str>,
    parts: &Parts,
) -> HttpResult {
    if parts.method == Method::GET && request::prefers_events(&parts.headers) {
        return subscribe::follow(shared, access, name, key, parts).await;
    }
    request::check_accept(&parts.headers, Media::Json)?;
    match key {
        Some(key) => document::document(&shared.app, access, name, key, parts.uri.query()).await,
        None => page::query(shared, access, name, parts).await,
    }
}
