//! Connections that read, on threads where they may block.

use super::connection::OpenFile;
use crate::store::error::StoreError;
use parking_lot::Mutex;
use rusqlite::{Connection, InterruptHandle};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;

/// A bounded number of reading connections, opened when first needed.
pub(super) struct Readers {
    path: Arc<PathBuf>,
    idle: Arc<Mutex<Vec<OpenFile>>>,
    /// How many connections had another file open than the one that has its name by now.
    files_changed: Arc<AtomicU64>,
    permits: Arc<Semaphore>,
    size: usize,
    statement_timeout: Duration,
}

impl Readers {
    pub(super) fn new(path: PathBuf, size: usize, statement_timeout: Duration) -> Readers {
        let (idle, files_changed, permits) =
            (Arc::default(), Arc::default(), Arc::new(Semaphore::new(size)));
        Readers { path: Arc::new(path), idle, files_changed, permits, size, statement_timeout }
    }

    /// How many are in use, and how many may be.
    pub(super) fn connections(&self) -> (usize, usize) {
        (self.size - self.permits.available_permits(), self.size)
    }

    /// How often the file was found to be another one.
    pub(super) fn files_changed(&self) -> u64 {
        self.files_changed.load(Ordering::Acquire)
    }

    /// Runs `read` on a connection; where it takes too long, it is interrupted.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Connection) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let too_slow = || StoreError::Unavailable("no answer in time".into());
        let permit =
            tokio::time::timeout(self.statement_timeout, Arc::clone(&self.permits).acquire_owned())
                .await;
        let Ok(Ok(permit)) = permit else { return Err(too_slow()) };
        let (path, idle, busy_timeout) =
            (Arc::clone(&self.path), Arc::clone(&self.idle), self.statement_timeout);
        let files_changed = Arc::clone(&self.files_changed);
        let interrupt: Arc<Mutex<Option<InterruptHandle>>> = Arc::default();
        let interrupted = Arc::clone(&interrupt);
        let mut running = tokio::task::spawn_blocking(move || {
            let _permit = permit;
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
        });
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
