//! Single commands: parses and submits one, and looks up the recorded result of one.

use crate::context::Context;
use crate::policy::Types;
use crate::protocol::{
    Code, HttpResult, Problem, RequestBody, command_response, if_match, request,
};
use crate::state::App;
use crate::transport::CommandTurn;
use futures_util::FutureExt;
use hyper::header::{HeaderValue, LOCATION};
use quokka_core::{
    CommandId, CommandName, CommandResponse, EntityId, EntityKey, EntityType, Failure, Json,
    LogIdentity, Precondition, Replay,
};
use quokka_engine::cluster::link::Handled;
use quokka_engine::partition::{Command, CommandError, WhenFull};
use quokka_handler::uses_graph;
use quokka_platform::access::{Access, Right};
use quokka_platform::xid;
use quokka_storage::log::{VersionLookup, When};
use quokka_views::offload::offload;
use std::sync::Arc;
use tokio::time::Instant;

/// The target of a command, as the caller sent it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Target<'a> {
    /// The entity type.
    pub(crate) entity_type: &'a str,
    /// The entity id, or `None` to generate one.
    pub(crate) entity_id: Option<&'a str>,
    /// The command's name.
    pub(crate) command: &'a str,
}

/// Checks a target against the active handlers and the caller's permissions, and generates missing
/// ids. The returned command's request is `null`.
pub(crate) fn prepare(
    types: &Types<'_>,
    identity: &LogIdentity,
    target: Target<'_>,
    command_id: Option<CommandId>,
    precondition: Option<Precondition>,
) -> Result<(EntityType, Command), Problem> {
    let right = Right::Command { entity_type: target.entity_type, name: target.command };
    let (entity_type, handler) = types.find_active(target.entity_type, right)?;
    let given_id = target.entity_id.map(|id| types.entity_id(&**handler, id, right)).transpose()?;
    // An invalid name is treated like any unknown command, because the command id may already have
    // a recorded response.
    let name =
        CommandName::new(target.command).unwrap_or_else(|_| CommandName::trusted(target.command));
    let entity_id =
        given_id.unwrap_or_else(|| new_entity_id(identity, entity_type, command_id.as_ref()));
    types.check(right, &entity_id)?;
    let is_fresh_id = command_id.is_none();
    let command_id = command_id.unwrap_or_else(|| CommandId::trusted(&xid::new().to_string()));
    let command = Command {
        entity_id,
        command_id,
        is_fresh_id,
        name,
        request: Json::null(),
        precondition,
        caller: None,
    };
    Ok((entity_type.clone(), command))
}

/// Generates an entity id. It is derived from the command id, so that a retry reaches the same
/// entity. Without a command id there are no retries, and the id is a fresh xid.
///
/// Derived ids are stored in databases, so the derivation must never change.
fn new_entity_id(
    identity: &LogIdentity,
    entity_type: &EntityType,
    command_id: Option<&CommandId>,
) -> EntityId {
    let id = match command_id {
        None => xid::new(),
        Some(command_id) => {
            let derived = identity.derive(
                "entity id",
                &[entity_type.as_str().as_bytes(), command_id.as_str().as_bytes()],
            );
            let mut bytes = [0; 12];
            bytes.copy_from_slice(&derived[..12]);
            xid::Id(bytes)
        }
    };
    EntityId::trusted(&id.to_string())
}

