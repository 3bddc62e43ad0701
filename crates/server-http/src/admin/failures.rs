//! The recent failures of all nodes.
//!
//! An example can quote any entity that it touched, so a caller sees it only if it may read the
//! histories of all their types.

use super::cluster::{RESPONSE_TIMEOUT, ask_others, read_node_request};
use crate::context::Context;
use crate::endpoints::reads::entity_parameter;
use crate::policy::LongIds;
use crate::protocol::{HttpResult, RequestBody, json, uncached};
use crate::routes::FAILURES_PATH;
use crate::state::App;
use quokka_core::{EntityKey, EntityType};
use quokka_engine::failures::{self, Group};
use quokka_platform::access::{Reach, Right};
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
pub(crate) async fn list(context: Context<'_>) -> HttpResult {
    let Context { app, access, .. } = context;
    let [entity] = context.parameters(["entity"])?;
    let parse = |text| entity_parameter(&context.types().with(LongIds::Any), text, Right::History);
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

/// Removes the examples of an entity without events from all nodes that respond.
pub(crate) async fn forget(app: &App, erased: EntityKey) {
    app.partitions.failures().forget(&erased);
    ask_others::<Vec<Group>>(app, FAILURES_PATH, &NodeRequest::Forget { erased }).await;
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum NodeRequest {
    Forget { erased: EntityKey },
    List(Option<EntityKey>),
}

/// `POST /v1/cluster/failures`.
pub(crate) async fn report(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    json::respond(&match read_node_request(context, body).await? {
        NodeRequest::List(entity) => of_this_node(context.app, entity.as_ref()).await,
        NodeRequest::Forget { erased } => {
            context.app.partitions.failures().forget(&erased);
            Vec::new()
        }
    })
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
