//! A bundle that a caller waits for: its commands, what is known about earlier attempts, and its
//! response.
//!
//! A bundle has happened if all its command ids are recorded. If only some are, they were used
//! outside of it, or the database has lost the others (see `id`).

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

/// A bundle that somebody waits for.
pub(super) struct Bundle {
    /// The bundle id in its events, the same however often its handlers run.
    pub id: BundleId,
    pub commands: Vec<Bundled>,
    /// The time that the handlers see, the same however often they run: milliseconds since 1970.
    pub now: i64,
    pub deadline: Instant,
    began: Instant,
    /// Whether it was tried at all.
    pub was_tried: bool,
    /// Whether the next try looks first whether its command ids are recorded. Otherwise their keys
    /// tell when it is appended, which costs those who are new nothing.
    pub looks_first: bool,
    /// Whether an append was sent whose outcome is not known, so that the bundle may be committed.
    pub is_unknown: bool,
    /// Whether an append met a key that a repetition of it may have taken.
    pub may_have_landed: bool,
    /// As [`crate::partition::batch::Batch::may_still_land`].
    pub may_still_land: bool,
    /// Whether it is known that no earlier try of the same command ids is recorded.
    pub is_first: AtomicBool,
    /// Whether it runs by itself from now on, since it was in the way of others.
    pub goes_alone: bool,
    /// Why the last try could not be made, where the database did not answer or no handler process
    /// could be started.
    pub trouble: Option<String>,
    /// None unless its request is sampled, and once it has its answer.
    pub trace: Option<Arc<Trace>>,
    /// None once it has its answer.
    caller: Option<oneshot::Sender<BundleResult>>,
}

/// Which of a bundle's command ids are recorded.
pub(super) enum Recorded {
    Nothing,
    All(Vec<StoredEvent>),
    Some { index: usize, event: Box<StoredEvent> },
}

impl Recorded {
    /// What was found of each command that leaves an event, with its place in the bundle.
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
            looks_first: false,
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

    /// Whether its caller has an answer.
    pub fn is_told(&self) -> bool {
        self.caller.is_none()
    }

    /// Whether its caller has gone.
    pub fn is_abandoned(&self) -> bool {
        self.caller.as_ref().is_some_and(oneshot::Sender::is_closed)
    }

    /// Answers the caller, and counts each command as what became of it.
    pub fn tell(
        &mut self,
        handlers_of: impl Fn(&EntityType) -> Option<Arc<ActiveHandlers>>,
        result: BundleResult,
    ) {
        let Some(caller) = self.caller.take() else { return };
        for (index, Bundled { entity_type, command, .. }) in self.commands.iter().enumerate() {
            let told = match &result {
                Ok((answers, replay)) => answers
                    .get(index)
                    .cloned()
                    .map(|answer| (answer, *replay))
                    .ok_or(CommandError::OutcomeUnknown),
                Err(BundleError::Whole(error)) => Err(error.clone()),
                // Those beside the refused one did not happen either.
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
                handlers.counters.count(&command.name, metrics::outcome(&told), time);
                handlers.counters.name_if_slow(&command.entity_id, &command.name, time);
            }
        }
        if let Some(trace) = self.trace.take() {
            trace.bundle_answered(&result);
        }
        // The receiver is gone where the caller has given up.
        let _ = caller.send(result);
    }

    /// The answer where its time limit comes before it is committed.
    pub fn given_up(&self, limit: Duration) -> BundleError {
        match &self.trouble {
            _ if self.is_unknown => BundleError::Whole(CommandError::OutcomeUnknown),
            // This try did nothing; an earlier one may have.
            Some(_) if !self.is_first.load(Ordering::Relaxed) => {
                BundleError::Whole(CommandError::OutcomeUnknown)
            }
            Some(reason) => BundleError::Whole(CommandError::Unavailable(reason.clone())),
            None if self.was_tried => BundleError::TimedOut { limit },
            None => BundleError::Whole(CommandError::Overloaded { retry_after: RETRY_AFTER }),
        }
    }

    /// The answer where it is recorded, with these events and so these answers to its commands.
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
            shared.caches.keep_answer(beginning, answer);
            // What came from a command that only read is recorded nowhere but in the request.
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
