//! Runs commands again, each on the state that it had, and tells what is different now.

use super::show::{differences, short};
use quokka_core::batch::SchemaError;
use quokka_core::{
    AfterRefusal, EventOutcome, Failure, Invocation, Json, LoadedEntity, Outcome, Work,
};
use quokka_handler::{Handlers, HandlersUnavailable, js};

/// How many times its limit a command may take where only its result matters.
const PATIENCE: u32 = 20;

/// A command, and what came of it.
pub struct Happened {
    pub before: LoadedEntity,
    pub task: Invocation,
    pub outcome: EventOutcome,
    /// The response, or the rejection.
    pub answer: Json,
    /// The state after it, in the shape of the code. Looked at where it was accepted.
    pub after: Option<Json>,
    /// What it set and cancelled. Looked at where it was accepted.
    pub tasks: Option<Json>,
}

/// For handlers that run commands again. They keep no states: one batch has an entity many times.
pub fn options(options: js::Options) -> js::Options {
    js::Options { resident_min: usize::MAX, is_quiet: true, ..options }
}

/// The same, with more time.
pub fn patient(plain: js::Options) -> js::Options {
    js::Options { time_limit: plain.time_limit * PATIENCE, ..options(plain) }
}

/// A batch in which each command has a state of its own.
pub fn work(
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
        // So it shares no call with other batches.
        after_refusal: AfterRefusal::EndBundle,
        ended: None,
        shape: handlers.description().shape,
    }
}

/// The commands that come to something else now, each with lines that say what.
pub async fn run<'h>(
    handlers: &dyn Handlers,
    all: &'h [Happened],
    row_bytes_max: usize,
) -> Result<Vec<(&'h Happened, String)>, HandlersUnavailable> {
    if all.is_empty() {
        return Ok(Vec::new());
    }
    let commands = all.iter().map(|one| (one.before.clone(), one.task.clone()));
    let ran = handlers.run(work(handlers, commands, row_bytes_max)).await?;
    let compared = all.iter().zip(ran.outcomes).zip(ran.states);
    let compared = compared.map(|((then, outcome), state)| (then, compare(then, &outcome, state)));
    Ok(compared.filter(|(_, lines)| !lines.is_empty()).collect())
}

fn compare(then: &Happened, now: &Outcome, state: Option<Json>) -> String {
    let told = |outcome, answer: &Json| match outcome {
        EventOutcome::Accepted => format!("accepted with {}", short(Some(answer))),
        EventOutcome::Rejected => format!("rejected with {}", short(Some(answer))),
    };
    let changed = |now| format!("\n    was {}\n    now {now}", told(then.outcome, &then.answer));
    // Who held a value then is not known any more; that the command still wants it has to do.
    let mut wanted = now.unique().into_iter().flat_map(|change| change.wanted());
    if then.outcome == EventOutcome::Rejected && wanted.any(|one| one.rejection() == then.answer) {
        return String::new();
    }
    match answer_of(now) {
        Err((code, message)) => changed(format!("{code}: {message}")),
        Ok((outcome, answer)) if outcome != then.outcome => changed(told(outcome, answer)),
        Ok((outcome, answer)) => {
            let mut lines =
                differences(["the answer had", "now"], [Some(&then.answer), Some(answer)]);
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

/// What the handler answered; else the code of the problem that a server would tell, and why.
pub fn answer_of(outcome: &Outcome) -> Result<(EventOutcome, &Json), (&'static str, String)> {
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
        Failure::EntityNotFound => ("entity-not-found", "the entity does not exist".into()),
        Failure::VersionMismatch { version } => {
            ("version-mismatch", format!("the entity is at version {version}"))
        }
        Failure::InvalidRequest(errors) => ("invalid-request", all(errors)),
        Failure::HandlerFailed(fault) => ("handler-failed", fault.message.clone()),
        Failure::StateInvalid(errors) => ("state-invalid", all(errors)),
        Failure::ResponseInvalid(errors) => ("response-invalid", all(errors)),
    })
}
