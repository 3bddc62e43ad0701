//! The active handlers of an entity type, and statistics of their calls.
//!
//! Handlers know the release that they were loaded for, and may write only while the pointer names
//! it (`may_write`).

use super::cause::{AttemptError, Outage};
use super::creations::Creations;
use quokka_core::expiry::EXPIRED;
use quokka_core::{
    CommandName, Creates, Failure, Invocation, Json, Origin, Outcome, SystemCommand, Work,
};
use quokka_handler::{Handlers, Ran, Targets};
use quokka_platform::invariant::Invariant;
use quokka_platform::metrics::CommandCounters;
use quokka_storage::log::Catalog;
use quokka_storage::store::code::releases::ReleaseId;
use quokka_storage::store::code::rules::Rules;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The minimum and maximum number of bundle commands per handler call, the growth factor, and the
/// duration below which a call counts as fast.
const CALL_MIN: usize = 4;
const CALL_MAX: usize = 1024;
const CALL_GROWTH: usize = 4;
const CALL_TIME: Duration = Duration::from_millis(50);
/// How often a batch runs again for just one command with an invalid task. After that, all such
/// commands fail at once, although one may be invalid only because of another.
const SINGLE_REFUSALS_MAX: usize = 4;

/// The handlers of one entity type, with their command metrics.
pub(crate) struct ActiveHandlers {
    pub(crate) handlers: Arc<dyn Handlers>,
    pub(crate) counters: CommandCounters,
    pub(crate) creations: Creations,
    /// The release that they belong to, or `None` for the node's own code.
    release: Option<ReleaseId>,
    targets: Arc<Targets>,
    /// The approximate size of the largest recent state.
    largest_state: AtomicUsize,
    /// The number of bundle commands per handler call. A call occupies a handler process until it
    /// ends, so calls grow only while they stay fast. Between calls, the process serves other work.
    commands_per_call: AtomicUsize,
}

impl ActiveHandlers {
    pub(super) fn new(
        handlers: &Arc<dyn Handlers>,
        targets: &Arc<Targets>,
        release: Option<ReleaseId>,
    ) -> ActiveHandlers {
        let reshape_command =
            (handlers.description().shape > 0).then(|| SystemCommand::Reshape.name());
        let expiry_command = handlers.lifetime().expires.then(|| CommandName::trusted(EXPIRED));
        let counters = CommandCounters::new(
            handlers.entity_type(),
            handlers.commands().keys().chain(&reshape_command).chain(&expiry_command),
        );
        ActiveHandlers {
            handlers: handlers.clone(),
            counters,
            creations: Creations::default(),
            release,
            targets: targets.clone(),
            largest_state: AtomicUsize::new(0),
            commands_per_call: AtomicUsize::new(CALL_MIN),
        }
    }

    pub(super) fn shape(&self) -> u32 {
        self.handlers.description().shape
    }

    /// Whether the handlers are of the catalog's release and follow its rules, and no change of the
    /// rules blocks writes.
    pub(super) fn may_write(&self, catalog: &Catalog) -> bool {
        let none = Rules::default();
        let rules = catalog.rules.get(self.handlers.entity_type()).unwrap_or(&none);
        self.release == catalog.release.id
            && rules.held_by == 0
            && is_active(&*self.handlers, rules, self.release.is_some())
    }

    /// The maximum number of bundle commands in the next call.
    pub(super) fn commands_per_call(&self) -> usize {
        self.commands_per_call.load(Ordering::Relaxed)
    }

    /// How many commands the handlers run in this time, by their recent cost. At least 1.
    pub(super) fn commands_within(&self, time: Duration) -> usize {
        let each = self.handlers.time_per_command().as_nanos().max(1);
        usize::try_from(time.as_nanos() / each).unwrap_or(usize::MAX).max(1)
    }

    /// Adjusts the call size after a call with `commands` commands.
    pub(super) fn note_call(&self, commands: usize, took: Duration) {
        let most = self.commands_per_call();
        if took >= CALL_TIME {
            self.commands_per_call
                .store((commands / CALL_GROWTH).clamp(CALL_MIN, CALL_MAX), Ordering::Relaxed);
        } else if commands >= most {
            self.commands_per_call.store((most * CALL_GROWTH).min(CALL_MAX), Ordering::Relaxed);
        }
    }

