//! Runs one transaction step by step: its call stack, rollbacks and limits.

use super::interface::{Interface, Signature};
use super::journal::{Entry, Progress, Request, TargetRejection, exception};
use super::world::World;
use crate::event::ROW_OVERHEAD;
use crate::execute::SchemaError;
use crate::origin::Via;
use crate::unique::{UniqueChange, ValueHash};
use crate::{
    AfterRefusal, Change, CommandId, CommandName, EntityId, EntityKey, EntityType, EventOutcome,
    Failure, Invocation, Json, LoadedEntity, Outcome, State, SystemCommand, Work,
};
use serde::{Deserialize, Serialize};
use std::ops::ControlFlow::{self, Break, Continue};

/// The maximum number of calls and reads in a transaction.
pub const CALLS_MAX: usize = 64;
/// The maximum number of nested calls.
pub const DEPTH_MAX: usize = 8;

/// The command that starts a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Root {
    /// Its entity.
    pub entity: EntityKey,
    /// The command. Its `entity` is 0.
    pub invocation: Invocation,
}

/// A command of a transaction that becomes an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// The index of its entity in [`Finished::used`].
    pub entity: usize,
    /// The command's id.
    pub command_id: CommandId,
    /// The command's name.
    pub command: CommandName,
    /// The request.
    pub request: Json,
    /// Accepted or, only for the root, rejected.
    pub outcome: Outcome,
}

/// The result of a transaction, and what it depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finished {
    /// The events in the order in which their commands finished, so the root's is last.
    pub writes: Vec<Write>,
    /// The root's outcome if it failed or only read. There are no writes then.
    pub unrecorded: Option<Outcome>,
    /// All entities that the result depends on, also through calls that were rolled back. The
    /// root's is first.
    pub used: Vec<EntityKey>,
    /// The unique values that commands tried to claim: the command's entity, the value, and whether
    /// it was taken.
    pub wanted: Vec<(usize, ValueHash, bool)>,
    /// The changes of unique values by entity, in order. A rollback adds the reverse change.
    pub claims: Vec<(usize, UniqueChange)>,
    /// Whether a call needed an entity that was not loaded. The call returned `null`, and the
    /// transaction continued only to reveal more of its entities. Its result is meaningless.
    pub is_provisional: bool,
}

impl Finished {
    /// The root's outcome.
    pub fn outcome(&self) -> Option<&Outcome> {
        self.unrecorded.as_ref().or(self.writes.last().map(|write| &write.outcome))
    }
}

/// A command that has started.
struct Frame {
    /// The index of its entity in `used`.
    entity: usize,
    invocation: Invocation,
    journal: Vec<Entry>,
    /// The number of writes before it started.
    savepoint: usize,
    /// The request of its caller. `None` for the root.
    requested: Option<Request>,
}

/// A transaction in progress. The host runs [`Transaction::work`] with [`Transaction::journal`] on
/// the handlers of [`Transaction::entity`], and passes the result to [`Transaction::advance`].
pub struct Transaction<'w> {
    world: &'w mut World,
    current: Frame,
    callers: Vec<Frame>,
    /// The world's slot for each entity of `used`.
    slots: Vec<usize>,
    finished: Finished,
    calls: usize,
    bytes: usize,
    is_fired: bool,
}

