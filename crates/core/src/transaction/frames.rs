//! The state of one transaction: its stack of commands, its writes and rollbacks, and its size.

use super::call::{Reply, Request, TargetRejection, Wanted};
use super::interface::{Interface, Signature};
use super::limits::{CALLS_MAX, DEPTH_MAX, Limit, STATES_BYTES_MAX};
use super::result::{Finished, Root, Write};
use super::world::{Slot, Trust, World};
use crate::event::ROW_OVERHEAD;
use crate::execute::{SchemaError, exception};
use crate::origin::Via;
use crate::unique::UniqueChange;
use crate::{
    AfterRefusal, Change, CommandName, EntityId, EntityKey, EntityType, EventOutcome, Failure,
    Invocation, Json, Outcome, State, SystemCommand, Work,
};
use std::collections::HashMap;

/// The maximum number of lines that a transaction logs.
const LINES_MAX: usize = 200;

/// The command that runs next. A stamp identifies one state of its entity within a world, so that a
/// host can tell whether a copy is still valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The entity.
    pub entity: EntityKey,
    /// The stamp of its state.
    pub stamp: u64,
    /// The stamp of the state that the command produces.
    pub next_stamp: u64,
}

/// A command that has started.
struct Frame {
    /// The index of its entity in `used`.
    entity: usize,
    invocation: Invocation,
    /// The number of calls and reads that it has made.
    position: usize,
    next_stamp: u64,
    savepoint: Savepoint,
}

/// The size of a transaction when a command started.
#[derive(Clone, Copy, Default)]
struct Savepoint {
    writes: usize,
    wanted: usize,
    claims: usize,
    lines: usize,
    tally: Tally,
}

/// What counts towards the limits, and is counted again if a handler starts again.
#[derive(Clone, Copy, Default)]
struct Tally {
    calls: usize,
    /// Requests, results and tasks.
    documents: usize,
    /// The changes of entities that the transaction had written before.
    changes: usize,
}

/// An entity of [`Finished::used`].
struct Used {
    slot: usize,
    /// Whether its state counts towards [`STATES_BYTES_MAX`] already.
    is_counted: bool,
    /// The number of its writes, and the size of the largest state that one has produced.
    writes: usize,
    largest: usize,
}

pub(super) struct Frames {
    world: World,
    current: Frame,
    callers: Vec<Frame>,
    used: Vec<Used>,
    /// The index in `used` of each slot of the world.
    numbers: HashMap<usize, usize>,
    finished: Finished,
    tally: Tally,
    /// The total size of the states that it found, and of [`Used::largest`].
    found_bytes: usize,
    new_bytes: usize,
    /// The latest rejection of a callee, and the innermost command that returned it.
    rejected: Option<(Json, String)>,
    is_fired: bool,
    keeps_writes: bool,
    /// The root's [`Invocation::unexpired`], or `None` if it does not check expiry.
    unexpired: Option<Vec<EntityKey>>,
}

impl Frames {
    pub(super) fn begin(mut world: World, root: Root) -> Frames {
        let Root { entity, mut invocation, keeps_writes } = root;
        let unexpired = std::mem::take(&mut invocation.unexpired);
        let unexpired = invocation.checks_expiry.then_some(unexpired);
        let (is_fired, next_stamp) = (invocation.command_id.is_from_task(), world.new_stamp());
        let (callers, used, numbers, finished, tally, savepoint) = Default::default();
        let mut frames = Frames {
            world,
            current: Frame { entity: 0, invocation, position: 0, next_stamp, savepoint },
            callers,
            used,
            numbers,
            finished,
            tally,
            found_bytes: 0,
            new_bytes: 0,
            rejected: None,
            is_fired,
            keeps_writes,
            unexpired,
        };
        frames.current.invocation.checks_expiry = frames.checks_expiry(&entity);
        frames.use_state(&entity);
        frames
    }

    fn checks_expiry(&self, key: &EntityKey) -> bool {
        self.unexpired.as_ref().is_some_and(|exempt| !exempt.contains(key))
    }

    pub(super) fn world(&mut self) -> &mut World {
        &mut self.world
    }

