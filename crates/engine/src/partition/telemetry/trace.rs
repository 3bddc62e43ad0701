//! The spans of a command or bundle whose request is sampled.
//!
//! Only sampled requests carry a [`Trace`]. Code that works for several requests at once holds a
//! [`Step`], which does nothing unless one of them has a trace. The spans are exported when the
//! trace is dropped. Tracing never affects results, blocks or fails.

use super::metrics;
use crate::partition::command::{
    BundleError, BundleResult, Bundled, Command, CommandError, CommandResult, Refusal,
};
use crate::partition::handlers::ActiveHandlers;
use opentelemetry::{Array, StringValue, Value};
use parking_lot::Mutex;
use quokka_core::{CollectTree, CommandName, EntityType, Replay};
use quokka_platform::metrics::CommandOutcome;
use quokka_platform::traces::{Parent, Span, Traceparent, Tracer};
use quokka_storage::store::AppendError;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The maximum number of steps that get spans. A command may hit many conflicts in a row.
const STEPS_MAX: usize = 32;
/// The maximum number of entities listed in a bundle's span.
const IDS_MAX: usize = 32;

/// The tracer and the parent span of a sampled command or bundle.
#[derive(Clone, Copy)]
pub(crate) struct Sampled(&'static Tracer, Parent);

impl Sampled {
    /// For a request to this node, from the `trace_id` of
    /// [`crate::cluster::RequestSender::Client`].
    pub(crate) fn here(trace_id: Option<&str>) -> Option<Sampled> {
        let (text, tracer) = (trace_id?, Tracer::installed()?);
        Some(Sampled(tracer, Parent::local(Traceparent::parse(text)?)?))
    }

    /// For a request that another node forwarded.
    pub(crate) fn elsewhere(trace_id: Option<&str>) -> Option<Sampled> {
        let (text, tracer) = (trace_id?, Tracer::installed()?);
        Some(Sampled(tracer, Parent::remote(Traceparent::parse(text)?)?))
    }
}

/// The recorded steps of one command or bundle.
pub(crate) struct Trace {
    tracer: &'static Tracer,
    /// `None` once exported.
    noted: Mutex<Option<Noted>>,
}

struct Noted {
    span: Span,
    steps: Vec<Done>,
    runs: usize,
    responded: Option<(CommandOutcome, SystemTime)>,
}

/// The kind of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Load,
    Handlers,
    Commit,
}

#[derive(Clone, Copy)]
struct Done {
    phase: Phase,
    /// The number of commands that shared the step.
    commands: usize,
    began: SystemTime,
    ended: SystemTime,
    /// Set for a commit.
    result: Option<Appended>,
}

/// How a commit ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Appended {
    Committed,
    Conflict,
    TooLarge,
    Failed,
}

impl Appended {
    pub(crate) fn of<T>(result: &Result<T, AppendError>) -> Appended {
        match result {
            Ok(_) => Appended::Committed,
            Err(AppendError::PositionTaken | AppendError::KeyTaken | AppendError::Outdated) => {
                Appended::Conflict
            }
            Err(AppendError::TooLarge) => Appended::TooLarge,
            Err(
                AppendError::Unknown(_)
                | AppendError::Interrupted(_)
                | AppendError::Unavailable(_)
                | AppendError::Refused(_),
            ) => Appended::Failed,
        }
    }
}

/// Returns the command name if the type defines it. Any other name is client input, perhaps an id.
fn known<'a>(name: &'a CommandName, handlers: Option<&ActiveHandlers>) -> &'a str {
    let is_known = handlers.is_some_and(|found| found.handlers.commands().contains_key(name));
    if is_known { name.as_str() } else { "(unknown)" }
}

fn list(texts: impl IntoIterator<Item = String>) -> Value {
    Value::Array(Array::String(texts.into_iter().map(StringValue::from).collect()))
}

impl Trace {
    fn new(tracer: &'static Tracer, span: Span) -> Arc<Trace> {
        let noted = Noted { span, steps: Vec::new(), runs: 0, responded: None };
        Arc::new(Trace { tracer, noted: Mutex::new(Some(noted)) })
    }

    /// Starts the trace of a command that has `waited` for a queue slot.
    pub(crate) fn of_command(
        Sampled(tracer, parent): Sampled,
        entity_type: &EntityType,
        command: &Command,
        handlers: Option<&ActiveHandlers>,
        waited: Duration,
    ) -> Arc<Trace> {
        let name = known(&command.name, handlers);
        let mut span =
            Span::new(format!("{entity_type}.{name}"), parent, SystemTime::now() - waited);
        span.set("quokka.entity.type", entity_type.to_string());
        span.set("quokka.command.name", name.to_owned());
        if tracer.records_ids() {
            span.set("quokka.entity.id", command.entity_id.to_string());
            span.set("quokka.command.id", command.command_id.to_string());
        }
        Trace::new(tracer, span)
    }

