//! The status of the deliveries of the feed, and resetting or dropping one.

use crate::context::Context;
use crate::protocol::{Code, HttpResult, Problem, json, uncached};
use quokka_engine::delivery::{DeliveryError, Statuses};
use quokka_engine::feed::{FeedError, Since};

fn problem(error: DeliveryError) -> Problem {
    match error {
        DeliveryError::Unknown => Problem::new(Code::NotFound, error.to_string()),
        DeliveryError::UnknownType(_) => Problem::new(Code::UnknownEntityType, error.to_string()),
        DeliveryError::Failover => Problem::new(Code::InvalidToken, error.to_string()),
        DeliveryError::Feed(error) => Problem::feed(error),
    }
}

/// `GET /v1/admin/deliveries`.
pub(crate) async fn list(context: Context<'_>) -> HttpResult {
    context.parameters([])?;
    let all = match &context.app.deliveries {
        Some(deliveries) => deliveries.status().await.map_err(problem)?,
        None => Statuses::default(),
    };
    json::respond(&all).map(uncached)
}

/// `POST /v1/admin/deliveries/{name}/reset`.
pub(crate) async fn reset(context: Context<'_>, name: &str) -> HttpResult {
    let [since] = context.parameters(["since"])?;
    let invalid = || {
        let detail = "since must be beginning, oldest, now, stored, or a valid token of this \
                      database's feed of types";
        Problem::invalid_query("since", detail)
    };
    let since = match since.as_deref() {
        None => return Err(invalid()),
        Some("stored") => None,
        Some("beginning") => Some(Since::Start),
        Some("now") => Some(Since::Now),
        Some(token) => Some(Since::Token(token.to_owned())),
    };
    let deliveries =
        context.app.deliveries.as_ref().ok_or(DeliveryError::Unknown).map_err(problem)?;
    let lag = match since {
        None => deliveries.resume(name).await.map_err(problem)?,
        Some(since) => deliveries.reset(name, &since).await.map_err(|error| match error {
            DeliveryError::Feed(FeedError::Token(_)) => invalid(),
            error => problem(error),
        })?,
    };
    json::respond(&serde_json::json!({"delivery": name, "lag_events": lag})).map(uncached)
}

/// `DELETE /v1/admin/deliveries/{name}`.
pub(crate) async fn drop(context: Context<'_>, name: &str) -> HttpResult {
    context.parameters([])?;
    let not_found = || Problem::new(Code::NotFound, "no delivery of that name has a position");
    let deliveries = context.app.deliveries.as_ref().ok_or_else(not_found)?;
    if deliveries.is_configured(name) {
        let detail = "the delivery is in use: first remove its section on all nodes";
        return Err(Problem::invalid_request(detail));
    }
    if !deliveries.remove(name).await.map_err(Problem::store)? {
        return Err(not_found());
    }
    tracing::info!(target: "quokka::audit", delivery = name, "a delivery was dropped");
    json::respond(&serde_json::json!({"delivery": name})).map(uncached)
}
