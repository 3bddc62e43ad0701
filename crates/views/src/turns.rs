//! Lets the updaters of a node take turns, so that many busy views write few, large batches.
//!
//! A step costs far more than one more event in it. Without turns, each view would step as often as
//! the database lets it, and together they would take the connections and CPU time of commands.

use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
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
    /// Waits until a step may run. Hold the result during the step.
    pub(crate) async fn take(&self) -> Option<SemaphorePermit<'_>> {
        timeout(WAIT_MAX, self.0.acquire()).await.ok()?.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn steps_wait_for_a_turn_but_not_for_stuck_views() {
        let (turns, began) = (Turns::default(), Instant::now());
        let (first, _second) = (turns.take().await, turns.take().await);
        assert!(first.is_some() && began.elapsed().is_zero());
        assert!(turns.take().await.is_none() && began.elapsed() == WAIT_MAX);
        drop(first);
        assert!(turns.take().await.is_some() && began.elapsed() == WAIT_MAX);
    }
}
