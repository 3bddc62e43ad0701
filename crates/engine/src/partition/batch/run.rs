//! One run of the handlers over the commands of a batch, in one or several chunks, and the events
//! that result.
//!
//! Entities come from the cache or from their newest rows, or are assumed to be new.

use super::verdicts::{Batch, Verdict};
use crate::partition::command::{Command, CommandError};
use crate::partition::commit::events::{self, NewEvent};
use crate::partition::commit::written::Written;
use crate::partition::handlers::ActiveHandlers;
use crate::partition::queue::Envelope;
use crate::partition::shared::{LargeShare, PartitionContext, STATES_BYTES_MAX};
use crate::partition::snapshot::Snapshot;
use crate::partition::state::cache::read_entity;
use crate::partition::state::state_encoder::EntityChange;
use crate::partition::telemetry::trace::{Phase, Step, Trace};
use quokka_core::event::ROW_OVERHEAD;
use quokka_core::{
    AfterRefusal, EntityId, Event, Failure, Guards, Head, Invocation, LoadedEntity, Outcome,
    Partition, State, Work,
};
use quokka_handler::Ran;
use quokka_storage::store::StoreError;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// How many times a batch reruns to resolve conflicts on unique values before it is halved.
const RUNS_MAX: u32 = 4;
/// A chunk has as many commands as the handlers have recently run in this time.
pub(crate) const CALL_TIME: Duration = Duration::from_millis(20);
/// If they are slower now, the commands that have not started after this time are deferred.
const CALL_TIME_MAX: Duration = Duration::from_millis(100);

/// Deleted entities whose last version cannot be read now, with the reasons.
type Unreadable = HashMap<EntityId, StoreError>;

/// The outcomes of the handlers for commands of a batch. Nothing of them is committed yet.
pub(crate) struct Run {
    pub(crate) snapshot: Snapshot,
    /// The commands' indices in the batch.
    pub(crate) indices: Vec<usize>,
    /// For each of them, its entity's index in `bases`.
    pub(crate) entities: Vec<usize>,
    pub(crate) bases: Vec<EntityChange>,
    pub(crate) outcomes: Vec<Outcome>,
    /// The unique values that they claim and release, once that is settled.
    pub(crate) guards: Option<Arc<Guards>>,
    unreadable: Unreadable,
    /// Whether the last chunk was cut: see [`FinishedChunk`].
    is_cut: bool,
    /// Held until the run's states are written.
    shares: Vec<LargeShare>,
    numbers: HashMap<EntityId, usize>,
    /// The approximate size of its rows.
    bytes: usize,
}

/// Commands that are to be run.
pub(crate) struct PendingChunk {
    indices: Vec<usize>,
    /// For each of them, its entity's index in `wanted`.
    entities: Vec<usize>,
    /// The entities, with their states if already known.
    wanted: Vec<(EntityId, Option<LoadedEntity>)>,
    tasks: Vec<Invocation>,
    bytes_left: usize,
    traces: Vec<Arc<Trace>>,
    unreadable: Unreadable,
}

/// A chunk that has run. It is cut short if the states of all its commands need too much memory.
pub(crate) struct FinishedChunk {
    is_cut: bool,
    unreadable: Unreadable,
    share: LargeShare,
    indices: Vec<usize>,
    entities: Vec<usize>,
    bases: Vec<EntityChange>,
    outcomes: Vec<Outcome>,
}

impl PendingChunk {
    /// Creates a chunk of the commands at `indices`. `known` supplies entities that need no read,
    /// given their first command.
    pub(crate) fn new(
        batch: &Batch,
        indices: Vec<usize>,
        bytes_left: usize,
        known: impl Fn(&Command) -> Option<LoadedEntity>,
    ) -> PendingChunk {
        let mut numbers: HashMap<&EntityId, usize> = HashMap::new();
        let mut wanted = Vec::new();
        let mut entities = Vec::with_capacity(indices.len());
        let mut tasks = Vec::with_capacity(indices.len());
        for index in &indices {
            let Envelope { command, now, .. } = &batch.first_attempts[*index];
            let entity = *numbers.entry(&command.entity_id).or_insert_with(|| {
                wanted.push((command.entity_id.clone(), known(command)));
                wanted.len() - 1
            });
            entities.push(entity);
            tasks.push(Invocation {
                taken: batch.taken.for_command(*index),
                checks_expiry: !batch.unexpired.contains(&command.entity_id),
                ..task(entity, command, *now)
            });
        }
        let traces = batch.traces(&indices).cloned().collect();
        PendingChunk {
            indices,
            entities,
            wanted,
            tasks,
            bytes_left,
            traces,
            unreadable: Unreadable::new(),
        }
    }

