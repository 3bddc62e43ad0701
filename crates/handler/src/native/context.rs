//! The third argument of a handler.

use super::rejection::Rejection;
use super::tasks::{Call, Fields, Fired, Job, Timer};
use crate::random::{Dice, RandomBytes, RandomKey, uuid};
use quokka_core::tasks::{Firing, Requested};
use quokka_core::transaction::Request;
use quokka_core::{CommandId, CommandName, EntityId, EntityType, Json, Version, execute};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::{Cell, RefCell};

/// Returns the result of a call or read, or `None` if the transaction has halted.
type Results<'a> = &'a dyn Fn(Request) -> Option<Result<Json, Json>>;

/// The optional third argument of a handler: information about the command, and its side effects.
///
/// Timers, calls and deletion take effect only if the command is accepted, and are committed
/// atomically with its event.
pub struct Context<'a> {
    pub(super) call: execute::Call<'a>,
    entity_type: &'a EntityType,
    random: &'a RandomKey,
    /// `None` unless the command is a transaction.
    results: Option<Results<'a>>,
    pub(super) effects: Effects,
}

/// What a handler has done through its context.
#[derive(Default)]
pub(super) struct Effects {
    dice: RefCell<Option<Dice>>,
    bytes: RefCell<Option<RandomBytes>>,
    pub is_deleted: Cell<bool>,
    tasks: RefCell<Fields>,
    unnamed_calls: RefCell<Vec<Fields>>,
    cancels_all: Cell<bool>,
    /// Why a call or read has failed the command.
    pub misuse: Cell<Option<String>>,
}

