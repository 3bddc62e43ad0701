//! Erases an entity permanently.

use super::reads;
use crate::http::protocol::{Code, HttpResult, Problem, RequestId, json, request};
use crate::http::state::Shared;
use quokka_core::EntityKey;
use quokka_maintenance::erasure::EraseError;
use quokka_platform::access::Access;

/// `DELETE /v1/entities/{type}/{id}`: continues if the client disconnects.
pub async fn run(
    shared: &Shared,
    access: &Access,
    entity: EntityKey,
    query: Option<&str>,
    request_id: &RequestId,
) -> HttpResult {
    request::parameters(query, [])?;
    let (eraser, key) = (shared.app.eraser.clone(), entity.clone());
    let place = shared.erasures.clone().acquire_owned().await;
    let (access, request_id) = (access.clone(), request_id.clone());
    let erased = tokio::spawn(async move {
        let _place = place;
        let erased = eraser.erase(&key).await;
        if let Ok(Some(_)) = erased {
            let (caller, request_id) = (access.name(), request_id.as_str());
            tracing::info!(target: "quokka::audit", entity = %key, caller, request_id, "an entity was erased");
        }
        erased
    })
    .await
    .map_err(|error| Problem::internal(error.to_string()))?;
    match erased {
        Ok(Some(version)) => {
            let EntityKey { entity_type, entity_id } = &entity;
            json::respond(
                &serde_json::json!({ "entity_type": entity_type.as_str(), "entity_id": entity_id.as_str(), "version": version, "erased": true }),
            )
        }
        Ok(None) => Err(reads::entity_not_found(&entity)),
        Err(EraseError::Store(error)) => Err(Problem::store(error)),
        Err(error) => Err(Problem::new(
            Code::StorageUnavailable,
            "the erasure is incomplete; retry the request, and check the server log for the cause",
        )
        .with_cause(error.to_string())),
    }
}
