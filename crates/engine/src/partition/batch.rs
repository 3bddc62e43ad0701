//! Batches: commands that are committed together, and the verdict on each.

use super::command::CommandError;
use super::queue::{self, Envelope};
use super::trace::Trace;
use super::unique::Taken;
use quokka_core::{Answer, CommandId, EntityId, Replay};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::time::Instant;

/// The verdict on one command of a batch.
pub(super) enum Verdict {
    /// The command is recorded, now or by an earlier try.
    Answer(Arc<Answer>, Replay),
    /// The command did not happen.
    Failed(CommandError),
    /// The command has to wait for the next batch.
    Later,
    /// The caller gave up before the command was claimed or run again: nobody waits for an answer.
    Abandoned,
    /// The command may be recorded in an archived file, which is looked up beside the worker.
    Archived,
}

/// Commands that are decided together.
#[derive(Default)]
pub(super) struct Batch {
    /// One for each command id.
    pub first_attempts: Vec<Envelope>,
    verdicts: Vec<Option<Verdict>>,
    /// Retries of a command id, with the index of its first attempt, whose answer they get.
    retries: Vec<(usize, Envelope)>,
    by_id: HashMap<(EntityId, CommandId), usize>,
    pub taken: Taken,
    /// Whether an append of unknown outcome has lost to a unique value: that may be given up, and
    /// the append still come.
    pub may_still_land: bool,
}

/// A batch that is to be answered.
pub(super) struct Decided {
    pub first_attempts: Vec<(Envelope, Verdict)>,
    /// Retries of a command id, with the index of its first attempt.
    pub retries: Vec<(usize, Envelope)>,
}

impl Envelope {
    /// Whether command, request and precondition are the same.
    pub fn is_same_try(&self, other: &Envelope) -> bool {
        let (a, b) = (&self.command, &other.command);
        a.name == b.name && a.request == b.request && a.precondition == b.precondition
    }
}

impl Batch {
    pub fn add(&mut self, envelope: Envelope) {
        let key = (envelope.command.entity_id.clone(), envelope.command.command_id.clone());
        if let Some(first) = self.by_id.get(&key) {
            self.retries.push((*first, envelope));
            return;
        }
        self.by_id.insert(key, self.first_attempts.len());
        self.first_attempts.push(envelope);
        self.verdicts.push(None);
    }

    /// Whether a command is for that entity.
    pub fn holds(&self, entity_id: &EntityId) -> bool {
        self.first_attempts.iter().any(|first| first.command.entity_id == *entity_id)
    }

