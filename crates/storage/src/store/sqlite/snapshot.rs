//! Read transactions that stay open between statements.
//!
//! They have permits of their own, so they never keep a command or a read of the log waiting. While
//! one is open, the write-ahead log cannot be emptied, so an erasure may end them.

use super::connection::OpenFile;
use super::queries::{many, take_snapshot};
use super::readers::Connections;
use super::rows::texts;
use super::supervision::{Stopped, Supervisor};
use super::writer::parameters;
use crate::store::{Cells, Selected, Snapshot, Sql, StoreError};
use async_trait::async_trait;
use parking_lot::Mutex;
use quokka_platform::task;
use rusqlite::{Connection, InterruptHandle};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// A transaction, until it fails or is ended. It is locked during each statement.
type Slot = Mutex<Option<Transaction>>;

/// The open snapshots of a store.
pub(super) struct OpenSnapshots {
    connections: Connections,
    permits: Arc<Semaphore>,
    size: usize,
    open: Mutex<Vec<Weak<Slot>>>,
    supervisor: Supervisor,
}

struct Transaction {
    /// Taken only when this is dropped.
    file: Option<OpenFile>,
    connections: Connections,
    _permit: OwnedSemaphorePermit,
}

struct SqliteSnapshot {
    slot: Arc<Slot>,
    interrupt: InterruptHandle,
    supervisor: Supervisor,
    /// Whether a statement has failed or was abandoned.
    has_failed: bool,
    /// Whether a statement found that an erasure had ended it.
    was_ended: bool,
}

impl OpenSnapshots {
    pub(super) fn new(
        connections: Connections,
        size: usize,
        supervisor: Supervisor,
    ) -> OpenSnapshots {
        let permits = Arc::new(Semaphore::new(size));
        OpenSnapshots { connections, permits, size, open: Mutex::default(), supervisor }
    }

    pub(super) async fn begin(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        let waiting = Arc::clone(&self.permits).acquire_owned();
        let permit = timeout(self.supervisor.statement_timeout, waiting).await;
        let Ok(Ok(permit)) = permit else { return Err(Stopped::Timeout.into()) };
        let connections = self.connections.clone();
        let beginning = task::run_blocking(move || {
            let file = connections.take()?;
            file.connection.execute_batch("BEGIN")?;
            take_snapshot(&file.connection)?;
            let interrupt = file.connection.get_interrupt_handle();
            let transaction = Transaction { file: Some(file), connections, _permit: permit };
            Ok::<_, StoreError>((transaction, interrupt))
        });
        let (transaction, interrupt) = beginning.await.map_err(unavailable)??;
        let slot = Arc::new(Mutex::new(Some(transaction)));
        let mut open = self.open.lock();
        open.retain(|slot| slot.strong_count() > 0);
        open.push(Arc::downgrade(&slot));
        let snapshot = SqliteSnapshot {
            slot,
            interrupt,
            supervisor: self.supervisor.clone(),
            has_failed: false,
            was_ended: false,
        };
        Ok(Box::new(snapshot))
    }

    /// Ends the open snapshots, if there are any. New ones wait until the result is dropped.
    pub(super) async fn end_all(&self, time_limit: Duration) -> Option<OwnedSemaphorePermit> {
        let open = Vec::from_iter(self.open.lock().iter().filter_map(Weak::upgrade));
        if open.is_empty() {
            return None;
        }
        let all = Arc::clone(&self.permits).acquire_many_owned(self.size as u32);
        let end = move || open.iter().for_each(|slot| drop(slot.lock().take()));
        // Queue for the permits first, so that no reader that starts over gets one.
        let (all, _) = tokio::join!(timeout(time_limit, all), async {
            timeout(time_limit, task::run_blocking(end)).await
        });
        all.ok()?.ok()
    }
}

/// Reads the rows of each statement, up to the one that reaches `bytes_max`.
pub(super) fn select_each(
    connection: &Connection,
    statements: &[Sql],
    bytes_max: usize,
) -> Result<Selected, StoreError> {
    let weight = |row: &Cells| row.iter().flatten().map(String::len).sum::<usize>();
    let select = |sql: &Sql| {
        let values = rusqlite::params_from_iter(parameters(sql)?);
        many(connection, &sql.text, values, bytes_max, texts, weight)
    };
    statements.iter().map(select).collect()
}

fn unavailable(reason: impl ToString) -> StoreError {
    StoreError::Unavailable(reason.to_string())
}

#[async_trait]
impl Snapshot for SqliteSnapshot {
    async fn select(
        &mut self,
        statements: Vec<Sql>,
        bytes_max: usize,
    ) -> Result<Selected, StoreError> {
        // After an error, SQLite may have ended the transaction, and would read newer rows.
        if std::mem::replace(&mut self.has_failed, true) {
            return Err(unavailable("the snapshot has ended"));
        }
        let slot = Arc::clone(&self.slot);
        let running = task::run_blocking(move || {
            let transaction = slot.lock();
            let file = transaction.as_ref()?.file.as_ref()?;
            Some(select_each(&file.connection, &statements, bytes_max))
        });
        let outcome = match self.supervisor.supervise(running, || self.interrupt.interrupt()).await
        {
            Ok(ended) => ended.map_err(unavailable)?.ok_or(Stopped::Erasure),
            Err(stopped) => Err(stopped),
        };
        self.was_ended = matches!(outcome, Err(Stopped::Erasure));
        let selected = outcome?;
        self.has_failed = selected.is_err();
        selected
    }

    fn can_start_over(&self) -> bool {
        self.was_ended
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        // Ending a transaction that has only read needs no I/O.
        if let Some(file) = self.file.take()
            && file.connection.execute_batch("ROLLBACK").is_ok()
        {
            self.connections.give_back(file);
        }
    }
}
