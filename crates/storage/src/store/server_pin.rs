//! Prevents an operation from writing data derived from commits that the database has lost.
//!
//! A running database server never loses a commit. Commits are lost only in a failover or a
//! restart, which leaves a consistent, shorter history. So it is enough to know whether the server
//! has changed, not what was lost.
//!
//! Every write through [`super::SqlStore`] includes a server-side check that it runs on the server
//! process that the node knew when the operation began. The check needs no state in the database,
//! covers every table, and works behind a proxy that keeps connections open. Once it fails, every
//! later write of the operation fails too, so it must restart from the stored state. A write
//! outside of any operation is its own operation.
//!
//! Appends do not need this, because each one identifies the events that it depends on
//! ([`quokka_core::Needs`]).
//!
//! An operation that keeps state between statements runs in `ServerPin::now().scope(…)`.

use super::error::StoreError;
use std::time::Instant;

tokio::task_local! {
    static PIN: ServerPin;
}

/// The start of work that reads from the database and later writes what it derived from that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServerPin(Instant);

impl ServerPin {
    /// Starts such work. Call this before its first read.
    pub fn now() -> ServerPin {
        ServerPin(Instant::now())
    }

    /// The pin of the running work. Spawned tasks do not inherit it, so pass it to them.
    pub fn current() -> ServerPin {
        PIN.try_with(|pin| *pin).unwrap_or_else(|_| ServerPin::now())
    }

    /// Runs `work` so that its writes fail if the database server has changed since this pin.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        PIN.scope(self, work)
    }

    /// If the server has changed since this pin, runs `redo` to restore what may have been lost,
    /// and then moves the pin to the new server. Returns whether it did.
    pub async fn redo_if_changed(
        &mut self,
        has_server_changed: impl FnOnce(ServerPin) -> bool,
        redo: impl Future<Output = Result<(), StoreError>>,
    ) -> Result<bool, StoreError> {
        let now = ServerPin::now();
        if !has_server_changed(*self) {
            return Ok(false);
        }
        now.scope(redo).await?;
        *self = now;
        Ok(true)
    }
}