    pub(super) fn is_scout(&self) -> bool {
        self.finished.is_scout
    }

    fn entity(&self) -> &EntityKey {
        &self.finished.used[self.current.entity]
    }

    fn slot(&mut self, entity: usize) -> &mut Slot {
        &mut self.world.slots[self.used[entity].slot]
    }

    pub(super) fn step(&mut self) -> Step {
        let stamp = self.slot(self.current.entity).stamp();
        Step { entity: self.entity().clone(), stamp, next_stamp: self.current.next_stamp }
    }

    pub(super) fn work(&mut self, has_copy: bool) -> Result<Work, Failure> {
        let revisions = &mut self.slot(self.current.entity).revisions;
        let entity = if has_copy { Ok(revisions.newest()) } else { revisions.full() };
        Ok(Work {
            entities: vec![entity.map_err(|error| exception(error.to_string()))?],
            tasks: vec![self.current.invocation.clone()],
            done: 0,
            bytes_left: usize::MAX,
            row_bytes_max: self.world.limits.row_bytes_max,
            after_refusal: AfterRefusal::GoOn,
            ended: None,
            time_max: None,
            shape: self.interface(&self.entity().entity_type)?.shape,
        })
    }

    pub(super) fn log(&mut self, lines: Vec<String>) {
        let held = &mut self.finished.lines;
        held.extend(lines);
        if held.len() > LINES_MAX {
            held.truncate(LINES_MAX);
            held.push(format!("the transaction has logged more than {LINES_MAX} lines"));
        }
    }

    pub(super) fn restart(&mut self) {
        let Savepoint { writes, wanted, claims, lines, tally } = self.current.savepoint;
        self.roll_back(writes);
        self.finished.wanted.truncate(wanted);
        self.finished.claims.truncate(claims);
        self.finished.lines.truncate(lines);
        (self.tally, self.current.position, self.finished.failed_in) = (tally, 0, None);
    }

    /// Takes the outcome of the root, and ends the transaction.
    pub(super) fn end(&mut self, outcome: Outcome) -> (World, Finished) {
        if let Outcome::Rejected { rejection } = &outcome {
            let passed_on = self.rejected.take().filter(|(of_callee, _)| of_callee == rejection);
            self.finished.failed_in = passed_on.map(|(_, command)| command);
        }
        let mut unrecorded = match self.decide(outcome) {
            outcome @ (Outcome::Accepted { .. } | Outcome::Rejected { .. }) => {
                self.tally.documents += outcome.response().map_or(0, Json::len);
                self.write(outcome).err().map(Outcome::Failed)
            }
            Outcome::NoRoom => Some(Outcome::Failed(self.invalid("the command did not run"))),
            outcome => Some(outcome),
        };
        if unrecorded.is_some() || (self.finished.is_scout && !self.keeps_writes) {
            self.roll_back(0);
        }
        if self.finished.is_scout {
            (unrecorded, self.finished.lines) = (None, Vec::new());
        }
        let Finished { writes, used, lines, .. } = &self.finished;
        let writes = writes.iter().map(|one| one.request.len() + weight(&one.outcome));
        self.world.bytes += writes.chain(lines.iter().map(String::len)).sum::<usize>()
            + used.len() * ROW_OVERHEAD
            + unrecorded.as_ref().map_or(0, weight);
        let finished = Finished { unrecorded, ..std::mem::take(&mut self.finished) };
        (std::mem::take(&mut self.world), finished)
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
        exception(format!("{}: {reason}", self.command()))
    }

    fn command(&self) -> String {
        format!("{}.{}", self.entity().entity_type, self.current.invocation.command)
    }

    fn count(&mut self, bytes: usize) -> Result<(), Limit> {
        self.tally.documents += bytes;
        let most = self.world.limits.transaction_bytes_max;
        if self.tally.documents + self.new_bytes > most {
            Err(Limit::Documents(most))
        } else if self.tally.changes > most {
            Err(Limit::Commit)
        } else {
            Ok(())
        }
    }