impl<'w> Transaction<'w> {
    /// Begins a transaction.
    pub fn begin(world: &'w mut World, Root { entity, invocation }: Root) -> Transaction<'w> {
        let is_fired = invocation.command_id.is_from_task();
        let (slots, finished) =
            (vec![world.number(&entity)], Finished { used: vec![entity], ..Finished::default() });
        let current =
            Frame { entity: 0, invocation, journal: Vec::new(), savepoint: 0, requested: None };
        Transaction {
            world,
            current,
            callers: Vec::new(),
            slots,
            finished,
            calls: 0,
            bytes: 0,
            is_fired,
        }
    }

    /// The entity of the next step.
    pub fn entity(&self) -> &EntityKey {
        &self.finished.used[self.current.entity]
    }

    /// Whether the entity has the state that its last step in this world left. Only then may a host
    /// use a copy that it has kept.
    pub fn is_continued(&self) -> bool {
        self.world.slots[self.slots[self.current.entity]].is_continued
    }

    /// The results of the calls that the command of the next step has made so far.
    pub fn journal(&self) -> &[Entry] {
        &self.current.journal
    }

    /// The next step. If the host has no copy of the state, it gets the whole text.
    pub fn work(&mut self, has_copy: bool) -> Result<Work, Failure> {
        let slot = &mut self.world.slots[self.slots[self.current.entity]];
        slot.is_continued = true;
        let entity = if has_copy { Ok(slot.revisions.newest()) } else { slot.revisions.full() };
        Ok(Work {
            entities: vec![entity.map_err(|error| exception(error.to_string()))?],
            tasks: vec![self.current.invocation.clone()],
            done: 0,
            bytes_left: usize::MAX,
            row_bytes_max: self.world.limits.row_bytes_max,
            after_refusal: AfterRefusal::GoOn,
            ended: None,
            shape: self.interface(&self.entity().entity_type)?.shape,
        })
    }

    /// For a host that loads entities on demand: the target of a valid request if it is not loaded
    /// yet, and the command id that a call would get.
    pub fn missing(&self, request: &Request) -> Option<(EntityKey, CommandId)> {
        let (key, _) = self.resolve(request).ok().filter(|(key, _)| !self.world.has(key))?;
        Some((key, self.next_command_id()))
    }

    /// Supplies a [missing](Transaction::missing) entity.
    pub fn load(&mut self, key: EntityKey, entity: LoadedEntity) {
        self.world.add(key, entity, false);
    }

    /// Takes the result of a step. Returns the result of the transaction if that was the last step.
    pub fn advance(&mut self, progress: Progress) -> Option<Finished> {
        let flow = match progress {
            Progress::Needs(request) => self.call(request).map(Continue),
            Progress::Finished(outcome) => self.finish(outcome),
        };
        match flow {
            Ok(Continue(())) => None,
            Ok(Break(unrecorded)) => Some(self.end(unrecorded)),
            Err(failure) => Some(self.fail(failure)),
        }
    }

    /// Ends the transaction with a failure, and rolls it back.
    pub fn fail(&mut self, failure: Failure) -> Finished {
        // The host may have applied a change that is not among the writes.
        self.world.slots[self.slots[self.current.entity]].is_continued = false;
        self.roll_back(0);
        self.end(Some(Outcome::Failed(failure)))
    }

    fn end(&mut self, unrecorded: Option<Outcome>) -> Finished {
        let writes =
            self.finished.writes.iter().map(|one| one.request.len() + weight(&one.outcome));
        let guards = self.finished.used.len() * ROW_OVERHEAD;
        self.world.bytes += writes.sum::<usize>() + guards + unrecorded.as_ref().map_or(0, weight);
        Finished { unrecorded, ..std::mem::take(&mut self.finished) }
    }

    fn interface(&self, entity_type: &EntityType) -> Result<&Interface, Failure> {
        let found = self.world.interfaces.get(entity_type);
        found.ok_or_else(|| self.invalid(format!("there is no entity type {entity_type}")))
    }

    fn signature(
        &self,
        entity_type: &EntityType,
        name: &CommandName,
    ) -> Result<&Signature, Failure> {
        let found = self.interface(entity_type)?.commands.get(name);
        found.ok_or_else(|| self.invalid(format!("{entity_type} has no command {name}")))
    }

    /// A failure that names the current command.
    fn invalid(&self, reason: impl std::fmt::Display) -> Failure {
        let command = &self.current.invocation.command;
        exception(format!("{}.{command}: {reason}", self.entity().entity_type))
    }

    fn count(&mut self, bytes: usize) -> Result<(), Failure> {
        self.bytes += bytes;
        match self.world.limits.transaction_bytes_max {
            most if self.bytes <= most => Ok(()),
            most => Err(self.invalid(format!(
                "the requests, responses and states of the transaction exceed {most} bytes"
            ))),
        }
    }

    /// Adds an entity to those that the result depends on, and returns its index.
    fn see(&mut self, key: &EntityKey) -> usize {
        self.finished.used.iter().position(|used| used == key).unwrap_or_else(|| {
            self.slots.push(self.world.number(key));
            self.finished.used.push(key.clone());
            self.slots.len() - 1
        })
    }

    /// Validates the target of a request against the caller's `uses`.
    fn resolve(&self, request: &Request) -> Result<(EntityKey, Option<CommandName>), Failure> {
        let Request { entity_type, entity_id, command, .. } = request;
        let caller =
            self.signature(&self.entity().entity_type, &self.current.invocation.command)?;
        let (entity_type, command) =
            (EntityType::trusted(entity_type), command.as_deref().map(CommandName::trusted));
        let undeclared = match &command {
            None if caller.uses.reads.contains(&entity_type) => None,
            None => Some(("read", entity_type.to_string())),
            Some(name) if caller.uses.commands.contains(&(entity_type.clone(), name.clone())) => {
                None
            }
            Some(name) => Some(("run", format!("{entity_type}.{name}"))),
        };
        if let Some((method, target)) = undeclared {
            let reason = format!(
                "context.{method} of \"{target:.100}\", which is not in `uses`: {}",
                caller.uses
            );
            return Err(self.invalid(reason));
        }
        if let Some(name) = &command
            && !self.signature(&entity_type, name)?.reads
            && caller.reads
        {
            return Err(self.invalid(format!("it only reads, but {entity_type}.{name} writes")));
        }
        let entity_id = EntityId::new(entity_id, self.interface(&entity_type)?.entity_id_max)
            .map_err(|error| self.invalid(format!("invalid id of {entity_type}: {error}")))?;
        Ok((EntityKey { entity_type, entity_id }, command))
    }

    fn next_command_id(&self) -> CommandId {
        let Frame { invocation, journal, .. } = &self.current;
        let (entity, command) = (self.entity().clone(), invocation.command.clone());
        Via { entity, command, position: journal.len(), is_fired: self.is_fired }
            .command_id(&invocation.command_id)
    }

    /// Starts a call or read of the current command.
    fn call(&mut self, request: Request) -> Result<(), Failure> {
        self.calls += 1;
        if self.calls > CALLS_MAX {
            return Err(
                self.invalid(format!("a transaction has at most {CALLS_MAX} calls and reads"))
            );
        }
        self.count(request.request.len())?;
        let (key, command) = self.resolve(&request)?;
        let entity = self.see(&key);
        if self.callers.iter().chain([&self.current]).any(|frame| frame.entity == entity) {
            return self.reply(request, Err(TargetRejection::Reentrant.of(&key)));
        }
        let caller = &self.current.invocation;
        let invocation = match command {
            Some(_) if self.callers.len() >= DEPTH_MAX => {
                return Err(self.invalid(format!("calls nest at most {DEPTH_MAX} levels deep")));
            }
            Some(command) => Invocation {
                caller: caller.caller.clone(),
                now: caller.now,
                ..Invocation::new(self.next_command_id(), command, request.request.clone())
            },
            None => {
                let shape = self.interface(&key.entity_type)?.shape;
                let found = self.world.slots[self.slots[entity]].revisions.full();
                let found = found.map_err(|error| exception(error.to_string()))?;
                if found.state.is_none() || found.shape == shape {
                    let state = found.state.as_ref().and_then(State::text).cloned();
                    return self.reply(request, Ok(state.unwrap_or_else(Json::null)));
                }
                Invocation::new(
                    SystemCommand::command_id(shape),
                    SystemCommand::Show.name(),
                    Json::null(),
                )
            }
        };
        let (savepoint, requested) = (self.finished.writes.len(), Some(request));
        let callee = Frame { entity, invocation, journal: Vec::new(), savepoint, requested };
        self.callers.push(std::mem::replace(&mut self.current, callee));
        Ok(())
    }

    /// Adds a result to the journal of the current command.
    fn reply(&mut self, request: Request, result: Result<Json, Json>) -> Result<(), Failure> {
        self.count(result.as_ref().map_or_else(Json::len, Json::len))?;
        let interface = self.world.interfaces.get(request.entity_type.as_str());
        let integers = interface.and_then(|interface| {
            let command = request.command.as_deref().and_then(|name| interface.commands.get(name));
            match (command, &result) {
                (None, Ok(_)) => interface.integers.clone(),
                (Some(command), Ok(_)) => command.integers.clone(),
                (command, Err(rejection)) => {
                    let all = &command?.integers_of_details;
                    let mut codes = all.keys();
                    let is_its = |code: &&String| {
                        rejection.as_str().starts_with(&format!(r#"{{"code":"{code}""#))
                    };
                    all.get(codes.find(is_its)?).cloned()
                }
            }
        });
        self.current.journal.push(Entry { request, result, integers });
        Ok(())
    }

    /// Takes the outcome of the current command. For the root, breaks with its outcome unless that
    /// is recorded.
    fn finish(&mut self, outcome: Outcome) -> Result<ControlFlow<Option<Outcome>>, Failure> {
        let outcome = self.claim(outcome);
        if let Outcome::Rejected { .. } = outcome {
            self.roll_back(self.current.savepoint);
        }
        let Some(request) = self.current.requested.take() else {
            return match outcome {
                Outcome::Failed(failure) => Err(failure),
                Outcome::NoRoom => Err(self.invalid("the command did not run")),
                Outcome::Read { .. } => Ok(Break(Some(outcome))),
                Outcome::Accepted { .. } | Outcome::Rejected { .. } => {
                    self.write(outcome).map(|()| Break(None))
                }
            };
        };
        let result = match outcome {
            Outcome::Accepted { state: Change::Whole(state), .. } if request.command.is_none() => {
                Ok(state)
            }
            Outcome::Accepted { ref response, .. } => {
                let response = response.clone();
                self.write(outcome)?;
                Ok(response)
            }
            Outcome::Read { outcome: EventOutcome::Accepted, response, .. } => Ok(response),
            Outcome::Read { response: rejection, .. } | Outcome::Rejected { rejection } => {
                Err(rejection)
            }
            Outcome::Failed(failure) => self.result_of(failure)?,
            Outcome::NoRoom => return Err(self.invalid("the command did not run")),
        };
        if let Some(caller) = self.callers.pop() {
            self.current = caller;
        }
        self.reply(request, result).map(Continue)
    }

    /// Converts a callee's failure into a result for its caller, or fails the transaction. The
    /// client must not mistake it for a failure of its own request.
    fn result_of(&mut self, failure: Failure) -> Result<Result<Json, Json>, Failure> {
        let mismatch = |document: &str, errors: &[SchemaError]| {
            let first = errors.first().map(ToString::to_string).unwrap_or_default();
            self.invalid(format!("the {document} is invalid: {first}"))
        };
        let slot = &self.world.slots[self.slots[self.current.entity]];
        let rejection = match failure {
            Failure::EntityNotFound if slot.is_assumed => {
                self.finished.is_provisional = true;
                return Ok(Ok(Json::null()));
            }
            Failure::EntityNotFound => TargetRejection::NotFound,
            Failure::EntityExists { .. } => TargetRejection::Exists,
            Failure::Erased => TargetRejection::Erased,
            Failure::HandlerFailed(_) => return Err(failure),
            Failure::InvalidRequest(errors) => return Err(mismatch("request", &errors)),
            Failure::StateInvalid(errors) => return Err(mismatch("new state", &errors)),
            Failure::ResponseInvalid(errors) => return Err(mismatch("response", &errors)),
            Failure::UnknownCommand | Failure::VersionMismatch { .. } => {
                return Err(self.invalid("the command is unknown"));
            }
        };
        Ok(Err(rejection.of(self.entity())))
    }

    /// Rejects the current command if it claims a unique value that another entity holds.
    fn claim(&mut self, outcome: Outcome) -> Outcome {
        for value in outcome.unique().into_iter().flat_map(UniqueChange::wanted) {
            let EntityKey { entity_type, entity_id } = self.entity().clone();
            let holder =
                self.world.ledgers.get(&entity_type).and_then(|all| all.holder(value.hash));
            let holder = holder.filter(|holder| **holder != entity_id).cloned();
            self.finished.wanted.push((self.current.entity, value.hash, holder.is_some()));
            if let Some(entity_id) = holder {
                self.see(&EntityKey { entity_type, entity_id });
                return Outcome::Rejected { rejection: value.rejection() };
            }
        }
        outcome
    }

    fn write(&mut self, outcome: Outcome) -> Result<(), Failure> {
        self.count(weight(&outcome))?;
        let (entity, shape) =
            (self.current.entity, self.interface(&self.entity().entity_type)?.shape);
        self.world.slots[self.slots[entity]].revisions.push(&outcome, shape);
        if let Some(change) = outcome.unique() {
            self.change_values(entity, change.clone());
        }
        let Invocation { command_id, command, request, .. } = self.current.invocation.clone();
        self.finished.writes.push(Write { entity, command_id, command, request, outcome });
        Ok(())
    }

    fn change_values(&mut self, entity: usize, change: UniqueChange) {
        let EntityKey { entity_type, entity_id } = &self.finished.used[entity];
        self.world.ledgers.entry(entity_type.clone()).or_default().enter(entity_id, &change);
        self.finished.claims.push((entity, change));
    }

    /// Undoes all but the first `savepoint` writes.
    fn roll_back(&mut self, savepoint: usize) {
        for Write { entity, outcome, .. } in
            self.finished.writes.split_off(savepoint).into_iter().rev()
        {
            let slot = &mut self.world.slots[self.slots[entity]];
            slot.revisions.pop();
            slot.is_continued = false;
            if let Some(UniqueChange { before, after }) = outcome.unique().cloned() {
                let reverse =
                    UniqueChange { before: Some(after), after: before.unwrap_or_default() };
                self.change_values(entity, reverse);
            }
        }
    }
}

/// The approximate size of an outcome in a row.
fn weight(outcome: &Outcome) -> usize {
    ROW_OVERHEAD + outcome.documents_len()
}