    pub(crate) fn of_bundle(
        Sampled(tracer, parent): Sampled,
        commands: &[Bundled],
        handlers_of: impl Fn(&EntityType) -> Option<Arc<ActiveHandlers>>,
    ) -> Arc<Trace> {
        let mut span = Span::new("bundle", parent, SystemTime::now());
        let name = |Bundled { entity_type, command, .. }: &Bundled| {
            format!("{entity_type}.{}", known(&command.name, handlers_of(entity_type).as_deref()))
        };
        span.count("quokka.bundle.size", commands.len());
        span.set(
            "quokka.bundle.commands",
            list(commands.iter().map(name).collect_tree::<BTreeSet<_>>()),
        );
        if tracer.records_ids() {
            let entity = |one: &Bundled| format!("{}/{}", one.entity_type, one.command.entity_id);
            span.set("quokka.bundle.entities", list(commands.iter().take(IDS_MAX).map(entity)));
        }
        Trace::new(tracer, span)
    }

    fn note(&self, change: impl FnOnce(&mut Noted)) {
        self.noted.lock().as_mut().map(change);
    }

    pub(crate) fn command_responded(&self, result: &CommandResult) {
        self.note(|noted| {
            if let Ok((response, _)) = result {
                noted.span.count("quokka.shard", response.position.partition.shard.0);
            }
            noted.responded = Some((metrics::outcome(result), SystemTime::now()));
        });
    }

    pub(crate) fn bundle_responded(&self, result: &BundleResult) {
        let of = |error: CommandError| metrics::outcome(&Err(error));
        let outcome = match result {
            Ok((_, Replay::First)) => CommandOutcome::Accepted,
            Ok((_, Replay::Again | Replay::Mismatch)) => CommandOutcome::Replayed,
            Err(BundleError::Refused { reason, .. }) => match reason {
                Refusal::Rejected(_) => CommandOutcome::Rejected,
                Refusal::Failed(failure) => of(CommandError::Failed(failure.clone())),
                Refusal::UnknownEntityType | Refusal::Recorded(_) | Refusal::Reused(_) => {
                    CommandOutcome::Refused
                }
            },
            Err(BundleError::TooLarge | BundleError::TimedOut { .. }) => CommandOutcome::Refused,
            Err(BundleError::Whole(error)) => of(error.clone()),
        };
        self.note(|noted| {
            if let Err(BundleError::Refused { index, .. }) = result {
                noted.span.count("quokka.bundle.refused_index", *index);
            }
            noted.responded = Some((outcome, SystemTime::now()));
        });
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        let Some(Noted { mut span, steps, runs, responded }) = self.noted.get_mut().take() else {
            return;
        };
        let (outcome, ended) = responded.unzip();
        let ended = ended.unwrap_or_else(SystemTime::now);
        span.set("quokka.outcome", outcome.map_or("abandoned", CommandOutcome::label));
        span.count("quokka.runs", runs);
        if let Some(
            fault @ (CommandOutcome::HandlerFailed
            | CommandOutcome::Unavailable
            | CommandOutcome::Unknown),
        ) = outcome
        {
            span.fail(fault.label());
        }
        let parent = span.as_parent();
        let taken = steps.first().map_or(ended, |first| first.began);
        let mut spans = vec![Span::new("queue", parent, span.began()).ended(taken)];
        spans.extend(steps.iter().map(|done| done.span(parent)));
        spans.push(span.ended(ended));
        self.tracer.send(spans);
    }
}

impl Done {
    fn span(&self, parent: Parent) -> Span {
        let name = match self.phase {
            Phase::Load => "load",
            Phase::Handlers => "handlers",
            Phase::Commit => "commit",
        };
        let mut span = Span::new(name, parent, self.began);
        span.count("quokka.batch.size", self.commands);
        if let Some(result) = self.result {
            let label = match result {
                Appended::Committed => "committed",
                Appended::Conflict => "conflict",
                Appended::TooLarge => "too_large",
                Appended::Failed => "failed",
            };
            span.set("quokka.commit.result", label);
            if result == Appended::Failed {
                span.fail(label);
            }
        }
        span.ended(self.ended)
    }
}

/// A step in progress for traced commands. It ends when dropped.
pub(crate) struct Step(Option<Box<(Vec<Arc<Trace>>, Done)>>);

impl Step {
    /// Starts a step for this many `commands`, some of which may have `traces`.
    pub(crate) fn begin<'t>(
        phase: Phase,
        commands: usize,
        traces: impl IntoIterator<Item = &'t Arc<Trace>>,
    ) -> Step {
        if Tracer::installed().is_none() {
            return Step(None);
        }
        let traces: Vec<Arc<Trace>> = traces.into_iter().cloned().collect();
        Step((!traces.is_empty()).then(|| {
            let began = SystemTime::now();
            Box::new((traces, Done { phase, commands, began, ended: began, result: None }))
        }))
    }

    /// Ends a commit.
    pub(crate) fn end(mut self, result: Appended) {
        if let Some((_, done)) = self.0.as_deref_mut() {
            done.result = Some(result);
        }
    }
}

impl Drop for Step {
    fn drop(&mut self) {
        let Some((traces, done)) = self.0.as_deref_mut() else { return };
        done.ended = SystemTime::now();
        for trace in traces {
            trace.note(|noted| {
                noted.runs += usize::from(done.phase == Phase::Handlers);
                // Always keep the last step, which shows how the command ended.
                noted.steps.truncate(STEPS_MAX - 1);
                noted.steps.push(*done);
            });
        }
    }
}