    /// Adds an entity to those that the result depends on, and returns its index.
    fn depend_on(&mut self, key: &EntityKey) -> usize {
        let slot = self.world.number(key);
        *self.numbers.entry(slot).or_insert_with(|| {
            self.used.push(Used { slot, is_counted: false, writes: 0, largest: 0 });
            self.finished.used.push(key.clone());
            self.used.len() - 1
        })
    }

    /// Like `depend_on`, for an entity whose state a handler gets.
    fn use_state(&mut self, key: &EntityKey) -> usize {
        let entity = self.depend_on(key);
        if !std::mem::replace(&mut self.used[entity].is_counted, true) {
            let slot = self.slot(entity);
            let (bytes, trust) = (slot.revisions.state_len(), slot.trust);
            self.found_bytes += bytes;
            self.finished.is_scout |= trust == Trust::StandIn;
        }
        entity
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

    /// Counts and validates a request of the current command.
    pub(super) fn target(&mut self, request: &Request) -> Result<Wanted, Failure> {
        self.tally.calls += 1;
        if self.tally.calls > CALLS_MAX {
            return Err(Limit::Calls.into());
        }
        self.count(request.request.len())?;
        let (key, command) = self.resolve(request)?;
        let Frame { invocation, position, .. } = &self.current;
        let with_id = |name| {
            let (entity, command) = (self.entity().clone(), invocation.command.clone());
            let via = Via { entity, command, position: *position, is_fired: self.is_fired };
            (name, via.command_id(&invocation.command_id))
        };
        Ok(Wanted { key, command: command.map(with_id) })
    }

    /// Starts a callee, or returns the result if no handler has to run.
    pub(super) fn enter(
        &mut self,
        Wanted { key, command }: Wanted,
        request: &Request,
    ) -> Result<Option<Result<Json, Json>>, Failure> {
        let entity = self.use_state(&key);
        if self.found_bytes > STATES_BYTES_MAX {
            return Err(Limit::States.into());
        }
        if self.callers.iter().chain([&self.current]).any(|frame| frame.entity == entity) {
            return Ok(Some(Err(TargetRejection::Reentrant.of(&key))));
        }
        let invocation = match command {
            Some(_) if self.callers.len() >= DEPTH_MAX => return Err(Limit::Depth.into()),
            Some((command, command_id)) => Invocation {
                caller: self.current.invocation.caller.clone(),
                now: self.current.invocation.now,
                checks_expiry: self.checks_expiry(&key),
                ..Invocation::new(command_id, command, request.request.clone())
            },
            None => {
                let &Interface { shape, expires, .. } = self.interface(&key.entity_type)?;
                let checks_expiry = expires && self.checks_expiry(&key);
                let found = self.slot(entity).revisions.full();
                let found = found.map_err(|error| exception(error.to_string()))?;
                if found.state.is_none() || (found.shape == shape && !checks_expiry) {
                    let state = found.state.as_ref().and_then(State::text).cloned();
                    return Ok(Some(Ok(state.unwrap_or_else(Json::null))));
                }
                let command_id = SystemCommand::command_id(shape);
                Invocation {
                    now: self.current.invocation.now,
                    checks_expiry,
                    ..Invocation::new(command_id, SystemCommand::Show.name(), Json::null())
                }
            }
        };
        let Finished { writes, wanted, claims, lines, .. } = &self.finished;
        let savepoint = Savepoint {
            writes: writes.len(),
            wanted: wanted.len(),
            claims: claims.len(),
            lines: lines.len(),
            tally: self.tally,
        };
        let next_stamp = self.world.new_stamp();
        let callee = Frame { entity, invocation, position: 0, next_stamp, savepoint };
        self.callers.push(std::mem::replace(&mut self.current, callee));
        Ok(None)
    }

    /// Takes the outcome of the callee that `request` has started, and returns its result.
    pub(super) fn finish(
        &mut self,
        outcome: Outcome,
        request: &Request,
    ) -> Result<Result<Json, Json>, Failure> {
        let outcome = self.decide(outcome);
        Ok(match outcome {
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
            Outcome::Failed(failure) => Err(self.rejection_for(failure)?.of(self.entity())),
            Outcome::NoRoom => return Err(self.invalid("the command did not run")),
        })
    }

    /// Returns from a callee to its caller, without a result if the transaction has halted.
    pub(super) fn leave(&mut self, result: Option<&Result<Json, Json>>) {
        match result {
            None if self.finished.failed_in.is_none() => {
                self.finished.failed_in = Some(self.command());
            }
            Some(Err(new)) if self.rejected.as_ref().is_none_or(|(known, _)| known != new) => {
                self.rejected = Some((new.clone(), self.command()));
            }
            _ => {}
        }
        if let Some(caller) = self.callers.pop() {
            self.current = caller;
        }
    }

    /// Counts the result of a request of the current command.
    pub(super) fn reply(
        &mut self,
        request: &Request,
        result: Result<Json, Json>,
    ) -> Result<Reply, Limit> {
        self.current.position += 1;
        self.count(result.as_ref().map_or_else(Json::len, Json::len))?;
        let interface = self.world.interfaces.get(request.entity_type.as_str());
        let integers = interface.and_then(|it| it.integers_of(request.command.as_deref(), &result));
        Ok(Reply { result, integers })
    }

    /// Converts a callee's failure into a rejection for its caller, or fails the transaction. The
    /// client must not mistake it for a failure of its own request.
    fn rejection_for(&self, failure: Failure) -> Result<TargetRejection, Failure> {
        let mismatch = |document: &str, errors: &[SchemaError]| {
            let first = errors.first().map(ToString::to_string).unwrap_or_default();
            self.invalid(format!("the {document} is invalid: {first}"))
        };
        match failure {
            Failure::EntityNotFound => Ok(TargetRejection::NotFound),
            Failure::EntityExists { .. } => Ok(TargetRejection::Exists),
            Failure::Erased => Ok(TargetRejection::Erased),
            Failure::HandlerFailed(_) | Failure::Expired => Err(failure),
            Failure::InvalidRequest(errors) => Err(mismatch("request", &errors)),
            Failure::StateInvalid(errors) => Err(mismatch("new state", &errors)),
            Failure::ResponseInvalid(errors) => Err(mismatch("response", &errors)),
            Failure::UnknownCommand | Failure::VersionMismatch { .. } => {
                Err(self.invalid("the command is unknown"))
            }
        }
    }

    /// The final outcome of the current command. If that is a rejection, its calls are rolled back.
    fn decide(&mut self, outcome: Outcome) -> Outcome {
        let outcome = self.claim(outcome);
        if let Outcome::Rejected { .. } = outcome {
            self.roll_back(self.current.savepoint.writes);
        }
        outcome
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
                self.depend_on(&EntityKey { entity_type, entity_id });
                return Outcome::Rejected { rejection: value.rejection() };
            }
        }
        outcome
    }

    fn write(&mut self, outcome: Outcome) -> Result<(), Failure> {
        let (entity, stamp) = (self.current.entity, self.current.next_stamp);
        let shape = self.interface(&self.entity().entity_type)?.shape;
        let is_repeated = self.used[entity].writes > 0;
        let slot = self.slot(entity);
        let outcome = slot.push(outcome, shape, stamp, is_repeated);
        let len = slot.revisions.state_len();
        let used = &mut self.used[entity];
        used.writes += 1;
        if let Outcome::Accepted { state, .. } = &outcome {
            self.new_bytes += len.saturating_sub(used.largest);
            used.largest = used.largest.max(len);
            if let (true, Change::Whole(text) | Change::Patch { patch: text, .. }) =
                (is_repeated, state)
            {
                self.tally.changes += text.len();
            }
        }
        if let Some(change) = outcome.unique() {
            self.change_values(entity, change.clone());
        }
        let bytes = ROW_OVERHEAD + outcome.tasks().map_or(0, Json::len);
        let Invocation { command_id, command, request, .. } = self.current.invocation.clone();
        self.finished.writes.push(Write { entity, command_id, command, request, outcome });
        Ok(self.count(bytes)?)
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
            self.slot(entity).pop();
            self.used[entity].writes -= 1;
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
