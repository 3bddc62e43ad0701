//! Decides whether a command that can create its entity runs without reading it first.
//!
//! The row of version 1 rejects a wrong guess. It exists unless the partition has an archive, or
//! the log is damaged. Such a conflict costs far more than a read, so guessing starts only after a
//! streak of new entities, and each wrong guess doubles the streak that it takes.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// The streak that is needed at first, and how often it may double.
const STREAK_MIN: u32 = 32;
const DOUBLINGS_MAX: u32 = 12;

/// What the creating commands of one type have found.
#[derive(Default)]
pub(crate) struct Creations {
    /// How many uncached entities in a row were new.
    streak: AtomicU32,
    doublings: AtomicU32,
}

impl Creations {
    /// Whether the next uncached entity is probably new.
    pub(super) fn are_likely(&self) -> bool {
        self.streak.load(Relaxed) >= STREAK_MIN << self.doublings.load(Relaxed).min(DOUBLINGS_MAX)
    }

    /// Records whether an uncached entity was new.
    pub(super) fn note(&self, is_new: bool) {
        if is_new {
            self.streak.fetch_add(1, Relaxed);
        } else {
            self.doublings.fetch_add(self.are_likely().into(), Relaxed);
            self.streak.store(0, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wrong_guess_doubles_the_streak() {
        let creations = Creations::default();
        for expected in [32, 64, 128] {
            let mut streak = 0;
            while !creations.are_likely() {
                creations.note(true);
                streak += 1;
            }
            assert_eq!(streak, expected);
            // Other batches learn of their wrong guesses later.
            (0..3).for_each(|_| creations.note(false));
        }
    }
}
