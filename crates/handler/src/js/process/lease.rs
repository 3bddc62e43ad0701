//! The exclusive use of one process for several exchanges, as a transaction needs.

use super::pool::{Ended, Pool, Worker, gone};
use super::protocol::{CommandItem, End, Message, frame};
use super::slots::{Account, Slot};
use crate::HandlersUnavailable;
use parking_lot::Mutex;
use quokka_core::transaction::Transaction;
use quokka_core::{Outcome, Work};
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::sync::Arc;
use tokio::runtime::Handle;
use tracing::warn;

/// When it is dropped, the process returns to its pool if it is idle, and is replaced otherwise.
pub(crate) struct Lease {
    pool: Arc<Pool>,
    slot: Option<Slot>,
    /// The process, and how many responses it waits for. `None` during an exchange, and once it is
    /// unusable.
    worker: Mutex<Option<(Worker, usize)>>,
}

impl Pool {
    /// Waits for a process. Slow work cannot take the last one.
    pub(crate) async fn lease(
        self: &Arc<Self>,
        is_slow: bool,
    ) -> Result<Lease, HandlersUnavailable> {
        let slot = match is_slow {
            true => self.slots.take_spare().await,
            false => self.slots.take_healthy(Account::Transactions).await,
        };
        let slot = slot.ok_or_else(gone)?;
        let worker = Mutex::new(Some((self.worker(|_| 0).await?, 0)));
        Ok(Lease { pool: self.clone(), slot: Some(slot), worker })
    }
}

impl Lease {
    pub(crate) fn is_of(&self, pool: &Arc<Pool>) -> bool {
        Arc::ptr_eq(&self.pool, pool)
    }

    /// As [`Worker::exchange`].
    pub(super) async fn exchange<T: DeserializeOwned>(
        &self,
        message: &Message<'_>,
        items: &mut Vec<T>,
        items_max: usize,
    ) -> Ended {
        let Some((mut worker, waits)) = self.worker.lock().take() else {
            return Ended::Died("the process has ended".into());
        };
        let ended = match frame(message) {
            Ok(bytes) => worker.exchange(&bytes, items, items_max).await,
            Err(error) => Ended::Died(format!("cannot send a transaction: {error}")),
        };
        let waits = waits - usize::from(matches!(message, Message::Fetched(_) | Message::Reply(_)));
        *self.worker.lock() = match ended {
            Ended::Reported(End::Waits) => Some((worker, waits + 1)),
            Ended::Reported(End::Done | End::Paused | End::Stuck) => Some((worker, waits)),
            Ended::Reported(_) | Ended::Died(_) => None,
        };
        ended
    }

    /// Runs one command of a transaction whose driver is on this thread.
    pub(crate) fn run(
        &self,
        runtime: &Handle,
        module: usize,
        work: &Work,
        transaction: &Transaction,
    ) -> Outcome {
        let mut message = Message::Command { module, work: Cow::Borrowed(work) };
        let outcome = loop {
            let mut items = Vec::new();
            let ended = runtime.block_on(self.exchange(&message, &mut items, 1));
            match (items.pop(), ended) {
                (Some(CommandItem::Calls(request, lines)), Ended::Reported(End::Waits)) => {
                    transaction.log(lines);
                    message = Message::Reply(transaction.call(request));
                }
                (Some(CommandItem::Finished(outcome, lines)), _) => {
                    transaction.log(lines);
                    break outcome;
                }
                // A callee has ended the process.
                _ if transaction.is_halted() => return Outcome::NoRoom,
                (_, ended) => {
                    if let Ended::Died(error) = &ended {
                        warn!(error, "a handler process died");
                    }
                    break ended.into_failure();
                }
            }
        };
        if !transaction.is_scout() {
            self.pool.slots.note(module, work, 0, std::slice::from_ref(&outcome));
        }
        outcome
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        match (self.worker.get_mut().take(), self.slot.take()) {
            (Some((worker, 0)), _slot) => self.pool.idle().push(worker),
            (_, Some(slot)) if Handle::try_current().is_ok() => self.pool.replace(slot),
            _ => {}
        }
    }
}
