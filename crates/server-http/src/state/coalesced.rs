//! Coalesces concurrent requests for an administrative job into one run. The run continues if the
//! clients disconnect.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use quokka_platform::task;
use std::sync::Arc;

/// One kind of job. At most one run is in progress, and at most one is waiting.
pub(crate) struct Coalesced<T: Clone> {
    turn: tokio::sync::Mutex<()>,
    /// The run that has not begun yet.
    next: Mutex<Option<Shared<BoxFuture<'static, Option<T>>>>>,
}

impl<T: Clone> Default for Coalesced<T> {
    fn default() -> Coalesced<T> {
        Coalesced { turn: tokio::sync::Mutex::default(), next: Mutex::default() }
    }
}

impl<T: Clone + Send + Sync + 'static> Coalesced<T> {
    /// Runs `work` after the current run. Callers that arrive before it starts share it, so it sees
    /// everything that they did before calling. Returns `None` if it panicked or was cancelled.
    pub(crate) async fn run(
        self: &Arc<Self>,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let begin = || {
            let own = self.clone();
            let done = task::run(async move {
                let _turn = own.turn.lock().await;
                own.next.lock().take();
                work.await
            });
            done.map(Result::ok).boxed().shared()
        };
        let run = self.next.lock().get_or_insert_with(begin).clone();
        run.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;
    use tokio::time::{sleep, timeout};

    #[tokio::test(start_paused = true)]
    async fn concurrent_callers_share_one_run() {
        let (coalesced, runs) = (Arc::new(Coalesced::default()), Arc::new(AtomicUsize::new(0)));
        let run = || {
            let runs = runs.clone();
            coalesced.run(async move {
                sleep(Duration::from_secs(1)).await;
                runs.fetch_add(1, Ordering::Relaxed) + 1
            })
        };
        // The first run continues without a waiter, and the other callers arrive during it.
        assert!(timeout(Duration::from_millis(500), run()).await.is_err());
        assert_eq!(join_all((0..60).map(|_| run())).await, [Some(2); 60]);
        assert_eq!(run().await, Some(3));
    }
}
