//! Runs transactions, or single steps of one, on the modules of a handler process.
//!
//! Large states stay resident from step to step. The driver keeps their patches, so it can supply
//! the text again after a rollback, or if a realm has been recreated.

use super::batches::Engine;
use super::session::{Limits, Stop};
use crate::js::process::protocol::{End, Keep};
use crate::js::process::slots::hangs;
use crate::js::process::watchdog::cpu_time;
use crate::sequence::{Sequence, TIME_SLICE};
use quokka_core::transaction::{Entry, Finished, Progress, Transaction, World};
use quokka_core::{EntityKey, Work};
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::{Duration, Instant};

/// A transaction that is still running when its sequence has used this much CPU time is stuck.
const CPU_TIME_MAX: Duration = Duration::from_millis(250);

/// When a sequence began, by the clock and in CPU time.
struct Began(Instant, Duration);

impl Engine {
    /// Runs one step, and sends its result to the server.
    pub(crate) fn step(
        &mut self,
        module: usize,
        work: Work,
        journal: &[Entry],
    ) -> Result<(), String> {
        self.module(module)?.residents().clear();
        let limits = Limits::new(&Keep::Nothing, &self.load);
        let (progress, is_usable) = self.run_step(module, limits, work, journal)?;
        self.shared.idle();
        let mut output = self.shared.output();
        progress.iter().try_for_each(|progress| output.push(progress))?;
        output.flush(if is_usable { End::Done } else { End::NeedsNewProcess });
        Ok(())
    }

    /// Runs transactions one after another, and sends their results to the server.
    pub(crate) fn transact(
        &mut self,
        Sequence { setup, roots, bytes_max }: Sequence,
    ) -> Result<(), String> {
        let (mut world, began) = (World::new(setup), Began(Instant::now(), cpu_time()));
        let mut end = End::Done;
        for (index, root) in roots.into_iter().enumerate() {
            if index > 0 && (world.bytes() >= bytes_max || began.0.elapsed() >= TIME_SLICE) {
                end = End::Paused;
                break;
            }
            match self.run_transaction(Transaction::begin(&mut world, root), &began)? {
                Continue(finished) => self.shared.output().push(&finished)?,
                Break(reason) => {
                    end = reason;
                    break;
                }
            }
        }
        self.modules.iter().flatten().for_each(|module| module.residents().forget_unnamed());
        self.shared.idle();
        self.shared.output().flush(end);
        Ok(())
    }

    fn run_transaction(
        &mut self,
        mut transaction: Transaction<'_>,
        began: &Began,
    ) -> Result<ControlFlow<End, Finished>, String> {
        let limits = Limits::new(&Keep::Large(Vec::new()), &self.load);
        loop {
            // Reading the CPU time is a system call.
            if began.0.elapsed() > CPU_TIME_MAX && cpu_time() > began.1 + CPU_TIME_MAX {
                return Ok(Break(End::Stuck));
            }
            let EntityKey { entity_type, entity_id } = transaction.entity();
            let mut modules = self.modules.iter();
            let module = modules
                .position(|one| one.as_ref().is_some_and(|it| it.entity_type() == entity_type));
            let module = module.ok_or("a module is not loaded")?;
            let mut residents = self.module(module)?.residents();
            if !transaction.is_continued() {
                residents.forget(entity_id);
            }
            // The driver can rebuild every state, so any may be evicted between steps.
            residents.allow_eviction();
            let has_copy = residents.get(entity_id).is_some();
            drop(residents);
            let work = match transaction.work(has_copy) {
                Ok(work) => work,
                Err(failure) => return Ok(Continue(transaction.fail(failure))),
            };
            let progress = match self.run_step(module, limits, work, transaction.journal())? {
                (None, _) | (_, false) => return Ok(Break(End::NeedsNewProcess)),
                (Some(Progress::Finished(outcome)), _) if hangs(&outcome) => {
                    return Ok(Break(End::Stuck));
                }
                (Some(progress), true) => progress,
            };
            if let Some(finished) = transaction.advance(progress) {
                return Ok(Continue(finished));
            }
        }
    }

    /// Returns the result, unless the step must run elsewhere, and whether the process can
    /// continue.
    fn run_step(
        &mut self,
        module: usize,
        limits: Limits,
        mut work: Work,
        journal: &[Entry],
    ) -> Result<(Option<Progress>, bool), String> {
        let (progress, stop) = self.with_session(module, limits, journal, |session| {
            let outcome = session.run_next(&mut work)?;
            let cursor = std::mem::take(&mut session.cursor);
            Ok::<_, String>((outcome.map(|outcome| cursor.progress(outcome)), session.stop))
        })??;
        // The driver's work between steps does not count towards a handler's time limit.
        self.shared.idle();
        let is_usable =
            stop == Stop::Finished || (stop == Stop::NeedsNewRealm && self.renew(module));
        Ok((progress, is_usable))
    }
}
