//! Runs commands on resident states: large states that stay in the engine as objects, across
//! commands and batches.
//!
//! A command's changes are recorded, so its cost is proportional to what it changes. If it fails,
//! exceeds its time limit or does something that cannot be recorded, its changes are undone and it
//! runs again on a freshly parsed state. Handlers are deterministic, so a response never depends on
//! whether the state was resident.

use super::limits::{Limits, Stop};
use super::session::{Document, HandlerResult, Session};
use quokka_core::event::ROW_OVERHEAD;
use quokka_core::execute::{Call, Decision, HandlerFaultKind};
use quokka_core::transaction::Transaction;

use crate::integers::Integers;
use crate::js::language::exports::Command;
use crate::js::language::module::Module;
use crate::js::large::record::{Changes, Recorder, Recording};
use crate::js::large::residents::Resident;
use crate::js::process::protocol::Keep;
use crate::js::values::{Key, Written};
use crate::schema::check;
use quokka_core::{Change, EntityId, Failure, Json, Outcome, State, Work};
use rquickjs::{Error, Object, Persistent, Value};

/// Above this many property reads per byte of state, parsing the state is cheaper than recording.
const READS_PER_BYTE: f64 = 1.0 / 40.0;

/// Claims the resident states that the batch refers to. Returns false if one is missing, in which
/// case nothing has run.
pub(super) fn begin_batch(module: &Module, keep: &Keep, work: &mut Work) -> bool {
    let named = if let Keep::Large(named) = keep { named.as_slice() } else { &[] };
    let mut residents = module.residents();
    for name in named.iter().filter(|name| name.before.is_some()) {
        let Some(entity) = work.entities.get(name.entity) else { return false };
        let is_here = residents.get(&entity.id).is_some_and(|resident| {
            let is_its_length =
                matches!(entity.state, Some(State::Held { len }) if len == resident.len);
            resident.token == name.before && is_its_length
        });
        if !is_here {
            return false;
        }
    }
    if *keep == Keep::Nothing {
        residents.clear();
    }
    for entity in &work.entities {
        let Some(State::Held { len }) = entity.state else {
            residents.forget(&entity.id);
            continue;
        };
        let Some(resident) = residents.get(&entity.id) else { return false };
        (resident.token, resident.is_only_copy) = (None, true);
        // Reserve room for writing the full state once, but always leave room for one row.
        work.bytes_left = work.bytes_left.saturating_sub(len).max(work.bytes_left.min(1));
    }
    true
}

/// Assigns the names by which the server will refer to the resident states.
pub(super) fn end_batch(module: &Module, keep: &Keep, limits: Limits, work: &Work) {
    let mut residents = module.residents();
    if let Keep::Large(named) = keep {
        for name in named {
            if let Some(resident) =
                work.entities.get(name.entity).and_then(|entity| residents.get(&entity.id))
            {
                (resident.token, resident.is_only_copy) = (Some(name.after), false);
            }
        }
    }
    residents.forget_unnamed();
    residents.make_room(0, limits.bytes_max);
}

/// The result of a recorded command, before it is applied.
enum Decided<'js> {
    /// The decision needs no patch to the resident state.
    AsItIs(Decision),
    Changes {
        response: Json,
        tasks: Option<Json>,
        changes: Changes<'js>,
    },
}

/// Why a recorded command must run again on a freshly parsed state.
enum RerunReason {
    /// It failed. Running it without recording gives the exact error.
    Failed,
    /// It cannot be recorded, or recording is too slow.
    NotWorthRecording,
    /// One of its calls has ended the transaction, so it does not run again.
    Halted(Failure),
}

impl From<Failure> for RerunReason {
    fn from(_: Failure) -> RerunReason {
        RerunReason::Failed
    }
}

