//! Limits the lines that a bulk request has in flight, and paces them as background work.
//!
//! The lines run in steps, whose size follows the node's pace. The steps overlap, so that the
//! queues never run empty, but a step completes before a pause. The first lines belong to no step,
//! so a small request never pauses.
//!
//! A transaction times out while it waits for others. So their steps start small and never overlap:
//! otherwise a step could end before its lines have run, and the next ones would be too large.

use crate::protocol::Gone;
use quokka_platform::pacing::{Background, Pacer, STEP_ITEMS_MIN, Throttle};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of lines in flight.
const LINES_MAX: usize = 4096;
/// The maximum total size of the lines in flight. A single line may be longer.
const BYTES_MAX: usize = 16 * 1024 * 1024;
/// The size of the first step of transactions.
const FIRST_TRANSACTIONS: usize = 32;

pub(super) struct Window<'p> {
    pacer: &'p Arc<Pacer>,
    lines: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    /// The most lines in a step, and in flight.
    size: usize,
    step: Option<Step>,
    /// How many more lines run before the first step.
    unpaced: usize,
    has_transactions: bool,
}

struct Step {
    throttle: Throttle,
    lines: usize,
}

/// Held for a line until its result is written.
pub(super) struct Share {
    _line: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
}

impl<'p> Window<'p> {
    pub(super) fn new(pacer: &'p Arc<Pacer>) -> Window<'p> {
        Window {
            pacer,
            lines: Arc::new(Semaphore::new(LINES_MAX)),
            bytes: Arc::new(Semaphore::new(BYTES_MAX)),
            size: if pacer.pace().has_clients { STEP_ITEMS_MIN } else { LINES_MAX },
            step: None,
            unpaced: STEP_ITEMS_MIN,
            has_transactions: false,
        }
    }

    /// Waits until a line of this size may run.
    pub(super) async fn share(&mut self, bytes: usize) -> Result<Share, Gone> {
        if self.step.as_ref().is_some_and(|it| it.lines >= self.size || it.throttle.is_over()) {
            self.end_step().await;
        }
        self.until_in_flight(self.size - 1).await;
        if self.unpaced > 0 {
            self.unpaced -= 1;
        } else {
            let begin = || Step { throttle: self.pacer.throttle(Background::Bulk), lines: 0 };
            self.step.get_or_insert_with(begin).lines += 1;
        }
        let bytes = u32::try_from(bytes.min(BYTES_MAX)).map_err(|_| Gone)?;
        // Neither semaphore is ever closed. The wait ends when earlier lines complete, or when the
        // whole task is dropped.
        let _line = self.lines.clone().acquire_owned().await.map_err(|_| Gone)?;
        let _bytes = self.bytes.clone().acquire_many_owned(bytes).await.map_err(|_| Gone)?;
        Ok(Share { _line, _bytes })
    }

    /// Call it for each line that is a transaction.
    pub(super) fn note_transaction(&mut self) {
        if !std::mem::replace(&mut self.has_transactions, true) {
            self.size = FIRST_TRANSACTIONS;
            self.unpaced = self.unpaced.min(FIRST_TRANSACTIONS);
        }
    }

    /// Waits until only the line that holds the newest share is in flight.
    pub(super) async fn drain(&self) {
        self.until_in_flight(1).await;
    }

    /// Never returns. Run it while the client sends nothing, so that the step ends with its lines.
    pub(super) async fn idle(&mut self) {
        self.until_in_flight(0).await;
        self.step = None;
        std::future::pending().await
    }

    /// Completes the last step, with its pause, which delays the client's next request.
    pub(super) async fn finish(mut self) {
        self.until_in_flight(0).await;
        self.end_step().await;
    }

    async fn end_step(&mut self) {
        let Some(Step { throttle, lines }) = self.step.take() else { return };
        let is_pause_due = throttle.is_pause_due();
        if is_pause_due || self.has_transactions {
            self.until_in_flight(0).await;
        }
        self.size = throttle.next_size(self.size, lines).min(LINES_MAX);
        if is_pause_due {
            throttle.pause().await;
        }
    }

    async fn until_in_flight(&self, lines_max: usize) {
        let free = LINES_MAX - lines_max;
        if self.lines.available_permits() < free {
            let _ = self.lines.acquire_many(free as u32).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::sync::mpsc;
    use tokio::time::{Instant, sleep};

    /// Sends transactions of this cost to a node that runs the waiting ones in groups. Returns the
    /// longest time that one took, and the size of the largest group.
    async fn run_transactions(count: usize, cost: Duration, group_max: usize) -> (Duration, usize) {
        let pacer = Arc::default();
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let send = async move {
            let mut window = Window::new(&pacer);
            for _ in 0..count {
                let Ok(share) = window.share(100).await else { unreachable!() };
                window.note_transaction();
                assert!(sender.send((Instant::now(), share)).is_ok());
            }
        };
        let run = async {
            let mut longest = Duration::ZERO;
            let mut largest = 0;
            let mut group = Vec::new();
            while receiver.recv_many(&mut group, group_max).await > 0 {
                sleep(cost * group.len() as u32).await;
                longest = longest.max(group[0].0.elapsed());
                largest = largest.max(group.len());
                group.clear();
            }
            (longest, largest)
        };
        tokio::join!(send, run).1
    }

    #[tokio::test(start_paused = true)]
    async fn transactions_wait_briefly_for_each_other_and_fast_ones_fill_the_window() {
        for millis in [1, 10, 25, 50] {
            for group_max in [1, 7, 20, 31, 33, 50, LINES_MAX] {
                let cost = Duration::from_millis(millis);
                let (longest, _) = run_transactions(5000, cost, group_max).await;
                let case = format!("{millis} ms each, groups of {group_max}");
                assert!(longest < Duration::from_millis(2500), "{case}: {longest:?}");
            }
        }
        let (_, largest) = run_transactions(20_000, Duration::from_micros(50), LINES_MAX).await;
        assert!(largest > LINES_MAX / 2, "{largest}");
    }
}
