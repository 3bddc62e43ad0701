//! The memory that the queued commands of a node may hold.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A type may hold this many times as much as is still free. So it gets at most three quarters,
/// and no number of types can leave nothing for one more.
const TYPE_FACTOR: usize = 3;

pub(crate) struct QueueMemory {
    used: AtomicUsize,
    max: usize,
}

impl QueueMemory {
    pub(crate) fn new(max: usize) -> QueueMemory {
        QueueMemory { used: AtomicUsize::new(0), max }
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// Whether a partition and its type, which hold these numbers of bytes, may take more.
    pub(super) fn has_room(&self, of_partition: usize, of_type: usize) -> bool {
        let free = self.max.saturating_sub(self.used());
        of_partition < free && of_type / TYPE_FACTOR < free
    }

    pub(super) fn take(&self, bytes: usize) {
        self.used.fetch_add(bytes, Relaxed);
    }

    pub(super) fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Relaxed);
    }
}
