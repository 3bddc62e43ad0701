//! Runs sequences of transactions inside a handler process.
//!
//! Large states stay resident from command to command. The driver keeps their patches, so it can
//! supply the text again after a rollback, or to another realm.

use super::limits::{Limits, Stop};
use super::realms::Engine;
use crate::js::process::protocol::{End, Keep, Message, SequenceItem};
use crate::js::process::slots::hangs;
use crate::js::process::watchdog::cpu_time;
use crate::sequence::{STUCK_AFTER, Sequence, Stopwatch};
use quokka_core::transaction::{Fetched, Halt, Host, Step, Transaction, Wanted};
use quokka_core::{Change, Failure, Outcome};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Runs the commands of one sequence.
struct InProcess {
    engine: Rc<Engine>,
    limits: Limits,
    stopwatch: Stopwatch,
    /// The CPU time of the process when the sequence began.
    cpu_time: Duration,
    /// Set if the sequence ends for another reason than time or room.
    end: Cell<Option<End>>,
}

impl Engine {
    /// Runs transactions one after another, and sends their results to the server.
    pub(crate) fn transact(self: &Rc<Self>, sequence: Sequence, may_keep: bool) {
        let keep = if may_keep { Keep::Large(Vec::new()) } else { Keep::Nothing };
        let host = Rc::new(InProcess {
            engine: self.clone(),
            limits: Limits::new(&keep, &self.load.settings),
            stopwatch: Stopwatch::start(&sequence),
            cpu_time: cpu_time(),
            end: Cell::new(None),
        });
        let mut left = sequence.roots.len();
        // The host records why it aborts.
        let _ = sequence.run(&(host.clone() as _), &host.stopwatch, |finished, time| {
            self.shared.send(&SequenceItem::Finished(finished, time), None);
            left -= 1;
        });
        self.forget_unnamed();
        let end = host.end.get().unwrap_or(if left == 0 { End::Done } else { End::Paused });
        self.shared.output().flush(end);
    }
}

impl InProcess {
    fn abort(&self, end: End) -> Halt {
        self.end.set(self.end.get().filter(|first| *first == End::NeedsNewProcess).or(Some(end)));
        Halt::Aborted
    }
}

impl Host for InProcess {
    fn run(&self, transaction: &Transaction) -> Result<Outcome, Halt> {
        let Step { entity, stamp, next_stamp } = transaction.step();
        let module = self.engine.module_of(&entity.entity_type).ok_or(Failure::UnknownCommand)?;
        let take = || self.engine.take_realm(module);
        let realm =
            if self.engine.is_unused(module) { self.stopwatch.without(take) } else { take() };
        let realm = realm.ok_or_else(|| self.abort(End::NeedsNewProcess))?;
        if self.limits.resident_min == usize::MAX {
            realm.residents().clear();
        }
        let has_copy = realm.residents().has_stamp(&entity.entity_id, stamp);
        let (work, calls) = (transaction.work(has_copy)?, Rc::new(transaction.clone()));
        let (outcome, stop) = self.engine.run_with_calls(&realm, self.limits, work, calls);
        if let Some(resident) = realm.residents().get(&entity.entity_id) {
            let is_patched =
                matches!(outcome, Some(Outcome::Accepted { state: Change::Patch { .. }, .. }));
            resident.stamp = Some(if is_patched { next_stamp } else { stamp });
        }
        match stop {
            Stop::Finished => self.engine.keep_realm(module, realm),
            Stop::NeedsNewRealm => {}
            Stop::NeedsNewProcess | Stop::Retry => self.end.set(Some(End::NeedsNewProcess)),
        }
        match outcome {
            Some(outcome) if self.stopwatch.slow.is_some() || !hangs(&outcome) => Ok(outcome),
            _ => Err(self.abort(End::Stuck)),
        }
    }

    fn fetch(&self, wanted: Wanted) -> Result<Fetched, Halt> {
        self.engine.shared.send(&SequenceItem::Wants(wanted), Some(End::Waits));
        match self.stopwatch.without(|| self.engine.read()) {
            Ok(Some(Message::Fetched(Some(fetched)))) => Ok(fetched),
            Ok(Some(Message::Fetched(None))) => Err(self.abort(End::Paused)),
            _ => Err(self.abort(End::NeedsNewProcess)),
        }
    }

    fn check(&self) -> Result<(), Halt> {
        // Reading the CPU time is a system call.
        if self.stopwatch.slow.is_none()
            && self.stopwatch.elapsed() > STUCK_AFTER
            && cpu_time() > self.cpu_time + STUCK_AFTER
        {
            return Err(self.abort(End::Stuck));
        }
        Ok(self.stopwatch.check_limit()?)
    }
}