impl<'js> Session<'_, 'js> {
    /// The resident state for a command and its serialized length, or `None` if the state must be
    /// parsed. If `may_begin` is set, a large state is made resident.
    pub(super) fn resident(
        &mut self,
        call: Call<'_>,
        may_begin: bool,
    ) -> Result<Option<(Object<'js>, usize)>, Failure> {
        let found = self
            .module
            .residents()
            .get(call.entity_id)
            .map(|resident| (resident.root.clone(), resident.len));
        if let Some((root, len)) = found {
            let root = root.restore(self.ctx).map_err(|error| self.engine_failure(error))?;
            return Ok(Some((root, len)));
        }
        let State::Whole(text) = call.state else { return Err(self.retry()) };
        if !may_begin
            || text.len() < self.limits.resident_min
            || !self.module.is_lasting()
            // Removing an element would change the types of the elements after it.
            || self.module.integers().is_some_and(Integers::are_positional)
            || !self.module.residents().make_room(text.len(), self.limits.bytes_max)
        {
            return Ok(None);
        }
        let Some(root) = self.read_state(text)?.into_object() else { return Ok(None) };
        let resident = Resident {
            entity: call.entity_id.clone(),
            token: None,
            stamp: None,
            len: text.len(),
            is_valid: false,
            is_only_copy: false,
            root: Persistent::save(self.ctx, root.clone()),
        };
        self.module.residents().keep(resident);
        Ok(Some((root, text.len())))
    }

    /// Runs a command on a resident state. Returns `None`, with the state unchanged, if the command
    /// must run on a freshly parsed state instead.
    pub(super) fn recorded(
        &mut self,
        call: Call<'_>,
        command: &Command,
        root: Object<'js>,
        len: usize,
    ) -> Result<Option<Decision>, Failure> {
        let begun = self
            .module
            .recorder(self.ctx)
            .and_then(|recorder| Ok((recorder.record(root)?, recorder)));
        let (recording, recorder) = begun.map_err(|error| self.engine_failure(error))?;
        self.module.host.hold_lines();
        self.unwrap = Some(recording.unwrap.clone());
        let mut decided = self.decide_recorded(call, command, &recording, len);
        self.unwrap = None;
        let lines = self.module.host.take_lines();
        if self.stop == Stop::Retry {
            return Err(self.retry());
        }
        if self.shared.is_overrun() {
            decided = Err(RerunReason::NotWorthRecording);
        }
        // Restart the time limit: undoing takes time per change, and must not be interrupted.
        self.shared.begin();
        if recording.reads().map_err(|error| self.lost(error))? > len as f64 * READS_PER_BYTE {
            command.plain_next.set(self.limits.plain_next);
        }
        recording.undo().map_err(|error| self.lost(error))?;
        let decision = match decided {
            Err(RerunReason::Halted(failure)) => {
                self.log(lines);
                return Err(failure);
            }
            Err(again) => {
                if matches!(again, RerunReason::NotWorthRecording) {
                    command.plain_next.set(self.limits.plain_next);
                }
                return Ok(self.start_again());
            }
            Ok(Decided::AsItIs(decision)) => decision,
            Ok(Decided::Changes { response, tasks, changes }) => {
                let overhead = response.len() + tasks.as_ref().map_or(0, Json::len);
                match self.commit(call, &recorder, changes, overhead, len)? {
                    Some(state) => Decision::Accept { response, state, unique: None, tasks },
                    None => return Ok(self.start_again()),
                }
            }
        };
        self.log(lines);
        Ok(Some(decision))
    }

    /// Undoes the calls of a recorded run.
    fn start_again(&self) -> Option<Decision> {
        if let Some(transaction) = self.transaction() {
            transaction.restart();
            self.module.host.hold_lines();
        }
        None
    }

    /// Runs the handler and collects its result. The changes are not undone yet.
    fn decide_recorded(
        &mut self,
        call: Call<'_>,
        command: &Command,
        recording: &Recording<'js>,
        len: usize,
    ) -> Result<Decided<'js>, RerunReason> {
        let result = self.invoke(call, recording.state.clone());
        if recording.is_exotic().map_err(|error| self.engine_failure(error))? {
            self.ctx.catch();
            return Err(RerunReason::NotWorthRecording);
        }
        let accepted = match result.map_err(|error| self.engine_failure(error))? {
            HandlerResult::Accepted(accepted) => accepted,
            HandlerResult::Rejected(parts) => {
                return Ok(Decided::AsItIs(self.rejection(call, parts)?));
            }
            HandlerResult::Discarded(failure)
                if self.transaction().is_some_and(Transaction::is_halted) =>
            {
                return Err(RerunReason::Halted(failure));
            }
            HandlerResult::Discarded(_) => return Err(RerunReason::Failed),
        };
        let response = self.response(call, &accepted)?;
        check(command.response.as_deref(), &response, Failure::ResponseInvalid)?;
        if command.reads {
            let is_exotic = recording.is_exotic().map_err(|error| self.engine_failure(error))?;
            let read = Decided::AsItIs(Decision::Read(response));
            return if is_exotic { Err(RerunReason::NotWorthRecording) } else { Ok(read) };
        }
        let tasks = self.tasks(call, &accepted)?;
        if self.unique_change(call, &accepted)?.is_some() {
            return Err(RerunReason::NotWorthRecording);
        }
        let left = accepted.state.ok_or(RerunReason::NotWorthRecording)?;
        let made = recording.changes_made().map_err(|error| self.engine_failure(error))?;
        let is_same = left == recording.state;
        let changes = if is_same {
            let mut write = self.member_writer();
            let changes = recording.changes(&mut write, self.bytes_max);
            drop(write);
            changes.map_err(|_| {
                self.ctx.catch();
                RerunReason::Failed
            })?
        } else {
            None
        };
        // Without a list of changes, serialize the full state.
        let full_state =
            if changes.is_none() { Some(self.write(left, Document::State)?) } else { None };
        // Script that ran during serialization may have changed parts that were already written.
        let is_final =
            recording.changes_made().map_err(|error| self.engine_failure(error))? == made;
        if !is_final || recording.is_exotic().map_err(|error| self.engine_failure(error))? {
            return Err(RerunReason::NotWorthRecording);
        }
        let (changes, state) = match changes {
            Some(changes) => {
                let is_small = changes.patch_bytes() <= len / 2;
                if is_small && self.stays_valid(call.entity_id, &changes) {
                    return Ok(Decided::Changes { response, tasks, changes });
                }
                // Validates the text that will be stored, not the live objects.
                recording
                    .settle(self.ctx, &changes, self.module.integers())
                    .map_err(|error| self.engine_failure(error))?;
                let state = self.write(recording.root.clone().into_value(), Document::State)?;
                (is_small.then_some(changes), Some(state))
            }
            None => (None, full_state),
        };
        if let Some(state) = &state {
            check(self.module.state_schema(), state, Failure::StateInvalid)?;
        }
        match (changes, state) {
            (Some(changes), _) => Ok(Decided::Changes { response, tasks, changes }),
            (None, Some(state)) => {
                command.plain_next.set(self.limits.plain_next);
                Ok(Decided::AsItIs(Decision::Accept {
                    response,
                    state: state.into(),
                    unique: None,
                    tasks,
                }))
            }
            (None, None) => Err(RerunReason::Failed),
        }
    }

    /// Applies the changes to the resident state, unless the event would be too large. Returns
    /// `None` if the state alone is too large. `overhead` is the size of the response and the
    /// tasks.
    fn commit(
        &mut self,
        call: Call<'_>,
        recorder: &Recorder<'js>,
        changes: Changes<'js>,
        overhead: usize,
        len: usize,
    ) -> Result<Option<Change>, Failure> {
        let mut write = self.member_writer();
        let prepared = changes.prepare(self.ctx, recorder, len, self.module.integers(), &mut write);
        drop(write);
        let prepared = prepared.map_err(|_| self.lost(Error::Exception))?;
        let (patch, len) = (Json::trusted(prepared.patch.as_str()), prepared.len);
        if len > self.bytes_max {
            return Ok(None);
        }
        let row_bytes = ROW_OVERHEAD
            + call.command_id.as_str().len()
            + call.request.len()
            + call.caller.map_or(0, Json::len)
            + overhead
            + len;
        if row_bytes <= self.bytes_max {
            prepared.apply(recorder).map_err(|error| self.lost(error))?;
            self.has_changed_resident = true;
            if let Some(resident) = self.module.residents().get(call.entity_id) {
                (resident.len, resident.is_valid, resident.is_only_copy) = (len, true, true);
            }
        }
        Ok(Some(Change::Patch { patch, len }))
    }

    /// Whether the state is certain to match its schema after the changes.
    fn stays_valid(&self, entity: &EntityId, changes: &Changes<'js>) -> bool {
        let Some(schema) = self.module.state_schema() else { return true };
        let was_valid =
            self.module.residents().get(entity).is_some_and(|resident| resident.is_valid);
        was_valid && changes.edits().all(|(path, edit)| schema.stays_valid(path, edit))
    }

    /// Returns a function that serializes individual values of a state.
    fn member_writer(
        &self,
    ) -> impl FnMut(&mut String, Value<'js>, Key<'_>, usize) -> Written<bool> + use<'_, 'js> {
        let is_overrun = || self.shared.is_overrun();
        move |out, value, key, depth| self.writer(out, &is_overrun).value(value, key, depth)
    }

    /// Serializes a resident state.
    pub(super) fn text(&mut self, root: Object<'js>) -> Result<Json, Failure> {
        self.write(root.into_value(), Document::State).map_err(|_| self.retry())
    }

    /// Brings the resident state in line with a command's outcome.
    pub(super) fn settle(&mut self, entity: &EntityId, outcome: &Outcome) -> Result<(), String> {
        let is_patched = matches!(outcome, Outcome::Accepted { state: Change::Patch { .. }, .. });
        if is_patched != self.has_changed_resident {
            return Err("the resident state is inconsistent with the command's outcome".into());
        }
        if matches!(outcome, Outcome::Accepted { state: Change::Whole(_) | Change::Deleted, .. }) {
            self.module.residents().forget(entity);
        }
        Ok(())
    }

    /// Serializes the states that exist only in this realm, before it is dropped. Returns false on
    /// failure.
    pub(super) fn take_texts(&mut self, work: &mut Work) -> bool {
        self.shared.begin();
        for entity in work
            .entities
            .iter_mut()
            .filter(|entity| matches!(entity.state, Some(State::Held { .. })))
        {
            let root =
                self.module.residents().get(&entity.id).map(|resident| resident.root.clone());
            let text = root
                .and_then(|root| root.restore(self.ctx).ok())
                .and_then(|root| self.text(root).ok());
            let Some(text) = text else { return false };
            entity.state = Some(State::Whole(text));
        }
        true
    }

    /// Discards the command, so that it is retried in another process.
    pub(super) fn retry(&mut self) -> Failure {
        self.stop = Stop::Retry;
        self.failure(HandlerFaultKind::Crash, "the command must run in another process")
    }

    /// Handles a resident state that may be corrupt.
    fn lost(&mut self, _: Error) -> Failure {
        self.ctx.catch();
        self.retry()
    }
}
