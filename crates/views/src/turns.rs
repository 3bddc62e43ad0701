//! Lets the updaters of a node take turns, so that many busy views write few, large batches.
//!
//! A step costs far more than one more event in it. Without turns, each view would step as often as
//! the database lets it, and together they would take the connections and CPU time of commands.
//! A view that a request is waiting for steps without a turn.
//!
//! For the same reason, the busy index of a type pauses between its steps ([`Pace`]).

use std::time::Duration;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until, timeout};

/// The number of concurrent steps at which further ones wait.
const TURNS: usize = 2;
/// After this wait, a step runs without a turn, so that a slow view delays no other for long.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// The interval between the steps of a busy view, which adds to its lag.
const INTERVAL: Duration = Duration::from_millis(100);
/// A view is busy once it has applied this many events more than [`BUSY_RATE`] accounts for.
const BURST: f64 = 100.0;
/// In events per second.
const BUSY_RATE: f64 = 100.0;
/// A step with this many events gains little from more.
const BATCH_ENOUGH: u64 = 500;
/// How long a view does not pause after a request has waited for it.
const EAGER_FOR: Duration = Duration::from_secs(1);

/// Decides whether a view pauses before a step.
pub(crate) struct Pace {
    last_step: Instant,
    /// The events beyond [`BUSY_RATE`], as of the last step.
    excess: f64,
    eager_until: Instant,
}

impl Pace {
    pub(crate) fn new() -> Pace {
        Pace { last_step: Instant::now(), excess: 0.0, eager_until: Instant::now() }
    }

    /// Waits for more than these events, unless `awaited` is notified. That notification is kept.
    pub(crate) async fn wait(&mut self, events: u64, awaited: &Notify) {
        if self.excess > BURST && events < BATCH_ENOUGH && Instant::now() >= self.eager_until {
            tokio::select! {
                biased;
                () = awaited.notified() => {
                    self.eager_until = Instant::now() + EAGER_FOR;
                    awaited.notify_one();
                }
                () = sleep_until(self.last_step + INTERVAL) => {}
            }
        }
    }

    /// Records a step that began at this time.
    pub(crate) fn note(&mut self, began: Instant, events: usize) {
        let accounted = (began - self.last_step).as_secs_f64() * BUSY_RATE;
        self.excess = ((self.excess - accounted).max(0.0) + events as f64).min(2.0 * BURST);
        self.last_step = began;
    }
}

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
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn only_a_busy_view_pauses_and_only_while_nobody_waits() {
        let (mut pace, awaited) = (Pace::new(), Notify::new());
        let mut step = async |events: u64| {
            let began = Instant::now();
            pace.wait(events, &awaited).await;
            pace.note(Instant::now(), events as usize);
            began.elapsed() == INTERVAL
        };
        for (events, pauses) in [(60, false), (60, false), (60, true), (500, false), (60, true)] {
            assert_eq!(step(events).await, pauses);
        }
        awaited.notify_one();
        assert!(!step(60).await);
        awaited.notified().await;
        assert!(!step(60).await);
        sleep(EAGER_FOR).await;
        assert!(!step(60).await && step(60).await);
        sleep(EAGER_FOR * 2).await;
        assert!(!step(1).await && !step(1).await);
    }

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
