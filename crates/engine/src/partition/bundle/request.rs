//! A bundle that a caller waits for: its commands, what is known about earlier attempts, and its
//! response.
//!
//! A bundle is committed if all its command ids are recorded. If only some are, they were used
//! outside the bundle, or the database has lost the others (see `id`).

use super::id;
use super::references::{BUNDLE_BYTES_MAX, Filler};
use crate::partition::command::{
    BundleError, BundleResult, Bundled, CommandError, Refusal, handler_time,
};
use crate::partition::handlers::ActiveHandlers;
use crate::partition::metrics;
use crate::partition::queue::RETRY_AFTER;
use crate::partition::shared::Shared;
use crate::partition::trace::Trace;
use quokka_core::{Answer, BundleId, EntityType, EventOutcome, Replay, StoredEvent};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A pending bundle.
pub(super) struct Bundle {
    /// The bundle id stored in its events. It is the same for all attempts.
    pub id: BundleId,
    pub commands: Vec<Bundled>,
    /// The time that handlers see, in milliseconds since 1970. It is the same for all attempts.
    pub now: i64,
    pub deadline: Instant,
    began: Instant,
    /// Whether it has been attempted.
    pub was_tried: bool,
    /// Whether the next attempt looks up its command ids first. Otherwise the unique keys detect
    /// duplicates during the append, which costs new bundles nothing.
    pub lookup_first: bool,
    /// Whether an append was sent whose outcome is not known, so that the bundle may be committed.
    pub is_unknown: bool,
    /// Whether an append conflicted on a key that a duplicate of the same append may have taken.
    pub may_have_landed: bool,
    /// See [`crate::partition::batch::Batch::may_still_land`].
    pub may_still_land: bool,
    /// Whether it is known that no earlier attempt with the same command ids is recorded.
    pub is_first: AtomicBool,
    /// Whether it runs alone from now on, because it delayed others.
    pub goes_alone: bool,
    /// Why the last attempt failed, if the database was unavailable or no handler process could be
    /// started.
    pub trouble: Option<String>,
    /// Set while a sampled bundle has no response.
    pub trace: Option<Arc<Trace>>,
    /// `None` once the response has been sent.
    caller: Option<oneshot::Sender<BundleResult>>,
}

/// Which of a bundle's command ids are recorded.
pub(super) enum Recorded {
    Nothing,
    All(Vec<StoredEvent>),
    Some { index: usize, event: Box<StoredEvent> },
}

impl Recorded {
    /// Classifies the lookup results of the commands that write events, each with its index.
    pub fn of(found: Vec<(usize, Option<StoredEvent>)>) -> Recorded {
        if !found.is_empty() && found.iter().all(|(_, event)| event.is_some()) {
            return Recorded::All(found.into_iter().filter_map(|(_, event)| event).collect());
        }
        let first = found.into_iter().find_map(|(index, event)| Some((index, Box::new(event?))));
        first.map_or(Recorded::Nothing, |(index, event)| Recorded::Some { index, event })
    }
}

impl Bundle {
    pub fn new(
        commands: Vec<Bundled>,
        limit: Duration,
        caller: oneshot::Sender<BundleResult>,
    ) -> Bundle {
        let began = Instant::now();
        Bundle {
            id: id::new(&commands),
            now: handler_time(),
            deadline: began + limit,
            began,
            was_tried: false,
            lookup_first: false,
            is_unknown: false,
            may_have_landed: false,
            may_still_land: false,
            is_first: AtomicBool::new(commands.iter().all(|bundled| bundled.command.is_fresh_id)),
            goes_alone: false,
            trouble: None,
            trace: None,
            commands,
            caller: Some(caller),
        }
    }

    /// Returns whether the response has been sent.
    pub fn has_responded(&self) -> bool {
        self.caller.is_none()
    }

    /// Returns whether the caller has stopped waiting.
    pub fn is_abandoned(&self) -> bool {
        self.caller.as_ref().is_some_and(oneshot::Sender::is_closed)
    }