/// Runs the command of one request. Only an operator can run an internal one.
pub(crate) async fn run(
    context: Context<'_>,
    target: Target<'_>,
    is_operator: bool,
    body: impl RequestBody,
) -> HttpResult {
    let Context { app, shared, access, parts, request_id } = context;
    context.parameters([])?;
    let command_id = request::command_id(&parts.headers)?;
    let precondition = if_match(&parts.headers)?;
    let find =
        |types: &Types<'_>| prepare(types, &app.identity, target, command_id.clone(), precondition);
    let (entity_type, mut command) = shared.resolve(access, Instant::now(), find).await?;
    if is_operator {
        shared.confirm_code(Instant::now()).boxed().await?;
        command.command_id = id_of_operator(app, &entity_type, &command).boxed().await?;
    } else {
        app.hide_if_of_hook(&entity_type, &mut command.name);
    }
    command.caller = access.caller().cloned();
    command.request = read_request(context, target.command, body).await?;
    let (entity_id, command_id) = (command.entity_id.clone(), command.command_id.clone());
    let turn = parts.extensions.get::<CommandTurn>();
    if let Some(turn) = turn {
        turn.wait().await;
    }
    let sender = app.sender(parts, request_id.trace());
    let queued = app.cluster.router().submit(&entity_type, command, WhenFull::Refuse, sender).await;
    turn.inspect(|turn| turn.finish());
    let handled = match queued {
        Ok(pending) => pending.answer().await,
        Err(error) => Handled { result: Err(error), by: None },
    };
    let mut response = match handled.result.and_then(|found| may_see(access, found)) {
        Ok((reply, replay)) => {
            // Before the wait, so that a rollback during it invalidates the token.
            let log = app.partitions.log().identity();
            wait_for_sync_views(app, &reply).await;
            command_response::respond(&reply, replay, &log, request_id)
        }
        Err(error) => {
            let key = (&entity_type, &entity_id, &command_id);
            let problem = failed_by_name(context, error, key, target.command)
                .with_causes(app.options.shows_causes);
            let mut response = problem.respond(request_id);
            let (name, value) = command_response::idempotency_key(&command_id);
            response.headers_mut().insert(name, value);
            response
        }
    };
    if let Some(owner) = &handled.by {
        command_response::mark_passed_on(&mut response, &shared.node, owner);
    }
    if target.entity_id.is_none()
        && let Ok(location) =
            HeaderValue::try_from(format!("/v1/entities/{entity_type}/{entity_id}"))
    {
        response.headers_mut().insert(LOCATION, location);
    }
    Ok(response)
}

/// The id of an operator's command. That of an internal command differs from those of clients. Any
/// other keeps its id, so that it runs once even if it is sent both ways.
async fn id_of_operator(
    app: &App,
    entity_type: &EntityType,
    Command { entity_id, command_id, name, .. }: &Command,
) -> Result<CommandId, Problem> {
    let is_internal = app.is_internal(entity_type, name);
    let (plain, internal) = (Some(command_id.clone()), CommandId::of_operator(command_id));
    let (own, other) = if is_internal { (internal, plain) } else { (plain, internal) };
    // A deploy may have changed whether the command is internal since an earlier attempt.
    if let Some(other) = other {
        let key = [(entity_id.clone(), other.clone())];
        let found = app
            .partitions
            .log()
            .find(entity_type, &key, usize::MAX)
            .await
            .map_err(Problem::store)?;
        if found.iter().flatten().any(|stored| stored.event.command == *name) {
            return Ok(other);
        }
    }
    own.ok_or_else(|| Problem::new(Code::InvalidCommandId, "the command id is too long"))
}

/// Waits until the sync views have applied a command's event, and the others of its transaction.
pub(crate) async fn wait_for_sync_views(app: &App, response: &CommandResponse) {
    let (position, entity_type) = (&response.position, &response.position.partition.entity_type);
    let is_transaction = app.partitions.is_transaction(entity_type, &response.command);
    if is_transaction && response.is_recorded() {
        let callees =
            uses_graph::reach(&app.partitions.handlers(), entity_type, &response.command).commands;
        let types: Vec<EntityType> = callees.into_iter().map(|(name, _)| name).collect();
        app.views.wait_for_sync_views_of(position, &types).await;
    } else {
        app.views.wait_for_sync_views(std::slice::from_ref(position)).await;
    }
}

/// Reads the request of a command. An empty body is `null`.
async fn read_request(
    context: Context<'_>,
    command: &str,
    body: impl RequestBody,
) -> Result<Json, Problem> {
    if body.is_end_stream() {
        return Ok(Json::null());
    }
    // A body of unknown length may turn out to be empty, and then needs no `Content-Type`.
    if body.size_hint().lower() > 0 {
        request::check_command_content(&context.parts.headers, command)?;
    }
    let text = context.shared.read_body(body, context.app.options.body_max).await?;
    if text.is_empty() {
        return Ok(Json::null());
    }
    request::check_command_content(&context.parts.headers, command)?;
    let request = offload(text.len(), || Json::canonical(&text)).await;
    request.map_err(|error| Problem::malformed_json(&error))
}