    /// Adds a retry of a command id that is in the batch already; gives other commands back.
    pub fn join(&mut self, envelope: Envelope) -> Option<Envelope> {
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

    /// Claims the commands, so that their callers cannot give them up any more. False where some
    /// were given up before, so that outcomes which were computed with them no longer count.
    pub fn claim(&mut self) -> bool {
        self.retries.retain(|(_, envelope)| envelope.claim());
        let mut are_all_there = true;
        for (index, (first, verdict)) in
            self.first_attempts.iter_mut().zip(&mut self.verdicts).enumerate()
        {
            if verdict.is_some() || first.claim() {
                continue;
            }
            are_all_there = false;
            match self.retries.iter().position(|(of, _)| *of == index) {
                Some(next) => *first = self.retries.remove(next).1,
                None => *verdict = Some(Verdict::Abandoned),
            }
        }
        are_all_there
    }

    /// The commands in their order, retries last, to be gathered again.
    pub fn into_envelopes(self) -> impl Iterator<Item = Envelope> {
        self.first_attempts
            .into_iter()
            .chain(self.retries.into_iter().map(|(_, envelope)| envelope))
    }

    pub fn has_undecided(&self) -> bool {
        self.verdicts.iter().any(Option::is_none)
    }

    pub fn undecided(&self) -> Vec<usize> {
        (0..self.verdicts.len()).filter(|index| self.verdicts[*index].is_none()).collect()
    }

    /// What the given commands are recorded under.
    pub fn keys(&self, indices: &[usize]) -> Vec<(EntityId, CommandId)> {
        indices
            .iter()
            .map(|index| &self.first_attempts[*index].command)
            .map(|command| (command.entity_id.clone(), command.command_id.clone()))
            .collect()
    }

    /// The traces of those of the given commands that have one.
    pub fn traces(&self, indices: &[usize]) -> impl Iterator<Item = &Arc<Trace>> {
        indices.iter().filter_map(|index| self.first_attempts[*index].trace.as_ref())
    }

    pub fn is_decided(&self, index: usize) -> bool {
        self.verdicts[index].is_some()
    }

    pub fn decide(&mut self, index: usize, verdict: Verdict) {
        self.verdicts[index] = Some(verdict);
    }

    /// Fails commands whose deadline has passed; between two attempts nothing of them is under way.
    /// Whether there were any.
    pub fn expire(&mut self, now: Instant) -> bool {
        let mut any = false;
        for (envelope, verdict) in self.first_attempts.iter().zip(&mut self.verdicts) {
            if verdict.is_none() && envelope.deadline <= now {
                *verdict = Some(Verdict::Failed(CommandError::Overloaded {
                    retry_after: queue::RETRY_AFTER,
                }));
                any = true;
            }
        }
        any
    }

    /// Between two attempts, gives up the commands that nobody waits for. A node that has passed
    /// one on and lost its link goes on with later commands of that client, which it must not follow.
    pub fn drop_unwanted(&mut self) {
        for index in self.undecided() {
            if self.first_attempts[index].is_unwanted()
                && !self.retries.iter().any(|(first, _)| *first == index)
            {
                self.decide(index, Verdict::Abandoned);
            }
        }
    }

    /// When the last caller stops waiting.
    pub fn deadline(&self) -> Instant {
        self.first_attempts
            .iter()
            .map(|envelope| envelope.deadline)
            .max()
            .unwrap_or_else(Instant::now)
    }

    pub fn fail_rest(&mut self, error: CommandError) {
        for verdict in self.verdicts.iter_mut().filter(|verdict| verdict.is_none()) {
            *verdict = Some(Verdict::Failed(error.clone()));
        }
    }

    /// Moves the second half of the given commands to the next batch, and with them all that came
    /// after the first of these: commands keep their order.
    pub fn halve(&mut self, indices: &[usize]) {
        if let Some(from) = indices.get(indices.len().div_ceil(2)) {
            self.put_off_from(*from);
        }
    }

    /// Moves a command and all that came after it to the next batch, unless they are decided.
    pub fn put_off_from(&mut self, from: usize) {
        for verdict in self.verdicts.iter_mut().skip(from).filter(|verdict| verdict.is_none()) {
            *verdict = Some(Verdict::Later);
        }
    }

    /// Whether some commands have to go to the next batch, before all that were gathered since.
    pub fn has_later(&self) -> bool {
        let is_later = |verdict: &Option<Verdict>| matches!(verdict, Some(Verdict::Later));
        self.verdicts.iter().any(is_later)
            || self.retries.iter().any(|(first, retry)| self.runs_itself(*first, retry))
    }

    /// Whether a retry has to be run itself, because the first verdict does not answer it.
    fn runs_itself(&self, first: usize, retry: &Envelope) -> bool {
        match &self.verdicts[first] {
            Some(Verdict::Answer(answer, _)) => !answer.is_recorded(),
            Some(Verdict::Archived) => false,
            Some(Verdict::Failed(_)) => !self.first_attempts[first].is_same_try(retry),
            Some(Verdict::Later | Verdict::Abandoned) | None => true,
        }
    }

    /// The batch with every verdict in place.
    pub fn decided(self) -> Decided {
        let verdicts = self.verdicts.into_iter().map(|verdict| match verdict {
            Some(Verdict::Failed(_) | Verdict::Later) | None if self.may_still_land => {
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
