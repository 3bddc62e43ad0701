//! `GET /v1/entities/{type}/{id}/events/{version}/bundle`: the events that were committed
//! atomically with this one, by a transaction or a bundle.

use super::reads;
use crate::context::Context;
use crate::protocol::{Code, HttpResult, Problem, body, request};
use quokka_core::json::write_string;
use quokka_core::{EntityKey, EntityType};
use quokka_platform::access::Right;
use quokka_storage::log::{BundleMember, Order};
use quokka_storage::store::Content;
use std::fmt::Write;

/// Lists the events whose history the caller may read.
pub(crate) async fn list(context: Context<'_>, entity: EntityKey, version: &str) -> HttpResult {
    let Context { app, shared, access, .. } = context;
    context.parameters([])?;
    let (log, EntityKey { entity_type, entity_id }) = (app.partitions.log(), &entity);
    let no_version = || {
        Problem::new(Code::VersionNotFound, "the entity has no such version")
            .with_entity(entity_type, entity_id)
    };
    let after =
        request::version(version).and_then(|it| it.checked_sub(1)).ok_or_else(no_version)?;
    let found = log.history(&entity, Order::Ascending, Some(after), (1, 1), Content::WithoutState);
    let found =
        found.await.map_err(Problem::store)?.ok_or_else(|| reads::entity_not_found(&entity))?;
    let stored = found.events.into_iter().next().ok_or_else(no_version)?;
    if stored.event.is_erased() {
        return Err(Problem::erased().with_entity(entity_type, entity_id));
    }
    let (members, size) = match &stored.event.bundle {
        Some(part) if part.size > 1 => {
            let mut types: Vec<EntityType> = app.partitions.handlers().keys().cloned().collect();
            types.sort_by_key(|name| name != entity_type);
            let _turn = shared.bundle_searches.lock().await;
            let members = log.bundle_members((&part.id, part.size), stored.committed_at, &types);
            (members.await.map_err(Problem::store)?, part.size)
        }
        _ => {
            let (version, command) = (stored.event.version, stored.event.command);
            (vec![BundleMember { index: 0, entity: entity.clone(), version, command }], 1)
        }
    };
    let mut out = format!("{{\"size\":{size},\"events\":[");
    let visible = members.iter().filter(|BundleMember { entity, .. }| {
        access.allows_on(Right::History(entity.entity_type.as_str()), entity.entity_id.as_str())
    });
    for (number, BundleMember { index, entity, version, command }) in visible.enumerate() {
        out.push_str(if number > 0 { "," } else { "" });
        reads::write_name(&mut out, &entity.entity_type, &entity.entity_id);
        let _ = write!(out, ",\"version\":{version},\"index\":{index},\"command\":");
        write_string(&mut out, command.as_str());
        out.push('}');
    }
    Ok(body::response(out + "]}"))
}
