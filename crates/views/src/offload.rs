//! Keeps work that grows with the size of documents off the async workers.
//!
//! The work stays in its task, so it can borrow, and a cancelled request holds its slots until the
//! work has ended. The worker's other tasks move to another thread meanwhile.

use std::num::NonZero;
use std::sync::LazyLock;
use std::thread::available_parallelism;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::task::block_in_place;

/// Work on fewer bytes takes about a millisecond at most, and runs inline.
const BYTES_MIN: usize = 128 << 10;

/// Limits the threads that large work takes from the blocking pool, which storage needs too.
static THREADS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(2 * available_parallelism().map_or(1, NonZero::get)));

/// Runs work that examines or produces about this many bytes.
pub async fn offload<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    if bytes < BYTES_MIN || Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return work();
    }
    // Boxed, so that the futures of small requests do not grow.
    let _thread = Box::pin(THREADS.acquire()).await;
    block_in_place(work)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_platform::task;
    use std::sync::mpsc::channel;
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_large_work() {
        let (sender, receiver) = channel();
        let work = move || {
            task::run(async move { sender.send(()) });
            receiver.recv_timeout(Duration::from_secs(60))
        };
        assert_eq!(task::run(offload(BYTES_MIN, work)).await.unwrap(), Ok(()));
    }
}
