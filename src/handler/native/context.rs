//! The third argument of a handler.

use super::tasks::{Call, Fired, Members, Timer};
use crate::core::tasks::{self, Firing};
use crate::core::{CommandId, CommandName, EntityId, EntityType, Json, Version, batch};
use crate::handler::random::Dice;
use std::cell::{Cell, RefCell};

/// What a handler may know besides request and state.
pub struct Context<'a> {
    pub(super) call: batch::Call<'a>,
    random: &'a dyn Fn() -> Dice,
    dice: RefCell<Option<Dice>>,
    pub(super) is_deleted: Cell<bool>,
    pub(super) tasks: RefCell<Members>,
}

impl<'a> Context<'a> {
    pub(super) fn new(call: batch::Call<'a>, random: &'a dyn Fn() -> Dice) -> Context<'a> {
        let (dice, is_deleted, tasks) = Default::default();
        Context { call, random, dice, is_deleted, tasks }
    }

    /// What the handler has set and cancelled, as its event keeps it.
    pub(super) fn checked_tasks(
        &self,
        entity_type: &EntityType,
        writes: impl Fn(&CommandName) -> bool,
    ) -> Result<Option<Json>, String> {
        let changes = self.tasks.borrow();
        if changes.is_empty() {
            return Ok(None);
        }
        let written = changes.object()?;
        tasks::check(&written, entity_type, self.call.now, writes)?;
        Ok(Some(written))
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

    /// Has a command run later, where this one is accepted. A task of the same name is replaced.
    pub fn schedule(&self, name: &str, timer: Timer) {
        self.tasks.borrow_mut().change(name, Some(timer.0));
    }

    /// Has a request sent to the outside, at least once, where this command is accepted.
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
