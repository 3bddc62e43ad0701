//! Limits the lines that a bulk request has in flight, and paces them as background work.
//!
//! The lines run in steps, whose size follows the node's pace. The steps overlap, so that the
//! queues never run empty, but a step completes before a pause. The first lines belong to no step,
//! so a small request never pauses.

use crate::protocol::Gone;
use quokka_platform::pacing::{Background, Pacer, STEP_ITEMS_MIN, Throttle};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of lines in flight.
const LINES_MAX: usize = 4096;
/// The maximum total size of the lines in flight. A single line may be longer.
const BYTES_MAX: usize = 16 * 1024 * 1024;

pub(super) struct Window<'p> {
    pacer: &'p Arc<Pacer>,
    lines: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    /// The most lines in a step, and in flight.
    size: usize,
    step: Option<Step>,
    /// How many more lines run before the first step.
    unpaced: usize,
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
            size: if pacer.pace().has_clients { pacer.first_bulk_size() } else { LINES_MAX },
            step: None,
            unpaced: STEP_ITEMS_MIN,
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
        if is_pause_due {
            self.until_in_flight(0).await;
        }
        // The last step of a request may be short, which says little about the cost of a line.
        let is_representative = lines >= self.size / 2;
        self.size = throttle.next_size(self.size, lines).min(LINES_MAX);
        if is_representative {
            self.pacer.note_bulk_size(self.size);
        }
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
    use quokka_platform::pacing::Pace;
    use std::time::Duration;
    use tokio::sync::mpsc;
    use tokio::time::sleep;

    /// Sends lines to a node that has clients, and runs 32 lines in a millisecond. Returns how
    /// often its queue ran empty before the last line.
    async fn count_gaps(share: f64) -> usize {
        let pacer = Arc::<Pacer>::default();
        let step = Duration::from_millis(20);
        pacer.set_pace(Pace { share, step, has_clients: true, limit: None });
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let send = async move {
            let mut window = Window::new(&pacer);
            for _ in 0..10_000 {
                let Ok(share) = window.share(100).await else { unreachable!() };
                assert!(sender.send(share).is_ok());
            }
        };
        let run = async {
            let mut gaps = 0;
            let mut batch = Vec::new();
            while receiver.recv_many(&mut batch, 32).await > 0 {
                sleep(Duration::from_millis(1)).await;
                gaps += usize::from(receiver.is_empty() && !receiver.is_closed());
                batch.clear();
            }
            gaps
        };
        tokio::join!(send, run).1
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_continues_with_the_steps_of_the_last_one_up_to_a_limit() {
        let pacer = Arc::<Pacer>::default();
        pacer.set_pace(Pace { has_clients: true, ..Pace::FULL });
        let mut first = Window::new(&pacer);
        assert_eq!(first.size, STEP_ITEMS_MIN);
        for _ in 0..10_000 {
            assert!(first.share(100).await.is_ok());
        }
        assert_eq!(first.size, LINES_MAX);
        assert_eq!(Window::new(&pacer).size, 512);
    }

    #[tokio::test(start_paused = true)]
    async fn steps_overlap_unless_a_pause_is_due() {
        assert_eq!(count_gaps(1.0).await, 0);
        assert!(count_gaps(0.5).await >= 10);
    }
}