    /// Reads the unknown entities and runs the handlers. If the node's budget for large states is
    /// exhausted, it waits if `waits` is set, and otherwise runs nothing.
    pub(crate) async fn execute(
        mut self,
        context: Arc<PartitionContext>,
        handlers: Arc<ActiveHandlers>,
        waits: bool,
    ) -> Result<FinishedChunk, CommandError> {
        let known: usize = self
            .wanted
            .iter()
            .filter_map(|(_, known)| known.as_ref()?.state.as_ref())
            .map(State::len)
            .sum();
        let unknown = self.wanted.iter().filter(|(_, known)| known.is_none()).count();
        let Ok(share) = context.large_share(known + handlers.expected_bytes(unknown), waits).await
        else {
            let (indices, entities, bases, outcomes) = Default::default();
            return Ok(FinishedChunk {
                is_cut: true,
                share: None,
                unreadable: self.unreadable,
                indices,
                entities,
                bases,
                outcomes,
            });
        };
        let (found, is_cut) = self.read(&context, &handlers).await?;
        let work = Work {
            entities: found.iter().map(|(before, _)| before.clone()).collect(),
            tasks: self.tasks,
            done: 0,
            bytes_left: self.bytes_left,
            row_bytes_max: context.shared.options.row_bytes_max,
            after_refusal: AfterRefusal::GoOn,
            ended: None,
            time_max: Some(CALL_TIME_MAX),
            shape: handlers.shape(),
        };
        let step = Step::begin(Phase::Handlers, work.tasks.len(), &self.traces);
        let Ran { outcomes, states } = context.shared.run_filtered(&handlers, work).await?;
        drop(step);
        let mut bases = Vec::with_capacity(found.len());
        for ((before, is_read), state) in found.into_iter().zip(states) {
            // `rows` is updated when the events are built.
            let after = LoadedEntity { state: state.map(State::Whole), ..before.clone() };
            bases.push(EntityChange { before, is_read, after });
        }
        for (entity, outcome) in self.entities.iter().zip(&outcomes) {
            bases[*entity].count(outcome, handlers.shape());
        }
        Ok(FinishedChunk {
            is_cut,
            share,
            unreadable: self.unreadable,
            indices: self.indices,
            entities: self.entities,
            bases,
            outcomes,
        })
    }

    /// Returns the entities, each with whether it was just read from the database, and whether the
    /// chunk was cut because its states need too much memory.
    async fn read(
        &mut self,
        context: &PartitionContext,
        handlers: &ActiveHandlers,
    ) -> Result<(Vec<(LoadedEntity, bool)>, bool), CommandError> {
        let (own, mut is_cut) =
            (context.shared.log.published().last_own_id(&context.partition), false);
        let read = loop {
            let unknown = self.wanted.iter().filter(|(_, known)| known.is_none());
            let missing: Vec<EntityId> = unknown.map(|(id, _)| id.clone()).collect();
            if missing.is_empty() {
                break Vec::new();
            }
            let _step = Step::begin(Phase::Load, self.tasks.len(), &self.traces);
            // Skip a read that is expected to be too large.
            if (missing.len() == 1 || handlers.expected_bytes(missing.len()) <= STATES_BYTES_MAX)
                && let Some(read) = context.read_newest(&missing).await?
            {
                break read;
            }
            self.halve();
            is_cut = true;
        };
        let mut read = read.into_iter();
        let found = std::mem::take(&mut self.wanted).into_iter().map(|(id, known)| match known {
            Some(before) => (before, false),
            None => {
                let newest = read.next().transpose().unwrap_or_else(|error| {
                    self.unreadable.insert(id.clone(), error);
                    None
                });
                (read_entity(id, newest.flatten(), own), true)
            }
        });
        let found: Vec<(LoadedEntity, bool)> = found.collect();
        for task in self.tasks.iter().filter(|task| handlers.can_create(&task.command)) {
            if let (entity, true) = &found[task.entity] {
                handlers.creations.note(entity.version == 0);
            }
        }
        Ok((found, is_cut))
    }

