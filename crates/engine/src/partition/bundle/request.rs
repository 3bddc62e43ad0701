//! A bundle or transaction that a caller waits for: its commands, what is known about earlier
//! attempts, and its response.
//!
//! A bundle is committed if all its command ids are recorded. If only some are, they were used
//! outside the bundle, or the database has lost the others (see `id`).

use super::address::{Address, Expect};
use super::commit_knowledge::CommitKnowledge;
use super::id;
use super::references::{BUNDLE_BYTES_MAX, Filler};
use crate::failures::Failures;
use crate::partition::admission::Place;
use crate::partition::cause::{Outage, Overload};
use crate::partition::command::{
    BundleError, BundleResult, Bundled, CommandError, CommandResult, Refusal, handler_time,
};
use crate::partition::deadline::Deadline;
use crate::partition::handlers::ActiveHandlers;
use crate::partition::queue::Envelope;
use crate::partition::rare::Rare;
use crate::partition::shared::Shared;
use crate::partition::telemetry::failed::Ended;
use crate::partition::telemetry::metrics;
use crate::partition::telemetry::trace::Trace;
use quokka_core::transaction::Limit;
use quokka_core::{
    BundleId, CommandId, CommandName, CommandResponse, EntityKey, EntityType, EventOutcome, Replay,
    StoredEvent,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The type and name of a transaction's root.
pub(super) type RootCommand = (EntityType, CommandName);

/// A pending bundle.
pub(super) struct Bundle {
    /// The bundle id stored in its events. It is the same for all attempts.
    pub(crate) id: BundleId,
    pub(crate) commands: Vec<Bundled>,
    /// The time that handlers see, in milliseconds since 1970. It is the same for all attempts.
    pub(crate) now: i64,
    /// When its attempts end.
    pub(crate) deadline: Instant,
    /// How long it waits for its turn. That is later than `deadline` only for a bulk line.
    pub(crate) turn_deadline: Deadline,
    /// When it last began to wait for its turn, in a queue or in a group.
    pub(crate) waiting_since: Instant,
    pub(crate) began: Instant,
    /// Whether it has been attempted.
    pub(crate) was_tried: bool,
    /// Whether the next attempt looks up its command ids first. Otherwise the unique keys detect
    /// duplicates during the append, which costs new bundles nothing.
    pub(crate) lookup_first: bool,
    pub(crate) commit: CommitKnowledge,
    /// Whether it runs alone from now on, because it delayed others.
    pub(crate) goes_alone: bool,
    /// Its entities that were found to have no due expiry timer.
    pub(crate) unexpired: Vec<EntityKey>,
    /// Why the last attempt failed, if the database was unavailable or no handler process could be
    /// started.
    pub(crate) outage: Option<Outage>,
    /// Set while a sampled bundle has no response.
    pub(crate) trace: Option<Arc<Trace>>,
    /// `None` if its first command has an unknown type, and once it has a response.
    pub(crate) place: Option<Place>,
    /// Empty for a plain bundle.
    pub(crate) transaction: Transaction,
    is_transaction: bool,
    /// `None` once the response has been sent.
    caller: Option<Caller>,
}

/// What is predicted about a transaction, and what its runs have shown.
#[derive(Default)]
pub(super) struct Transaction {
    /// The entities that it will probably use, and the read of those that were not cached.
    pub(crate) expected: Vec<(Address, Expect)>,
    pub(crate) prefetch: Option<CancellationToken>,
    pub(crate) latest: LatestRun,
    pub(crate) progress: Progress,
    /// How often its append conflicted on a key, and the commands that it ran last time.
    pub(crate) conflicts: u32,
    pub(crate) callees: Vec<(EntityKey, CommandId)>,
}

#[derive(Default)]
pub(super) struct LatestRun {
    /// The entities that it used, except that of the root.
    pub(crate) used: Vec<EntityKey>,
    /// Whether it may have seen a stand-in, so that their ids can reveal another entity.
    pub(crate) has_guessed: bool,
    /// The callee that its failure or rejection comes from.
    pub(crate) failed_in: Option<String>,
}

#[derive(Default, Clone, Copy)]
pub(super) struct Progress {
    /// Whether it was too slow or too large for a group, or may have killed a process.
    pub(crate) is_slow: bool,
    /// How many of its runs in a row have needed an entity that was not loaded.
    pub(crate) misses: u32,
    /// Whether the result of its latest run was accepted.
    pub(crate) was_accepted: bool,
}

/// Where the result goes.
pub(super) enum Caller {
    Bundle(oneshot::Sender<BundleResult>),
    /// The caller of a transaction gets the result of its root.
    Transaction(Box<Envelope>),
}

/// Which of a bundle's command ids are recorded.
pub(super) enum Recorded {
    Nothing,
    All(Vec<StoredEvent>),
    Some { index: usize, event: Box<StoredEvent> },
}

impl Recorded {
    /// Classifies the lookup results of the commands that write events, each with its index.
    pub(super) fn of(found: Vec<(usize, Option<StoredEvent>)>) -> Recorded {
        if !found.is_empty() && found.iter().all(|(_, event)| event.is_some()) {
            return Recorded::All(found.into_iter().filter_map(|(_, event)| event).collect());
        }
        let first = found.into_iter().find_map(|(index, event)| Some((index, Box::new(event?))));
        first.map_or(Recorded::Nothing, |(index, event)| Recorded::Some { index, event })
    }
}

impl Bundle {
    pub(super) fn new(commands: Vec<Bundled>, deadline: Deadline, caller: Caller) -> Bundle {
        let began = Instant::now();
        Bundle {
            id: id::new(&commands),
            now: match &caller {
                Caller::Bundle(_) => handler_time(),
                Caller::Transaction(envelope) => envelope.now,
            },
            deadline: deadline.at(),
            turn_deadline: deadline,
            waiting_since: began,
            began,
            was_tried: false,
            lookup_first: false,
            commit: CommitKnowledge::new(commands.iter().all(|it| it.command.is_fresh_id)),
            goes_alone: false,
            unexpired: Vec::new(),
            outage: None,
            trace: None,
            place: None,
            commands,
            transaction: Transaction::default(),
            is_transaction: matches!(caller, Caller::Transaction(_)),
            caller: Some(caller),
        }
    }

    /// Ends a wait for its turn, which does not count against the deadline of a bulk line.
    pub(super) fn end_wait(&mut self) {
        let now = Instant::now();
        let postponed = self.deadline + (now - self.waiting_since);
        self.deadline = postponed.min(self.turn_deadline.at());
        self.waiting_since = now;
    }

    /// Whether later bundles should go first, because its deadline would cut short an attempt that
    /// takes this long. One that has half of its time left keeps its turn.
    pub(super) fn is_short_of(&self, attempt: Duration, now: Instant) -> bool {
        self.place.as_ref().is_some_and(Place::is_sheddable)
            && now + attempt.min(self.time_limit() / 2) > self.deadline
    }

    /// The time from its arrival to its deadline.
    pub(super) fn time_limit(&self) -> Duration {
        self.deadline - self.began
    }

    /// Returns whether its only command is the root of a transaction.
    pub(super) fn is_transaction(&self) -> bool {
        self.is_transaction
    }

    pub(super) fn root_command(&self) -> RootCommand {
        let Bundled { entity_type, command, .. } = &self.commands[0];
        (entity_type.clone(), command.name.clone())
    }

    /// Returns whether the response has been sent.
    pub(super) fn has_responded(&self) -> bool {
        self.caller.is_none()
    }

    /// Returns whether the caller has stopped waiting.
    pub(super) fn is_abandoned(&self) -> bool {
        self.caller.as_ref().is_some_and(|caller| match caller {
            Caller::Bundle(sender) => sender.is_closed(),
            Caller::Transaction(envelope) => envelope.is_unwanted(),
        })
    }

    /// Sends the result to the caller and counts each command's outcome.
    pub(super) fn respond(
        &mut self,
        handlers_of: impl Fn(&EntityType) -> Option<Arc<ActiveHandlers>>,
        failures: &Failures,
        result: BundleResult,
    ) {
        let caller = self.caller.take();
        if let Some(place) = self.place.take().filter(|_| was_handled(&result)) {
            place.complete();
        }
        let is_late =
            matches!(&caller, Some(Caller::Transaction(it)) if it.deadline.at() < Instant::now());
        let LatestRun { used, has_guessed, failed_in } = &self.transaction.latest;
        let touched = || {
            let named = self.commands.iter().filter(|it| handlers_of(&it.entity_type).is_some());
            let named = named.map(|it| EntityKey {
                entity_type: it.entity_type.clone(),
                entity_id: it.command.entity_id.clone(),
            });
            named.chain(used.iter().filter(|_| !has_guessed).cloned()).collect()
        };
        // A bundle is one failure, under the command that caused it or else under its first.
        let cause = if let Err(BundleError::Refused { index, .. }) = result { index } else { 0 };
        let count = |index: usize, result: &CommandResult| {
            let Bundled { entity_type, command, .. } = &self.commands[index];
            if let Some(handlers) = handlers_of(entity_type) {
                let time = self.began.elapsed();
                handlers.counters.count(&command.name, metrics::outcome(result), time);
                handlers.counters.name_if_slow(&command.entity_id, &command.name, time);
                let (code, failed_in) = (&*handlers.handlers, failed_in.as_deref());
                if index == cause {
                    Ended { code, command, result, is_late, failed_in }.note(failures, touched);
                }
            }
        };
        let caller = match caller {
            None => return,
            Some(Caller::Bundle(caller)) => caller,
            Some(Caller::Transaction(envelope)) => {
                let result = result_of_root(result);
                count(0, &result);
                self.trace = None;
                return envelope.respond(result);
            }
        };
        for index in 0..self.commands.len() {
            let command_result = match &result {
                Ok((responses, replay)) => responses
                    .get(index)
                    .cloned()
                    .map(|response| (response, *replay))
                    .ok_or(CommandError::OutcomeUnknown),
                Err(BundleError::Whole(error)) => Err(error.clone()),
                // The other commands of a failed bundle have no effect either.
                Err(BundleError::Refused { reason: Refusal::Failed(failure), index: refused })
                    if *refused == index =>
                {
                    Err(CommandError::Failed(failure.clone()))
                }
                Err(BundleError::Refused { .. } | BundleError::TooLarge) => {
                    Err(CommandError::Overloaded(Overload::QueueFull))
                }
                Err(BundleError::TimedOut { .. }) => {
                    Err(CommandError::Overloaded(Overload::TimedOutRunning))
                }
            };
            count(index, &command_result);
        }
        if let Some(trace) = self.trace.take() {
            trace.bundle_responded(&result);
        }
        // This fails if the caller has stopped waiting.
        let _ = caller.send(result);
    }

    /// The error to return if the deadline passes before the bundle commits.
    pub(super) fn given_up(&self, limit: Duration) -> BundleError {
        match &self.outage {
            Some(outage) => self
                .commit
                .unreadable(BundleError::Whole(CommandError::Unavailable(outage.clone()))),
            None if self.was_tried => self.commit.timed_out(BundleError::TimedOut { limit }),
            None => BundleError::Whole(CommandError::Overloaded(Overload::TimedOutWaiting)),
        }
    }

    /// The result of a bundle that is already recorded with these events and responses.
    pub(super) fn replay(
        &self,
        shared: &Shared,
        beginning: u64,
        events: &[StoredEvent],
        responses: Vec<Arc<CommandResponse>>,
    ) -> BundleResult {
        // Only a transaction records its rejection.
        let rejected =
            responses.iter().position(|response| response.outcome == EventOutcome::Rejected);
        if let Some(index) = rejected.filter(|_| !self.is_transaction) {
            return Err(BundleError::Refused {
                index,
                reason: Refusal::Recorded(Box::new(CommandResponse::clone(&responses[index]))),
            });
        }
        let is_own = |stored: &StoredEvent| {
            stored.event.bundle.as_ref().is_some_and(|part| part.id == self.id)
        };
        let mut replay = if events.iter().all(is_own) { Replay::First } else { Replay::Again };
        (replay == Replay::First).then(|| Rare::BundleFoundOwnEvents.mark());
        // Requests that exceed this cannot be the recorded ones.
        let mut filler = Filler::new(BUNDLE_BYTES_MAX, BUNDLE_BYTES_MAX);
        for (index, (response, Bundled { command, from, .. })) in
            responses.iter().zip(&self.commands).enumerate()
        {
            if !response.is_recorded() {
                continue;
            }
            shared.caches.cache_response(beginning, response);
            // A value from a read-only command is recorded only in the request that used it.
            let mut from = from.clone();
            for reference in &mut from {
                if responses.get(reference.command).is_some_and(|source| !source.is_recorded()) {
                    (reference.command, reference.at) = (index, reference.to.clone());
                }
            }
            let request = filler.fill(&command.request, &from, |source| {
                if source == index {
                    Some(&response.request)
                } else {
                    Some(&responses.get(source)?.response)
                }
            });
            if request.is_ok_and(|request| {
                response.replay_for(&command.name, &request) != Replay::Mismatch
            }) {
                continue;
            }
            if shared.options.refuse_reuse && command.command_id.origin().chooses_id() {
                return Err(BundleError::Refused {
                    index,
                    reason: Refusal::Reused(Box::new(CommandResponse::clone(response))),
                });
            }
            replay = Replay::Mismatch;
        }
        Ok((responses, replay))
    }
}

/// Whether the handlers have decided the bundle, which counts as progress of the queue.
pub(super) fn was_handled(result: &BundleResult) -> bool {
    matches!(result, Ok(_) | Err(BundleError::Refused { .. }))
}

/// Converts the result of a transaction into that of its root.
fn result_of_root(result: BundleResult) -> CommandResult {
    Err(match result {
        Ok((mut responses, replay)) => {
            return responses.pop().map(|root| (root, replay)).ok_or(CommandError::OutcomeUnknown);
        }
        Err(BundleError::Whole(error)) => error,
        Err(BundleError::TimedOut { .. }) => CommandError::Overloaded(Overload::TimedOutRunning),
        Err(BundleError::TooLarge) => CommandError::Failed(Limit::Commit.into()),
        Err(BundleError::Refused { reason, .. }) => match reason {
            Refusal::Failed(failure) => CommandError::Failed(failure),
            Refusal::UnknownEntityType => CommandError::UnknownEntityType,
            Refusal::Reused(response) | Refusal::Recorded(response) => {
                CommandError::Reused(response)
            }
            Refusal::Rejected(_) => CommandError::Internal("a rejection was not recorded".into()),
        },
    })
}
