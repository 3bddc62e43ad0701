//! Sends transactions, or single steps of one, to the processes of a pool.

use super::pool::{Ended, Pool, failed, gone, overran};
use super::protocol::{End, Message, frame};
use crate::HandlersUnavailable;
use crate::sequence::{Sequence, Transacted};
use quokka_core::execute::HandlerFaultKind;
use quokka_core::transaction::{Entry, Progress, Root};
use quokka_core::{EntityType, Work};
use std::borrow::Cow;
use std::sync::Arc;
use tracing::warn;

/// A step fails as a crash once this many processes have ended without its result.
const ATTEMPTS_MAX: u32 = 2;

fn encode(message: &Message<'_>) -> Result<Vec<u8>, HandlersUnavailable> {
    frame(message)
        .map_err(|error| HandlersUnavailable(format!("cannot send a transaction: {error}")))
}

impl Pool {
    /// Runs transactions in one process. The root of one that gets stuck becomes suspect.
    pub(crate) async fn transact(
        self: &Arc<Self>,
        sequence: Sequence,
        module_of: impl Fn(&EntityType) -> Option<usize>,
    ) -> Result<Transacted, HandlersUnavailable> {
        let slot = self.slots.take_healthy().await.ok_or_else(gone)?;
        let mut worker = self.worker(|_| 0).await?;
        let message = encode(&Message::Transact(Cow::Borrowed(&sequence)))?;
        let Sequence { roots, .. } = sequence;
        let mut finished = Vec::with_capacity(roots.len());
        let ended = worker.exchange(&message, &mut finished, roots.len()).await;
        let stuck = match &ended {
            Ended::Reported(End::Done | End::Paused) => 0,
            Ended::Reported(_) => {
                if let Some(Root { entity, invocation }) = roots.get(finished.len())
                    && let Some(module) = module_of(&entity.entity_type)
                {
                    self.slots.note_failure(module, &entity.entity_id, &invocation.command);
                }
                1
            }
            // Any of the rest may be the cause.
            Ended::Died(error) => {
                warn!(error, "a handler process died");
                roots.len() - finished.len()
            }
        };
        match ended {
            Ended::Reported(End::Done | End::Paused | End::Stuck) => self.idle().push(worker),
            Ended::Reported(_) | Ended::Died(_) => self.replace(slot),
        }
        Ok(Transacted { finished, stuck })
    }

    /// Runs one step of a transaction on a module.
    pub(crate) async fn step(
        self: &Arc<Self>,
        module: usize,
        work: Work,
        journal: &[Entry],
    ) -> Result<Progress, HandlersUnavailable> {
        let slot = self.slots.take(module, &work).await.ok_or_else(gone)?;
        let message =
            encode(&Message::Step { module, work: Cow::Borrowed(&work), journal: journal.into() })?;
        let (mut results, mut attempts) = (Vec::new(), 0);
        let (progress, worker) = loop {
            let mut worker = self.worker(|_| 0).await?;
            let ended = worker.exchange(&message, &mut results, 1).await;
            attempts += 1;
            let error = match (results.pop(), ended) {
                (Some(progress), Ended::Reported(End::Done)) => break (progress, Some(worker)),
                (Some(progress), _) => break (progress, None),
                (None, Ended::Reported(End::Overran)) => {
                    break (Progress::Finished(overran()), None);
                }
                (None, Ended::Reported(_)) => "the process sent no result".to_owned(),
                (None, Ended::Died(error)) => error,
            };
            warn!(error, "a handler process died");
            if attempts == ATTEMPTS_MAX {
                break (Progress::Finished(failed(HandlerFaultKind::Crash, error)), None);
            }
        };
        if let Progress::Finished(outcome) = &progress {
            self.slots.note(module, &work, 0, std::slice::from_ref(outcome));
        }
        match worker {
            Some(worker) => self.idle().push(worker),
            None => self.replace(slot),
        }
        Ok(progress)
    }
}
