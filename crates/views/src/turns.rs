//! Lets the updaters of a node take turns, so that many busy views write few, large batches.
//!
//! A step costs far more than one more event in it. Without turns, each view would step as often as
//! the database lets it, and together they would take the connections and CPU time of commands.
//! A view that a request is waiting for steps without a turn.

use std::time::Duration;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// The number of concurrent steps at which further ones wait.
const TURNS: usize = 2;
/// After this wait, a step runs without a turn, so that a slow view delays no other for long.
const WAIT_MAX: Duration = Duration::from_millis(100);

pub(crate) struct Turns(Semaphore);

impl Default for Turns {
    fn default() -> Turns {
        Turns(Semaphore::new(TURNS))
    }
}

impl Turns {
    /// Waits until a step may run, at most until `awaited` is notified. Hold the result during the
    /// step.
    pub(crate) async fn take(&self, awaited: &Notify) -> Option<SemaphorePermit<'_>> {
        tokio::select! {
            biased;
            () = awaited.notified() => self.0.try_acquire().ok(),
            turn = timeout(WAIT_MAX, self.0.acquire()) => turn.ok()?.ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn steps_wait_for_a_turn_but_not_for_stuck_views_or_if_awaited() {
        let (turns, awaited, began) = (Turns::default(), Notify::new(), Instant::now());
        let (first, _second) = (turns.take(&awaited).await, turns.take(&awaited).await);
        assert!(first.is_some() && began.elapsed().is_zero());
        assert!(turns.take(&awaited).await.is_none() && began.elapsed() == WAIT_MAX);
        awaited.notify_one();
        assert!(turns.take(&awaited).await.is_none() && began.elapsed() == WAIT_MAX);
        drop(first);
        assert!(turns.take(&awaited).await.is_some() && began.elapsed() == WAIT_MAX);
    }
}