    /// Keeps the first half of the commands, and their entities.
    fn halve(&mut self) {
        let count = self.tasks.len().div_ceil(2);
        self.tasks.truncate(count);
        self.indices.truncate(count);
        self.entities.truncate(count);
        // Entities are numbered in the order in which commands name them.
        self.wanted.truncate(self.entities.iter().max().map_or(0, |last| last + 1));
    }
}

impl Run {
    pub(crate) fn new(snapshot: Snapshot) -> Run {
        let (indices, entities, bases, outcomes, shares) = Default::default();
        Run {
            snapshot,
            indices,
            entities,
            bases,
            outcomes,
            guards: None,
            unreadable: Unreadable::new(),
            is_cut: false,
            shares,
            numbers: HashMap::new(),
            bytes: 0,
        }
    }

    /// The entity's state after this run, if the run touches it.
    pub(crate) fn after(&self, id: &EntityId) -> Option<&LoadedEntity> {
        self.numbers.get(id).map(|number| &self.bases[*number].after)
    }

    /// Adds a chunk that ran on this run's resulting states.
    pub(crate) fn take(&mut self, executed: FinishedChunk) {
        self.is_cut = executed.is_cut;
        self.unreadable.extend(executed.unreadable);
        self.shares.push(executed.share);
        let mut numbers = Vec::with_capacity(executed.bases.len());
        for base in executed.bases {
            let id = &base.before.id;
            let number = self.numbers.get(id).copied().unwrap_or(self.bases.len());
            if number == self.bases.len() {
                self.numbers.insert(id.clone(), number);
                self.bytes += base.after.state.as_ref().map_or(0, State::len);
                self.bases.push(base);
            } else {
                self.bases[number].after = base.after;
                // It was read before these commands arrived.
                self.bases[number].is_read = false;
            }
            numbers.push(number);
        }
        self.bytes += executed.outcomes.iter().map(weight).sum::<usize>();
        self.indices.extend(executed.indices);
        self.entities.extend(executed.entities.into_iter().map(|entity| numbers[entity]));
        self.outcomes.extend(executed.outcomes);
    }

    /// Forgets what ran on the entities of the commands at these indices, which have left the
    /// batch. Returns `None` if nothing remains.
    pub(crate) fn without(mut self, lost: &[usize]) -> Option<Run> {
        let mut is_void = vec![false; self.bases.len()];
        for at in lost.iter().filter_map(|index| self.indices.binary_search(index).ok()) {
            is_void[self.entities[at]] = true;
        }
        for (base, _) in self.bases.iter_mut().zip(&is_void).filter(|(_, is_void)| **is_void) {
            base.after = base.before.clone();
        }
        let indices = std::mem::take(&mut self.indices);
        let entities = std::mem::take(&mut self.entities);
        let outcomes = std::mem::take(&mut self.outcomes);
        for ((index, entity), outcome) in indices.into_iter().zip(entities).zip(outcomes) {
            if !is_void[entity] {
                self.indices.push(index);
                self.entities.push(entity);
                self.outcomes.push(outcome);
            }
        }
        (!self.indices.is_empty()).then_some(self)
    }

    /// How many bytes of rows may still be added.
    pub(crate) fn bytes_left(&self, bytes_max: usize) -> usize {
        bytes_max.saturating_sub(self.bytes)
    }

    /// Returns whether some commands did not fit.
    pub(crate) fn is_full(&self) -> bool {
        self.is_cut || self.outcomes.iter().any(|outcome| matches!(outcome, Outcome::NoRoom))
    }

    /// The index from which commands must be deferred to the next batch, to preserve their order.
    /// `None` if all commands ran, or none did.
    pub(crate) fn rest(&self) -> Option<usize> {
        let no_room = self
            .outcomes
            .iter()
            .position(|outcome| matches!(outcome, Outcome::NoRoom))
            .map(|at| self.indices[at]);
        no_room.or_else(|| self.indices.last().filter(|_| self.is_cut).map(|last| last + 1))
    }

