//! Lets any number of requests share a read of the database, at a bounded rate.

use quokka_storage::store::StoreError;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// The minimum time between two reads.
const READ_INTERVAL: Duration = Duration::from_millis(25);

/// One kind of read. At most one is in progress.
#[derive(Default)]
pub(crate) struct SpacedReads(Mutex<Times>);

#[derive(Default)]
struct Times {
    /// When the last read began.
    attempted: Option<Instant>,
    /// When the last successful read began.
    succeeded: Option<Instant>,
}

impl SpacedReads {
    /// Runs `read`, unless a read that began after `since` has succeeded.
    pub(crate) async fn after(
        &self,
        since: Instant,
        read: impl Future<Output = Result<(), StoreError>>,
    ) -> Result<(), StoreError> {
        let mut times = self.0.lock().await;
        if times.succeeded.is_some_and(|began| began > since) {
            return Ok(());
        }
        if let Some(attempted) = times.attempted {
            sleep_until(attempted + READ_INTERVAL).await;
        }
        times.attempted = Some(Instant::now());
        read.await?;
        times.succeeded = times.attempted;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_requests_shares_few_reads_that_begin_after_them() {
        let (spaced, reads, start) = (SpacedReads::default(), AtomicU32::new(0), Instant::now());
        let last_begun = parking_lot::Mutex::new(start);
        let read = async || {
            reads.fetch_add(1, Relaxed);
            *last_begun.lock() = Instant::now();
            sleep(Duration::from_millis(3)).await;
            Ok(())
        };
        let request = async |number: u64| {
            sleep(Duration::from_millis(number / 10)).await;
            let since = Instant::now();
            spaced.after(since, read()).await.unwrap();
            assert!(*last_begun.lock() >= since);
        };
        join_all((0..10_000).map(request)).await;
        assert!(READ_INTERVAL * (reads.load(Relaxed) - 1) <= start.elapsed());
        assert!(start.elapsed() < Duration::from_secs(1) + READ_INTERVAL * 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_read_confirms_nothing() {
        let (spaced, since) = (SpacedReads::default(), Instant::now());
        for _ in 0..2 {
            let failing = async { Err(StoreError::Unavailable("down".into())) };
            assert!(spaced.after(since, failing).await.is_err());
        }
    }
}
