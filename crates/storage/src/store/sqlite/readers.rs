//! The pool of read connections, which run on blocking threads.

use super::connection::OpenFile;
use super::supervision::{Stopped, Supervisor};
use crate::store::error::StoreError;
use parking_lot::Mutex;
use quokka_platform::task;
use rusqlite::{Connection, InterruptHandle};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;

/// The read connections that are not in use. Clones share them.
#[derive(Clone)]
pub(super) struct Connections {
    path: Arc<PathBuf>,
    idle: Arc<Mutex<Vec<OpenFile>>>,
    /// The number of connections whose file was found to have been replaced.
    files_changed: Arc<AtomicU64>,
    busy_timeout: Duration,
}

impl Connections {
    pub(super) fn new(path: PathBuf, busy_timeout: Duration) -> Connections {
        let path = Arc::new(path);
        Connections { path, idle: Arc::default(), files_changed: Arc::default(), busy_timeout }
    }

    /// Takes an idle connection, or opens one. Blocks.
    pub(super) fn take(&self) -> Result<OpenFile, StoreError> {
        let taken = self.idle.lock().pop();
        match taken {
            Some(file) if file.is_current() => return Ok(file),
            Some(_) => _ = self.files_changed.fetch_add(1, Ordering::Release),
            None => {}
        }
        Ok(OpenFile::open(&self.path, self.busy_timeout)?)
    }

    pub(super) fn give_back(&self, file: OpenFile) {
        self.idle.lock().push(file);
    }
}

/// A bounded pool of read connections, opened on first use.
pub(super) struct Readers {
    connections: Connections,
    permits: Arc<Semaphore>,
    size: usize,
    supervisor: Supervisor,
}

impl Readers {
    pub(super) fn new(connections: Connections, size: usize, supervisor: Supervisor) -> Readers {
        Readers { connections, permits: Arc::new(Semaphore::new(size)), size, supervisor }
    }

    /// The number of connections in use, and their limit.
    pub(super) fn connections(&self) -> (usize, usize) {
        (self.size - self.permits.available_permits(), self.size)
    }

    /// The number of times the file was found to have been replaced.
    pub(super) fn files_changed(&self) -> u64 {
        self.connections.files_changed.load(Ordering::Acquire)
    }

    /// Runs `read` for each key, on one connection.
    pub(super) async fn read_each<K: Clone + Send + 'static, T: Send + 'static>(
        &self,
        keys: &[K],
        read: impl Fn(&Connection, &K) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<Vec<T>, StoreError> {
        self.read_each_within(keys, usize::MAX, |_| 0, read).await
    }

    /// Like `read_each`, but fails if there are several results and they exceed `bytes_max`.
    pub(super) async fn read_each_within<K: Clone + Send + 'static, T: Send + 'static>(
        &self,
        keys: &[K],
        bytes_max: usize,
        weight: fn(&T) -> usize,
        read: impl Fn(&Connection, &K) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<Vec<T>, StoreError> {
        let keys = keys.to_vec();
        let read_all = move |connection: &Connection| {
            let (mut found, mut bytes) = (Vec::with_capacity(keys.len()), 0);
            for key in &keys {
                let result = read(connection, key)?;
                bytes += weight(&result);
                if bytes > bytes_max && keys.len() > 1 {
                    return Err(StoreError::TooLarge);
                }
                found.push(result);
            }
            Ok(found)
        };
        self.read(read_all).await
    }

    /// Runs `read` on a connection, and interrupts it on timeout.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Connection) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.read_unless_stopped(read).await?
    }

    /// Like `read`, but starts over if an erasure ends it.
    pub(super) async fn read_around_erasures<T: Send + 'static>(
        &self,
        read: impl Fn(&Connection) -> Result<T, StoreError> + Send + Sync + 'static,
    ) -> Result<T, StoreError> {
        let read = Arc::new(read);
        loop {
            let attempt = Arc::clone(&read);
            match self.read_unless_stopped(move |connection| attempt(connection)).await {
                Err(Stopped::Erasure) => self.supervisor.until_no_erasure_waits().await,
                outcome => return outcome?,
            }
        }
    }

    async fn read_unless_stopped<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Connection) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<Result<T, StoreError>, Stopped> {
        let waiting = Arc::clone(&self.permits).acquire_owned();
        let permit = tokio::time::timeout(self.supervisor.statement_timeout, waiting).await;
        let Ok(Ok(permit)) = permit else { return Err(Stopped::Timeout) };
        let connections = self.connections.clone();
        let interrupt: Arc<Mutex<Option<InterruptHandle>>> = Arc::default();
        let interrupted = Arc::clone(&interrupt);
        let running = task::run_blocking(move || {
            let _permit = permit;
            let file = connections.take()?;
            *interrupted.lock() = Some(file.connection.get_interrupt_handle());
            let outcome = read(&file.connection);
            *interrupted.lock() = None;
            if outcome.is_ok() {
                connections.give_back(file);
            }
            outcome
        });
        let stop = || {
            if let Some(handle) = interrupt.lock().take() {
                handle.interrupt();
            }
        };
        let ended = self.supervisor.supervise(running, stop).await?;
        Ok(ended.unwrap_or_else(|error| Err(StoreError::Unavailable(error.to_string()))))
    }
}
