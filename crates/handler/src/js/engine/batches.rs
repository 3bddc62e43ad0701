//! Runs a batch on one module.

use super::limits::{Limits, Stop};
use super::realms::Engine;
use super::resident_commands;
use super::session::Session;
use crate::js::process::protocol::{End, Flush, Keep};
use quokka_core::Work;
use std::time::Instant;

impl Engine {
    /// Runs a batch, and sends its outcomes to the server.
    pub(crate) fn run(
        &self,
        module: usize,
        flush: Flush,
        keep: Keep,
        mut work: Work,
    ) -> Result<(), String> {
        let (limits, mut is_first) = (Limits::new(&keep, &self.load.settings), true);
        let began = Instant::now();
        let end = loop {
            let Some(realm) = self.take_realm(module) else { break End::NeedsNewProcess };
            if std::mem::take(&mut is_first)
                && !resident_commands::begin_batch(&realm, &keep, &mut work)
            {
                self.keep_realm(module, realm);
                break End::Missing;
            }
            let run = |session: &mut Session<'_, '_>| run_tasks(session, flush, &mut work, began);
            match self.with_session(&realm, limits, run)?? {
                Stop::Finished => {
                    resident_commands::end_batch(&realm, &keep, limits, &work);
                    self.keep_realm(module, realm);
                    break End::Done;
                }
                Stop::NeedsNewRealm => self.shared.idle(),
                Stop::NeedsNewProcess | Stop::Retry => break End::NeedsNewProcess,
            }
        };
        self.shared.idle();
        self.shared.output().flush(end);
        Ok(())
    }
}

fn run_tasks(
    session: &mut Session<'_, '_>,
    flush: Flush,
    work: &mut Work,
    began: Instant,
) -> Result<Stop, String> {
    while session.stop == Stop::Finished {
        let Some(outcome) = session.run_next(work)? else { break };
        work.check_time(began.elapsed());
        let mut output = session.shared.output();
        output.push(&outcome)?;
        if flush == Flush::EachCommand {
            output.flush(End::More);
        }
    }
    if session.stop == Stop::NeedsNewRealm && !session.take_texts(work) {
        session.stop = Stop::NeedsNewProcess;
    }
    Ok(session.stop)
}
