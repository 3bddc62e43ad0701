//! Room for answers on disk, which all requests of a node share.

use std::sync::atomic::{AtomicU64, Ordering};

/// How many bytes the files of a node may still grow by.
pub struct Spill(pub AtomicU64);

impl Spill {
    /// Nothing is taken yet.
    pub fn new(max: u64) -> Spill {
        Spill(AtomicU64::new(max))
    }

    /// Whether there is room for so many more, which are taken then.
    pub fn take(&self, bytes: usize) -> bool {
        self.0
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
                left.checked_sub(bytes as u64)
            })
            .is_ok()
    }

    /// Gives back what was taken.
    pub fn give_back(&self, bytes: u64) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }
}
