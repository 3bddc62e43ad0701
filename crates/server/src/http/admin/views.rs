//! Administration of views: status, dead letters and rebuilds.

use crate::http::endpoints::{find_view, reads};
use crate::http::protocol::{HttpResult, Problem, body, json, request, uncached};
use crate::http::state::App;
use quokka_core::{EntityId, EntityType, Version};
use quokka_platform::access::{Access, Area, Right};
use quokka_views::Settle;
use quokka_views::status::ViewsStatus;
use serde::Serialize;

/// The maximum number of dead letters in a response.
const LETTERS_MAX: usize = 1000;

/// `GET /v1/views`.
pub async fn list(app: &App, query: Option<&str>) -> HttpResult {
    request::parameters(query, [])?;
    let views = app.views.status().await.map_err(Problem::store)?;
    json::respond(&ViewsStatus { views }).map(uncached)
}

#[derive(Serialize)]
struct DeadLetters<'a> {
    dead_letters: Vec<DeadLetter<'a>>,
}

#[derive(Serialize)]
struct DeadLetter<'a> {
    entity_type: &'a EntityType,
    entity_id: &'a EntityId,
    version: Version,
    generation: u32,
    reason: &'a str,
}

/// `GET /v1/admin/views/{view}/dead-letters`.
pub async fn dead_letters(
    app: &App,
    access: &Access,
    name: &str,
    query: Option<&str>,
) -> HttpResult {
    let view = find_view(app, access, name).await?;
    request::parameters(query, [])?;
    let letters = app.views.dead_letters(&view, LETTERS_MAX).await.map_err(Problem::store)?;
    let waits = "blocked by an earlier event of the entity, or about to be retried";
    let shown = letters.iter().map(|(generation, letter)| DeadLetter {
        entity_type: &letter.entity.entity_type,
        entity_id: &letter.entity.entity_id,
        version: letter.version,
        generation: *generation,
        reason: letter.reason.as_deref().unwrap_or(waits),
    });
    json::respond(&DeadLetters { dead_letters: shown.collect() }).map(uncached)
}

/// `POST /v1/admin/views/{view}/dead-letters/retry`, and `…/skip`.
pub async fn settle(
    app: &App,
    access: &Access,
    name: &str,
    how: Settle,
    query: Option<&str>,
) -> HttpResult {
    let view = find_view(app, access, name).await?;
    let [entity] = request::parameters(query, ["entity"])?;
    let entity = entity
        .map(|entity| {
            let right = |_| Right::Admin(Area::Views);
            reads::entity_parameter(&app.types(access), &entity, right)
        })
        .transpose()?;
    let left =
        app.views.retry_or_skip(&view, entity.as_ref(), how).await.map_err(Problem::store)?;
    let shown = format!("{{\"view\":\"{}\",\"dead_letters\":{left}}}", view.name);
    Ok(uncached(body::response(shown)))
}

/// `POST /v1/admin/views/{view}/rebuild`.
pub async fn rebuild(app: &App, access: &Access, name: &str, query: Option<&str>) -> HttpResult {
    let view = find_view(app, access, name).await?;
    request::parameters(query, [])?;
    let generation = app.views.rebuild(&view).await.map_err(Problem::store)?;
    let shown = format!("{{\"view\":\"{}\",\"generation\":{generation}}}", view.name);
    Ok(uncached(body::response(shown)))
}
