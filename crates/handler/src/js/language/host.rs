//! The host functions available to handlers: deterministic random numbers, logging, and the
//! suspension of a transaction.

use super::web::Random;
use crate::js::process::protocol::{ERROR_PREFIX, LOG_PREFIX};
use crate::random::{Dice, RandomBytes, RandomKey};
use quokka_core::{CommandId, EntityId, EntityType};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// The maximum length of a handler's log line, in characters.
const LOG_LINE_MAX: usize = 1000;
/// The maximum number of log lines per command.
const LOG_LINES_MAX: u32 = 20;
/// The maximum number of distinct handler errors logged per module.
const COMPLAINTS_MAX: usize = 100;

/// The state of the host functions of one module.
pub(crate) struct Host {
    entity_type: EntityType,
    random: RandomKey,
    command: RefCell<Option<(EntityId, CommandId)>>,
    dice: RefCell<Option<Dice>>,
    bytes: RefCell<Option<RandomBytes>>,
    /// Whether the commands map the events of a view.
    is_view: bool,
    lines_left: Cell<u32>,
    /// The errors that were already logged.
    complaints: RefCell<BTreeSet<String>>,
    /// Buffered lines of a command that may run again. `None` if lines are written immediately.
    held: RefCell<Option<Vec<String>>>,
    /// Whether the running transaction needs the result of a call. `None` if none is running.
    suspension: Cell<Option<bool>>,
}

impl Host {
    pub(crate) fn new(entity_type: &EntityType, random: RandomKey, is_view: bool) -> Host {
        let entity_type = entity_type.clone();
        let (command, dice, bytes, complaints, held) = Default::default();
        Host {
            entity_type,
            random,
            command,
            dice,
            bytes,
            is_view,
            lines_left: Cell::new(LOG_LINES_MAX),
            complaints,
            held,
            suspension: Cell::new(None),
        }
    }

    /// Runs a handler that may be suspended.
    pub(crate) fn suspendable<T>(&self, handler: impl FnOnce() -> T) -> T {
        self.suspension.set(Some(false));
        let result = handler();
        self.suspension.set(None);
        result
    }

    /// Marks the running handler as suspended. Returns false if none is running.
    pub(crate) fn suspend(&self) -> bool {
        self.suspension.set(self.suspension.get().map(|_| true));
        self.is_suspended()
    }

    /// Whether the engine must interrupt the handler, which may have caught its suspension.
    pub(crate) fn is_suspended(&self) -> bool {
        self.suspension.get() == Some(true)
    }

    /// Starts buffering log lines.
    pub(crate) fn hold_lines(&self) {
        *self.held.borrow_mut() = Some(Vec::new());
    }

    /// Stops buffering, and returns the buffered lines.
    pub(crate) fn take_lines(&self) -> Vec<String> {
        self.held.borrow_mut().take().unwrap_or_default()
    }

    /// Resets the state between commands. Random numbers are unavailable until the next one.
    pub(crate) fn rest(&self) {
        *self.command.borrow_mut() = None;
        *self.dice.borrow_mut() = None;
        *self.bytes.borrow_mut() = None;
        self.lines_left.set(LOG_LINES_MAX);
    }

    /// Marks the start of a command.
    pub(crate) fn begin(&self, entity_id: &EntityId, command_id: &CommandId) {
        *self.command.borrow_mut() = Some((entity_id.clone(), command_id.clone()));
    }

    /// The command's next random number in `[0, 1)`, or `None` if no command is running.
    pub(crate) fn next_unit(&self) -> Option<f64> {
        let command = self.command.borrow();
        let (entity_id, command_id) = command.as_ref()?;
        let mut dice = self.dice.borrow_mut();
        Some(
            dice.get_or_insert_with(|| self.random.dice(&self.entity_type, entity_id, command_id))
                .next_unit(),
        )
    }

    /// Logs a line, unless the command has reached its limit.
    pub(crate) fn log(&self, level: &str, text: &str) {
        if let Some(left) = self.lines_left.get().checked_sub(1) {
            self.lines_left.set(left);
            let line: String = text
                .chars()
                .take(LOG_LINE_MAX)
                .map(|character| if character.is_control() { ' ' } else { character })
                .collect();
            let line = format!("{LOG_PREFIX} {} {level}: {line}", self.entity_type);
            self.say(line);
        }
    }

    /// Logs a handler error. Each distinct message is logged once while the module is loaded.
    pub(crate) fn complain(&self, text: &str) {
        let mut complaints = self.complaints.borrow_mut();
        if complaints.len() < COMPLAINTS_MAX && !complaints.contains(text) {
            complaints.insert(text.to_owned());
            self.say(format!("{ERROR_PREFIX} {}: {text}", self.entity_type));
        }
    }

    fn say(&self, line: String) {
        match self.held.borrow_mut().as_mut() {
            Some(held) => held.push(line),
            None => eprintln!("{line}"),
        }
    }
}

impl Random for Host {
    fn fill(&self, buffer: &mut [u8]) -> Result<(), &'static str> {
        // All commands of a view have the same id, so different events would get the same UUID.
        if self.is_view {
            return Err("a view has no random bytes: derive the value from the event");
        }
        let command = self.command.borrow();
        let (entity_id, command_id) =
            command.as_ref().ok_or("random numbers are known only while a command runs")?;
        let bytes = || self.random.bytes(&self.entity_type, entity_id, command_id);
        self.bytes.borrow_mut().get_or_insert_with(bytes).fill(buffer);
        Ok(())
    }
}
