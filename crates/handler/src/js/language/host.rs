//! What handlers may ask of the process: random numbers that depend on the command alone, and lines
//! in the log.

use crate::js::process::protocol::{ERROR_PREFIX, LOG_PREFIX};
use crate::random::{Dice, RandomKey};
use quokka_core::{CommandId, EntityId, EntityType};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// The longest line that a handler may log, in characters.
const LOG_LINE_MAX: usize = 1000;
/// The most lines that one command may log.
const LOG_LINES_MAX: u32 = 20;
/// The most mistakes of a module's handlers that are logged.
const COMPLAINTS_MAX: usize = 100;

/// The requests of one module's handlers.
pub struct Host {
    entity_type: EntityType,
    random: RandomKey,
    command: RefCell<Option<(EntityId, CommandId)>>,
    dice: RefCell<Option<Dice>>,
    lines_left: Cell<u32>,
    /// The mistakes that were logged already.
    complaints: RefCell<BTreeSet<String>>,
    /// Lines of a command that may have to run again; none where lines go out at once.
    held: RefCell<Option<Vec<String>>>,
}

impl Host {
    pub fn new(entity_type: &EntityType, random: RandomKey) -> Host {
        let entity_type = entity_type.clone();
        let (command, dice, complaints, held) = Default::default();
        Host {
            entity_type,
            random,
            command,
            dice,
            lines_left: Cell::new(LOG_LINES_MAX),
            complaints,
            held,
        }
    }

    /// Holds back the lines that are logged from here on.
    pub fn hold_lines(&self) {
        *self.held.borrow_mut() = Some(Vec::new());
    }

    /// Takes the lines that were held back; later ones go out at once.
    pub fn take_lines(&self) -> Vec<String> {
        self.held.borrow_mut().take().unwrap_or_default()
    }

    /// No command runs: there are no random numbers.
    pub fn rest(&self) {
        *self.command.borrow_mut() = None;
        *self.dice.borrow_mut() = None;
        self.lines_left.set(LOG_LINES_MAX);
    }

    /// A command begins.
    pub fn begin(&self, entity_id: &EntityId, command_id: &CommandId) {
        *self.command.borrow_mut() = Some((entity_id.clone(), command_id.clone()));
    }

    /// The next random number of the command, from 0 up to 1; none while no command runs.
    pub fn next_unit(&self) -> Option<f64> {
        let command = self.command.borrow();
        let (entity_id, command_id) = command.as_ref()?;
        let mut dice = self.dice.borrow_mut();
        Some(
            dice.get_or_insert_with(|| self.random.dice(&self.entity_type, entity_id, command_id))
                .next_unit(),
        )
    }

    /// Logs a line, unless the command has logged as many as it may.
    pub fn log(&self, level: &str, text: &str) {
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

    /// Logs a mistake of a handler, the same one only once while the module is loaded.
    pub fn complain(&self, text: &str) {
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