    pub(super) fn can_create(&self, command: &CommandName) -> bool {
        self.handlers.commands().get(command).is_some_and(|it| *it != Creates::Never)
    }

    pub(super) fn is_transaction(&self, command: &CommandName) -> bool {
        self.handlers.uses(command).is_some()
    }

    /// Makes an internal command unknown if a client sent it.
    pub(super) fn hide_if_internal(&self, one: &mut Invocation) {
        if self.handlers.is_internal(&one.command) && one.command_id.origin() == Origin::Caller {
            make_unknown(one);
        }
    }

    /// Returns a failure if a command has set a task that cannot run.
    pub(super) fn invalid_task(&self, command: &CommandName, outcome: &Outcome) -> Option<Failure> {
        self.targets.refuse(self.handlers.entity_type(), command, outcome)
    }

    /// Runs commands. A transaction is unknown here. A command that sets a task which cannot run
    /// fails, and the others then run again without its changes.
    pub(super) async fn run(&self, mut work: Work) -> Result<Ran, AttemptError> {
        work.tasks.iter_mut().for_each(|one| self.hide_if_internal(one));
        work.tasks
            .iter_mut()
            .filter(|one| self.is_transaction(&one.command))
            .for_each(make_unknown);
        let mut refused: Vec<(usize, Failure)> = Vec::new();
        let mut ran = loop {
            let ran = self.run_once(work.clone()).await?;
            let before = refused.len();
            let found = ran.outcomes.iter().enumerate().filter_map(|(at, outcome)| {
                Some((at, self.invalid_task(&work.tasks[at].command, outcome)?))
            });
            refused.extend(found.take(if before < SINGLE_REFUSALS_MAX { 1 } else { usize::MAX }));
            if refused.len() == before {
                break ran;
            }
            for (at, _) in &refused[before..] {
                make_unknown(&mut work.tasks[*at]);
            }
        };
        for (at, failure) in refused {
            if let Outcome::Failed(unknown @ Failure::UnknownCommand) = &mut ran.outcomes[at] {
                *unknown = failure;
            }
        }
        Ok(ran)
    }

    async fn run_once(&self, work: Work) -> Result<Ran, AttemptError> {
        let (tasks, entities) = (work.tasks.len(), work.entities.len());
        let ran = self.handlers.run(work).await.map_err(Outage::from)?;
        let (outcomes, states) = (ran.outcomes.len(), ran.states.len());
        Invariant::MatchingLengths.check((outcomes, states) == (tasks, entities), || {
            format!(
                "{outcomes} outcomes for {tasks} commands, {states} states for {entities} entities"
            )
        })?;
        self.note_largest(ran.states.iter().flatten().map(Json::len).max().unwrap_or(0));
        Ok(ran)
    }

    fn note_largest(&self, bytes: usize) {
        let before = self.largest_state.load(Ordering::Relaxed);
        self.largest_state.store(bytes.max(before - before / 8), Ordering::Relaxed);
    }

    /// Estimates an upper bound for the size of this many states.
    pub(super) fn expected_bytes(&self, entities: usize) -> usize {
        self.largest_state.load(Ordering::Relaxed).saturating_mul(entities)
    }
}

/// Makes a command fail as unknown. It keeps its position in the batch, and ends its bundle.
fn make_unknown(invocation: &mut Invocation) {
    invocation.command = CommandName::trusted("");
}

/// Returns whether the handlers have the schema version and the other exports that `rules` name.
pub fn keeps(handlers: &dyn Handlers, rules: &Rules) -> bool {
    let description = handlers.description();
    description.shape == rules.shape && description.unique == rules.unique
}

/// Like [`keeps`]. An `expires` or a `unique` that uses other parts of its module also makes the
/// version of that module part of the rules.
pub(crate) fn matches_rules(handlers: &dyn Handlers, rules: &Rules) -> bool {
    let uses_module = handlers.lifetime().expiry_uses_module
        || handlers.description().functions.unique_inputs.is_some();
    keeps(handlers, rules) && (!uses_module || *handlers.version() == rules.handler_version)
}

/// Whether handlers may run under these rules. The pointer already decides the versions of a
/// release, so its stored rules need not name them.
pub(crate) fn is_active(handlers: &dyn Handlers, rules: &Rules, is_of_release: bool) -> bool {
    if is_of_release { keeps(handlers, rules) } else { matches_rules(handlers, rules) }
}
