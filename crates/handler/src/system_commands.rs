//! Runs system commands on stored states as a dry run, without recording anything.

use super::contract::{Handlers, HandlersUnavailable};
use quokka_core::execute::SchemaError;
use quokka_core::expiry::EXPIRED;
use quokka_core::unique::UniqueValue;
use quokka_core::{
    AfterRefusal, Change, CommandName, Event, Failure, Invocation, Json, LoadedEntity, Outcome,
    State, SystemCommand, Work,
};

/// The maximum number of states per batch. Commands may be waiting for the same process.
const STATES_MAX: usize = 250;
/// The maximum size of one state. It is above the size limit of a row.
const STATE_BYTES_MAX: usize = 16 << 20;

/// The result of a system command on one state.
#[derive(Debug, Clone)]
pub struct Made {
    /// The state, migrated to the requested schema version.
    pub state: Json,
    /// Its unique values, if the system command computes them.
    pub values: Vec<UniqueValue>,
}

/// Runs a system command on the state of each event, migrating it to schema version `shape`.
/// Returns a result or an error message for each.
pub async fn run(
    handlers: &dyn Handlers,
    system_command: SystemCommand,
    shape: u32,
    events: &[&Event],
) -> Result<Vec<Result<Made, String>>, HandlersUnavailable> {
    let outcomes = outcomes(handlers, system_command.name(), shape, &loaded(events)).await?;
    Ok(outcomes.into_iter().map(read).collect())
}

/// Migrates the states of these events in memory, to schema version `shape`. A state whose
/// migration fails stays as it is.
pub async fn migrate(
    handlers: &dyn Handlers,
    shape: u32,
    events: Vec<&mut Event>,
) -> Result<(), HandlersUnavailable> {
    let stored = Vec::from_iter(events.iter().map(|event| &**event));
    let made = run(handlers, SystemCommand::Show, shape, &stored).await?;
    for (event, made) in events.into_iter().zip(made) {
        if let Ok(made) = made {
            (event.state, event.shape) = (Some(made.state), shape);
        }
    }
    Ok(())
}

/// Returns when the state of each event expires, or an error message.
pub async fn expiry_times(
    handlers: &dyn Handlers,
    events: &[&Event],
) -> Result<Vec<Result<Option<i64>, String>>, HandlersUnavailable> {
    expiry_times_of(handlers, &loaded(events)).await
}

/// Like [`expiry_times`], for entities whose states are whole.
pub async fn expiry_times_of(
    handlers: &dyn Handlers,
    entities: &[LoadedEntity],
) -> Result<Vec<Result<Option<i64>, String>>, HandlersUnavailable> {
    let (name, shape) = (CommandName::trusted(EXPIRED), handlers.description().shape);
    let time = |outcome| match outcome {
        Outcome::Read { response, .. } => Ok(response.parse().ok()),
        failed => read(failed).map(|_| None),
    };
    Ok(outcomes(handlers, name, shape, entities).await?.into_iter().map(time).collect())
}

fn loaded(events: &[&Event]) -> Vec<LoadedEntity> {
    let entity = |event: &&Event| LoadedEntity {
        state: event.state.clone().map(State::Whole),
        shape: event.shape,
        ..LoadedEntity::new(event.entity_id.clone())
    };
    events.iter().map(entity).collect()
}

async fn outcomes(
    handlers: &dyn Handlers,
    name: CommandName,
    shape: u32,
    entities: &[LoadedEntity],
) -> Result<Vec<Outcome>, HandlersUnavailable> {
    let system_command = Invocation::new(SystemCommand::command_id(shape), name, Json::null());
    let task = |entity| Invocation { entity, bundle: entity, ..system_command.clone() };
    let mut made = Vec::with_capacity(entities.len());
    for entities in entities.chunks(STATES_MAX) {
        let work = Work {
            entities: entities.to_vec(),
            tasks: (0..entities.len()).map(task).collect(),
            done: 0,
            bytes_left: usize::MAX,
            row_bytes_max: STATE_BYTES_MAX,
            // This keeps the batch out of calls shared with commands, which have other limits.
            after_refusal: AfterRefusal::EndBundle,
            ended: None,
            time_max: None,
            shape,
        };
        made.extend(handlers.run(work).await?.outcomes);
    }
    Ok(made)
}

fn read(outcome: Outcome) -> Result<Made, String> {
    match outcome {
        Outcome::Accepted { state: Change::Whole(state), unique, .. } => {
            Ok(Made { state, values: unique.map(|change| change.after).unwrap_or_default() })
        }
        Outcome::Failed(Failure::HandlerFailed(fault)) => Err(fault.message),
        Outcome::Failed(Failure::StateInvalid(errors)) => {
            Err(errors.iter().take(3).map(SchemaError::to_string).collect::<Vec<_>>().join("; "))
        }
        _ => Err("it has no state".into()),
    }
}