/// `GET /v1/entities/{type}/{id}/commands/{command_id}`.
pub(crate) async fn look_up(
    context: Context<'_>,
    entity: EntityKey,
    command_id: &str,
) -> HttpResult {
    let Context { app, access, parts, request_id, .. } = context;
    let entity @ EntityKey { entity_type, entity_id } = &entity;
    let command_id =
        CommandId::new(command_id).map_err(|error| Problem::invalid_command_id(&error))?;
    context.parameters([])?;
    let sender = app.sender(parts, request_id.trace_id());
    let found = app.cluster.router().look_up(entity, &command_id, sender).await;
    let found = found.map_err(|error| failed(error, entity_type, entity_id, &command_id))?;
    if let Some(response) = found.filter(|response| allows_response(access, response)) {
        let log = app.partitions.log().identity();
        return Ok(command_response::respond(&response, Replay::Again, &log, request_id));
    }
    let problem =
        match app.partitions.log().entity(entity, When::Now).await.map_err(Problem::store)? {
            VersionLookup::Erased => Problem::erased(),
            VersionLookup::Event(_)
            | VersionLookup::Nothing
            | VersionLookup::Absent(_)
            | VersionLookup::NotThen(_) => Problem::new(
                Code::CommandNotFound,
                "the entity has no recorded command with this id",
            ),
        };
    Err(problem.with_entity(entity_type, entity_id).with_command(&command_id))
}

/// Whether a caller may see a recorded response: it may send the command or read the history.
pub(crate) fn allows_response(access: &Access, response: &CommandResponse) -> bool {
    let entity_type = response.position.partition.entity_type.as_str();
    let command = Right::Command { entity_type, name: response.command.as_str() };
    [command, Right::History(entity_type)]
        .into_iter()
        .any(|right| access.allows_on(right, response.entity_id.as_str()))
}

/// Withholds the recorded response of a different command from a caller that may not see it.
pub(crate) fn may_see(
    access: &Access,
    (response, replay): (Arc<CommandResponse>, Replay),
) -> Result<(Arc<CommandResponse>, Replay), CommandError> {
    if replay == Replay::Mismatch && !allows_response(access, &response) {
        return Err(CommandError::Reused(Box::new((*response).clone())));
    }
    Ok((response, replay))
}

/// The problem of a command that has no recorded response.
pub(crate) fn failed(
    error: CommandError,
    entity_type: &EntityType,
    entity_id: &EntityId,
    command_id: &CommandId,
) -> Problem {
    Problem::command(error).with_entity(entity_type, entity_id).with_command(command_id)
}

/// Adds the response that is recorded under a reused id, if the caller may see it.
pub(crate) fn with_visible(
    problem: Problem,
    access: &Access,
    recorded: &CommandResponse,
) -> Problem {
    if allows_response(access, recorded) { problem.with_recorded(recorded) } else { problem }
}

/// Like [`failed`], but lists the available commands if `name` is unknown, and shows the recorded
/// response if the id was reused.
pub(crate) fn failed_by_name(
    context: Context<'_>,
    error: CommandError,
    key: (&EntityType, &EntityId, &CommandId),
    name: &str,
) -> Problem {
    let types = context.types();
    if matches!(error, CommandError::UnknownEntityType) && types.is_retired(key.0) {
        return Problem::entity_type_retired(key.0)
            .with_text("entity_id", key.1.as_str())
            .with_command(key.2);
    }
    // A response with another id is that of a transaction's callee, which no client gets.
    if let CommandError::Reused(recorded) = &error
        && recorded.command_id == *key.2
    {
        let problem = failed(error.clone(), key.0, key.1, key.2);
        return with_visible(problem, context.access, recorded);
    }
    let is_unknown = matches!(error, CommandError::Failed(Failure::UnknownCommand));
    let problem = failed(error, key.0, key.1, key.2);
    match types.commands(key.0).filter(|_| is_unknown) {
        Some(mut commands) => {
            commands.retain(|command| !context.app.hooks.runs(key.0, command));
            problem.with_available(name, commands.into_iter().map(CommandName::as_str))
        }
        None => problem,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_entity_id_depends_on_type_and_command_id_and_is_an_xid() {
        let identity = LogIdentity::new([7; 32]);
        let id = |name: &str, key: &str| {
            new_entity_id(&identity, &EntityType::trusted(name), Some(&CommandId::trusted(key)))
        };
        assert_eq!(id("account", "k").as_str(), "0vn4gv9pq00n3rvagu60");
        assert_eq!(id("account", "k"), id("account", "k"));
        assert_ne!(id("account", "k"), id("account", "K"));
        assert_ne!(id("account", "k"), id("transfer", "k"));
        assert!(id("account", "k").as_str().parse::<xid::Id>().is_ok());
    }

    #[test]
    fn without_a_command_id_every_entity_id_is_new() {
        let identity = LogIdentity::new([7; 32]);
        let id = || new_entity_id(&identity, &EntityType::trusted("account"), None);
        assert_ne!(id(), id());
    }
}
