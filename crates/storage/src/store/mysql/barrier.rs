//! The durability barrier: a small write that concurrent callers share.
//!
//! Without a binary log, InnoDB exposes a commit before it is durable. Its redo log is sequential,
//! so once a later write is durable, everything read before it is too. A caller may share only a
//! write that *started* after its call, because an earlier write may precede the rows that the
//! caller read in the redo log.

use crate::store::error::StoreError;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Mutex;

/// The number of rows from which each process picks one at random. Processes that share a row
/// briefly wait for each other. This also bounds the size of the table.
const SLOTS: u16 = 1024;

/// Lets callers share writes.
pub(super) struct Barrier {
    slot: u16,
    /// The number of writes started.
    started: AtomicU64,
    /// The number and outcome of the last finished write.
    last: Mutex<(u64, Result<(), StoreError>)>,
}

impl Barrier {
    pub(super) fn new() -> Barrier {
        Barrier::at(rand::random_range(0..SLOTS))
    }

    /// Creates a barrier that writes this row.
    pub(super) fn at(slot: u16) -> Barrier {
        Barrier { slot, started: AtomicU64::new(0), last: Mutex::new((0, Ok(()))) }
    }

    /// The row that this process writes.
    pub(super) fn slot(&self) -> u16 {
        self.slot
    }

    /// Waits until a write that started after the call has finished. Concurrent callers share one
    /// write.
    pub(super) async fn pass<F: Future<Output = Result<(), StoreError>>>(
        &self,
        write: impl FnOnce(u16) -> F,
    ) -> Result<(), StoreError> {
        let called = self.started.load(Ordering::Acquire);
        let mut last = self.last.lock().await;
        if last.0 > called {
            return last.1.clone();
        }
        let number = self.started.fetch_add(1, Ordering::AcqRel) + 1;
        let outcome = write(self.slot).await;
        *last = (number, outcome.clone());
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tokio::sync::Semaphore;

    #[tokio::test]
    async fn callers_during_a_write_share_the_next_one() {
        let barrier = Arc::new(Barrier::new());
        let (writes, gate) = (Arc::new(AtomicU64::new(0)), Arc::new(Semaphore::new(0)));
        let call = || {
            let (barrier, writes, gate) = (barrier.clone(), writes.clone(), gate.clone());
            async move {
                barrier
                    .pass(|_| async move {
                        writes.fetch_add(1, Ordering::SeqCst);
                        gate.acquire().await.unwrap().forget();
                        Ok(())
                    })
                    .await
            }
        };
        let mut first = Box::pin(call());
        assert!(futures_util::poll!(&mut first).is_pending());
        let mut others: Vec<_> = (0..10).map(|_| Box::pin(call())).collect();
        for other in &mut others {
            assert!(futures_util::poll!(other).is_pending());
        }
        assert_eq!(writes.load(Ordering::SeqCst), 1);
        gate.add_permits(2);
        first.await.unwrap();
        for other in others {
            other.await.unwrap();
        }
        assert_eq!(
            writes.load(Ordering::SeqCst),
            2,
            "callers that arrive during a write share one further write"
        );
    }

    #[tokio::test]
    async fn a_failed_or_cancelled_write_does_not_affect_later_callers() {
        let barrier = Barrier::new();
        let failed = barrier.pass(|_| async { Err(StoreError::Unavailable("gone".into())) }).await;
        assert!(failed.is_err());
        assert!(
            futures_util::poll!(Box::pin(barrier.pass(|_| std::future::pending()))).is_pending()
        );
        barrier.pass(|_| async { Ok(()) }).await.unwrap();
    }
}
