//! Runs one transaction, as a recursion between the driver and the host that runs its handlers.

use super::call::{Reply, Request, Wanted};
use super::frames::{Frames, Step};
use super::result::{Finished, Root};
use super::world::{Fetched, World};
use crate::{Failure, Outcome, Work};
use std::cell::{RefCell, RefMut};
use std::rc::Rc;

/// Why a transaction ends early. No handler can catch this.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Halt {
    /// It has failed, which is its result.
    Failed(Failure),
    /// The host cannot continue, so it has no result.
    Aborted,
}

impl<F: Into<Failure>> From<F> for Halt {
    fn from(failure: F) -> Halt {
        Halt::Failed(failure.into())
    }
}

/// Runs handlers and supplies entities.
pub trait Host {
    /// Runs the command of [`Transaction::step`], and passes its calls to [`Transaction::call`].
    fn run(&self, transaction: &Transaction) -> Result<Outcome, Halt>;

    /// Supplies an entity. Each is requested once in a world.
    fn fetch(&self, wanted: Wanted) -> Result<Fetched, Halt>;

    /// Checks the time, before each call and read.
    fn check(&self) -> Result<(), Halt>;
}

/// A transaction in progress. Clones share it.
#[derive(Clone)]
pub struct Transaction(Rc<Running>);

struct Running {
    frames: RefCell<Frames>,
    /// Set from a failed call until its caller has returned.
    halt: RefCell<Option<Halt>>,
    host: Rc<dyn Host>,
}

impl Transaction {
    /// Runs a transaction. Returns `None` if the host aborts it, which leaves the world unusable.
    pub fn run(world: &mut World, root: Root, host: &Rc<dyn Host>) -> Option<Finished> {
        let frames = RefCell::new(Frames::begin(std::mem::take(world), root));
        let transaction =
            Transaction(Rc::new(Running { frames, halt: RefCell::default(), host: host.clone() }));
        let outcome = match transaction.run_step() {
            Ok(outcome) => outcome,
            Err(Halt::Failed(failure)) => Outcome::Failed(failure),
            Err(Halt::Aborted) => return None,
        };
        let finished;
        (*world, finished) = transaction.frames().end(outcome);
        Some(finished)
    }

    fn frames(&self) -> RefMut<'_, Frames> {
        self.0.frames.borrow_mut()
    }

    /// The innermost command.
    pub fn step(&self) -> Step {
        self.frames().step()
    }

    /// The innermost command, to run it. If the host has no copy of the state, it gets the text.
    pub fn work(&self, has_copy: bool) -> Result<Work, Failure> {
        self.frames().work(has_copy)
    }

    /// Runs a call or read of the innermost command. Returns `None` if the transaction has halted.
    /// The host should then stop the handler, whose outcome is ignored.
    pub fn call(&self, request: Request) -> Option<Reply> {
        if self.is_halted() {
            return None;
        }
        self.try_call(&request).map_err(|halt| self.0.halt.replace(Some(halt))).ok()
    }

    /// Whether a call of the innermost command has ended the transaction.
    pub fn is_halted(&self) -> bool {
        self.0.halt.borrow().is_some()
    }

    /// Whether the transaction has used a stand-in.
    pub fn is_scout(&self) -> bool {
        self.frames().is_scout()
    }

    /// Undoes the calls of the innermost command, so that its handler can start again.
    pub fn restart(&self) {
        self.0.halt.borrow_mut().take_if(|halt| *halt != Halt::Aborted);
        self.frames().restart();
    }

    /// Adds lines to [`Finished::lines`].
    pub fn log(&self, lines: Vec<String>) {
        self.frames().log(lines);
    }

    fn try_call(&self, request: &Request) -> Result<Reply, Halt> {
        self.0.host.check()?;
        let target = self.frames().target(request)?;
        if !self.frames().world().has(&target.key) {
            let fetched = self.0.host.fetch(target.clone())?;
            self.frames().world().add(target.key.clone(), fetched);
        }
        let immediate = self.frames().enter(target, request)?;
        let result = match immediate {
            Some(result) => result,
            None => {
                let outcome = self.run_step();
                let mut frames = self.frames();
                let result = outcome.and_then(|outcome| Ok(frames.finish(outcome, request)?));
                frames.leave(result.as_ref().ok());
                result?
            }
        };
        Ok(self.frames().reply(request, result)?)
    }

    fn run_step(&self) -> Result<Outcome, Halt> {
        let outcome = self.0.host.run(self);
        self.0.halt.take().map_or(outcome, Err)
    }
}
