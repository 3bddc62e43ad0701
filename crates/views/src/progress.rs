//! The tasks that update generations, as others see them: how far they are, and how they are
//! paused.

use super::catalog::GenerationStatus;
use quokka_core::Partition;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

/// How far a generation is.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    /// The last event of each partition that was applied; none before that is known.
    pub reached: Option<Arc<HashMap<Partition, u64>>>,
    /// Whether it stays there for now.
    pub(super) is_paused: bool,
}

/// The task of a generation. Dropping it ends it, with its offsets written.
pub struct UpdateTask {
    pub(super) status: watch::Sender<GenerationStatus>,
    /// The reason that the catalog holds; sent each time it is read.
    pub(super) reason: watch::Sender<Option<String>>,
    pub(super) progress: watch::Receiver<Progress>,
    /// Whether another generation wants it to pause.
    pub(super) pause: Arc<watch::Sender<bool>>,
    pub(super) _stop: DropGuard,
}

/// Keeps a generation paused until this is dropped.
pub(super) struct PauseGuard(pub(super) Arc<watch::Sender<bool>>);

impl Drop for PauseGuard {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}

impl UpdateTask {
    /// Has the task notice what has become of the generation.
    pub fn set_status(&self, status: GenerationStatus) {
        self.status.send_if_modified(|known| std::mem::replace(known, status) != status);
    }

    /// How far it is, now and later.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.clone()
    }

    /// Whether the task has nothing left to do.
    pub fn has_ended(&self) -> bool {
        self.progress.has_changed().is_err()
    }
}
