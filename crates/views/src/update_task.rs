//! Handles to the tasks that update generations, for observing their progress and pausing them.

use super::catalog::GenerationStatus;
use super::rows::journal::Journal;
use quokka_core::Partition;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::{Notify, watch};
use tokio_util::sync::DropGuard;

/// The progress of a generation.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress {
    /// The last applied event of each partition, or `None` until that is known.
    pub reached: Option<Arc<HashMap<Partition, u64>>>,
    /// Whether it is paused at those offsets.
    pub(crate) is_paused: bool,
}

/// A handle to the task of a generation. When it is dropped, the task saves its offsets and ends.
pub(crate) struct UpdateTask {
    pub(crate) status: watch::Sender<GenerationStatus>,
    /// The reason in the catalog, sent each time it is read.
    pub(crate) reason: watch::Sender<Option<String>>,
    pub(crate) progress: watch::Receiver<Progress>,
    /// Whether another generation wants it to pause.
    pub(crate) pause: Arc<watch::Sender<bool>>,
    pub(crate) journal: Arc<Journal>,
    /// Notified when a request waits for it: see [`crate::turns`].
    pub(crate) awaited: Arc<Notify>,
    pub(crate) _stop: DropGuard,
}

/// Keeps a generation paused until this is dropped.
pub(crate) struct PauseGuard(pub(super) Arc<watch::Sender<bool>>);

impl Drop for PauseGuard {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}

impl UpdateTask {
    /// Passes the generation's status to the task.
    pub(crate) fn set_status(&self, status: GenerationStatus) {
        self.status.send_if_modified(|known| std::mem::replace(known, status) != status);
    }

    /// Subscribes to its progress.
    pub(crate) fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.clone()
    }

    /// Like [`UpdateTask::progress`], for a request that waits until `is_there` is true.
    pub(crate) fn awaited_progress(
        &self,
        is_there: impl Fn(&Progress) -> bool,
    ) -> watch::Receiver<Progress> {
        if !is_there(&self.progress.borrow()) {
            self.awaited.notify_one();
        }
        self.progress()
    }

    /// Whether the task has nothing left to do.
    pub(crate) fn has_ended(&self) -> bool {
        self.progress.has_changed().is_err()
    }
}