    /// Fails the commands whose entities could not be read, and returns whether there were any. The
    /// others must then run again.
    pub(crate) fn fail_unreadable(&self, batch: &mut Batch) -> bool {
        for index in self.indices.iter().take_while(|_| !self.unreadable.is_empty()) {
            let command = &batch.first_attempts[*index].command;
            let Some(error) = self.unreadable.get(&command.entity_id) else { continue };
            tracing::warn!(entity_id = %command.entity_id, %error, "cannot read a deleted entity");
            // An earlier attempt may be in the same file.
            let is_new = command.is_fresh_id && batch.in_doubt.is_empty();
            let error = if is_new { error.clone().into() } else { CommandError::OutcomeUnknown };
            batch.decide(*index, Verdict::Failed(error));
        }
        !self.unreadable.is_empty()
    }

    /// Whether a command has met a document whose time has passed.
    pub(crate) fn has_overdue(&self) -> bool {
        self.outcomes.iter().any(is_overdue)
    }

    /// Notes the overdue documents in the batch, and returns whether it must run again.
    pub(crate) fn note_overdue(&self, batch: &mut Batch) -> bool {
        if !self.has_overdue() {
            return false;
        }
        let mut is_written = vec![false; self.bases.len()];
        let mut is_noted = is_written.clone();
        for (at, outcome) in self.outcomes.iter().enumerate() {
            let entity = self.entities[at];
            is_written[entity] |= outcome.event_outcome().is_some();
            if !is_overdue(outcome) {
                continue;
            }
            if is_written[entity] {
                // Its timers are up to date only once the earlier commands have committed.
                batch.defer_from(self.indices[at]);
                return true;
            }
            let id = &self.bases[entity].before.id;
            if !is_noted[entity] && !batch.awaiting_timers.contains(id) {
                is_noted[entity] = true;
                batch.overdue.push(id.clone());
            }
        }
        is_noted.contains(&true)
    }

    /// Settles which unique values the outcomes claim. Returns `false` if the batch must run again.
    pub(crate) fn claim(&mut self, batch: &mut Batch) -> bool {
        let Some(index) = self.snapshot.unique_indexes().next() else { return true };
        let outcomes = self.outcomes.iter().enumerate().map(|(at, outcome)| {
            (self.indices[at], &self.bases[self.entities[at]].before.id, outcome)
        });
        let Some(ledger) = batch.taken.follow(outcomes) else {
            if batch.taken.runs > RUNS_MAX {
                batch.halve(&self.indices);
            }
            return false;
        };
        let claims = ledger.claims(index).into_iter().collect();
        self.guards = Guards { claims, unchanged: Vec::new() }.into_needed();
        true
    }

    /// Builds the events after `head`. Returns their commands' indices too, and the new states.
    pub(crate) fn events(
        &mut self,
        batch: &Batch,
        partition: &Partition,
        head: Option<&Head>,
    ) -> Result<(Vec<usize>, Vec<Event>, Written), StoreError> {
        let (mut indices, mut new) = (Vec::new(), Vec::with_capacity(self.indices.len()));
        for (at, outcome) in self.outcomes.iter().enumerate() {
            if outcome.event_outcome().is_some() {
                let Envelope { command, now, .. } = &batch.first_attempts[self.indices[at]];
                let (entity, handlers, now) = (self.entities[at], &*self.snapshot.handlers, *now);
                indices.push(self.indices[at]);
                new.push(NewEvent {
                    entity,
                    partition: 0,
                    command,
                    outcome,
                    handlers,
                    now,
                    bundle: None,
                });
            }
        }
        let (heads, guards) = ([(partition, head)], self.guards.clone());
        let (mut appends, written) =
            events::build(&new, &mut self.bases, &heads, guards, &self.snapshot)?;
        Ok((indices, appends.pop().map(|(_, events)| events).unwrap_or_default(), written))
    }
}

fn is_overdue(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Failed(Failure::Expired))
}

/// Builds the handler invocation for a command.
pub(crate) fn task(entity: usize, command: &Command, now: i64) -> Invocation {
    let Command { command_id, name, request, caller, precondition, .. } = command;
    Invocation {
        entity,
        command_id: command_id.clone(),
        command: name.clone(),
        request: request.clone(),
        caller: caller.clone(),
        precondition: *precondition,
        now,
        bundle: 0,
        taken: Vec::new(),
        checks_expiry: true,
        unexpired: Vec::new(),
    }
}

/// The approximate number of bytes that an outcome adds to the rows of its batch.
pub(crate) fn weight(outcome: &Outcome) -> usize {
    ROW_OVERHEAD + outcome.documents_len()
}
