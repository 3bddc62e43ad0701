//! Notices that a view only adds rows, such as one for each event, so that it need not read them.
//!
//! A wrong guess fails the commit, which costs several times what a right one saves.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

/// After this many consecutive batches of only new rows, the next one is expected to be the same.
const STREAK_MIN: u32 = 16;

/// The number of such batches, up to [`STREAK_MIN`].
#[derive(Default)]
pub(super) struct NewRows(AtomicU32);

impl NewRows {
    pub(super) fn are_expected(&self) -> bool {
        self.0.load(Relaxed) >= STREAK_MIN
    }

    /// Counts a batch.
    pub(super) fn note(&self, were_all_new: bool) {
        let streak = if were_all_new { self.0.load(Relaxed) + 1 } else { 0 };
        self.0.store(streak.min(STREAK_MIN), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stored_row_ends_the_expectation_until_the_next_streak() {
        let rows = NewRows::default();
        for _ in 0..2 {
            for _ in 0..STREAK_MIN {
                assert!(!rows.are_expected());
                rows.note(true);
            }
            assert!(rows.are_expected());
            rows.note(false);
        }
    }
}
