//! Batches: commands that are committed together, and the verdict on each.

use super::unique::Taken;
use crate::partition::cause::{Outage, Overload};
use crate::partition::command::CommandError;
use crate::partition::queue::Envelope;
use crate::partition::telemetry::trace::Trace;
use quokka_core::{CommandId, CommandResponse, EntityId, Replay};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tokio::time::Instant;

/// The verdict on one command of a batch.
pub(crate) enum Verdict {
    /// The command has a response, from this attempt or an earlier one.
    Response(Arc<CommandResponse>, Replay),
    /// The command failed and was not recorded.
    Failed(CommandError),
    /// The command has to wait for the next batch.
    Later,
    /// The caller stopped waiting before the command was claimed or rerun.
    Abandoned,
    /// The command may be recorded in an archive file, which is searched outside the worker.
    Archived,
    /// New code has made it a transaction while it was queued, so it changes queues.
    Transaction,
}

/// Commands that are decided together.
#[derive(Default)]
pub(crate) struct Batch {
    /// One command per command id.
    pub(crate) first_attempts: Vec<Envelope>,
    verdicts: Vec<Option<Verdict>>,
    /// Retries of a command id, with the index of the first attempt, whose response they share.
    retries: Vec<(usize, Envelope)>,
    by_id: HashMap<(EntityId, CommandId), usize>,
    pub(crate) taken: Taken,
    /// Whether an append with an unknown outcome conflicted on a unique value. The value can be
    /// released, so that append may still commit.
    pub(crate) may_still_land: bool,
    /// The commands of appends that conflicted and may have committed, with their event ids.
    pub(crate) in_doubt: HashSet<(usize, u64)>,
    /// The documents that the last run found overdue. Their timers fire before the next run.
    pub(crate) overdue: Vec<EntityId>,
    /// Those that were overdue, but are not to be deleted now.
    pub(crate) unexpired: HashSet<EntityId>,
    /// Those whose earlier timers have yet to run. Their other commands fail, because the timers
    /// need this worker.
    pub(crate) awaiting_timers: HashSet<EntityId>,
}

/// A batch whose responses are ready to be sent.
pub(crate) struct Decided {
    pub(crate) first_attempts: Vec<(Envelope, Verdict)>,
    /// Retries of a command id, with the index of its first attempt.
    pub(crate) retries: Vec<(usize, Envelope)>,
}

impl Envelope {
    /// Whether command, request and precondition are the same.
    pub(crate) fn is_same_request(&self, other: &Envelope) -> bool {
        let (a, b) = (&self.command, &other.command);
        a.name == b.name && a.request == b.request && a.precondition == b.precondition
    }
}

impl Batch {
    pub(crate) fn add(&mut self, envelope: Envelope) {
        let key = (envelope.command.entity_id.clone(), envelope.command.command_id.clone());
        if let Some(first) = self.by_id.get(&key) {
            self.retries.push((*first, envelope));
            return;
        }
        self.by_id.insert(key, self.first_attempts.len());
        self.first_attempts.push(envelope);
        self.verdicts.push(None);
    }

    /// Returns whether the batch has a command for the entity.
    pub(crate) fn holds(&self, entity_id: &EntityId) -> bool {
        self.first_attempts.iter().any(|first| first.command.entity_id == *entity_id)
    }

    /// Adds a retry of a command id that is already in the batch. Returns any other command.
    pub(crate) fn join(&mut self, envelope: Envelope) -> Option<Envelope> {
        let key = (envelope.command.entity_id.clone(), envelope.command.command_id.clone());
        match self.by_id.get(&key) {
            Some(_) if !envelope.claim() => None,
            Some(first) => {
                self.retries.push((*first, envelope));
                None
            }
            None => Some(envelope),
        }
    }

    /// Claims the commands, so that their callers can no longer abandon them. Returns the indices
    /// of those that were already abandoned, which invalidates outcomes computed with them.
    pub(crate) fn claim(&mut self) -> Vec<usize> {
        self.retries.retain(|(_, envelope)| envelope.claim());
        let mut abandoned = Vec::new();
        for (index, (first, verdict)) in
            self.first_attempts.iter_mut().zip(&mut self.verdicts).enumerate()
        {
            if verdict.is_some() || first.claim() {
                continue;
            }
            abandoned.push(index);
            match self.retries.iter().position(|(of, _)| *of == index) {
                Some(next) => *first = self.retries.remove(next).1,
                None => *verdict = Some(Verdict::Abandoned),
            }
        }
        abandoned
    }

    /// The commands in order, retries last, for requeueing.
    pub(crate) fn into_envelopes(self) -> impl Iterator<Item = Envelope> {
        self.first_attempts
            .into_iter()
            .chain(self.retries.into_iter().map(|(_, envelope)| envelope))
    }

    pub(crate) fn has_undecided(&self) -> bool {
        self.verdicts.iter().any(Option::is_none)
    }

    pub(crate) fn has_response(&self) -> bool {
        self.verdicts.iter().any(|verdict| matches!(verdict, Some(Verdict::Response(..))))
    }

    pub(crate) fn undecided(&self) -> Vec<usize> {
        (0..self.verdicts.len()).filter(|index| self.verdicts[*index].is_none()).collect()
    }

