//! The pool of read connections, and their threads.

use super::connection::OpenFile;
use crate::store::error::StoreError;
use parking_lot::Mutex;
use rusqlite::{Connection, InterruptHandle};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// The queue of a thread, which ends when this is dropped.
type Thread = mpsc::Sender<Box<dyn FnOnce() + Send>>;

/// A bounded pool of read connections, opened on first use.
pub(super) struct Readers {
    path: Arc<PathBuf>,
    idle: Arc<Mutex<Vec<OpenFile>>>,
    idle_threads: Arc<Mutex<Vec<Thread>>>,
    /// The number of connections whose file was found to have been replaced.
    files_changed: Arc<AtomicU64>,
    permits: Arc<Semaphore>,
    size: usize,
    statement_timeout: Duration,
}

impl Readers {
    pub(super) fn new(path: PathBuf, size: usize, statement_timeout: Duration) -> Readers {
        let (idle, files_changed, permits) =
            (Arc::default(), Arc::default(), Arc::new(Semaphore::new(size)));
        Readers {
            path: Arc::new(path),
            idle,
            idle_threads: Arc::default(),
            files_changed,
            permits,
            size,
            statement_timeout,
        }
    }

    /// The number of connections in use, and their limit.
    pub(super) fn connections(&self) -> (usize, usize) {
        (self.size - self.permits.available_permits(), self.size)
    }

    /// The number of times the file was found to have been replaced.
    pub(super) fn files_changed(&self) -> u64 {
        self.files_changed.load(Ordering::Acquire)
    }

    /// Runs `work` on a thread that is idle again before the result arrives. Those of
    /// `spawn_blocking` are not, so on a busy machine even consecutive reads would add threads.
    fn spawn<T: Send + 'static>(
        &self,
        permit: OwnedSemaphorePermit,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<oneshot::Receiver<T>, StoreError> {
        let taken = self.idle_threads.lock().pop();
        let thread = taken.map_or_else(start_thread, Ok)?;
        let (idle, own, (reply, result)) =
            (self.idle_threads.clone(), thread.clone(), oneshot::channel());
        // If the thread panics, `result` reports it.
        let _ = thread.send(Box::new(move || {
            let outcome = work();
            idle.lock().push(own);
            drop(permit);
            let _ = reply.send(outcome);
        }));
        Ok(result)
    }

    /// Runs `read` on a connection, and interrupts it on timeout.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Connection) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let too_slow = || StoreError::Unavailable("the statement timed out".into());
        let permit =
            tokio::time::timeout(self.statement_timeout, Arc::clone(&self.permits).acquire_owned())
                .await;
        let Ok(Ok(permit)) = permit else { return Err(too_slow()) };
        let (path, idle, busy_timeout) =
            (Arc::clone(&self.path), Arc::clone(&self.idle), self.statement_timeout);
        let files_changed = Arc::clone(&self.files_changed);
        let interrupt: Arc<Mutex<Option<InterruptHandle>>> = Arc::default();
        let interrupted = Arc::clone(&interrupt);
        let mut running = self.spawn(permit, move || {
            let taken = idle.lock().pop();
            let file = match taken {
                Some(file) if file.is_current() => file,
                taken => {
                    if taken.is_some() {
                        files_changed.fetch_add(1, Ordering::Release);
                    }
                    OpenFile::open(&path, busy_timeout)?
                }
            };
            *interrupted.lock() = Some(file.connection.get_interrupt_handle());
            let outcome = read(&file.connection);
            *interrupted.lock() = None;
            if outcome.is_ok() {
                idle.lock().push(file);
            }
            outcome
        })?;
        match tokio::time::timeout(self.statement_timeout, &mut running).await {
            Ok(ended) => {
                ended.unwrap_or_else(|error| Err(StoreError::Unavailable(error.to_string())))
            }
            Err(_) => {
                if let Some(handle) = interrupt.lock().take() {
                    handle.interrupt();
                }
                Err(too_slow())
            }
        }
    }
}

fn start_thread() -> Result<Thread, StoreError> {
    let (thread, queue): (Thread, _) = mpsc::channel();
    let builder = std::thread::Builder::new().name("sqlite-reader".into());
    let started = builder.spawn(|| queue.into_iter().for_each(|work| work()));
    started.map(|_| thread).map_err(|error| StoreError::Unavailable(error.to_string()))
}
