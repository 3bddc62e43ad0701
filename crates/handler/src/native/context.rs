//! The third argument of a handler.

use super::tasks::{Call, Fired, Members, Timer};
use crate::random::Dice;
use quokka_core::tasks::{Firing, Requested};
use quokka_core::{CommandId, CommandName, EntityId, EntityType, Json, Version, batch};
use std::cell::{Cell, RefCell};

/// What a handler may know besides request and state.
pub struct Context<'a> {
    pub(super) call: batch::Call<'a>,
    random: &'a dyn Fn() -> Dice,
    dice: RefCell<Option<Dice>>,
    pub(super) is_deleted: Cell<bool>,
    tasks: RefCell<Members>,
    unnamed_calls: RefCell<Vec<Members>>,
    cancels_all: Cell<bool>,
}

impl<'a> Context<'a> {
    pub(super) fn new(call: batch::Call<'a>, random: &'a dyn Fn() -> Dice) -> Context<'a> {
        let (dice, is_deleted, tasks, unnamed_calls, cancels_all) = Default::default();
        Context { call, random, dice, is_deleted, tasks, unnamed_calls, cancels_all }
    }

    pub(super) fn has_tasks(&self) -> bool {
        !self.tasks.borrow().is_empty() || !self.unnamed_calls.borrow().is_empty()
    }

    /// What the handler has set and cancelled, as its event keeps it.
    pub(super) fn checked_tasks(
        &self,
        entity_type: &EntityType,
        writes: impl Fn(&CommandName) -> bool,
    ) -> Result<Option<Json>, String> {
        let (named, calls) = (self.tasks.borrow(), self.unnamed_calls.borrow());
        let calls = calls.iter().map(|call| Ok(call.object()?.to_string()));
        let calls = calls.collect::<Result<Vec<_>, String>>()?;
        let requested = Requested {
            named: (!named.is_empty()).then(|| named.object()).transpose()?,
            unnamed: (!calls.is_empty()).then(|| Json::trusted(format!("[{}]", calls.join(",")))),
            cancels_all: self.cancels_all.get(),
        };
        requested.into_field((entity_type, self.entity_id()), self.command_id(), self.now(), writes)
    }

    /// The entity.
    pub fn entity_id(&self) -> &EntityId {
        self.call.entity_id
    }

    /// The version of the state; 0 for a new entity.
    pub fn version(&self) -> Version {
        self.call.version
    }

    /// The command's id.
    pub fn command_id(&self) -> &CommandId {
        self.call.command_id
    }

    /// Who sent the command: a small object whose `subject` names them; none where the server asks
    /// nobody who they are. [`Json::parse`] reads it.
    pub fn caller(&self) -> Option<&Json> {
        self.call.caller
    }

    /// The command's time: milliseconds since 1970. A handler that is to be repeatable asks no
    /// other clock.
    pub fn now(&self) -> i64 {
        self.call.now
    }

    /// Ends the entity, where the command is accepted. Its history and answers stay.
    pub fn delete(&self) {
        self.is_deleted.set(true);
    }

    /// Deletes the entity, and cancels all timers and calls that its earlier commands have set.
    pub fn delete_and_cancel(&self) {
        self.delete();
        self.cancels_all.set(true);
    }

    /// Has a command run later, where this one is accepted. A task of the same name is replaced.
    pub fn schedule(&self, name: &str, timer: Timer) {
        self.tasks.borrow_mut().change(name, Some(timer.0));
    }

    /// Sends an HTTP request at least once if this command is accepted. It replaces no other call.
    pub fn call_unnamed(&self, call: Call) {
        self.unnamed_calls.borrow_mut().push(call.0);
    }

    /// The same under a name, by which it can be cancelled. A task of the same name is replaced.
    pub fn call(&self, name: &str, call: Call) {
        self.tasks.borrow_mut().change(name, Some(call.0));
    }

    /// Ends the task of this name, if there is one: from this event on, it runs no command.
    pub fn cancel(&self, name: &str) {
        self.tasks.borrow_mut().change(name, None);
    }

    /// The task that has fired this command; none where somebody has sent it.
    pub fn task(&self) -> Option<Fired> {
        let Firing { task, planned, missed, .. } = Firing::of(self.call.command_id)?;
        Some(Fired { name: task.name.to_string(), planned, missed })
    }

    /// A random number of at least 0 and below 1; the same ones when the command is run again.
    pub fn random(&self) -> f64 {
        self.dice.borrow_mut().get_or_insert_with(self.random).next_unit()
    }
}