    /// Sends the result to the caller and counts each command's outcome.
    pub fn respond(
        &mut self,
        handlers_of: impl Fn(&EntityType) -> Option<Arc<ActiveHandlers>>,
        result: BundleResult,
    ) {
        let Some(caller) = self.caller.take() else { return };
        for (index, Bundled { entity_type, command, .. }) in self.commands.iter().enumerate() {
            let command_result = match &result {
                Ok((answers, replay)) => answers
                    .get(index)
                    .cloned()
                    .map(|answer| (answer, *replay))
                    .ok_or(CommandError::OutcomeUnknown),
                Err(BundleError::Whole(error)) => Err(error.clone()),
                // The other commands of a failed bundle have no effect either.
                Err(BundleError::Refused { reason: Refusal::Failed(failure), index: refused })
                    if *refused == index =>
                {
                    Err(CommandError::Failed(failure.clone()))
                }
                Err(
                    BundleError::Refused { .. }
                    | BundleError::TooLarge
                    | BundleError::TimedOut { .. },
                ) => Err(CommandError::Overloaded { retry_after: RETRY_AFTER }),
            };
            if let Some(handlers) = handlers_of(entity_type) {
                let time = self.began.elapsed();
                handlers.counters.count(&command.name, metrics::outcome(&command_result), time);
                handlers.counters.name_if_slow(&command.entity_id, &command.name, time);
            }
        }
        if let Some(trace) = self.trace.take() {
            trace.bundle_answered(&result);
        }
        // This fails if the caller has stopped waiting.
        let _ = caller.send(result);
    }

    /// The error to return if the deadline passes before the bundle commits.
    pub fn given_up(&self, limit: Duration) -> BundleError {
        match &self.trouble {
            _ if self.is_unknown => BundleError::Whole(CommandError::OutcomeUnknown),
            // This attempt had no effect, but an earlier one may be recorded.
            Some(_) if !self.is_first.load(Ordering::Relaxed) => {
                BundleError::Whole(CommandError::OutcomeUnknown)
            }
            Some(reason) => BundleError::Whole(CommandError::Unavailable(reason.clone())),
            None if self.was_tried => BundleError::TimedOut { limit },
            None => BundleError::Whole(CommandError::Overloaded { retry_after: RETRY_AFTER }),
        }
    }

    /// The result of a bundle that is already recorded with these events and responses.
    pub fn replay(
        &self,
        shared: &Shared,
        beginning: u64,
        events: &[StoredEvent],
        answers: Vec<Arc<Answer>>,
    ) -> BundleResult {
        if let Some(index) =
            answers.iter().position(|answer| answer.outcome == EventOutcome::Rejected)
        {
            return Err(BundleError::Refused {
                index,
                reason: Refusal::Recorded(Box::new(Answer::clone(&answers[index]))),
            });
        }
        let is_own = |stored: &StoredEvent| {
            stored.event.bundle.as_ref().is_some_and(|part| part.id == self.id)
        };
        let mut replay = if events.iter().all(is_own) { Replay::First } else { Replay::Again };
        // Requests that exceed this cannot be the recorded ones.
        let mut filler = Filler::new(BUNDLE_BYTES_MAX, BUNDLE_BYTES_MAX);
        for (index, (answer, Bundled { command, from, .. })) in
            answers.iter().zip(&self.commands).enumerate()
        {
            if !answer.is_recorded() {
                continue;
            }
            shared.caches.cache_response(beginning, answer);
            // A value from a read-only command is recorded only in the request that used it.
            let mut from = from.clone();
            for reference in &mut from {
                if answers.get(reference.command).is_some_and(|source| !source.is_recorded()) {
                    (reference.command, reference.at) = (index, reference.to.clone());
                }
            }
            let request = filler.fill(&command.request, &from, |source| {
                if source == index {
                    Some(&answer.request)
                } else {
                    Some(&answers.get(source)?.response)
                }
            });
            if request
                .is_ok_and(|request| answer.replay_for(&command.name, &request) != Replay::Mismatch)
            {
                continue;
            }
            if shared.options.refuse_reuse {
                return Err(BundleError::Refused {
                    index,
                    reason: Refusal::Reused(Box::new(Answer::clone(answer))),
                });
            }
            replay = Replay::Mismatch;
        }
        Ok((answers, replay))
    }
}
