//! Keeps a job from writing what it derived from commits that the database has lost.
//!
//! A running database server never forgets a commit. Commits are lost only when another server
//! takes over or the same one restarts, and what remains is then a consistent, shorter history. So
//! it is enough to know whether the server has changed, and not necessary to know what was lost.
//!
//! Every write through [`super::SqlStore`] carries a check, evaluated by the server that runs it,
//! that this is the server process which the node knew when the job began. The check needs no state
//! in the database, covers every table, and works behind a proxy that keeps connections open. Once
//! it fails, every later write of the job fails too, so the job has to start again from what is
//! stored. A write outside of any job is a job of its own.
//!
//! Appends do not need this: each names the events that it builds on ([`quokka_core::Needs`]).

use std::time::Instant;

tokio::task_local! {
    static PIN: ServerPin;
}

/// The start of a job that reads from the database and later writes what it derived from that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServerPin(Instant);

impl ServerPin {
    /// Starts a job. Call this before its first read.
    pub fn now() -> ServerPin {
        ServerPin(Instant::now())
    }

    /// The pin of the job that is running. Spawned tasks do not inherit it: pass it on.
    pub fn current() -> ServerPin {
        PIN.try_with(|pin| *pin).unwrap_or_else(|_| ServerPin::now())
    }

    /// Runs `job` so that its writes fail if the database server has changed since this pin.
    pub fn scope<F: Future>(self, job: F) -> impl Future<Output = F::Output> {
        PIN.scope(self, job)
    }
}
