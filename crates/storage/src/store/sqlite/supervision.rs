//! Interrupts statements that take too long, that nobody waits for, or that delay an erasure.

use crate::store::error::StoreError;
use crate::store::long_reads;
use scopeguard::ScopeGuard;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How often within the statement timeout a long read checks whether an erasure waits for it.
const POLLS_PER_TIMEOUT: u32 = 8;

/// Why a statement has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stopped {
    Timeout,
    Erasure,
}

impl From<Stopped> for StoreError {
    fn from(stopped: Stopped) -> StoreError {
        let reason = match stopped {
            Stopped::Timeout => "the statement timed out",
            Stopped::Erasure => "an erasure has ended the read",
        };
        StoreError::Unavailable(reason.into())
    }
}

/// Limits the reads of one store. Clones share its state.
#[derive(Clone)]
pub(super) struct Supervisor {
    pub(super) statement_timeout: Duration,
    waiting_erasures: watch::Sender<usize>,
}

impl Supervisor {
    pub(super) fn new(statement_timeout: Duration) -> Supervisor {
        Supervisor { statement_timeout, waiting_erasures: watch::Sender::new(0) }
    }

    /// Waits for a statement on another thread, and interrupts it unless it ends. That includes
    /// dropping this future, for a [long read](long_reads).
    pub(super) async fn supervise<F: Future>(
        &self,
        running: F,
        interrupt: impl FnOnce(),
    ) -> Result<F::Output, Stopped> {
        if !long_reads::are_allowed() {
            let outcome = timeout(self.statement_timeout, running).await;
            return outcome.inspect_err(|_| interrupt()).map_err(|_| Stopped::Timeout);
        }
        let abandoned = scopeguard::guard((), |()| interrupt());
        let outcome = tokio::select! {
            biased;
            outcome = running => outcome,
            () = self.until_an_erasure_waits() => return Err(Stopped::Erasure),
        };
        ScopeGuard::into_inner(abandoned);
        Ok(outcome)
    }

    /// Stops long reads until the result is dropped. Those that end before their first poll finish.
    pub(super) fn stop_long_reads(&self) -> impl Drop {
        self.waiting_erasures.send_modify(|count| *count += 1);
        scopeguard::guard(&self.waiting_erasures, |it| it.send_modify(|count| *count -= 1))
    }

    /// Waits until a read that was stopped may start over.
    pub(super) async fn until_no_erasure_waits(&self) {
        // This fails only without a sender.
        let _ = self.waiting_erasures.subscribe().wait_for(|count| *count == 0).await;
    }

    async fn until_an_erasure_waits(&self) {
        loop {
            sleep(self.statement_timeout / POLLS_PER_TIMEOUT).await;
            if *self.waiting_erasures.borrow() > 0 {
                return;
            }
        }
    }
}