impl<'a> Context<'a> {
    pub(super) fn new(
        call: execute::Call<'a>,
        entity_type: &'a EntityType,
        random: &'a RandomKey,
        results: Option<Results<'a>>,
    ) -> Context<'a> {
        Context { call, entity_type, random, results, effects: Effects::default() }
    }

    pub(super) fn has_tasks(&self) -> bool {
        !self.effects.tasks.borrow().is_empty() || !self.effects.unnamed_calls.borrow().is_empty()
    }

    /// Validates the tasks that the handler has set and cancelled, and encodes them for the event.
    pub(super) fn checked_tasks(
        &self,
        writes: impl Fn(&CommandName) -> bool,
    ) -> Result<Option<Json>, String> {
        let (named, calls) = (self.effects.tasks.borrow(), self.effects.unnamed_calls.borrow());
        let calls = calls.iter().map(|call| Ok(call.object()?.to_string()));
        let calls = calls.collect::<Result<Vec<_>, String>>()?;
        let requested = Requested {
            named: (!named.is_empty()).then(|| named.object()).transpose()?,
            unnamed: (!calls.is_empty()).then(|| Json::trusted(format!("[{}]", calls.join(",")))),
            cancels_all: self.effects.cancels_all.get(),
        };
        let entity = (self.entity_type, self.entity_id());
        requested.into_field(entity, self.command_id(), self.now(), writes)
    }

    /// Returns the id of the entity.
    pub fn entity_id(&self) -> &EntityId {
        self.call.entity_id
    }

    /// Returns the entity's version before this command, which is 0 for a new entity.
    pub fn version(&self) -> Version {
        self.call.version
    }

    /// Returns the command id, which is its idempotency key.
    pub fn command_id(&self) -> &CommandId {
        self.call.command_id
    }

    /// Returns the authenticated caller as a JSON object whose `subject` field identifies it, or
    /// `None` if the server does not authenticate callers. Use [`Json::parse`] to read it.
    pub fn caller(&self) -> Option<&Json> {
        self.call.caller
    }

    /// Returns the command's time, in milliseconds since the Unix epoch.
    ///
    /// Use this instead of the system clock to keep the handler deterministic.
    pub fn now(&self) -> i64 {
        self.call.now
    }

    /// Deletes the entity if the command is accepted. Its history and recorded responses remain.
    pub fn delete(&self) {
        self.effects.is_deleted.set(true);
    }

    /// Deletes the entity, and cancels all timers and calls that its earlier commands have set.
    pub fn delete_and_cancel(&self) {
        self.delete();
        self.effects.cancels_all.set(true);
    }

    /// Schedules a command to run later, if this one is accepted. Replaces a task with the same
    /// name.
    pub fn schedule(&self, name: &str, timer: Timer) {
        self.effects.tasks.borrow_mut().change(name, Some(timer.0));
    }

    /// Sends an HTTP request at least once if this command is accepted. It replaces no other call.
    pub fn call_unnamed(&self, call: Call) {
        self.effects.unnamed_calls.borrow_mut().push(call.0);
    }

    /// Sends an HTTP request at least once if this command is accepted.
    ///
    /// The name can be passed to [`Context::cancel`]. A task with the same name is replaced.
    pub fn call(&self, name: &str, call: Call) {
        self.effects.tasks.borrow_mut().change(name, Some(call.0));
    }

    /// Starts a job if this command is accepted. A name that this entity has used for a job before
    /// does not run again.
    pub fn each(&self, name: &str, job: Job) {
        self.effects.tasks.borrow_mut().change(name, Some(job.0));
    }

    /// Cancels the task with this name, if any. It runs no command after this event.
    pub fn cancel(&self, name: &str) {
        self.effects.tasks.borrow_mut().change(name, None);
    }

    /// Returns the timer or call that triggered this command, or `None` if a client sent it.
    pub fn task(&self) -> Option<Fired> {
        let Firing { task, planned, missed, .. } = Firing::of(self.call.command_id)?;
        Some(Fired { name: task.name.to_string(), planned, missed })
    }

    /// Runs a command of another entity in this transaction, and returns its response. The command
    /// must be declared with [`Entity::uses`](super::Entity::uses).
    ///
    /// The whole transaction fails if the callee does, or if the response is not a `T`. quokka
    /// then unwinds the handler.
    ///
    /// # Errors
    ///
    /// Returns the callee's rejection, after its changes have been rolled back. A missing, existing
    /// or erased target is a rejection too.
    pub fn run<T: DeserializeOwned>(
        &self,
        entity_type: &str,
        id: &str,
        command: &str,
        request: &impl Serialize,
    ) -> Result<T, Rejection> {
        match super::tasks::exact(&request) {
            Ok(request) => self.request(entity_type, id, Some(command), request),
            Err(error) => self.fail(format!("the request for {entity_type}.{command}: {error}")),
        }
    }

    /// Returns the state of another entity as this transaction sees it, or `None` if it does not
    /// exist. The type must be declared with [`Entity::uses`](super::Entity::uses).
    ///
    /// # Errors
    ///
    /// Returns the rejection `reentrant-call` if the entity is running a command in this
    /// transaction.
    pub fn read<T: DeserializeOwned>(
        &self,
        entity_type: &str,
        id: &str,
    ) -> Result<Option<T>, Rejection> {
        self.request(entity_type, id, None, Json::null())
    }

    fn request<T: DeserializeOwned>(
        &self,
        entity_type: &str,
        id: &str,
        command: Option<&str>,
        request: Json,
    ) -> Result<T, Rejection> {
        let Some(results) = self.results else {
            self.fail("context.run and context.read need `Entity::uses`".into())
        };
        let (entity_id, command) = (id.to_owned(), command.map(str::to_owned));
        match results(Request { entity_type: entity_type.to_owned(), entity_id, command, request })
        {
            Some(Ok(result)) => Ok(result.parse().unwrap_or_else(|error| {
                self.fail(format!("the result from {entity_type} has another type: {error}"))
            })),
            Some(Err(rejection)) => Err(Rejection::from_document(&rejection)),
            None => end_run(),
        }
    }

    fn fail(&self, reason: String) -> ! {
        self.effects.misuse.set(Some(reason));
        end_run()
    }

    /// Returns a random number in `[0, 1)`. The sequence is the same if the command runs again.
    pub fn random(&self) -> f64 {
        let dice = || self.random.dice(self.entity_type, self.entity_id(), self.command_id());
        self.effects.dice.borrow_mut().get_or_insert_with(dice).next_unit()
    }

    /// Fills the buffer with random bytes, like `crypto.getRandomValues` in JavaScript.
    ///
    /// The bytes are the same if the command runs again, and cannot be predicted without the
    /// database's secret. Taking them does not change the sequence of [`Context::random`].
    pub fn random_bytes(&self, buffer: &mut [u8]) {
        let bytes = || self.random.bytes(self.entity_type, self.entity_id(), self.command_id());
        self.effects.bytes.borrow_mut().get_or_insert_with(bytes).fill(buffer);
    }

    /// Returns a version 4 UUID that is made from the next 16 of the [`Context::random_bytes`].
    pub fn random_uuid(&self) -> String {
        let mut bytes = [0; 16];
        self.random_bytes(&mut bytes);
        uuid(bytes)
    }
}

/// Leaves the handler without running more of its code. Unlike a panic, this prints nothing.
fn end_run() -> ! {
    std::panic::resume_unwind(Box::new(()))
}
