//! Throttles bulk requests while other clients send single commands.
//!
//! A bulk request keeps thousands of commands in flight. That gives the largest batches and the
//! best throughput, but high latency for concurrent single commands. While those are arriving, each
//! bulk request is limited to `limits.bulk_window` commands in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// How long bulk requests stay throttled after a single command.
const ACTIVE_FOR: Duration = Duration::from_secs(1);

/// Tracks whether the node has recently received single commands.
pub(crate) struct SingleCommands {
    start: Instant,
    /// When the last one arrived, in milliseconds since the start plus one; 0 if none has.
    last: AtomicU64,
}

/// The throttle of one bulk request.
#[derive(Clone)]
pub(crate) struct BulkThrottle(Arc<Semaphore>);

impl Default for SingleCommands {
    fn default() -> SingleCommands {
        SingleCommands { start: Instant::now(), last: AtomicU64::new(0) }
    }
}

impl SingleCommands {
    fn now(&self) -> u64 {
        self.start.elapsed().as_millis() as u64 + 1
    }

    /// Records the arrival of one.
    pub(crate) fn note(&self) {
        self.last.store(self.now(), Ordering::Relaxed);
    }

    fn are_active(&self) -> bool {
        let last = self.last.load(Ordering::Relaxed);
        last > 0 && self.now() - last.min(self.now()) < ACTIVE_FOR.as_millis() as u64
    }
}

impl BulkThrottle {
    /// Allows `window` commands in flight while single commands are arriving.
    pub(crate) fn new(window: usize) -> BulkThrottle {
        BulkThrottle(Arc::new(Semaphore::new(window)))
    }

    /// Waits until one more command may be in flight. Hold the permit until it completes.
    pub(crate) async fn acquire(&self, singles: &SingleCommands) -> Option<OwnedSemaphorePermit> {
        loop {
            let permit = self.0.clone().try_acquire_owned().ok();
            if permit.is_some() || !singles.are_active() {
                return permit;
            }
            if let Ok(Ok(permit)) = timeout(ACTIVE_FOR, self.0.clone().acquire_owned()).await {
                return Some(permit);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const FEW: usize = 8;

    #[tokio::test]
    async fn a_bulk_request_is_throttled_while_others_send_single_commands() {
        let (singles, throttle) = (SingleCommands::default(), BulkThrottle::new(FEW));
        let take = || throttle.acquire(&singles).now_or_never();
        let mut in_flight: Vec<_> = (0..FEW + 9).map(|_| take().unwrap()).collect();
        assert_eq!(in_flight.iter().flatten().count(), FEW, "not throttled yet");
        singles.note();
        assert!(take().is_none(), "it waits");
        // The oldest command completes.
        in_flight.remove(0);
        let next = take().flatten();
        assert!(next.is_some() && take().is_none());
    }
}
