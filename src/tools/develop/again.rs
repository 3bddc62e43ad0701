//! Runs commands again, each on its original state, and describes how the results differ.

use super::show::{differences, short};
use quokka_core::execute::SchemaError;
use quokka_core::{
    AfterRefusal, Change, EventOutcome, Failure, Invocation, Json, LoadedEntity, Outcome, State,
    Work,
};
use quokka_handler::{Handlers, HandlersUnavailable, js};

/// The factor by which the time limit is raised when only a command's result matters.
const TIME_LIMIT_FACTOR: u32 = 20;

/// A command and its original result.
pub(crate) struct Happened {
    pub(crate) before: LoadedEntity,
    pub(crate) task: Invocation,
    pub(crate) outcome: EventOutcome,
    /// The response, or the rejection.
    pub(crate) response: Json,
    /// The resulting state, at the code's schema version. Compared only for an accepted command.
    pub(crate) after: Option<Json>,
    /// The tasks that it scheduled and cancelled. Compared only for an accepted command.
    pub(crate) tasks: Option<Json>,
}

/// Options for handlers that run commands again. They cache no states, because one batch can
/// contain several versions of an entity.
pub(crate) fn options(options: js::Options) -> js::Options {
    js::Options { resident_min: usize::MAX, is_quiet: true, ..options }
}

/// Like [`options`], with a longer time limit.
pub(crate) fn with_more_time(plain: js::Options) -> js::Options {
    js::Options { time_limit: plain.time_limit * TIME_LIMIT_FACTOR, ..options(plain) }
}

/// Builds a batch in which each command has its own state.
pub(crate) fn work(
    handlers: &dyn Handlers,
    commands: impl IntoIterator<Item = (LoadedEntity, Invocation)>,
    row_bytes_max: usize,
) -> Work {
    let apart = |(at, (entity, task))| (entity, Invocation { entity: at, bundle: at, ..task });
    let (entities, tasks) = commands.into_iter().enumerate().map(apart).unzip();
    Work {
        entities,
        tasks,
        done: 0,
        bytes_left: usize::MAX,
        row_bytes_max,
        // This keeps the batch from sharing a worker call with other batches.
        after_refusal: AfterRefusal::EndBundle,
        ended: None,
        time_max: None,
        shape: handlers.description().shape,
    }
}

/// Returns the commands whose results differ, each with a description of the differences.
pub(crate) async fn run<'h>(
    handlers: &dyn Handlers,
    all: impl IntoIterator<Item = &'h Happened>,
    row_bytes_max: usize,
) -> Result<Vec<(&'h Happened, String)>, HandlersUnavailable> {
    let all = Vec::from_iter(all);
    if all.is_empty() {
        return Ok(Vec::new());
    }
    let commands = all.iter().map(|one| (one.before.clone(), one.task.clone()));
    let ran = handlers.run(work(handlers, commands, row_bytes_max)).await?;
    let compared = all.into_iter().zip(ran.outcomes).zip(ran.states);
    let compared = compared.map(|((then, outcome), state)| (then, compare(then, &outcome, state)));
    Ok(compared.filter(|(_, lines)| !lines.is_empty()).collect())
}

/// The state after a step of a transaction, which never returns a patch.
pub(crate) fn state_after(before: &LoadedEntity, outcome: &Outcome) -> Option<Json> {
    match outcome {
        Outcome::Accepted { state: Change::Whole(state), .. } => Some(state.clone()),
        Outcome::Accepted { .. } => None,
        _ => before.state.as_ref().and_then(State::text).cloned(),
    }
}

/// Describes how an outcome and the state after it differ from the original ones.
pub(crate) fn compare(then: &Happened, now: &Outcome, state: Option<Json>) -> String {
    let describe = |outcome, response: &Json| match outcome {
        EventOutcome::Accepted => format!("accepted with {}", short(Some(response))),
        EventOutcome::Rejected => format!("rejected with {}", short(Some(response))),
    };
    let changed =
        |now| format!("\n    was {}\n    now {now}", describe(then.outcome, &then.response));
    // The former holder of a unique value is unknown, so it suffices that the command claims it.
    let mut wanted = now.unique().into_iter().flat_map(|change| change.wanted());
    if then.outcome == EventOutcome::Rejected && wanted.any(|one| one.rejection() == then.response)
    {
        return String::new();
    }
    match response_of(now) {
        Err((code, message)) => changed(format!("{code}: {message}")),
        Ok((outcome, response)) if outcome != then.outcome => changed(describe(outcome, response)),
        Ok((outcome, response)) => {
            let mut lines =
                differences(["the response had", "now"], [Some(&then.response), Some(response)]);
            if outcome == EventOutcome::Accepted {
                lines +=
                    &differences(["the state had", "now"], [then.after.as_ref(), state.as_ref()]);
                let none = Json::empty_object();
                let tasks = [then.tasks.as_ref(), now.tasks()].map(|one| one.or(Some(&none)));
                lines += &differences(["the tasks had", "now"], tasks);
            }
            lines
        }
    }
}

/// Returns the handler's response, or the error code and message that a server would return.
pub(crate) fn response_of(
    outcome: &Outcome,
) -> Result<(EventOutcome, &Json), (&'static str, String)> {
    let failure = match outcome {
        Outcome::Accepted { response, .. } => return Ok((EventOutcome::Accepted, response)),
        Outcome::Rejected { rejection } => return Ok((EventOutcome::Rejected, rejection)),
        Outcome::Read { outcome, response, .. } => return Ok((*outcome, response)),
        Outcome::NoRoom => return Err(("internal", "it was not run".into())),
        Outcome::Failed(failure) => failure,
    };
    let all = |errors: &[SchemaError]| {
        errors.iter().map(SchemaError::to_string).collect::<Vec<_>>().join("; ")
    };
    Err(match failure {
        Failure::Erased => ("erased", "the entity was erased".into()),
        Failure::UnknownCommand => ("unknown-command", "there is no such command".into()),
        Failure::EntityExists { .. } => ("entity-exists", "the command is for new entities".into()),
        Failure::EntityNotFound | Failure::Expired => {
            ("entity-not-found", "the entity does not exist".into())
        }
        Failure::VersionMismatch { version } => {
            ("version-mismatch", format!("the entity is at version {version}"))
        }
        Failure::InvalidRequest(errors) => ("invalid-request", all(errors)),
        Failure::HandlerFailed(fault) => ("handler-failed", fault.message.clone()),
        Failure::StateInvalid(errors) => ("state-invalid", all(errors)),
        Failure::ResponseInvalid(errors) => ("response-invalid", all(errors)),
    })
}