    /// The keys under which the given commands are recorded.
    pub(crate) fn keys(&self, indices: &[usize]) -> Vec<(EntityId, CommandId)> {
        indices
            .iter()
            .map(|index| &self.first_attempts[*index].command)
            .map(|command| (command.entity_id.clone(), command.command_id.clone()))
            .collect()
    }

    /// The traces of the given commands that are sampled.
    pub(crate) fn traces(&self, indices: &[usize]) -> impl Iterator<Item = &Arc<Trace>> {
        indices.iter().filter_map(|index| self.first_attempts[*index].trace.as_ref())
    }

    pub(crate) fn is_decided(&self, index: usize) -> bool {
        self.verdicts[index].is_some()
    }

    pub(crate) fn decide(&mut self, index: usize, verdict: Verdict) {
        self.verdicts[index] = Some(verdict);
    }

    /// Fails commands that are past their deadline, and returns their indices. Call it only between
    /// attempts, when nothing is in flight.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<usize> {
        let mut expired = self.undecided();
        expired.retain(|index| self.first_attempts[*index].deadline.at() <= now);
        for index in &expired {
            let error = CommandError::Overloaded(Overload::TimedOutWaiting);
            self.decide(*index, Verdict::Failed(error));
        }
        expired
    }

    /// Between attempts, drops commands whose callers have gone. A node that forwarded a command
    /// and lost its link continues with the client's later commands, so this one must not commit
    /// after them.
    pub(crate) fn drop_unwanted(&mut self) {
        for index in self.undecided() {
            if self.first_attempts[index].is_unwanted()
                && !self.retries.iter().any(|(first, _)| *first == index)
            {
                self.decide(index, Verdict::Abandoned);
            }
        }
    }

    /// After an attempt, fails the commands that would run again after this batch has committed
    /// later ones of their entity. They left no event, and their results could not be confirmed.
    pub(crate) fn fail_overtaken(&mut self) {
        let runs_again = |verdict: &Option<Verdict>| matches!(verdict, None | Some(Verdict::Later));
        let Some(from) = self.verdicts.iter().position(runs_again) else { return };
        let mut committed = HashSet::new();
        for index in (from..self.verdicts.len()).rev() {
            let (command, verdict) =
                (&self.first_attempts[index].command, &mut self.verdicts[index]);
            if let Some(Verdict::Response(response, replay)) = verdict
                && response.is_recorded()
                && (*replay == Replay::First
                    || self.in_doubt.contains(&(index, response.position.event_id)))
            {
                committed.insert(&command.entity_id);
            } else if runs_again(verdict) && committed.contains(&command.entity_id) {
                // An earlier attempt with the same id may be recorded.
                *verdict = Some(Verdict::Failed(match command.is_fresh_id {
                    true => CommandError::Unavailable(Outage::Overtaken),
                    false => CommandError::OutcomeUnknown,
                }));
            }
        }
    }

    /// The latest deadline of any command.
    pub(crate) fn deadline(&self) -> Instant {
        self.first_attempts
            .iter()
            .map(|envelope| envelope.deadline.at())
            .max()
            .unwrap_or_else(Instant::now)
    }

    pub(crate) fn fail_rest(&mut self, error: CommandError) {
        for verdict in self.verdicts.iter_mut().filter(|verdict| verdict.is_none()) {
            *verdict = Some(Verdict::Failed(error.clone()));
        }
    }

    /// Defers the second half of the given commands to the next batch, along with every later
    /// command, to preserve their order.
    pub(crate) fn halve(&mut self, indices: &[usize]) {
        if let Some(from) = indices.get(indices.len().div_ceil(2)) {
            self.defer_from(*from);
        }
    }

    /// Defers a command and all later undecided ones to the next batch.
    pub(crate) fn defer_from(&mut self, from: usize) {
        for verdict in self.verdicts.iter_mut().skip(from).filter(|verdict| verdict.is_none()) {
            *verdict = Some(Verdict::Later);
        }
    }

    /// Returns whether any command is deferred. It must precede those gathered since.
    pub(crate) fn has_later(&self) -> bool {
        let is_later = |verdict: &Option<Verdict>| matches!(verdict, Some(Verdict::Later));
        self.verdicts.iter().any(is_later)
            || self.retries.iter().any(|(first, retry)| self.must_run(*first, retry))
    }

    /// Returns whether a retry must run, because the first attempt's verdict does not apply to it.
    fn must_run(&self, first: usize, retry: &Envelope) -> bool {
        match &self.verdicts[first] {
            Some(Verdict::Response(response, _)) => !response.is_recorded(),
            Some(Verdict::Archived) => false,
            Some(Verdict::Failed(_)) => !self.first_attempts[first].is_same_request(retry),
            Some(Verdict::Later | Verdict::Abandoned | Verdict::Transaction) | None => true,
        }
    }

    /// Finalizes the verdicts.
    pub(crate) fn decided(self) -> Decided {
        let verdicts = self.verdicts.into_iter().map(|verdict| match verdict {
            Some(Verdict::Failed(_) | Verdict::Later | Verdict::Transaction) | None
                if self.may_still_land =>
            {
                Verdict::Failed(CommandError::OutcomeUnknown)
            }
            verdict => verdict.unwrap_or(Verdict::Later),
        });
        Decided {
            first_attempts: self.first_attempts.into_iter().zip(verdicts).collect(),
            retries: self.retries,
        }
    }
}
