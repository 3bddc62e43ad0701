//! The recent failures of all nodes.
//!
//! An example can quote any entity that it touched, so a caller sees it only if it may read the
//! histories of all their types.

use super::cluster::{RESPONSE_TIMEOUT, ask_others, read_node_request};
use crate::endpoints::reads::entity_parameter;
use crate::policy::LongIds;
use crate::protocol::{HttpResult, RequestBody, json, request, uncached};
use crate::routes::FAILURES_PATH;
use crate::state::{App, Shared};
use hyper::http::request::Parts;
use quokka_core::{EntityKey, EntityType};
use quokka_engine::failures::{self, Group};
use quokka_platform::access::{Access, Reach, Right};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

/// The body of `GET /v1/admin/failures`.
#[derive(Debug, Serialize, Deserialize)]
pub struct FailureList {
    /// The groups, with the latest failure first.
    pub failures: Vec<Group>,
    /// The nodes whose failures are missing, because they did not respond.
    pub missing_nodes: Vec<String>,
}

/// `GET /v1/admin/failures`.
pub(crate) async fn list(app: &App, access: &Access, query: Option<&str>) -> HttpResult {
    let [entity] = request::parameters(query, ["entity"])?;
    let parse =
        |text| entity_parameter(&app.types(access).with(LongIds::Any), text, Right::History);
    let entity = entity.as_deref().map(parse).transpose()?;
    let others = ask_others::<Vec<Group>>(app, FAILURES_PATH, &entity);
    let (mut groups, others) = tokio::join!(of_this_node(app, entity.as_ref()), others);
    let mut missing_nodes = Vec::new();
    for (node, response) in others {
        missing_nodes.extend(response.is_none().then_some(node));
        groups.extend(response.into_iter().flatten());
    }
    let may_read =
        |name: &EntityType| access.reach(Right::History(name.as_str())) == Reach::Everything;
    for group in &mut groups {
        group.examples.retain(|example| example.types.iter().all(may_read));
    }
    json::respond(&FailureList { failures: failures::merge(groups), missing_nodes }).map(uncached)
}

/// Whether any node lists a failure of an entity, or does not respond.
pub(crate) async fn may_name(app: &App, entity: &EntityKey) -> bool {
    let entity = Some(entity);
    let others = ask_others::<Vec<Group>>(app, FAILURES_PATH, &entity);
    let (own, others) = tokio::join!(of_this_node(app, entity), others);
    !own.is_empty() || others.into_iter().any(|(_, it)| it.is_none_or(|it| !it.is_empty()))
}

/// `POST /v1/cluster/failures`.
pub(crate) async fn report(shared: &Shared, parts: &Parts, body: impl RequestBody) -> HttpResult {
    let entity: Option<EntityKey> = read_node_request(shared, parts, body).await?;
    json::respond(&of_this_node(&shared.app, entity.as_ref()).await)
}

async fn of_this_node(app: &App, entity: Option<&EntityKey>) -> Vec<Group> {
    let (log, failures) = (app.partitions.log(), app.partitions.failures());
    let sweep = async {
        log.refresh_catalog().await?;
        failures.sweep(log).await
    };
    // The list matters most during an outage, and omits the examples that are in doubt.
    let _ = timeout(RESPONSE_TIMEOUT / 2, sweep).await;
    failures.list(entity, log.catalog().erased)
}
